//! From deleted snapshots and disks to prunes and drops, and the release of parents.
//!
//! Invariants: a disk has one prune at a time, and each has a revision of its own; a gap lies
//! between snapshots that existed when its prune began; a clone's link goes only when no shard has
//! a row of it that refers to an ancestor. A release therefore moves up a family by one disk for
//! each command: the parent's own link waits for the prune or drop that the release began.

use hedgerow_env::{GroupId, Knob, VirtualDiskId, WriterId};
use hedgerow_protocol::{
    DiskRecord, DiskState, Flattening, GAPS_MAX, RootOutcome, SnapshotId, SnapshotRecord, WriterGap,
};

use super::rows::{self, Prune, Summary};
use super::{delete, heirs, keys, quota};
use crate::fields::after_prefix;
use crate::root::keys::{Counter, counter, pending};
use crate::root::tables::{self, Stop};
use crate::root::{disks, leases, status};
use crate::state::{StateError, Update, View};

/// Snapshots of a deleted disk that one command removes: about as many rows as a step of a drop.
const SWEEP_STEP: usize = 128;
/// Released snapshots that one prune takes in. Neighbours share a gap, so it exceeds [`GAPS_MAX`].
const PRUNE_RELEASES_MAX: usize = 4 * GAPS_MAX;
/// Ends the last gap of a deleted disk.
const NO_WRITER: WriterId = WriterId(u64::MAX);

/// Removes a deleted snapshot that has no clones, and notes its gap for the next prune.
pub(super) fn release(
    state: &mut dyn Update,
    disk: &DiskRecord,
    snapshot: &SnapshotRecord,
) -> Result<(), StateError> {
    erase(state, snapshot)?;
    rows::set(state, &keys::of_snapshot(keys::RELEASED, snapshot.id), true)?;
    let mut summary = Summary::read(state, disk.disk)?;
    summary.revise(state, disk.disk)?;
    summary.write(state, disk)
}

/// Has every gap between the snapshots of a disk pruned, under a revision above `seen`. After a
/// recovery a shard may have missed a prune, or keep history for a snapshot that the root has missed.
pub(in crate::root) fn prune_all(
    state: &mut dyn Update,
    index: u64,
    record: &DiskRecord,
    seen: Option<u64>,
) -> Result<(), Stop> {
    let disk = record.disk;
    let mut summary = Summary::read(state, disk)?;
    if seen.is_none() && summary.retention.revision == 0 {
        return Ok(());
    }
    summary.retention.revision = summary.retention.revision.max(seen.unwrap_or(0));
    summary.revise(state, disk)?;
    summary.write(state, record)?;
    for (key, _) in tables::rows(state, &keys::of_disk(keys::SNAPSHOT, disk))? {
        let id = keys::snapshot_in(&key)?;
        rows::set(state, &keys::of_snapshot(keys::RELEASED, id), true)?;
    }
    let watermark = NO_WRITER;
    let last_gap = keys::of_snapshot(keys::RELEASED, SnapshotId { disk, watermark });
    rows::set(state, &last_gap, true)?;
    advance(state, index, disk)
}

/// Removes the rows that [`delete::hide`] leaves.
fn erase(state: &mut dyn Update, snapshot: &SnapshotRecord) -> Result<(), StateError> {
    quota::remove(state, snapshot)?;
    state.delete(&keys::nonce(snapshot.id.disk, snapshot.nonce))?;
    state.delete(&keys::of_snapshot(keys::DEPENDENT, snapshot.id))?;
    state.delete(&keys::of_snapshot(keys::SNAPSHOT, snapshot.id))
}

/// Begins a disk's drop or its next prune, or releases its link, if that has become possible.
pub(super) fn advance(state: &mut dyn Update, index: u64, disk: VirtualDiskId) -> Result<(), Stop> {
    let Some(record) = tables::disk(state, disk)? else {
        return Ok(());
    };
    if record.state == DiskState::Deleting {
        if !is_retained(state, disk)? {
            return Ok(());
        }
        if !rows::has(state, keys::LINK, disk)? {
            set_retained(state, index, disk, false)?;
            abandon(state, index, disk)?;
            return disks::drop_pending(state, index, disk);
        }
    }
    if rows::has(state, keys::PRUNE, disk)? || rows::has(state, keys::SWEEP, disk)? {
        return Ok(());
    }
    if rows::has(state, keys::RELEASED, disk)? {
        return Ok(begin_prune(state, &record)?);
    }
    let mut summary = Summary::read(state, disk)?;
    let is_independent = summary.ancestry.flattening == Flattening::Done
        && !summary.ancestry.is_reverting
        && !rows::has(state, keys::DEPENDENT, disk)?;
    if let Some(link) = summary.ancestry.parent.take_if(|_| is_independent) {
        summary.write(state, &record)?;
        heirs::announce(state, index, &record, Some(link.id.disk))?;
        unlink(state, index, disk, link.id)?;
    }
    Ok(())
}

/// `clone` needs its parent no more.
fn unlink(
    state: &mut dyn Update,
    index: u64,
    clone: VirtualDiskId,
    parent: SnapshotId,
) -> Result<(), Stop> {
    state.delete(&keys::link(parent.disk, clone))?;
    let disk = tables::disk(state, parent.disk)?;
    if let Some((disk, mut snapshot)) = disk.zip(rows::snapshot(state, parent)?) {
        snapshot.clones -= 1;
        rows::write_snapshot(state, &snapshot)?;
        if snapshot.is_deleted && snapshot.clones == 0 {
            release(state, &disk, &snapshot)?;
        }
    }
    advance(state, index, parent.disk)
}

fn begin_prune(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    let disk = record.disk;
    let deleted_at = (record.state == DiskState::Deleting).then_some(record.generation);
    let end = match deleted_at {
        Some(_) => NO_WRITER,
        None => WriterId(tables::read_number(state, &counter(Counter::Writer))?.unwrap_or(0) + 1),
    };
    let mut gaps: Vec<WriterGap> = Vec::new();
    let released = keys::of_disk(keys::RELEASED, disk);
    for (key, _) in rows::first(state, &released, Knob::PruneReleases.of(PRUNE_RELEASES_MAX))? {
        let id = keys::snapshot_in(&key)?;
        if gaps.last().is_none_or(|gap| id.watermark > gap.next) {
            if gaps.len() == GAPS_MAX {
                break;
            }
            gaps.push(gap_around(state, id, end)?);
        }
        state.delete(&key)?;
    }
    let mut summary = Summary::read(state, disk)?;
    summary.revise(state, disk)?;
    summary.write(state, record)?;
    let retention = summary.retention;
    for group in tables::every_shard(state)? {
        let key = pending(keys::PENDING_PRUNE, disk, group);
        tables::write_number(state, &key, retention.revision)?;
    }
    let prune = Prune {
        retention,
        deleted_at,
        gaps,
    };
    prune.write(state, disk)
}

/// From the last snapshot below `id` to the first at or above it, or else to `end`.
fn gap_around(view: &dyn View, id: SnapshotId, end: WriterId) -> Result<WriterGap, StateError> {
    let all = keys::of_disk(keys::SNAPSHOT, id.disk);
    let key = keys::of_snapshot(keys::SNAPSHOT, id);
    let watermark = |row: Option<crate::state::Pair>, otherwise| match row {
        Some((key, _)) => keys::snapshot_in(&key).map(|id| id.watermark),
        None => Ok(otherwise),
    };
    Ok(WriterGap {
        previous: watermark(view.last(&all, &key)?, WriterId(0))?,
        next: watermark(view.scan(&key, &after_prefix(&all), 1)?.pop(), end)?,
    })
}

/// `Pruned`.
pub(super) fn pruned(
    state: &mut dyn Update,
    index: u64,
    disk: VirtualDiskId,
    revision: u64,
    group: GroupId,
) -> Result<RootOutcome, Stop> {
    let key = pending(keys::PENDING_PRUNE, disk, group);
    if tables::read_number(state, &key)? == Some(revision) {
        state.delete(&key)?;
        if !rows::has(state, keys::PENDING_PRUNE, disk)? {
            state.delete(&keys::of_disk(keys::PRUNE, disk))?;
            advance(state, index, disk)?;
        }
    }
    Ok(RootOutcome::Done)
}

pub(in crate::root) fn is_retained(
    view: &dyn View,
    disk: VirtualDiskId,
) -> Result<bool, StateError> {
    Ok(view.get(&keys::of_disk(keys::RETAINED, disk))?.is_some())
}

fn set_retained(
    state: &mut dyn Update,
    index: u64,
    disk: VirtualDiskId,
    is_retained: bool,
) -> Result<(), StateError> {
    rows::set(state, &keys::of_disk(keys::RETAINED, disk), is_retained)?;
    // The cluster state says whether there is any.
    status::touch(state, index)
}

/// Deletes the snapshots of a disk that has just been deleted. Returns whether clones need some of
/// them: the disk is then retained, and must not be dropped.
pub(in crate::root) fn delete_disk(
    state: &mut dyn Update,
    index: u64,
    record: &DiskRecord,
) -> Result<bool, Stop> {
    let disk = record.disk;
    let mut summary = Summary::read(state, disk)?;
    let parent = summary.ancestry.parent.as_ref().map(|link| link.id.disk);
    heirs::announce(state, index, record, parent)?;
    for kind in [
        keys::REVERT,
        keys::PENDING_REVERT,
        keys::SCHEDULE,
        keys::FLATTEN,
    ] {
        rows::clear(state, kind, disk)?;
    }
    if !rows::has(state, keys::LINK, disk)? {
        abandon(state, index, disk)?;
        return Ok(false);
    }
    let ancestry = &mut summary.ancestry;
    (ancestry.snapshots, ancestry.schedule) = (0, None);
    ancestry.is_reverting = false;
    if ancestry.flattening == Flattening::Running {
        ancestry.flattening = Flattening::NotAsked;
    }
    summary.write(state, record)?;
    set_retained(state, index, disk, true)?;
    // Its prune fences the last writer too, but may have to wait for a sweep or an earlier prune.
    leases::floor_pending(state, record)?;
    let watermark = NO_WRITER;
    let last_gap = keys::of_snapshot(keys::RELEASED, SnapshotId { disk, watermark });
    rows::set(state, &last_gap, true)?;
    sweep_from(state, index, disk, WriterId(0))?;
    Ok(true)
}

/// Forgets the history of a disk that is about to be dropped, which removes that from the shards.
fn abandon(state: &mut dyn Update, index: u64, disk: VirtualDiskId) -> Result<(), Stop> {
    rows::clear(state, keys::PRUNE, disk)?;
    rows::clear(state, keys::PENDING_PRUNE, disk)?;
    sweep_from(state, index, disk, WriterId(0))
}

/// Every shard has dropped the disk.
pub(in crate::root) fn forget_disk(
    state: &mut dyn Update,
    index: u64,
    record: &DiskRecord,
) -> Result<(), Stop> {
    let parent = Summary::read(state, record.disk)?.ancestry.parent;
    state.delete(&keys::of_disk(keys::SUMMARY, record.disk))?;
    rows::clear(state, keys::REVERTED, record.disk)?;
    rows::clear(state, keys::FLATTENED, record.disk)?;
    state.delete(&keys::member(record.family, record.disk))?;
    parent.map_or(Ok(()), |link| unlink(state, index, record.disk, link.id))
}

/// `Sweep`.
pub(super) fn sweep(state: &mut dyn Update, index: u64) -> Result<RootOutcome, Stop> {
    if let Some((key, from)) = rows::first(state, &[keys::SWEEP], 1)?.pop() {
        let from = WriterId(tables::number(&from)?);
        sweep_from(state, index, keys::disk_in(&key)?, from)?;
    }
    Ok(RootOutcome::Done)
}

/// One step of deleting the snapshots of a deleted disk. It may outlast the disk's record.
fn sweep_from(
    state: &mut dyn Update,
    index: u64,
    disk: VirtualDiskId,
    watermark: WriterId,
) -> Result<(), Stop> {
    let is_retained = is_retained(state, disk)?;
    let snapshots = rows::snapshots_from(
        state,
        SnapshotId { disk, watermark },
        Knob::RootSweepStep.of(SWEEP_STEP),
    )?;
    let mut is_unfinished = snapshots.len() == Knob::RootSweepStep.of(SWEEP_STEP);
    let mut next = watermark;
    for mut snapshot in snapshots {
        next = WriterId(snapshot.id.watermark.0 + 1);
        delete::hide(state, &mut snapshot)?;
        if snapshot.clones == 0 {
            erase(state, &snapshot)?;
        } else {
            // One mark for the gap before each survivor, however many snapshots it had.
            rows::set(state, &keys::of_snapshot(keys::RELEASED, snapshot.id), true)?;
        }
    }
    if !is_retained {
        let marks = rows::first(
            state,
            &keys::of_disk(keys::RELEASED, disk),
            Knob::RootSweepStep.of(SWEEP_STEP),
        )?;
        is_unfinished |= marks.len() == Knob::RootSweepStep.of(SWEEP_STEP);
        for (key, _) in marks {
            state.delete(&key)?;
        }
    }
    let key = keys::of_disk(keys::SWEEP, disk);
    if is_unfinished {
        return Ok(tables::write_number(state, &key, next.0)?);
    }
    state.delete(&key)?;
    advance(state, index, disk)
}
