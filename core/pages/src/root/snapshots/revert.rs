//! `Revert` and `Reverted`.
//!
//! Invariant: until every shard has finished a revert, the disk has no writer, its generation and
//! size stay, and the snapshot is not deleted. Only destroying the disk ends it early.

use hedgerow_env::{Generation, GroupId, TenantId, VirtualDiskId, WriterId};
use hedgerow_protocol::{
    DiskRecord, Flattening, INCOMPLETE_PREFIX, RefusalKind, RootOutcome, RootRefusal, SnapshotId,
    SnapshotRecord, TAG_INCOMPLETE,
};

use super::rows::{self, Revert, Summary};
use super::{clones, keys, owned_snapshot, reclaim, recovery};
use crate::root::guards::{self, ForbiddenShrink};
use crate::root::keys::{Counter, PENDING_FLOOR, cut, pending};
use crate::root::tables::{self, Stop, invalid, refusal};
use crate::root::tenancy::{check_owner, quota};
use crate::root::{buckets, clients, disks, mirrors, options, shares};
use crate::state::{Update, View};

/// A proxy repeats a write of unknown outcome if the generation rose by at most three between its
/// attachments. With the release before it and the attach after it, a revert must exceed that.
const REVERT_RISES: u64 = 2;

/// `Revert`.
pub(super) fn begin(
    state: &mut dyn Update,
    id: SnapshotId,
    owner: Option<TenantId>,
    generation: Generation,
    nonce: u64,
) -> Result<RootOutcome, Stop> {
    let record = disks::ready(state, id.disk)?;
    check_owner(&record, owner)?;
    let summary = Summary::read(state, id.disk)?;
    if summary.last_revert == (nonce, id.watermark) && id.watermark > WriterId(0) {
        return Ok(RootOutcome::Disk(record));
    }
    let (_, snapshot) = owned_snapshot(state, id, owner)?;
    check(state, &record, generation)?;
    check_source(state, &record, &snapshot)?;
    // The last step that can refuse, and the first that writes.
    match buckets::reserved_by(&snapshot)? {
        Some(_) => buckets::restore(state, &record, &snapshot)?,
        None if snapshot.share().is_some() => shares::revert_to(state, &record, &snapshot)?,
        None => quota::resize(state, record.tenant, record.size_bytes, snapshot.size_bytes)?,
    }
    start(state, record, &snapshot, nonce).map(RootOutcome::Disk)
}

/// Begins a revert of a detached disk, whose quota the caller has settled. It refuses nothing.
pub(in crate::root) fn start(
    state: &mut dyn Update,
    mut record: DiskRecord,
    snapshot: &SnapshotRecord,
    nonce: u64,
) -> Result<DiskRecord, Stop> {
    let id = snapshot.id;
    let mut summary = Summary::read(state, id.disk)?;
    record.size_bytes = snapshot.size_bytes;
    record.generation.0 += REVERT_RISES;
    tables::write_disk(state, &record)?;
    clients::bar_at_revert(state, &record)?;

    let brings_parent_back = clones::parent_of(state, id)?.is_some();
    if brings_parent_back && summary.ancestry.flattening == Flattening::Done {
        summary.ancestry.flattening = Flattening::NotAsked;
    }
    summary.flatten_epoch += 1;
    summary.ancestry.is_reverting = true;
    summary.last_revert = (nonce, id.watermark);
    summary.write(state, &record)?;

    let revert = Revert {
        retention: summary.retention,
        source: id,
        generation: record.generation,
        writer: WriterId(tables::next_number(state, Counter::Writer)?),
    };
    revert.write(state)?;
    rows::review_expiry(state, Some(id))?;
    // The revert raises the floor in every shard: what was pending is overtaken.
    rows::clear(state, PENDING_FLOOR, id.disk)?;
    for group in tables::every_shard(state)? {
        let key = pending(keys::PENDING_REVERT, id.disk, group);
        tables::write_number(state, &key, revert.writer.0)?;
    }
    Ok(record)
}

fn check(view: &dyn View, record: &DiskRecord, generation: Generation) -> Result<(), Stop> {
    let (name, options) = (&record.name, options::read(view, record.disk)?.options);
    mirrors::check_not_standby(view, record)?;
    if options.is_read_only() {
        return Err(invalid(format!("disk {name} is read-only, and cannot be reverted")).into());
    }
    if options.protected {
        let message = format!(
            "disk {name} is protected against reverting: turn its protection off first (CLI: \
             `hedgerow disk set {name} --protect false`)"
        );
        return Err(refusal(RefusalKind::PROTECTED, message));
    }
    check_not_reverting(view, record)?;
    if !record.attachments.is_empty() {
        let message = format!("disk {name} is in use: disconnect its hosts before reverting it");
        return Err(refusal(RefusalKind::IN_USE, message));
    }
    if view.get(&cut(record.disk))?.is_some() {
        let size_bytes = record.size_bytes;
        return Err(RootRefusal::Cutting { size_bytes }.into());
    }
    if record.generation != generation {
        let message = format!("disk {name} was used or changed after the revert was requested");
        return Err(refusal(RefusalKind::CHANGED, message));
    }
    buckets::check_unlocked(view, record)
}

/// Refuses a snapshot that is too small for a guarded disk, or that would hide missing data.
fn check_source(
    view: &dyn View,
    record: &DiskRecord,
    snapshot: &SnapshotRecord,
) -> Result<(), Stop> {
    let size = (snapshot.size_bytes, &snapshot.extensions);
    if let Some(ForbiddenShrink { cause, remedy }) = guards::forbidden_shrink(view, record, size)? {
        let message = format!("the revert would {cause}; {remedy} lifts that");
        return Err(refusal(RefusalKind::PROTECTED, message));
    }
    if snapshot.extensions.get(TAG_INCOMPLETE).is_some()
        && !record.description.starts_with(INCOMPLETE_PREFIX)
    {
        let (disk, name) = (&record.name, &snapshot.name);
        return Err(invalid(format!(
            "{disk}@{name} was taken while the disk was marked {INCOMPLETE_PREFIX}, so it may lack \
             data: delete it"
        ))
        .into());
    }
    Ok(())
}

/// Refuses to grant a writer id for a disk, or to change its size, during a revert.
pub(in crate::root) fn check_not_reverting(
    view: &dyn View,
    record: &DiskRecord,
) -> Result<(), Stop> {
    if Revert::read(view, record.disk)?.is_none() {
        return Ok(());
    }
    let name = &record.name;
    let message = format!("disk {name} is being reverted to a snapshot: wait for that to finish");
    Err(refusal(RefusalKind::IN_USE, message))
}

/// `Reverted`.
pub(super) fn reverted(
    state: &mut dyn Update,
    index: u64,
    disk: VirtualDiskId,
    writer: WriterId,
    group: GroupId,
) -> Result<RootOutcome, Stop> {
    let key = pending(keys::PENDING_REVERT, disk, group);
    if tables::read_number(state, &key)? != Some(writer.0) {
        return Ok(RootOutcome::Done);
    }
    // A revert goes on in the trash, and ends only when its disk is destroyed.
    let record = disks::existing(state, disk)?;
    state.delete(&key)?;
    if !rows::has(state, keys::PENDING_REVERT, disk)? {
        let revert = Revert::read(state, disk)?;
        if let Some(revert) = &revert {
            recovery::note_revert(state, revert)?;
        }
        state.delete(&keys::of_disk(keys::REVERT, disk))?;
        rows::review_expiry(state, revert.map(|revert| revert.source))?;
        let mut summary = Summary::read(state, disk)?;
        summary.ancestry.is_reverting = false;
        summary.write(state, &record)?;
        reclaim::advance(state, index, disk)?;
        mirrors::note_reverted(state, disk)?;
    }
    Ok(RootOutcome::Done)
}
