//! The prunes and reverts that wait for shards, as the root's leader reads them.

use std::collections::BTreeSet;

use hedgerow_env::{GroupId, Knob, VirtualDiskId};
use hedgerow_protocol::{PendingPrune, PendingRevert, SnapshotAnswer};

use super::rows::{self, Prune, Revert};
use super::{clones, keys};
use crate::root::keys::{pending, pending_of_key};
use crate::root::tables;
use crate::state::{StateError, View};

/// Prunes, and reverts, of one answer to `ShardWork`: each takes up to 24 KiB.
const ANSWER_MAX: usize = 128;

/// Work that goes on independently of all other work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// The reverts that wait for one shard.
    Reverts(GroupId),
    /// The prunes that wait for one shard.
    Prunes(GroupId),
    /// The snapshots of deleted disks, in the root itself.
    Sweep,
}

/// The lanes that have work. A shard that is still receiving a split is told when it serves.
pub(crate) fn lanes(view: &dyn View) -> Result<BTreeSet<Lane>, StateError> {
    let mut lanes = BTreeSet::new();
    for (key, _) in tables::rows(view, &[keys::PENDING_REVERT])? {
        lanes.insert(Lane::Reverts(pending_of_key(&key)?.1));
    }
    for (key, _) in tables::rows(view, &[keys::PENDING_PRUNE])? {
        lanes.insert(Lane::Prunes(pending_of_key(&key)?.1));
    }
    if !lanes.is_empty()
        && let Some(split) = tables::split(view)?.filter(|split| !split.opened)
    {
        lanes.remove(&Lane::Reverts(split.to.group));
        lanes.remove(&Lane::Prunes(split.to.group));
    }
    if has_sweep(view)? {
        lanes.insert(Lane::Sweep);
    }
    Ok(lanes)
}

/// Whether `Sweep` would remove something.
pub(crate) fn has_sweep(view: &dyn View) -> Result<bool, StateError> {
    Ok(!rows::first(view, &[keys::SWEEP], 1)?.is_empty())
}

/// Up to `limit` prunes that wait for `group`, of disks after `after`.
pub(crate) fn prunes(
    view: &dyn View,
    group: GroupId,
    after: VirtualDiskId,
    limit: usize,
) -> Result<Vec<PendingPrune>, StateError> {
    let disks = waiting(
        view,
        (keys::PRUNE, keys::PENDING_PRUNE),
        group,
        after,
        limit,
    )?;
    let found = disks.into_iter().map(|disk| prune(view, disk));
    found.filter_map(Result::transpose).collect()
}

/// Up to `limit` reverts that wait for `group`, of disks after `after`.
pub(crate) fn reverts(
    view: &dyn View,
    group: GroupId,
    after: VirtualDiskId,
    limit: usize,
) -> Result<Vec<PendingRevert>, StateError> {
    let disks = waiting(
        view,
        (keys::REVERT, keys::PENDING_REVERT),
        group,
        after,
        limit,
    )?;
    let found = disks.into_iter().map(|disk| revert(view, disk));
    found.filter_map(Result::transpose).collect()
}

/// The next disks that have a row in the table `kind`, and one for `group` in `pending_kind`.
fn waiting(
    view: &dyn View,
    (kind, pending_kind): (u8, u8),
    group: GroupId,
    mut after: VirtualDiskId,
    limit: usize,
) -> Result<Vec<VirtualDiskId>, StateError> {
    let mut found = Vec::new();
    while found.len() < limit {
        let from = keys::of_disk(kind, VirtualDiskId(after.0 + 1));
        let Some((key, _)) = view.scan(&from, &[kind + 1], 1)?.pop() else {
            break;
        };
        after = keys::disk_in(&key)?;
        if view.get(&pending(pending_kind, after, group))?.is_some() {
            found.push(after);
        }
    }
    Ok(found)
}

/// Answers `ShardWork`.
pub(super) fn answer(view: &dyn View) -> Result<SnapshotAnswer, StateError> {
    let (mut prunes, mut reverts) = (Vec::new(), Vec::new());
    for (key, _) in rows::first(view, &[keys::PRUNE], Knob::HistoryJobs.of(ANSWER_MAX))? {
        prunes.extend(prune(view, keys::disk_in(&key)?)?);
    }
    for (key, _) in rows::first(view, &[keys::REVERT], Knob::HistoryJobs.of(ANSWER_MAX))? {
        reverts.extend(revert(view, keys::disk_in(&key)?)?);
    }
    Ok(SnapshotAnswer::ShardWork { prunes, reverts })
}

fn prune(view: &dyn View, disk: VirtualDiskId) -> Result<Option<PendingPrune>, StateError> {
    let Some((record, prune)) = tables::disk(view, disk)?.zip(Prune::read(view, disk)?) else {
        return Ok(None);
    };
    Ok(Some(PendingPrune {
        disk: record,
        retention: prune.retention,
        gaps: prune.gaps,
        deleted_at: prune.deleted_at,
        groups: groups(view, keys::PENDING_PRUNE, disk)?,
    }))
}

fn revert(view: &dyn View, disk: VirtualDiskId) -> Result<Option<PendingRevert>, StateError> {
    let Some((record, revert)) = tables::disk(view, disk)?.zip(Revert::read(view, disk)?) else {
        return Ok(None);
    };
    Ok(Some(PendingRevert {
        source: clones::chain(view, &record, Some(revert.source.watermark))?,
        disk: record,
        generation: revert.generation,
        writer: revert.writer,
        retention: revert.retention,
        groups: groups(view, keys::PENDING_REVERT, disk)?,
    }))
}

fn groups(view: &dyn View, kind: u8, disk: VirtualDiskId) -> Result<Vec<GroupId>, StateError> {
    let rows = tables::rows(view, &keys::of_disk(kind, disk))?;
    let groups = rows.iter().map(|(key, _)| Ok(pending_of_key(key)?.1));
    groups.collect()
}
