//! Buckets: their shape, reservation and totals. Feature level 6; docs/protocol/objects.md.
//!
//! Invariants: a disk is a bucket from its creation on or never, and has a [`Row`] until it is
//! destroyed; a bucket counts against its tenant with its reservation; a report writes no table that
//! the list of disks depends on.
//! Does not: see objects. It takes the holder's word for the totals, and that a bucket is empty.

mod locks;
mod mirrored;
mod query;
mod row;

use hedgerow_env::{Generation, VirtualDiskId};
use hedgerow_protocol::{
    BUCKET_ADDRESS_BYTES, BucketCommand, BucketReport, BucketShape, CONTAINER_NAME_BYTES_MAX,
    DiskRecord, LEVEL_OBJECTS, NewDisk, PARTITIONS_MAX, RefusalKind, RootOutcome, RootRefusal,
    SnapshotRecord, TAG_BUCKET_TOTALS, TAG_UNLOCKED, check_bucket_name,
};

pub(super) use self::locks::{check_unlocked, overriding as overriding_locks};
pub(super) use self::mirrored::{follow, unsettle};
pub(super) use self::query::answer;
pub use self::query::has_buckets;
use self::row::{Row, Totals};
use super::tables::{self, Stop, invalid, refusal};
use super::tenancy::quota;
use super::{disks, options, snapshots};
use crate::state::{StateError, Update, View};

pub(super) fn apply(
    state: &mut dyn Update,
    index: u64,
    command: &BucketCommand,
) -> Result<RootOutcome, Stop> {
    match *command {
        BucketCommand::Report(ref report) => record_report(state, report),
        BucketCommand::Delete {
            disk,
            generation,
            sequence,
        } => delete(state, index, disk, (generation, sequence)),
        BucketCommand::DeleteLocked { disk } => locks::delete_locked(state, index, disk),
        BucketCommand::RevertLocked {
            id,
            generation,
            nonce,
        } => locks::revert_locked(state, index, id, (generation, nonce)),
    }
}

/// A bucket that is still attached under `generation`.
fn held(
    state: &dyn Update,
    disk: VirtualDiskId,
    generation: Generation,
) -> Result<(DiskRecord, Row), Stop> {
    let record = disks::ready(state, disk)?;
    let name = &record.name;
    let Some(row) = Row::of(state, &record)? else {
        return Err(invalid(format!("disk {name} is not a bucket")).into());
    };
    if record.generation != generation || record.attachments.is_empty() {
        let message = format!("bucket {name} is no longer attached under this generation");
        return Err(refusal(RefusalKind::CHANGED, message));
    }
    Ok((record, row))
}

fn record_report(state: &mut dyn Update, report: &BucketReport) -> Result<RootOutcome, Stop> {
    // The tags of level 6, not those of this build: every replica must decide alike.
    let checked = report.extensions.check(&[]);
    checked.map_err(|error| invalid(format!("bucket report: {error}")))?;
    let (record, mut row) = held(state, report.disk, report.generation)?;
    let position = (report.generation, report.sequence);
    if position <= row.reported {
        return Ok(RootOutcome::Done);
    }
    let (before, after) = (row.totals.reserved_bytes, report.reserved_bytes);
    if after > report.usage.total_bytes {
        quota::resize(state, record.tenant, before, after)?;
    } else {
        // Stored already, for instance just before the bucket was given to this tenant.
        quota::recount(state, record.tenant, before, after)?;
    }
    row.reported = position;
    row.totals = Totals {
        usage: report.usage,
        reserved_bytes: after,
    };
    (row.is_settled, row.due) = (report.is_settled, report.due);
    row.write(state, &record.name)?;
    locks::note_report(state, report)?;
    Ok(RootOutcome::Done)
}

fn delete(
    state: &mut dyn Update,
    index: u64,
    disk: VirtualDiskId,
    position: (Generation, u64),
) -> Result<RootOutcome, Stop> {
    let (record, row) = held(state, disk, position.0)?;
    let name = &record.name;
    if position <= row.reported {
        let message = format!("bucket {name} was used after its deletion was requested");
        return Err(refusal(RefusalKind::CHANGED, message));
    }
    super::mirrors::check_not_member(state, &record)?;
    options::check_unprotected(state, &record)?;
    match snapshots::count(state, disk)? {
        0 => {
            // It has no version at all, so no lock and no use for the trash.
            disks::discard(state, index, record)
        }
        count => {
            let plural = if count == 1 { "" } else { "s" };
            let message = format!("it has {count} snapshot{plural}");
            Err(refusal(RefusalKind::IN_USE, message))
        }
    }
}

/// Checks a new disk whose options make it a bucket.
pub(super) fn check_new(new: &NewDisk) -> Result<(), RootRefusal> {
    check_bucket_name(&new.name).map_err(invalid)?;
    let shape = new.options.bucket();
    let shape = shape.ok_or_else(|| invalid("the bucket's shape cannot be read"))?;
    let checked = shape.extensions.check(&[]);
    checked.map_err(|error| invalid(format!("bucket: {error}")))?;
    let is_container_name = |name: &String| (1..=CONTAINER_NAME_BYTES_MAX).contains(&name.len());
    let reason = if !(1..=PARTITIONS_MAX).contains(&shape.partitions.into()) {
        format!("partitions {}: use 1 to {PARTITIONS_MAX}", shape.partitions)
    } else if !shape.container.as_ref().is_none_or(is_container_name) {
        format!("a container's name has 1 to {CONTAINER_NAME_BYTES_MAX} bytes")
    } else if new.size_bytes != BUCKET_ADDRESS_BYTES {
        "a bucket's size cannot be chosen".into()
    } else if new.policy.clustered {
        "a bucket cannot be clustered".into()
    } else {
        return Ok(());
    };
    Err(invalid(reason))
}

/// What a disk counts against its tenant's quota.
pub(super) fn counted_bytes(view: &dyn View, record: &DiskRecord) -> Result<u64, StateError> {
    let row = Row::of(view, record)?;
    Ok(row.map_or(record.size_bytes, |row| row.totals.reserved_bytes))
}

/// Adds an empty bucket, which leaves nothing to visit.
pub(super) fn add(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    let row = Row {
        disk: record.disk,
        tenant: record.tenant,
        totals: Totals::default(),
        reported: (Generation(0), 0),
        is_settled: true,
        due: None,
    };
    locks::set_unlocked(state, record.disk, true)?;
    row.write(state, &record.name)
}

/// Removes the row of a disk that is being deleted, if it is a bucket.
pub(super) fn remove(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    match Row::of(state, record)? {
        Some(_) => {
            locks::set_unlocked(state, record.disk, false)?;
            state.delete(&row::key_of(record))
        }
        None => Ok(()),
    }
}

/// Frees the name of a bucket that is still ready. No query finds it then, so nobody visits it.
pub(super) fn move_to_trash(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    match Row::of(state, record)? {
        Some(_) => move_row(
            state,
            &row::key(&record.name),
            &row::trashed_key(record.disk),
        ),
        None => Ok(()),
    }
}

/// Undoes [`move_to_trash`], under the name that the disk has now.
pub(super) fn take_from_trash(
    state: &mut dyn Update,
    record: &DiskRecord,
) -> Result<(), StateError> {
    move_row(
        state,
        &row::trashed_key(record.disk),
        &row::key(&record.name),
    )
}

fn move_row(state: &mut dyn Update, from: &[u8], to: &[u8]) -> Result<(), StateError> {
    let Some(value) = state.get(from)? else {
        return Ok(());
    };
    state.delete(from)?;
    state.put(to, &value)
}

/// The bytes of a bucket's objects, with older versions; `None` for another kind of disk.
pub(super) fn object_bytes(
    view: &dyn View,
    record: &DiskRecord,
) -> Result<Option<u64>, StateError> {
    Ok(Row::of(view, record)?.map(|row| row.totals.usage.total_bytes))
}

/// Follows a disk's change of owner, if it is a bucket.
pub(super) fn note_owner(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    let Some(row) = Row::of(state, record)? else {
        return Ok(());
    };
    let tenant = record.tenant;
    Row { tenant, ..row }.write(state, &record.name)
}

/// Keeps a bucket's totals in its new snapshot, for clones and reverts.
pub(super) fn note_totals(
    view: &dyn View,
    record: &DiskRecord,
    snapshot: &mut SnapshotRecord,
) -> Result<(), StateError> {
    if let Some(row) = Row::of(view, record)? {
        (snapshot.extensions).set(TAG_BUCKET_TOTALS, row.totals.encoded());
        locks::flag_unlocked(view, record.disk, &mut snapshot.extensions)?;
    }
    Ok(())
}

/// `new` as a clone of `snapshot`: a bucket exactly if `parent` is one.
pub(super) fn clone_of(
    view: &dyn View,
    (parent, snapshot): (&DiskRecord, &SnapshotRecord),
    new: &NewDisk,
) -> Result<NewDisk, Stop> {
    let mut new = new.clone();
    if Totals::of_snapshot(snapshot)?.is_none() {
        if is_wanted(view, &new)? {
            let name = &parent.name;
            return Err(
                invalid(format!("disk {name} is not a bucket, so no clone of it is")).into(),
            );
        }
        return Ok(new);
    }
    let shape = options::read(view, parent.disk)?.options.bucket();
    let damaged = || StateError::Damaged(format!("bucket {} has no shape", parent.disk));
    let asked = new.options.bucket();
    new.options.set_bucket(&BucketShape {
        // The root has no clock.
        created: asked.map_or(snapshot.created, |asked| asked.created),
        container: None,
        ..shape.ok_or_else(damaged)?
    });
    Ok(new)
}

/// What a bucket had reserved when `snapshot` was taken; `None` for another kind of disk.
pub(super) fn reserved_by(snapshot: &SnapshotRecord) -> Result<Option<u64>, StateError> {
    Ok(Totals::of_snapshot(snapshot)?.map(|totals| totals.reserved_bytes))
}

/// Gives a cloned or reverted bucket the totals of `snapshot`, whose open arenas a holder must now
/// close. A refusal by the quota changes nothing.
pub(super) fn restore(
    state: &mut dyn Update,
    record: &DiskRecord,
    snapshot: &SnapshotRecord,
) -> Result<(), Stop> {
    let Some((totals, mut row)) = Totals::of_snapshot(snapshot)?.zip(Row::of(state, record)?)
    else {
        return Ok(());
    };
    let before = row.totals.reserved_bytes;
    quota::resize(state, record.tenant, before, totals.reserved_bytes)?;
    (row.totals, row.is_settled, row.due) = (totals, false, None);
    let was_unlocked = snapshot.extensions.get(TAG_UNLOCKED).is_some();
    locks::set_unlocked(state, record.disk, was_unlocked)?;
    Ok(row.write(state, &record.name)?)
}

/// Whether a new disk with these options is taken as a bucket. Below level 6 the tag is unknown.
pub(super) fn is_wanted(view: &dyn View, new: &NewDisk) -> Result<bool, StateError> {
    Ok(new.options.is_bucket() && tables::feature_level(view)? >= LEVEL_OBJECTS)
}
