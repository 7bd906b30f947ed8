//! At rest the cluster keeps exactly what snapshots and clones need.
//!
//! Every blob's count of live blocks is what map and history rows refer to; every history row is
//! seen by a snapshot; a deleted snapshot has a clone, and a retained disk a snapshot. That the
//! stores hold exactly the blobs that some view names is what `blobs` and `copies` ask.
//!
//! Also lists snapshots and retained disks for the other oracles. Runs without snapshots ask nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{VirtualDiskId, WriterId};
use hedgerow_pages::shard::inspect;
use hedgerow_protocol::{
    DiskEntry, DiskRecord, DiskState, RootAnswer, RootQuery, SNAPSHOT_PAGE_MAX, SnapshotAnswer,
    SnapshotId, SnapshotQuery, SnapshotRecord,
};

use super::census::{ASK_TIMEOUT, Census, leader, read_replica};
use super::disks::disks;
use super::new_disk::eventually;
use crate::failure::Failure;
use crate::view::{ReadOnlyCluster, asking};

const ORACLE: &str = "history";
/// How often every node is asked, and how long after one another.
const ROUNDS: usize = 10;
const ROUND_PAUSE: Duration = Duration::from_millis(500);

/// Waits until nothing else is kept.
///
/// # Errors
/// Something still is after a minute.
pub(crate) async fn check(cluster: &ReadOnlyCluster) -> Result<(), Failure> {
    eventually(cluster.world(), ORACLE, async || look(cluster).await).await
}

async fn look(cluster: &ReadOnlyCluster) -> Result<(), String> {
    let text = |failure: Failure| failure.text;
    let (mut kept, mut layers) = (BTreeMap::new(), BTreeMap::new());
    let mut clones = BTreeMap::<SnapshotId, u32>::new();
    for disk in disks(cluster.world(), cluster).await.map_err(text)? {
        let snapshots = snapshots(cluster, disk.disk).await.map_err(text)?;
        if !disk.is_kept() && snapshots.is_empty() {
            return Err(format!(
                "the deleted disk {} is still retained, though it has no snapshot",
                disk.name
            ));
        }
        if let Some(parent) = parent(cluster, disk.disk).await.map_err(text)? {
            *clones.entry(parent).or_default() += 1;
        }
        layers.insert((disk.family, disk.layers[0]), disk.disk);
        kept.extend(snapshots.into_iter().map(|record| (record.id, record)));
    }
    if let Some(parent) = clones.keys().find(|parent| !kept.contains_key(parent)) {
        return Err(format!(
            "snapshot {parent:?} is gone, though it still has a clone"
        ));
    }
    for (id, record) in &kept {
        let clones = clones.get(id).copied().unwrap_or_default();
        if record.clones != clones || (record.is_deleted && clones == 0) {
            return Err(format!(
                "a snapshot has {clones} clones, but its record counts another number, or is \
                 kept after its deletion without any: {record:?}"
            ));
        }
    }
    for shard in Census::take(cluster).await?.table.distinct() {
        let (_, replica) = leader(cluster, shard.group).await?;
        let read = read_replica(cluster, &*replica, |view| {
            inspect::audit(view).ok().zip(inspect::history(view).ok())
        });
        let (faults, rows) = read
            .await
            .ok_or("the state of a shard's leader cannot be read")?;
        if let Some(fault) = faults.first() {
            return Err(format!(
                "the state of shard {} is inconsistent: {fault}",
                shard.group
            ));
        }
        let is_seen = |row: &&inspect::Kept| {
            let disk = layers.get(&(row.family, row.layer));
            let own = kept.keys().filter(|id| Some(&id.disk) == disk);
            own.map(|id| id.watermark)
                .any(|watermark| row.writer < watermark && watermark <= row.overwriter)
        };
        if let Some(row) = rows.iter().find(|row| !is_seen(row)) {
            return Err(format!(
                "a history row was not pruned, though no snapshot needs it: {row:?}"
            ));
        }
    }
    Ok(())
}

/// Succeeds once flattening, prunes and reverts have ended.
pub(crate) async fn has_no_work(cluster: &ReadOnlyCluster) -> Result<(), String> {
    match ask_root(cluster, SnapshotQuery::Flattens).await {
        Ok(SnapshotAnswer::Flattens(clones)) if clones.is_empty() => {}
        other => return Err(format!("clones are still being flattened: {other:?}")),
    }
    match ask_root(cluster, SnapshotQuery::ShardWork).await {
        Ok(SnapshotAnswer::ShardWork { prunes, reverts })
            if prunes.is_empty() && reverts.is_empty() =>
        {
            Ok(())
        }
        other => Err(format!("shards are still pruning or reverting: {other:?}")),
    }
}

async fn parent(
    cluster: &ReadOnlyCluster,
    disk: VirtualDiskId,
) -> Result<Option<SnapshotId>, Failure> {
    let family = entries(cluster, SnapshotQuery::Family(disk)).await?;
    let own = family.iter().find(|entry| entry.record.disk == disk);
    Ok(own
        .and_then(|entry| entry.ancestry().parent)
        .map(|link| link.id))
}

/// The snapshots of a disk, including deleted ones that clones keep.
pub(crate) async fn snapshots(
    cluster: &ReadOnlyCluster,
    disk: VirtualDiskId,
) -> Result<Vec<SnapshotRecord>, Failure> {
    if !cluster.plan().has_clones() {
        return Ok(Vec::new());
    }
    let mut all: Vec<SnapshotRecord> = Vec::new();
    loop {
        let query = SnapshotQuery::Page {
            disk,
            after: all.last().map_or(WriterId(0), |last| last.id.watermark),
            limit: SNAPSHOT_PAGE_MAX,
            with_deleted: true,
        };
        let answer = ask_root(cluster, query).await?;
        let SnapshotAnswer::Page {
            snapshots,
            has_more,
        } = answer
        else {
            panic!("unexpected reply to a request for snapshots: {answer:?}");
        };
        all.extend(snapshots);
        if !has_more {
            return Ok(all);
        }
    }
}

/// `listed` and the trashed and retained disks, each as large as its largest snapshot: all that holds data.
pub(crate) async fn with_retained(
    cluster: &ReadOnlyCluster,
    mut listed: Vec<DiskRecord>,
) -> Result<Vec<DiskRecord>, Failure> {
    for DiskEntry { record, .. } in retained(cluster).await? {
        listed.retain(|other| other.disk != record.disk);
        let state = match record.state {
            DiskState::Trashed => DiskState::Trashed,
            DiskState::Ready | DiskState::Deleting => DiskState::Deleting,
        };
        listed.push(DiskRecord { state, ..record });
    }
    for disk in &mut listed {
        let snapshots = snapshots(cluster, disk.disk).await?;
        let sizes = snapshots.iter().map(|snapshot| snapshot.size_bytes);
        disk.size_bytes = sizes.fold(disk.size_bytes, u64::max);
    }
    Ok(listed)
}

/// Deleted disks that are in the trash, or that clones keep.
pub(crate) async fn retained(cluster: &ReadOnlyCluster) -> Result<Vec<DiskEntry>, Failure> {
    match cluster.plan().has_clones() || cluster.has_retained() {
        true => entries(cluster, SnapshotQuery::Retained).await,
        false => Ok(Vec::new()),
    }
}

async fn entries(
    cluster: &ReadOnlyCluster,
    query: SnapshotQuery,
) -> Result<Vec<DiskEntry>, Failure> {
    match ask_root(cluster, query).await? {
        SnapshotAnswer::Entries(disks) => Ok(disks.entries),
        other => panic!("unexpected reply to a request for disks: {other:?}"),
    }
}

/// Asks the root through one node after the other.
pub(crate) async fn ask_root(
    cluster: &ReadOnlyCluster,
    query: SnapshotQuery,
) -> Result<SnapshotAnswer, Failure> {
    for _ in 0..ROUNDS {
        for (_, node) in cluster.nodes() {
            let (groups, query) = (node.groups().clone(), RootQuery::Snapshots(query.clone()));
            let asking = async move { groups.root_query(query, ASK_TIMEOUT).await };
            let answer = asking::on_node(cluster.world(), &node, asking).await;
            if let Some(Ok(RootAnswer::Snapshots(answer))) = answer {
                return Ok(answer);
            }
        }
        cluster.world().sleep(ROUND_PAUSE).await;
    }
    let text = format!("the root does not answer {query:?}");
    Err(Failure::liveness(ORACLE, text))
}
