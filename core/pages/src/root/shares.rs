//! File shares: their size and usage. Feature level 9; docs/protocol/files.md.
//!
//! Invariants: a disk is a share from its creation on or never, and has a [`Row`] until it is
//! deleted; a share counts against its tenant with the size in its options; a report writes no table
//! that the list of disks depends on.
//! Does not: see files. It takes the holder's word for the usage.

use hedgerow_env::{ByteCount, Generation, VirtualDiskId};
use hedgerow_protocol::{
    DiskRecord, DiskState, Extensions, LEVEL_FILES, LEVEL_GUARDS, NewDisk, RefusalKind,
    RootOutcome, RootRefusal, SHARE_ADDRESS_BYTES, ShareCommand, ShareQuery, ShareReport,
    ShareShape, ShareStatus, ShareTotals, ShareUsage, SnapshotRecord, TAG_SHARE_EPOCH,
    TAG_SHARE_TOTALS, check_share_size, decode, encode,
};

use super::snapshots::revert;
use super::tables::{self, Stop, invalid, refusal};
use super::tenancy::{self, quota};
use super::{disks, keys, options};
use crate::fields::{Put, Take, after_prefix};
use crate::state::{StateError, Update, View};

/// The table of shares, by disk. docs/format/pages-state.md has the layout.
const SHARE: u8 = 120;
/// A promotion skips so many epochs, which the peer may have used after the last point.
const PROMOTION_EPOCHS: u64 = 64;

fn key(disk: VirtualDiskId) -> Vec<u8> {
    Put::new(SHARE).u64(disk.0).done()
}

/// One share that is not being deleted.
#[derive(Debug, Clone, Copy)]
struct Row {
    usage: ShareUsage,
    /// The generation and sequence number of the newest report.
    reported: (Generation, u64),
    is_settled: bool,
}

impl Row {
    /// The row of a disk, if that is a share. Disks of other sizes cost no read.
    fn of(view: &dyn View, record: &DiskRecord) -> Result<Option<Self>, StateError> {
        if record.size_bytes != SHARE_ADDRESS_BYTES {
            return Ok(None);
        }
        let value = view.get(&key(record.disk))?;
        value.map(|value| Self::decode(&value)).transpose()
    }

    fn decode(value: &[u8]) -> Result<Self, StateError> {
        let mut take = Take::new(value, "share");
        let row = Self {
            usage: ShareUsage {
                used_bytes: take.u64()?,
                files: take.u64()?,
            },
            reported: (Generation(take.u64()?), take.u64()?),
            is_settled: take.u8()? != 0,
        };
        take.end()?;
        Ok(row)
    }

    fn write(&self, state: &mut dyn Update, disk: VirtualDiskId) -> Result<(), StateError> {
        let value = (Put::value().u64(self.usage.used_bytes))
            .u64(self.usage.files)
            .u64(self.reported.0.0)
            .u64(self.reported.1)
            .u8(self.is_settled.into());
        state.put(&key(disk), &value.done())
    }
}

/// The row and the shape of a disk, if that is a share.
fn read(view: &dyn View, record: &DiskRecord) -> Result<Option<(Row, ShareShape)>, StateError> {
    let Some(row) = Row::of(view, record)? else {
        return Ok(None);
    };
    let shape = options::read(view, record.disk)?.options.share();
    let damaged = || StateError::Damaged(format!("share {} has no shape", record.disk));
    Ok(Some((row, shape.ok_or_else(damaged)?)))
}

fn read_or_refuse(view: &dyn View, record: &DiskRecord) -> Result<(Row, ShareShape), Stop> {
    let no_share = || invalid(format!("disk {} is not a share", record.name)).into();
    read(view, record)?.ok_or_else(no_share)
}

/// The revision stays, since no request that names one can change the shape.
fn write_shape(
    state: &mut dyn Update,
    record: &DiskRecord,
    shape: &ShareShape,
) -> Result<(), StateError> {
    let mut row = options::read(state, record.disk)?;
    row.options.set_share(shape);
    state.put(&keys::options(record.disk), &encode(&row))
}

pub(super) fn apply(state: &mut dyn Update, command: &ShareCommand) -> Result<RootOutcome, Stop> {
    match *command {
        ShareCommand::Report(ref report) => record_report(state, report),
        ShareCommand::Restored { disk } => {
            let record = disks::ready(state, disk)?;
            let (mut row, mut shape) = read_or_refuse(state, &record)?;
            if shape.is_restoring {
                (shape.is_restoring, row.is_settled) = (false, false);
                write_shape(state, &record, &shape)?;
                row.write(state, disk)?;
            }
            Ok(RootOutcome::Done)
        }
    }
}

fn record_report(state: &mut dyn Update, report: &ShareReport) -> Result<RootOutcome, Stop> {
    let record = disks::ready(state, report.disk)?;
    let (row, _) = read_or_refuse(state, &record)?;
    if record.generation != report.generation || record.attachments.is_empty() {
        let name = &record.name;
        let message = format!("share {name} is no longer attached under this generation");
        return Err(refusal(RefusalKind::CHANGED, message));
    }
    let reported = (report.generation, report.sequence);
    if reported > row.reported {
        let row = Row {
            usage: report.usage,
            reported,
            is_settled: report.is_settled,
        };
        row.write(state, record.disk)?;
    }
    Ok(RootOutcome::Done)
}

/// Sets the size of a share of which the requester saw `from_bytes`. It may be in use.
pub(super) fn resize(
    state: &mut dyn Update,
    record: &DiskRecord,
    from_bytes: u64,
    size_bytes: u64,
) -> Result<(), Stop> {
    let (name, (row, shape)) = (&record.name, read_or_refuse(state, record)?);
    check_share_size(size_bytes).map_err(invalid)?;
    if size_bytes == shape.size_bytes {
        return Ok(());
    }
    if from_bytes != shape.size_bytes {
        let (size_bytes, generation) = (shape.size_bytes, record.generation);
        return Err(Stop::Refused(RootRefusal::Changed {
            size_bytes,
            generation,
        }));
    }
    if options::read(state, record.disk)?.options.is_read_only() {
        return Err(invalid(format!("share {name} is read-only, and cannot be resized")).into());
    }
    revert::check_not_reverting(state, record)?;
    if size_bytes < from_bytes {
        check_complete(state, record)?;
        super::guards::check_shrinkable(state, record)?;
        if size_bytes < row.usage.used_bytes {
            let (used, size) = (ByteCount(row.usage.used_bytes), ByteCount(size_bytes));
            let reason = format!("share {name} holds {used}, more than {size}: delete files first");
            return Err(invalid(reason).into());
        }
    }
    quota::resize(state, record.tenant, from_bytes, size_bytes)?;
    let resized = ShareShape {
        size_bytes,
        ..shape
    };
    Ok(write_shape(state, record, &resized)?)
}

/// Refuses a share whose restore has not finished.
pub(super) fn check_complete(view: &dyn View, record: &DiskRecord) -> Result<(), Stop> {
    if read(view, record)?.is_some_and(|(_, shape)| shape.is_restoring) {
        let message = format!("the restore of share {} has not finished", record.name);
        return Err(refusal(RefusalKind::IN_USE, message));
    }
    Ok(())
}

/// Whether a new disk with these options is taken as a share. Below level 9 the tag is unknown.
pub(super) fn is_wanted(view: &dyn View, new: &NewDisk) -> Result<bool, StateError> {
    Ok(new.options.is_share() && tables::feature_level(view)? >= LEVEL_FILES)
}

/// Checks a new disk whose options make it a share, and returns the share's size.
pub(super) fn check_new(new: &NewDisk) -> Result<u64, RootRefusal> {
    let shape = new.options.share();
    let shape = shape.ok_or_else(|| invalid("the share's shape cannot be read"))?;
    // The tags of level 9, not those of this build: every replica must decide alike.
    let checked = shape.extensions.check(&[]);
    checked.map_err(|error| invalid(format!("share: {error}")))?;
    check_share_size(shape.size_bytes).map_err(invalid)?;
    let reason = if new.options.is_bucket() {
        "a disk cannot be both a share and a bucket"
    } else if new.size_bytes != SHARE_ADDRESS_BYTES {
        "the addresses of a share cannot be chosen"
    } else if new.policy.clustered {
        "a share cannot be clustered"
    } else {
        return Ok(shape.size_bytes);
    };
    Err(invalid(reason))
}

/// The size of a disk that is a share.
pub(super) fn size_of(view: &dyn View, record: &DiskRecord) -> Result<Option<u64>, StateError> {
    Ok(read(view, record)?.map(|(_, shape)| shape.size_bytes))
}

/// The record of a disk that is being deleted, for the operator. Nobody can ask for a share's size
/// afterwards, so it takes the place of the addresses here.
pub(super) fn as_deleted(
    view: &dyn View,
    mut record: DiskRecord,
) -> Result<DiskRecord, StateError> {
    if record.size_bytes == SHARE_ADDRESS_BYTES
        && let Some(shape) = options::read(view, record.disk)?.options.share()
    {
        record.size_bytes = shape.size_bytes;
    }
    Ok(record)
}

/// Adds an empty share, which leaves nothing to visit.
pub(super) fn add(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    let row = Row {
        usage: ShareUsage::default(),
        reported: (Generation(0), 0),
        is_settled: true,
    };
    row.write(state, record.disk)
}

/// Removes the row of a disk that is being deleted, if it is a share.
pub(super) fn remove(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    match Row::of(state, record)? {
        Some(_) => state.delete(&key(record.disk)),
        None => Ok(()),
    }
}

/// Keeps a share's size and usage in its new snapshot, for clones and reverts.
pub(super) fn note_totals(
    view: &dyn View,
    record: &DiskRecord,
    snapshot: &mut SnapshotRecord,
) -> Result<(), StateError> {
    if let Some((row, shape)) = read(view, record)? {
        let (size_bytes, usage) = (shape.size_bytes, row.usage);
        snapshot.set_share(&ShareTotals { size_bytes, usage });
    }
    Ok(())
}

/// Checks that `new`, a clone of `snapshot`, is a share exactly if `parent` is one.
pub(super) fn check_clone(
    view: &dyn View,
    (parent, snapshot): (&DiskRecord, &SnapshotRecord),
    new: &NewDisk,
) -> Result<(), Stop> {
    let name = &parent.name;
    let reason = match (snapshot.share(), new.options.share()) {
        (None, _) if is_wanted(view, new)? => {
            format!("disk {name} is not a share, so no clone of it is")
        }
        (Some(_), None) => format!("{name} is a share, and so is every clone of it"),
        (Some(then), Some(shape)) if shape.size_bytes < then.size_bytes => {
            let (size, least) = (shape.size_bytes, then.size_bytes);
            format!("size {size}: a clone must be at least as large as its snapshot, {least} bytes")
        }
        (Some(_), Some(shape)) if shape.is_restoring => "a clone cannot await a restore".into(),
        _ => return Ok(()),
    };
    Err(invalid(reason).into())
}

/// Gives a cloned or reverted share the usage of `snapshot`, until a holder has counted it.
pub(super) fn start_from(
    state: &mut dyn Update,
    record: &DiskRecord,
    snapshot: &SnapshotRecord,
) -> Result<(), StateError> {
    let Some((totals, mut row)) = snapshot.share().zip(Row::of(state, record)?) else {
        return Ok(());
    };
    (row.usage, row.is_settled) = (totals.usage, false);
    row.write(state, record.disk)
}

/// Gives a reverted share the size and usage of `snapshot`, and a new epoch, which makes its file
/// handles stale. A refusal by the quota changes nothing.
pub(super) fn revert_to(
    state: &mut dyn Update,
    record: &DiskRecord,
    snapshot: &SnapshotRecord,
) -> Result<(), Stop> {
    let Some((totals, (_, mut shape))) = snapshot.share().zip(read(state, record)?) else {
        return Ok(());
    };
    quota::resize(state, record.tenant, shape.size_bytes, totals.size_bytes)?;
    shape.size_bytes = totals.size_bytes;
    if tables::feature_level(state)? >= LEVEL_GUARDS {
        shape.raise_epoch();
    }
    write_shape(state, record, &shape)?;
    Ok(start_from(state, record, snapshot)?)
}

/// Makes the file handles of a disk that is a share stale.
pub(super) fn raise_epoch(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    let Some((_, mut shape)) = read(state, record)? else {
        return Ok(());
    };
    shape.raise_epoch();
    write_shape(state, record, &shape)
}

/// Takes in the fields of a mirror's point, if the disk is a share. A peer's malformed field is
/// ignored.
pub(super) fn follow(
    state: &mut dyn Update,
    record: &DiskRecord,
    point: &Extensions,
) -> Result<(), StateError> {
    let Some((mut row, before)) = read(state, record)? else {
        return Ok(());
    };
    let mut shape = before.clone();
    if let Some(field) = point.get(TAG_SHARE_TOTALS)
        && let Ok(totals) = decode::<ShareTotals>(field)
        && check_share_size(totals.size_bytes).is_ok()
        && quota::try_recount(state, record.tenant, shape.size_bytes, totals.size_bytes)?
    {
        (shape.size_bytes, row.usage) = (totals.size_bytes, totals.usage);
        row.write(state, record.disk)?;
    }
    if let Some(epoch) = point.number(TAG_SHARE_EPOCH)
        && epoch > shape.epoch()
        && u32::try_from(epoch).is_ok()
    {
        shape.extensions.set_number(TAG_SHARE_EPOCH, epoch);
    }
    if shape != before {
        write_shape(state, record, &shape)?;
    }
    Ok(())
}

/// Makes the file handles of both clusters stale, and has the disk visited, if it is a share.
pub(super) fn promote(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    let Some((mut row, mut shape)) = read(state, record)? else {
        return Ok(());
    };
    // Another share of the peer may have this disk's id, so shares do not rise in step.
    let identity = options::read(state, record.disk)?.options.identity;
    let spread = identity.map_or(0, |bytes| u64::from(bytes[0]));
    let epoch = shape.epoch() + PROMOTION_EPOCHS + spread;
    shape.extensions.set_number(TAG_SHARE_EPOCH, epoch);
    write_shape(state, record, &shape)?;
    row.is_settled = false;
    row.write(state, record.disk)
}

/// Whether the cluster has a share.
///
/// # Errors
/// [`StateError`].
pub fn has_shares(view: &dyn View) -> Result<bool, StateError> {
    Ok(!view.scan(&[SHARE], &after_prefix(&[SHARE]), 1)?.is_empty())
}

pub(super) fn answer(view: &dyn View, query: &ShareQuery) -> Result<Vec<ShareStatus>, StateError> {
    let mut records = Vec::new();
    match query {
        ShareQuery::Of(disks) => {
            for disk in disks {
                records.extend(tables::disk(view, *disk)?);
            }
        }
        ShareQuery::Unsettled | ShareQuery::All => {
            let is_all = *query == ShareQuery::All;
            for (key, value) in tables::rows(view, &[SHARE])? {
                if is_all || !Row::decode(&value)?.is_settled {
                    let record = tables::disk(view, VirtualDiskId(tables::number(&key[1..])?))?;
                    let record = record.filter(|record| record.state == DiskState::Ready);
                    let Some(record) = record else { continue };
                    let standby = options::read(view, record.disk)?.options.standby();
                    if is_all || (record.attachments.is_empty() && standby.is_none()) {
                        records.push(record);
                    }
                }
            }
        }
    }
    let mut found = Vec::new();
    for record in records {
        let tenant = tenancy::tenant_name(view, record.tenant)?;
        found.extend(read(view, &record)?.map(|(row, shape)| ShareStatus {
            disk: record.disk,
            name: record.name,
            tenant,
            size_bytes: shape.size_bytes,
            usage: row.usage,
        }));
    }
    Ok(found)
}
