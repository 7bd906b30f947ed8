//! What the shards say of a disk: every container's map, asked of them as a proxy asks, and as the
//! readers of its snapshots do.
//!
//! Does not: judge anything, or look into a store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hedgerow_env::{BlobName, ContainerId, ContainerIndex, WriterId};
use hedgerow_protocol::{
    DiskRecord, DiskState, HistoryAnswer, HistoryQuery, LayerView, MapTarget, MapView, Placement,
    ShardRefusal, ShardReply, ShardRequest,
};

use super::history;
use crate::scenario::{Cluster, Failure};

const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// How often everybody is asked, and how long after one another.
const ROUNDS: usize = 10;
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// Blocks of 512 bytes looked up at once.
const PAGE_BLOCKS: u32 = 2048;

/// The units of a blob that the map refers to, each with its digest.
pub(super) type Units = BTreeSet<(u16, u128)>;

/// What a container's map names.
#[derive(Default)]
pub(super) struct Named {
    /// Every blob that an extent refers to.
    pub(super) blobs: BTreeMap<BlobName, Units>,
    /// The placements of their containers.
    pub(super) placements: BTreeMap<ContainerId, Placement>,
    /// The answers themselves.
    pub(super) views: Vec<MapView>,
}

/// The containers of `disk`, whether or not anything is in them.
pub(super) fn containers(disk: &DiskRecord) -> impl Iterator<Item = ContainerId> {
    let (family, disk, count) = (
        disk.family,
        disk.disk,
        disk.size_bytes.div_ceil(disk.container_bytes),
    );
    let count = u32::try_from(count).expect("a small disk");
    (0..count).map(move |index| ContainerId {
        family,
        disk,
        index: ContainerIndex(index),
    })
}

/// Everything that one container names, now or in a snapshot.
///
/// # Errors
/// Its shard does not answer: `oracle` could not judge.
pub(super) async fn named(
    cluster: &Cluster,
    disk: &DiskRecord,
    container: ContainerId,
    oracle: &'static str,
) -> Result<Named, Failure> {
    let blocks = u32::try_from(disk.container_bytes / 512).expect("a small container");
    let snapshots = history::snapshots(cluster, disk.disk).await?;
    // Of a retained disk only the snapshots count.
    let live = (disk.state == DiskState::Ready).then_some(None);
    let watermarks = snapshots.iter().map(|one| Some(one.id.watermark));
    let mut named = Named::default();
    for watermark in live.into_iter().chain(watermarks) {
        for at in (0..blocks).step_by(PAGE_BLOCKS as usize) {
            let request = lookup(
                disk,
                container,
                watermark,
                (at, PAGE_BLOCKS.min(blocks - at)),
            );
            match ask(cluster, container, request).await {
                Some(
                    ShardReply::View(view) | ShardReply::History(HistoryAnswer::View { view, .. }),
                ) => named.add(view),
                _ => {
                    let text = format!("{container}: its shard does not answer");
                    return Err(Failure::liveness(oracle, text));
                }
            }
        }
    }
    Ok(named)
}

/// A look-up in the disk's own layer. What it inherits is named by its parent's snapshot.
fn lookup(
    disk: &DiskRecord,
    container: ContainerId,
    watermark: Option<WriterId>,
    (first_block, blocks): (u32, u32),
) -> ShardRequest {
    if watermark.is_none() {
        return ShardRequest::Lookup {
            container,
            layers: disk.layers.clone(),
            first_block,
            blocks,
        };
    }
    let own = LayerView {
        disk: disk.disk,
        layer: disk.layers[0],
        watermark,
    };
    ShardRequest::History(HistoryQuery::Lookup {
        container,
        chain: vec![own],
        first_block,
        blocks,
    })
}

impl Named {
    fn add(&mut self, view: MapView) {
        for extent in &view.extents {
            if let MapTarget::Data {
                blob, unit, digest, ..
            } = extent.target
            {
                self.blobs.entry(blob).or_default().insert((unit, digest.0));
            }
        }
        self.placements.extend(view.placements.iter().cloned());
        self.views.push(view);
    }
}

/// Asks the shard of `container` through any node that knows it, and again for a while: what a node
/// knows of the table may be a second old, and a shard may have moved by a split.
pub(super) async fn ask(
    cluster: &Cluster,
    container: ContainerId,
    request: ShardRequest,
) -> Option<ShardReply> {
    for _ in 0..ROUNDS {
        for (_, node) in cluster.nodes() {
            let Some(group) = node.groups().directory().shard_of(container) else {
                continue;
            };
            let asked = node.groups().shard(group, request.clone(), ASK_TIMEOUT);
            match asked.await {
                Err(_)
                | Ok(ShardReply::Refused(ShardRefusal::Moved { .. } | ShardRefusal::NotServing)) => {
                }
                Ok(reply) => return Some(reply),
            }
        }
        cluster.world().sleep(ROUND_PAUSE).await;
    }
    None
}
