//! How rebuild time and idle traffic depend on the number of nodes.

use std::time::Duration;

use hedgerow_protocol::{Liveness, PlacementRule};

use super::Row;
use super::bed::{self, BLOCK_BYTES, Bed, figure, median_and_highest, seconds};
use crate::cluster::console::Console;
use crate::oracles::census::host_of;
use crate::plan::Plan;
use crate::world::{Crash, DiskFaults, DiskSpec, NodeIndex, WorldConfig};

const COPIES: u64 = 3;
/// What is written to each container of a rebuild.
const WRITTEN_BYTES: u64 = 128 << 10;
/// A disk that is filled in no time and then, [`SLOW_FACTOR`] times slower, moves 1 MB/s and
/// syncs in 1 ms: scaled down like the data, so that it limits the rebuild.
const DISK: DiskSpec = DiskSpec {
    capacity_bytes: 64 << 30,
    read_ns: 100,
    write_ns: 20,
    sync_ns: 1_000,
    page_ns: 4_096,
    jitter_ppm: 100_000,
    channels: 1,
};
const SLOW_FACTOR: u32 = 1_000;
/// Journals are flushed, leaders balanced and unused connections left alone after so long.
const QUIET: Duration = Duration::from_secs(40);
/// Idle messages are counted for so many seconds.
const SAMPLE_S: u64 = 20;
const REBUILD_AFTER_MS: u64 = 1_000;

fn shape(nodes: u16) -> Plan {
    Plan {
        nodes,
        racks: nodes.min(10),
        shards: 8,
        ..Plan::plain()
    }
}

/// Loses one of `nodes`, each of which holds about `per_node` containers.
///
/// # Errors
/// The cluster does not form or heal.
pub fn rebuild(seed: u64, nodes: u16, per_node: u32) -> Result<Row, String> {
    let mut config = WorldConfig::new(seed);
    config.disk = DISK;
    bed::run(config, shape(nodes), move |bed| async move {
        let containers = u64::from(nodes) * u64::from(per_node) / COPIES;
        let rule = PlacementRule::Agnostic;
        bed.fill(rule, containers.max(1), WRITTEN_BYTES).await?;
        bed.world.sleep(QUIET).await;
        let slow = DiskFaults {
            slow_factor: SLOW_FACTOR,
            ..DiskFaults::default()
        };
        for index in bed.cluster.indexes() {
            bed.world.set_disk_faults(index, slow);
        }
        let mut row = vec![("nodes", f64::from(nodes))];
        row.extend(lose_a_node(&bed).await?);
        Ok(row)
    })
}

/// Forms `nodes`, counts the messages that each sends while idle, and loses one.
///
/// # Errors
/// The cluster does not form or heal.
pub fn idle(seed: u64, nodes: u16) -> Result<Row, String> {
    bed::run(
        WorldConfig::new(seed),
        shape(nodes),
        move |bed| async move {
            let formed_ns = bed.world.now_ns();
            let containers = 2 * u64::from(nodes);
            (bed.fill(PlacementRule::RackAware, containers, BLOCK_BYTES)).await?;
            bed.world.sleep(QUIET).await;
            let before = sent(&bed);
            bed.world.sleep(Duration::from_secs(SAMPLE_S)).await;
            let counts = sent(&bed).into_iter().zip(before);
            let (median, highest) =
                median_and_highest(counts.map(|(to, from)| to - from).collect());
            let mut row = vec![
                ("nodes", f64::from(nodes)),
                ("formed_s", seconds(formed_ns)),
                ("messages_per_s_median", figure(median) / figure(SAMPLE_S)),
                ("messages_per_s_highest", figure(highest) / figure(SAMPLE_S)),
            ];
            row.extend(lose_a_node(&bed).await?);
            Ok(row)
        },
    )
}

/// The messages that each node has sent to the others, requests and replies alike.
fn sent(bed: &Bed) -> Vec<u64> {
    let nodes = bed.cluster.indexes();
    let by = |from: &NodeIndex| {
        let others = nodes.iter().filter(|to| *to != from);
        others.map(|to| bed.world.link_tally(*from, *to).sent).sum()
    };
    nodes.iter().map(by).collect()
}

/// The last node loses power. Times until it is marked failed, from then until its copies are made
/// again, and from the loss until the voters are replaced too.
async fn lose_a_node(bed: &Bed) -> Result<Row, String> {
    let console = Console::new(&bed.cluster);
    console.set_rebuild_after(REBUILD_AFTER_MS).await;
    let census = bed.settle().await?;
    let index = bed.cluster.indexes().pop().ok_or("there is no node")?;
    let victim = bed.cluster.node(index).ok_or("the last node is down")?.id();
    let held = census.containers.iter().filter(|placed| {
        let mut members = placed.placement.members.iter();
        members.any(|member| member.node == victim)
    });
    let lost_bytes = held.map(|placed| placed.stored_bytes).sum();
    let lost_ns = bed.world.now_ns();
    bed.world.crash(index, Crash::POWER);
    bed.until(|census| match census.view.node_liveness(victim) {
        Liveness::Failed => Ok(()),
        other => Err(format!("the lost node is {other:?}")),
    })
    .await?;
    let failed_ns = bed.world.now_ns();
    bed.until(|census| {
        let short = census.containers.iter().find(|placed| {
            let stores = placed.placement.members.iter().map(|member| member.store);
            let live = stores.filter(|store| host_of(&census.hosts, *store).is_some());
            let whole = live.filter(|store| !placed.lacking.contains(store));
            (whole.count() as u64) < COPIES
        });
        short.map_or(Ok(()), |placed| Err(format!("not rebuilt: {placed:?}")))
    })
    .await?;
    let rebuilt_ns = bed.world.now_ns();
    bed.settle().await?;
    Ok(vec![
        ("lost_mb", figure(lost_bytes) / 1e6),
        ("detection_s", seconds(failed_ns - lost_ns)),
        ("rebuild_s", seconds(rebuilt_ns - failed_ns)),
        ("healed_s", seconds(bed.world.now_ns() - lost_ns)),
    ])
}
