//! After quiescence no mostly dead blob is left, and nothing to merge, whether its disk is attached or not.
//!
//! Passing also means that compaction has ended, so later oracles see maps that stand still.
//! Does not: demand it where a disk was lost: a container may then lack a
//! write quorum for good. Merging is not demanded after damage either, or on stores that are nearly full.

use std::time::Duration;

use hedgerow_env::{ContainerId, LayerId, Sequence, WriterId};
use hedgerow_protocol::{DiskRecord, ShardReply, ShardRequest, Version};

use super::map;
use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::world::World;

const ORACLE: &str = "garbage";
/// Longer than the backoff of a container that failed throughout the faults.
const TIMEOUT: Duration = Duration::from_secs(300);
/// How long compaction is waited for where it is not demanded.
const EXCUSED_TIMEOUT: Duration = Duration::from_secs(20);
/// The same for merging, which must have ended if it can: later oracles expect maps that stand still.
const EXCUSED_MERGE_TIMEOUT: Duration = Duration::from_secs(200);
/// Proxies do not merge from here on.
const NEARLY_FULL_PERCENT: u8 = 85;
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// Waits until no container of `disks` has garbage.
///
/// # Errors
/// One still has after [`TIMEOUT`].
pub async fn check(
    world: &World,
    cluster: &ReadOnlyCluster,
    disks: &[DiskRecord],
    lost_disks: usize,
) -> Result<(), Failure> {
    let began_ns = world.now_ns();
    let mut containers = Vec::new();
    for disk in disks {
        let found = map::containers(cluster, disk, ORACLE).await?;
        containers.extend(found.into_iter().map(|one| (one, disk.layers[0])));
    }
    for (container, layer) in containers {
        loop {
            let (left, is_excused) = match garbage_bytes(cluster, container).await? {
                0 if is_scattered(cluster, container, layer).await? => (
                    "small blobs that should be merged".to_owned(),
                    may_not_merge(cluster),
                ),
                0 => break,
                bytes => (format!("{bytes} bytes of garbage"), false),
            };
            let waited = Duration::from_nanos(world.now_ns() - began_ns);
            if lost_disks > 0 && waited >= EXCUSED_TIMEOUT {
                return Ok(());
            } else if is_excused && waited >= EXCUSED_MERGE_TIMEOUT {
                break;
            } else if waited >= TIMEOUT {
                let text = format!(
                    "compaction did not finish: container {container} still has {left} after \
                     {TIMEOUT:?}"
                );
                return Err(Failure::liveness(ORACLE, text));
            }
            world.sleep(LOOK_PAUSE).await;
        }
    }
    Ok(())
}

fn may_not_merge(cluster: &ReadOnlyCluster) -> bool {
    cluster.nodes().iter().any(|(index, node)| {
        let state = node.groups().directory().view().state;
        let mut stores = state.stores.iter();
        cluster.is_damaged(*index) || stores.any(|row| row.used_percent >= NEARLY_FULL_PERCENT)
    })
}

/// Whether the cluster merges, and the shard finds something to merge in `container`.
async fn is_scattered(
    cluster: &ReadOnlyCluster,
    container: ContainerId,
    layer: LayerId,
) -> Result<bool, Failure> {
    let merges = (cluster.nodes().iter()).any(|(_, node)| node.env().tuning().merge_blobs);
    let mut from = merges.then_some(0);
    while let Some(first_block) = from {
        let request = ShardRequest::Scattered {
            container,
            layer,
            first_block,
            young_from: Version {
                writer: WriterId(u64::MAX),
                sequence: Sequence(u64::MAX),
            },
        };
        match map::ask(cluster, container, request).await {
            Some(ShardReply::Sparse { view, next }) if view.extents.is_empty() => from = next,
            Some(ShardReply::Sparse { .. }) => return Ok(true),
            reply => {
                let text = format!(
                    "asked for the garbage of container {container}, its shard replied {reply:?}"
                );
                return Err(Failure::liveness(ORACLE, text));
            }
        }
    }
    Ok(false)
}

async fn garbage_bytes(cluster: &ReadOnlyCluster, container: ContainerId) -> Result<u64, Failure> {
    let (mut bytes, mut after) = (0, None);
    loop {
        let request = ShardRequest::Garbage { container, after };
        let reply = map::ask(cluster, container, request).await;
        let Some(ShardReply::Garbage { count, next }) = reply else {
            let text = format!(
                "asked for the garbage of container {container}, its shard replied {reply:?}"
            );
            return Err(Failure::liveness(ORACLE, text));
        };
        (bytes, after) = (bytes + count.garbage_bytes, next);
        if after.is_none() {
            return Ok(bytes);
        }
    }
}
