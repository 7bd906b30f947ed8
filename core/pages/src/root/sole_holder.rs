//! The exclusive attachment of a clustered disk. Feature level 24; docs/protocol/clustered.md.
//!
//! Invariants: a clustered disk without holders is granted exclusively, since only such a holder
//! replays a write log; an exclusive attachment is its disk's only one. The row names a writer id, which
//! is never granted twice, so it is void once that attachment has ended in any way.
//! Does not: grant anything (`leases` does).

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{VirtualDiskId, WriterId};
use hedgerow_protocol::{AttachMode, DiskEntries, DiskRecord, LEVEL_SOLE_HOLDER};

use super::tables;
use crate::fields::{Put, Take};
use crate::state::{StateError, Update, View};

// docs/format/pages-state.md has the layout.
pub(super) const SOLE_HOLDER: u8 = 147;

/// The exclusive attachment of a clustered disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SoleHolder {
    pub(super) writer: WriterId,
    /// The attach of another node was refused because of it.
    pub(super) is_wanted: bool,
}

fn key(disk: VirtualDiskId) -> Vec<u8> {
    Put::new(SOLE_HOLDER).u64(disk.0).done()
}

/// Whether `record` is a clustered disk whose attachments have modes.
pub(super) fn has_modes(view: &dyn View, record: &DiskRecord) -> Result<bool, StateError> {
    Ok(record.policy.clustered && tables::feature_level(view)? >= LEVEL_SOLE_HOLDER)
}

/// `None` unless `record` is a clustered disk that is held exclusively now.
pub(super) fn of(view: &dyn View, record: &DiskRecord) -> Result<Option<SoleHolder>, StateError> {
    if !record.policy.clustered {
        return Ok(None);
    }
    let Some(bytes) = view.get(&key(record.disk))? else {
        return Ok(None);
    };
    let mut take = Take::new(&bytes, "sole holder");
    let (writer, is_wanted) = (WriterId(take.u64()?), take.u8()? != 0);
    take.end()?;
    let holds = record.attachments.iter().any(|held| held.writer == writer);
    Ok(holds.then_some(SoleHolder { writer, is_wanted }))
}

pub(super) fn write(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    holder: SoleHolder,
) -> Result<(), StateError> {
    let row = Put::value().u64(holder.writer.0);
    state.put(&key(disk), &row.u8(holder.is_wanted.into()).done())
}

/// The mode that a plain attach gets, once it is admitted: a holder keeps its own.
pub(super) fn mode_of_attach(
    view: &dyn View,
    record: &DiskRecord,
) -> Result<AttachMode, StateError> {
    let follows_sole = || view.get(&key(record.disk)).is_ok_and(|row| row.is_some());
    let is_free = record.attachments.is_empty()
        && !(active(Mutant::SharedGrantAfterSoleExpiry) && follows_sole());
    Ok(match is_free || of(view, record)?.is_some() {
        true => AttachMode::Exclusive,
        false => AttachMode::Shared,
    })
}

/// Asks the sole holder of `record`, if it has one, to share the disk. Nobody shares a standby copy.
pub(super) fn want(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    let Some(holder) = of(state, record)?.filter(|holder| !holder.is_wanted) else {
        return Ok(());
    };
    if super::mirrors::standby_grant(state, record.disk)?.is_some() {
        return Ok(());
    }
    let is_wanted = true;
    write(
        state,
        record.disk,
        SoleHolder {
            is_wanted,
            ..holder
        },
    )
}

/// Keeps the holder of an ordinary disk exclusive, as that becomes the clustered disk `record`.
pub(super) fn adopt(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    let Some(held) = record.attachments.first() else {
        return Ok(());
    };
    let (writer, is_wanted) = (held.writer, false);
    write(state, record.disk, SoleHolder { writer, is_wanted })
}

/// Deletes the row of a disk that is being deleted.
pub(super) fn remove_disk(state: &mut dyn Update, disk: VirtualDiskId) -> Result<(), StateError> {
    if state.get(&key(disk))?.is_some() {
        state.delete(&key(disk))?;
    }
    Ok(())
}

/// Adds the sole holders to a list of disks.
pub(super) fn fill(view: &dyn View, list: &mut DiskEntries) -> Result<(), StateError> {
    for entry in &mut list.entries {
        if let Some(holder) = of(view, &entry.record)? {
            entry.set_sole_holder(holder.is_wanted);
        }
    }
    Ok(())
}
