//! What the client cache gains for a proxy that is far from the data.

use std::time::Duration;

use hedgerow_env::{Random, Tuning};
use hedgerow_node::Node;
use hedgerow_protocol::PlacementRule;

use super::Row;
use super::bed::{self, BLOCK_BYTES, CONTAINER_BYTES, attach, detach, figure, milliseconds};
use crate::plan::{Lack, Plan, Specialist};
use crate::world::{Crash, Latency, NodeIndex, World, WorldConfig};

/// It stores no blobs.
const CLIENT: NodeIndex = NodeIndex(3);
const CONTAINERS: u64 = 8;
/// The largest unit. One block of each is read, so that every first read misses.
const UNIT_BYTES: u64 = 64 << 10;
/// Longer than a restart takes, and than the cache waits before it saves the map.
const PAUSE: Duration = Duration::from_secs(5);

/// Mean latencies of random 4 KiB reads: from the cluster, from the cache, and from the cache after
/// the proxy was killed. Nodes are a round trip of `round_trip_us` apart.
///
/// # Errors
/// The cluster does not form, or the client gets an error.
pub fn cache(seed: u64, round_trip_us: u16) -> Result<Row, String> {
    let mut plan = Plan {
        nodes: 4,
        racks: 4,
        tuning: Some(Tuning::default()),
        specialists: vec![Specialist {
            node: CLIENT,
            lacks: Lack::Hblock,
        }],
        ..Plan::plain()
    };
    plan.policy.client_cache = true;
    let mut config = WorldConfig::new(seed);
    config.latency.same_dc = Latency::microseconds(u64::from(round_trip_us) / 2, 0);
    bed::run(config, plan, move |bed| async move {
        let fill = bed.fill(PlacementRule::RackAware, CONTAINERS, CONTAINER_BYTES);
        fill.await?;
        let pass = || bed.on(CLIENT, |node| mean_read_ns(bed.world.clone(), node, seed));
        let (uncached, cached) = (pass().await?, pass().await?);
        bed.world.sleep(PAUSE).await;
        bed.world.crash(CLIENT, Crash::KILL);
        bed.world.restart_if_down(CLIENT);
        bed.world.sleep(PAUSE).await;
        bed.settle().await?;
        let restarted = pass().await?;
        let microseconds = |nanoseconds| milliseconds(nanoseconds) * 1e3;
        Ok(vec![
            ("round_trip_us", f64::from(round_trip_us)),
            ("uncached_us", microseconds(uncached)),
            ("cached_us", microseconds(cached)),
            ("restarted_us", microseconds(restarted)),
            ("times_faster", figure(uncached) / figure(cached.max(1))),
        ])
    })
}

/// Attaches the disk, and reads a block of each unit in random order.
async fn mean_read_ns(world: World, node: Node, seed: u64) -> Result<u64, String> {
    let disk = attach(&node).await?;
    disk.settled().await.map_err(|error| error.to_string())?;
    let units = CONTAINERS * CONTAINER_BYTES / UNIT_BYTES;
    let (mut left, mut random) = (Vec::from_iter(0..units), Random::from_seed(seed));
    let began_ns = world.now_ns();
    while !left.is_empty() {
        let unit = left.swap_remove(random.index(left.len()));
        let read = disk.read(unit * UNIT_BYTES, BLOCK_BYTES).await;
        read.map_err(|error| format!("read: {error}"))?;
    }
    let mean_ns = (world.now_ns() - began_ns) / units;
    detach(&node, &disk).await?;
    // Until the cache's queue is on the device, so that the next pass is not served from memory.
    node.env().sleep(Duration::from_secs(1)).await;
    Ok(mean_ns)
}
