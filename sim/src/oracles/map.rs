//! What the shards say of a disk: every container's map, asked of them as a proxy asks, and as the
//! readers of its snapshots do.
//!
//! Does not: judge anything, or look into a store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hedgerow_env::{
    BlobName, ContainerId, ContainerIndex, FamilyId, GroupId, VirtualDiskId, WriterId,
};
use hedgerow_net::GroupClient;
use hedgerow_pages::shard::query::LOOKUP_BLOCKS_MAX;
use hedgerow_protocol::{
    BUCKET_ADDRESS_BYTES, DEDUP_ITEMS_MAX, DedupAnswer, DedupQuery, DiskRecord, GrainMask,
    HistoryAnswer, HistoryQuery, LayerView, MapTarget, MapView, PARTITIONS_MAX, Placement,
    RootAnswer, RootQuery, ShardRefusal, ShardReply, ShardRequest,
};

use super::history;
use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::view::asking::on_node;

const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// How often everybody is asked, and how long after one another.
const ROUNDS: usize = 10;
const ROUND_PAUSE: Duration = Duration::from_millis(500);

/// The units of a blob that the map refers to, each with its digest, and the grains that it needs.
pub(super) type Units = BTreeMap<(u16, u128), GrainMask>;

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

/// Whether `disk` is a bucket: no other has that size.
pub(crate) fn is_bucket(disk: &DiskRecord) -> bool {
    disk.size_bytes == BUCKET_ADDRESS_BYTES
}

pub(crate) fn container(disk: &DiskRecord, index: u32) -> ContainerId {
    ContainerId {
        family: disk.family,
        disk: disk.disk,
        index: ContainerIndex(index),
    }
}

/// The containers of `disk`, whether or not anything is in them; of a bucket, those that were used.
///
/// # Errors
/// A shard does not answer: `oracle` could not judge.
pub(super) async fn containers(
    cluster: &ReadOnlyCluster,
    disk: &DiskRecord,
    oracle: &'static str,
) -> Result<Vec<ContainerId>, Failure> {
    if is_bucket(disk) {
        let used = used_containers(cluster, disk, &[disk.disk]).await;
        return used.map_err(|text| Failure::liveness(oracle, text));
    }
    let count = disk.size_bytes.div_ceil(disk.container_bytes);
    let count = u32::try_from(count).expect("a small disk");
    Ok((0..count).map(|index| container(disk, index)).collect())
}

/// The containers of `bucket`, beyond its partitions, at whose indices any of `users` has one.
pub(super) async fn used_containers(
    cluster: &ReadOnlyCluster,
    bucket: &DiskRecord,
    users: &[VirtualDiskId],
) -> Result<Vec<ContainerId>, String> {
    for _ in 0..ROUNDS {
        for (_, node) in cluster.nodes() {
            let (groups, family, users) = (node.groups().clone(), bucket.family, users.to_vec());
            let asking = async move { used_indices(&groups, family, users).await };
            if let Some(Some(used)) = on_node(cluster.world(), &node, asking).await {
                return Ok(used.iter().map(|at| container(bucket, at.0)).collect());
            }
        }
        cluster.world().sleep(ROUND_PAUSE).await;
    }
    Err(format!(
        "no node could list the containers of {}",
        bucket.name
    ))
}

/// `None` unless every shard answers, and none is split meanwhile.
async fn used_indices(
    groups: &GroupClient,
    family: FamilyId,
    disks: Vec<VirtualDiskId>,
) -> Option<BTreeSet<ContainerIndex>> {
    let table = async || match groups.root_query(RootQuery::Table, ASK_TIMEOUT).await {
        Ok(RootAnswer::Table(table)) => Some(table),
        _ => None,
    };
    let (before, mut used) = (table().await?, BTreeSet::new());
    let shards: Vec<GroupId> = before.distinct().into_iter().map(|one| one.group).collect();
    for &group in &shards {
        let mut page = Some(ContainerIndex(PARTITIONS_MAX));
        while let Some(from) = page {
            let disks = disks.clone();
            let request = ShardRequest::History(HistoryQuery::Indices {
                family,
                disks,
                from,
            });
            let reply = groups.shard(group, request, ASK_TIMEOUT).await.ok()?;
            let ShardReply::History(HistoryAnswer::Indices { found, next }) = reply else {
                return None;
            };
            used.extend(found);
            page = next;
        }
    }
    (table().await?.distinct().len() == shards.len()).then_some(used)
}

/// The first block and the length of each look-up that it takes to cover a container of `disk`.
pub(super) fn pages(disk: &DiskRecord) -> impl Iterator<Item = (u32, u32)> + use<> {
    let blocks = u32::try_from(disk.container_bytes / 512).expect("a small container");
    let firsts = (0..blocks).step_by(LOOKUP_BLOCKS_MAX as usize);
    firsts.map(move |first| (first, LOOKUP_BLOCKS_MAX.min(blocks - first)))
}

/// Everything that one container names, now or in a snapshot.
///
/// # Errors
/// Its shard does not answer: `oracle` could not judge.
pub(super) async fn named(
    cluster: &ReadOnlyCluster,
    disk: &DiskRecord,
    container: ContainerId,
    oracle: &'static str,
) -> Result<Named, Failure> {
    let snapshots = history::snapshots(cluster, disk.disk).await?;
    // Of a retained disk only the snapshots count.
    let live = disk.is_kept().then_some(None);
    let watermarks = snapshots.iter().map(|one| Some(one.id.watermark));
    let mut named = Named::default();
    for watermark in live.into_iter().chain(watermarks) {
        for page in pages(disk) {
            let request = lookup(disk, container, watermark, page);
            match ask(cluster, container, request).await {
                Some(
                    ShardReply::View(view) | ShardReply::History(HistoryAnswer::View { view, .. }),
                ) => named.add(view),
                _ => {
                    let text =
                        format!("the shard of container {container} does not answer a look-up");
                    return Err(Failure::liveness(oracle, text));
                }
            }
        }
    }
    locate_foreign(cluster, &mut named, oracle).await?;
    Ok(named)
}

/// Adds the placements of the blobs that references name, from the shards that have them.
async fn locate_foreign(
    cluster: &ReadOnlyCluster,
    named: &mut Named,
    oracle: &'static str,
) -> Result<(), Failure> {
    let mut foreign: Vec<BlobName> = named.blobs.keys().copied().collect();
    foreign.retain(|blob| !named.placements.contains_key(&blob.container));
    let containers = foreign.chunk_by(|one, next| one.container == next.container);
    for blobs in containers.flat_map(|blobs| blobs.chunks(DEDUP_ITEMS_MAX)) {
        let container = blobs[0].container;
        let request = ShardRequest::Dedup(DedupQuery::Locate(blobs.to_vec()));
        let reply = ask(cluster, container, request).await;
        let Some(ShardReply::Dedup(DedupAnswer::Located(located))) = reply else {
            let text = format!(
                "asked to locate blobs of container {container}, its shard replied {reply:?}"
            );
            return Err(Failure::liveness(oracle, text));
        };
        named.add(MapView {
            index: 0,
            last_change: 0,
            generation: None,
            extents: Vec::new(),
            placements: located.placements,
            incomplete: located.incomplete,
        });
    }
    Ok(())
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
                blob,
                unit,
                unit_offset_blocks,
                digest,
            } = extent.target
            {
                let grains = GrainMask::of_blocks(unit_offset_blocks.into(), extent.blocks);
                let units = self.blobs.entry(blob).or_default();
                let needed = units.entry((unit, digest.0)).or_default();
                *needed = needed.with(grains);
            }
        }
        self.placements.extend(view.placements.iter().cloned());
        self.views.push(view);
    }
}

/// Asks the shard of `container` through any node that knows it, and again for a while: what a node
/// knows of the table may be a second old, and a shard may have moved by a split.
pub(crate) async fn ask(
    cluster: &ReadOnlyCluster,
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
