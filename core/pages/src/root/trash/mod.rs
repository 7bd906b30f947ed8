//! The trash: `Delete`, `Undelete`, `Purge` and `Stamp`. Feature level 25; docs/protocol/trash.md.
//!
//! A disk in the trash keeps all its rows, except those by which it is found: its name, its place
//! among its tenant's disks, and its attachments. A proxy attaches it only to replay its write log.
//!
//! Invariants: a disk has the state `Trashed` exactly if it has a row in [`rows`]; a command that
//! was requested before an undelete has no effect after it; nothing is purged, and no entry ages,
//! while the cluster is held after a recovery.
//! Does not: know the time or how full pools are. The root's leader does, and proposes the purges.

mod choice;
mod query;
pub(super) mod rows;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{TenantId, WallTime};
use hedgerow_protocol::{
    DiskDeletion, DiskRecord, DiskState, Extensions, LEVEL_SAFE_DEFAULTS, RefusalKind, RootOutcome,
    RootRefusal, Settings, SettingsRow, TrashCommand, TrashId, TrashRecord, check_bucket_name,
    check_disk_name, encode,
};

pub use self::choice::choose_purges;
pub(super) use self::query::{answer, check_unblocked};
use super::snapshots::{self, clones};
use super::tables::{self, Stop, invalid, refusal};
use super::tenancy::{check_owner, quota};
use super::{buckets, clients, disks, keys, leases, listing, options, shares, status};
use crate::state::{StateError, Update, View};

/// A proxy repeats a write of unknown outcome if the generation rose by at most three between its
/// attachments. With the deletion before it and the attach after it, an undelete must exceed that.
const UNDELETE_RISES: u64 = 2;

pub(super) fn apply(
    state: &mut dyn Update,
    index: u64,
    command: &TrashCommand,
) -> Result<RootOutcome, Stop> {
    match command {
        TrashCommand::Delete {
            deletion,
            owner,
            overrides_locks,
        } => match *overrides_locks && owner.is_none() {
            true => buckets::overriding_locks(state, deletion.disk, |state| {
                delete(state, index, deletion, None)
            }),
            false => delete(state, index, deletion, *owner),
        },
        TrashCommand::Undelete { id, owner, name } => undelete(state, index, *id, *owner, name),
        TrashCommand::Purge(id) => purge(state, index, *id),
        TrashCommand::Stamp(ids, now) => stamp(state, ids, *now),
        TrashCommand::Attach {
            disk,
            session,
            nonce,
        } => leases::attach(state, index, (*disk, *session, *nonce), DiskState::Trashed),
    }
}

pub(super) fn is_enabled(view: &dyn View) -> Result<bool, StateError> {
    Ok(tables::feature_level(view)? >= LEVEL_SAFE_DEFAULTS)
}

fn settings(view: &dyn View) -> Result<Settings, StateError> {
    let row: SettingsRow = tables::read(view, &keys::settings())?.unwrap_or_default();
    Ok(row.settings)
}

fn changed(name: &str, how: &str) -> Stop {
    let message = format!("{name} was {how} after this was requested: look at it again");
    refusal(RefusalKind::CHANGED, message)
}

/// A recovery may have brought back the deletion of a disk that was undeleted since.
fn check_not_held(view: &dyn View) -> Result<(), Stop> {
    if !settings(view)?.is_held() {
        return Ok(());
    }
    let message = "nothing is purged while the cluster is held after a recovery: finish that first";
    Err(refusal(RefusalKind::PROTECTED, message))
}

fn delete(
    state: &mut dyn Update,
    index: u64,
    deletion: &DiskDeletion,
    owner: Option<TenantId>,
) -> Result<RootOutcome, Stop> {
    // The tags of level 25, not those of this build: every replica must decide alike.
    let checked = deletion.extensions.check(&[]);
    checked.map_err(|error| invalid(format!("deletion: {error}")))?;
    let record = disks::existing(state, deletion.disk)?;
    check_owner(&record, owner)?;
    if record.state != DiskState::Ready {
        return Ok(RootOutcome::Disk(shares::as_deleted(state, record)?));
    }
    check_as_seen(state, &record, deletion)?;
    disks::check_deletable(state, &record)?;
    if let Some(held) = record.attachments.first().filter(|_| !deletion.force) {
        let holder = held.session;
        return Err(RootRefusal::Held { holder }.into());
    }
    if !deletion.purge {
        return put(state, index, record);
    }
    if owner.is_some() {
        return Err(refusal(RefusalKind::FORBIDDEN, "a tenant cannot purge"));
    }
    check_not_held(state)?;
    disks::discard(state, index, record)
}

fn check_as_seen(view: &dyn View, record: &DiskRecord, seen: &DiskDeletion) -> Result<(), Stop> {
    let is_stale = rows::undeleted(view, record.disk)?.is_some_and(|at| seen.generation <= at);
    if is_stale && !active(Mutant::StaleDeletionApplied) {
        return Err(changed(&seen.name, "undeleted"));
    }
    if record.name != seen.name {
        return Err(changed(&seen.name, "renamed"));
    }
    let revision = options::read(view, record.disk)?.revision;
    if seen.revision.is_some_and(|seen| seen != revision) {
        return Err(changed(&seen.name, "changed"));
    }
    Ok(())
}

/// Whether destroying the disk destroys no data.
fn skips_trash(view: &dyn View, record: &DiskRecord) -> Result<bool, StateError> {
    if snapshots::count(view, record.disk)? > 0 {
        return Ok(false);
    }
    if options::read(view, record.disk)?.options.is_read_only() {
        return clones::has_live_parent(view, record.disk);
    }
    // Every write needs an attachment, which raises the generation. Only a clone has data without.
    let is_unused = record.generation.0 == 1 || active(Mutant::WrittenDiskSkipsTrash);
    let (retention, _) = snapshots::retention_of(view, record.disk)?;
    Ok(is_unused && !retention.keeps_holes)
}

/// Deletes a disk that is ready, whatever protects it: into the trash, if the cluster has one and
/// the disk needs it.
pub(super) fn put(
    state: &mut dyn Update,
    index: u64,
    mut record: DiskRecord,
) -> Result<RootOutcome, Stop> {
    if !is_enabled(state)? || skips_trash(state, &record)? {
        return disks::discard(state, index, record);
    }
    let is_attached = !record.attachments.is_empty();
    let was_attached = is_attached || clients::has_any(state, &record)?;
    let snapshot_bytes = snapshots::quota::counted_bytes(state, record.disk)?;
    let counted_bytes = quota::counted_bytes(state, &record)?.saturating_add(snapshot_bytes);
    snapshots::quota::hand_over(state, &record, 0)?;
    disks::withdraw(state, &mut record)?;
    buckets::move_to_trash(state, &record)?;
    record.state = DiskState::Trashed;
    record.generation.0 += 1;
    tables::write_disk(state, &record)?;
    snapshots::review_newest_scheduled(state, record.disk)?;
    if is_attached {
        // As at the end of a lease. The next writer takes over what the write log has.
        leases::floor_pending(state, &record)?;
    }
    let entry = TrashRecord {
        id: TrashId {
            disk: record.disk,
            generation: record.generation,
        },
        tenant: record.tenant,
        deleted: None,
        keep_ms: settings(state)?.trash_time_ms(),
        counted_bytes,
        row_bytes: listing::row_bytes(state, record.disk)?,
        was_attached,
        extensions: Extensions::default(),
    };
    rows::add(state, &entry)?;
    match is_attached {
        // Its holders then read the list of disks, and find it gone.
        true => status::touch_policies(state, index)?,
        false => status::touch(state, index)?,
    }
    Ok(RootOutcome::Disk(shares::as_deleted(state, record)?))
}

fn undelete(
    state: &mut dyn Update,
    index: u64,
    id: TrashId,
    owner: Option<TenantId>,
    name: &str,
) -> Result<RootOutcome, Stop> {
    let found = tables::disk(state, id.disk)?;
    let found = found.filter(|it| it.is_kept() && check_owner(it, owner).is_ok());
    let purged = || refusal(RefusalKind::NOT_FOUND, "it is not in the trash any more");
    let mut record = found.ok_or_else(purged)?;
    if rows::read(state, id.disk)?.is_none_or(|entry| entry.id != id) {
        let is_retry = record.state == DiskState::Ready
            && record.name == name
            && rows::undeleted(state, id.disk)? == Some(id.generation);
        return match is_retry {
            true => Ok(RootOutcome::Disk(record)),
            false => Err(changed(&record.name, "undeleted")),
        };
    }
    let snapshot_bytes = check_undelete(state, &record, name)?;

    let stay_ms_max = (rows::read(state, id.disk)?).map_or(0, |entry| entry.keep_ms);
    let stay_ms_max = stay_ms_max.max(settings(state)?.trash_time_ms());
    rows::remove(state, id.disk)?;
    rows::note_undeleted(state, id)?;
    let is_renamed = record.name != name;
    if !active(Mutant::UndeleteBarsNobody) {
        clients::bar_at_undelete(state, &record, is_renamed)?;
    }
    name.clone_into(&mut record.name);
    record.state = DiskState::Ready;
    record.generation.0 += UNDELETE_RISES;
    if leases::end_attachments(state, &mut record)? {
        // A replay serves no reads, so its lease need not end. The next writer finishes it.
        leases::floor_pending(state, &record)?;
    }
    tables::write_disk(state, &record)?;
    tables::write_number(state, &keys::name(name), id.disk.0)?;
    let mut row = options::read(state, id.disk)?;
    row.revision += 1;
    if is_renamed {
        row.options.rename_bucket(record.generation);
        clones::rename_parent(state, &record)?;
    }
    state.put(&keys::options(id.disk), &encode(&row))?;
    buckets::take_from_trash(state, &record)?;
    shares::raise_epoch(state, &record)?;
    quota::add_disk(state, &record)?;
    quota::count_rows(state, &record)?;
    snapshots::quota::hand_over(state, &record, snapshot_bytes)?;
    // Each keeps at least the time that it had left at the deletion.
    snapshots::resume_expiry(state, id.disk, stay_ms_max)?;
    snapshots::review_newest_scheduled(state, id.disk)?;
    // A shard that read the disks and then the trash may have found it in neither.
    status::touch_policies(state, index)?;
    Ok(RootOutcome::Disk(record))
}

/// Returns what the disk's snapshots will count against its tenant's quota.
fn check_undelete(view: &dyn View, record: &DiskRecord, name: &str) -> Result<u64, Stop> {
    check_disk_name(name).map_err(invalid)?;
    if options::read(view, record.disk)?.options.is_bucket() {
        check_bucket_name(name).map_err(invalid)?;
    }
    if view.get(&keys::name(name))?.is_some() {
        let message = format!("{name} exists: undelete it under another name (CLI: --as)");
        return Err(refusal(RefusalKind::EXISTS, message));
    }
    listing::check_room(view, 1)?;
    quota::check_share(view, record.tenant, 1)?;
    let snapshot_bytes = snapshots::quota::bytes_for(view, record.tenant, record.disk)?;
    let bytes = quota::counted_bytes(view, record)?.saturating_add(snapshot_bytes);
    if !active(Mutant::QuotaIgnoredOnUndelete) {
        quota::check_without_trash(view, record.tenant, bytes)?;
    }
    Ok(snapshot_bytes)
}

fn purge(state: &mut dyn Update, index: u64, id: TrashId) -> Result<RootOutcome, Stop> {
    let Some(record) = tables::disk(state, id.disk)?.filter(DiskRecord::is_kept) else {
        return Ok(RootOutcome::Done);
    };
    let is_meant = |entry: TrashRecord| entry.id == id || active(Mutant::StalePurgeApplied);
    if !rows::read(state, id.disk)?.is_some_and(is_meant) {
        return Err(changed(&record.name, "undeleted"));
    }
    check_not_held(state)?;
    disks::discard(state, index, record)?;
    Ok(RootOutcome::Done)
}

/// Removes what only a disk in the trash has, before it is destroyed.
pub(super) fn release(
    state: &mut dyn Update,
    index: u64,
    record: &mut DiskRecord,
) -> Result<(), Stop> {
    leases::end_attachments(state, record)?;
    rows::remove(state, record.disk)?;
    snapshots::resume_expiry(state, record.disk, 0)?;
    snapshots::quota::count_for_clones(state, record)?;
    // The cluster state says whether there is any.
    Ok(status::touch(state, index)?)
}

fn stamp(state: &mut dyn Update, ids: &[TrashId], now: WallTime) -> Result<RootOutcome, Stop> {
    check_not_held(state)?;
    for id in ids {
        let entry = rows::read(state, id.disk)?;
        if let Some(mut entry) = entry.filter(|it| it.id == *id && it.deleted.is_none()) {
            entry.deleted = Some(now);
            rows::write(state, &entry)?;
        }
    }
    Ok(RootOutcome::Done)
}

/// Gives every entry its whole time again, from the end of the hold on.
pub(super) fn note_recovery(state: &mut dyn Update) -> Result<(), StateError> {
    for mut entry in rows::all(state)? {
        entry.deleted = None;
        rows::write(state, &entry)?;
    }
    Ok(())
}
