//! What hedged reads gain when one member is sometimes slow, and what they cost when none is.

use std::time::Duration;

use hedgerow_env::Tuning;
use hedgerow_node::Node;
use hedgerow_protocol::PlacementRule;

use super::Row;
use super::bed::{self, BLOCK_BYTES, attach, detach, figure, milliseconds};
use crate::plan::Plan;
use crate::world::{DiskFaults, NodeIndex, World, WorldConfig};

/// The client runs on the slow member's node, so that it asks that member first.
const CLIENT: NodeIndex = NodeIndex(0);
/// Reads before the sample, from which the proxy learns the member's latency.
const WARM_READS: u64 = 200;
const SAMPLES: u64 = 3_000;
/// Longer than a blob stays in the journal.
const FLUSH_WAIT: Duration = Duration::from_secs(15);

/// Latencies of 4 KiB reads from three copies, with `hedge_by_member` as given. So many percent of the
/// nearest member's disk calls take a hundred times as long as the others.
///
/// # Errors
/// The cluster does not form, or the client gets an error.
pub fn hedging(seed: u64, slow_percent: u16, by_member: bool) -> Result<Row, String> {
    let mut tuning = Tuning::default();
    tuning.hedge_by_member = by_member;
    let plan = Plan {
        nodes: 3,
        racks: 3,
        tuning: Some(tuning),
        ..Plan::plain()
    };
    let mut row = vec![
        ("slow_percent", f64::from(slow_percent)),
        ("by_member", f64::from(u8::from(by_member))),
    ];
    row.extend(bed::run(
        WorldConfig::new(seed),
        plan,
        move |bed| async move {
            bed.fill(PlacementRule::RackAware, 1, BLOCK_BYTES).await?;
            let world = bed.world.clone();
            world.sleep(FLUSH_WAIT).await;
            let faults = DiskFaults {
                hesitation_ppm: u32::from(slow_percent) * 10_000,
                ..DiskFaults::default()
            };
            world.set_disk_faults(CLIENT, faults);
            bed.on(CLIENT, |node| latencies(world, node)).await
        },
    )?);
    Ok(row)
}

fn hedged_reads(node: &Node) -> u64 {
    let counters = node.env().metrics().snapshot().counters.into_iter();
    let hedged = counters.filter(|family| family.name == "hedgerow_hedged_reads_total");
    hedged.flat_map(|family| family.series.into_values()).sum()
}

async fn latencies(world: World, node: Node) -> Result<Row, String> {
    let disk = attach(&node).await?;
    let (mut reads, mut hedged_before) = (Vec::new(), 0);
    for number in 0..WARM_READS + SAMPLES {
        if number == WARM_READS {
            reads.clear();
            hedged_before = hedged_reads(&node);
        }
        let began_ns = world.now_ns();
        let read = disk.read(0, BLOCK_BYTES).await;
        read.map_err(|error| format!("read: {error}"))?;
        reads.push(world.now_ns() - began_ns);
    }
    let hedged = hedged_reads(&node) - hedged_before;
    detach(&node, &disk).await?;
    reads.sort_unstable();
    let microseconds = |nanoseconds| milliseconds(nanoseconds) * 1e3;
    let at = |per_mille: usize| microseconds(reads[reads.len() * per_mille / 1000]);
    Ok(vec![
        ("read_us_median", at(500)),
        (
            "read_us_mean",
            microseconds(reads.iter().sum::<u64>() / SAMPLES),
        ),
        ("read_us_p99", at(990)),
        ("read_us_p999", at(999)),
        ("hedged_percent", figure(100 * hedged) / figure(SAMPLES)),
    ])
}
