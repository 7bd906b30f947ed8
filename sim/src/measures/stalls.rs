//! What a client waits for: across three sites, when a site is lost, and when a leader fails.

use std::time::Duration;

use hedgerow_node::Node;
use hedgerow_protocol::PlacementRule;

use super::Row;
use super::bed::{
    self, BLOCK_BYTES, Bed, CONTAINER_BYTES, attach, detach, figure, median_and_highest,
    milliseconds, write,
};
use crate::plan::Plan;
use crate::world::{Crash, FaultAction, LinkRules, NodeIndex, TimedFault, World, WorldConfig};

/// Node n is in site n modulo this.
const SITES: u16 = 3;
/// One-way delays beyond the 2 ms between any two sites: 0 to 1 is 2 ms, 0 to 2 is 20 ms, and 1 to
/// 2 is 30 ms.
const EXTRA_MS: [[u64; 3]; 3] = [[0, 0, 18], [0, 0, 28], [18, 28, 0]];
/// A read that is faster than the shortest round trip to another site has not left its own.
const LOCAL_NS: u64 = 4_000_000;
const CONTAINERS: u64 = 8;
/// Writes, and then reads, of a latency sample.
const SAMPLES: u64 = 200;
/// The client runs for so long before the fault, which therefore meets a warm proxy.
const WARM_NS: u64 = 3_000_000_000;
/// And for so long after it: past the verdict on the nodes, and their substitution.
const AFTER_NS: u64 = 20_000_000_000;
/// Between two operations of the client.
const PAUSE: Duration = Duration::from_millis(20);

/// Latencies of a client in `site`, then its longest stall when each other site is lost.
///
/// # Errors
/// The cluster does not form, or the client gets an error.
pub fn site(seed: u64, site: u16) -> Result<Row, String> {
    let client = NodeIndex(site % SITES);
    let mut row = vec![("client_site", f64::from(client.0))];
    row.extend(in_sites(seed, move |bed| async move {
        let world = bed.world.clone();
        bed.on(client, |node| latencies(world, node)).await
    })?);
    let names = [
        "stall_ms_site_0_lost",
        "stall_ms_site_1_lost",
        "stall_ms_site_2_lost",
    ];
    for (lost, name) in (0..SITES).zip(names).filter(|(lost, _)| *lost != client.0) {
        let stall_ns = in_sites(seed, move |bed| async move {
            let nodes = [lost, lost + SITES].map(NodeIndex);
            let faults = nodes.map(|node| FaultAction::Crash(node, Crash::POWER));
            longest_stall(&bed, client, CONTAINERS, faults.into()).await
        })?;
        row.push((name, milliseconds(stall_ns)));
    }
    Ok(row)
}

/// Runs `measure` on two nodes in each of three sites, with a data-centre-aware disk.
fn in_sites<T, F>(seed: u64, measure: impl FnOnce(Bed) -> F + Send + 'static) -> Result<T, String>
where
    T: Send + 'static,
    F: Future<Output = Result<T, String>> + 'static,
{
    let plan = Plan {
        nodes: 2 * SITES,
        racks: 2 * SITES,
        data_centres: SITES,
        shards: 4,
        ..Plan::plain()
    };
    bed::run(WorldConfig::new(seed), plan, move |bed| async move {
        let site = |node: NodeIndex| usize::from(node.0 % SITES);
        bed.world.update_links(|from, to, rules: &mut LinkRules| {
            rules.delay_ns = EXTRA_MS[site(from)][site(to)] * 1_000_000;
        });
        (bed.fill(PlacementRule::DataCentreAware, CONTAINERS, BLOCK_BYTES)).await?;
        measure(bed).await
    })
}

fn offset(number: u64, containers: u64) -> u64 {
    let block = number / containers % (CONTAINER_BYTES / BLOCK_BYTES);
    number % containers * CONTAINER_BYTES + block * BLOCK_BYTES
}

async fn latencies(world: World, node: Node) -> Result<Row, String> {
    let disk = attach(&node).await?;
    let (mut writes, mut reads) = (Vec::new(), Vec::new());
    for number in 0..SAMPLES {
        let began_ns = world.now_ns();
        write(&disk, offset(number, CONTAINERS), BLOCK_BYTES, number + 1).await?;
        writes.push(world.now_ns() - began_ns);
    }
    for number in 0..SAMPLES {
        let began_ns = world.now_ns();
        let read = disk.read(offset(number, CONTAINERS), BLOCK_BYTES).await;
        read.map_err(|error| format!("read: {error}"))?;
        reads.push(world.now_ns() - began_ns);
    }
    detach(&node, &disk).await?;
    let local: u64 = reads.iter().map(|ns| u64::from(*ns < LOCAL_NS)).sum();
    let fastest = writes.iter().min().copied().unwrap_or(0);
    let (median, highest) = median_and_highest(writes);
    Ok(vec![
        ("write_ms_lowest", milliseconds(fastest)),
        ("write_ms_median", milliseconds(median)),
        ("write_ms_highest", milliseconds(highest)),
        ("local_reads_percent", figure(100 * local) / figure(SAMPLES)),
    ])
}

/// The longest write of a client that writes to `containers` in turn while `faults` strike.
async fn longest_stall(
    bed: &Bed,
    client: NodeIndex,
    containers: u64,
    faults: Vec<FaultAction>,
) -> Result<u64, String> {
    let world = bed.world.clone();
    // The seed shifts the fault against heartbeats and lease renewals.
    let at_ns = world.now_ns() + WARM_NS + world.random("fault").below(1_000_000_000);
    world.schedule(
        faults
            .into_iter()
            .map(|action| TimedFault { at_ns, action }),
    );
    bed.on(client, |node| async move {
        let mut disk = attach(&node).await?;
        let (mut longest_ns, mut number) = (0, 0);
        while world.now_ns() < at_ns + AFTER_NS {
            let began_ns = world.now_ns();
            number += 1;
            // As a gateway does, it attaches again when its lease has run out.
            while let Err(error) =
                write(&disk, offset(number, containers), BLOCK_BYTES, number).await
            {
                if !disk.is_lost() {
                    return Err(error);
                }
                disk = attach(&node).await?;
            }
            if world.now_ns() >= at_ns {
                longest_ns = longest_ns.max(world.now_ns() - began_ns);
            }
            node.env().sleep(PAUSE).await;
        }
        Ok(longest_ns)
    })
    .await
}

/// The stall of a write when the node of its shard's leader is killed, or else hangs: three nodes,
/// one run for each of `seeds`.
///
/// # Errors
/// The cluster does not form, or the client gets an error.
pub fn leader_stalls(seeds: std::ops::Range<u64>) -> Result<Row, String> {
    let of = |hangs| {
        let stalls = seeds.clone().map(|seed| leader_stall(seed, hangs));
        stalls.collect::<Result<_, _>>().map(median_and_highest)
    };
    let (killed, hung) = (of(false)?, of(true)?);
    Ok(vec![
        ("killed_ms_median", milliseconds(killed.0)),
        ("killed_ms_highest", milliseconds(killed.1)),
        ("hung_ms_median", milliseconds(hung.0)),
        ("hung_ms_highest", milliseconds(hung.1)),
    ])
}

fn leader_stall(seed: u64, hangs: bool) -> Result<u64, String> {
    let plan = Plan {
        nodes: 3,
        racks: 3,
        shards: 2,
        ..Plan::plain()
    };
    bed::run(WorldConfig::new(seed), plan, move |bed| async move {
        let census = bed.fill(PlacementRule::RackAware, 1, BLOCK_BYTES).await?;
        let container = census.containers.first().ok_or("no container")?.container;
        let shard = census.table.shard_of(container.family, container.index);
        let leader = shard.and_then(|shard| census.groups[&shard.group].leader.clone());
        let leader = leader.ok_or("the shard has no leader")?.node;
        let mut nodes = bed.cluster.nodes().into_iter();
        let victim = nodes.find(|(_, node)| node.id() == leader);
        let (victim, _) = victim.ok_or("the leader does not run")?;
        let fault = match hangs {
            true => FaultAction::Pause(victim),
            false => FaultAction::Crash(victim, Crash::KILL),
        };
        longest_stall(&bed, NodeIndex((victim.0 + 1) % 3), 1, vec![fault]).await
    })
}
