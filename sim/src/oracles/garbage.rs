//! After quiescence no mostly dead blob is left, whether its disk is attached or not.
//!
//! Passing also means that compaction has ended, so later oracles see maps that stand still.
//! Does not: demand it below feature level 3, or where a disk was lost: a container may then lack a
//! write quorum for good.

use std::time::Duration;

use hedgerow_env::ContainerId;
use hedgerow_protocol::{DiskRecord, ShardReply, ShardRequest};

use super::map;
use crate::scenario::{Cluster, Failure};
use crate::world::World;

const ORACLE: &str = "garbage";
/// Longer than the backoff of a container that failed throughout the faults.
const TIMEOUT: Duration = Duration::from_secs(300);
/// How long compaction is waited for where it is not demanded.
const EXCUSED_TIMEOUT: Duration = Duration::from_secs(20);
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// Waits until no container of `disks` has garbage.
///
/// # Errors
/// One still has after [`TIMEOUT`].
pub async fn check(
    world: &World,
    cluster: &Cluster,
    disks: &[DiskRecord],
    lost_disks: usize,
) -> Result<(), Failure> {
    let nodes = cluster.nodes();
    let mut views = nodes
        .iter()
        .map(|(_, node)| node.groups().directory().view());
    if !views.any(|view| view.state.can_heal()) {
        return Ok(());
    }
    let timeout = if lost_disks > 0 {
        EXCUSED_TIMEOUT
    } else {
        TIMEOUT
    };
    let give_up_ns = world.now_ns() + u64::try_from(timeout.as_nanos()).expect("minutes");
    let mut containers = Vec::new();
    for disk in disks {
        containers.extend(map::containers(cluster, disk, ORACLE).await?);
    }
    for container in containers {
        while let bytes @ 1.. = garbage_bytes(cluster, container).await? {
            if world.now_ns() < give_up_ns {
                world.sleep(LOOK_PAUSE).await;
            } else if lost_disks > 0 {
                return Ok(());
            } else {
                let text = format!("{container} has {bytes} bytes of garbage after {timeout:?}");
                return Err(Failure::liveness(ORACLE, text));
            }
        }
    }
    Ok(())
}

async fn garbage_bytes(cluster: &Cluster, container: ContainerId) -> Result<u64, Failure> {
    let (mut bytes, mut after) = (0, None);
    loop {
        let request = ShardRequest::Garbage { container, after };
        let reply = map::ask(cluster, container, request).await;
        let Some(ShardReply::Garbage { count, next }) = reply else {
            let text = format!("{container}: its shard answers {reply:?}");
            return Err(Failure::liveness(ORACLE, text));
        };
        (bytes, after) = (bytes + count.garbage_bytes, next);
        if after.is_none() {
            return Ok(bytes);
        }
    }
}
