//! Keeps a bucket with locked versions from being deleted or reverted. Feature level 11.
//!
//! Table 146 has a row for each bucket that is known to have no locked version. A holder removes it
//! before it stores a lock, so the check and the deletion are one step. A bucket of an earlier
//! level has no row until its holder has looked.
//! Does not: know the time. That a retention has ended is the holder's word.

use hedgerow_env::{Generation, VirtualDiskId};
use hedgerow_protocol::{
    BucketReport, DiskRecord, Extensions, LEVEL_GUARDS, LEVEL_SAFE_DEFAULTS, RefusalKind,
    RootOutcome, SettingsRow, SnapshotCommand, SnapshotId, TAG_UNLOCKED,
};

use super::row::Row;
use crate::fields::Put;
use crate::root::tables::{self, Stop, refusal};
use crate::root::{disks, keys, options, snapshots};
use crate::state::{StateError, Update, View};

const UNLOCKED: u8 = 146;

fn key(disk: VirtualDiskId) -> Vec<u8> {
    Put::new(UNLOCKED).u64(disk.0).done()
}

fn is_enforced(view: &dyn View) -> Result<bool, StateError> {
    Ok(tables::feature_level(view)? >= LEVEL_GUARDS)
}

/// A read-only clone is a view of a snapshot. Its locks are in force in the bucket that it shows,
/// and nobody could release its legal holds.
fn is_unlocked(view: &dyn View, disk: VirtualDiskId) -> Result<bool, StateError> {
    Ok(view.get(&key(disk))?.is_some() || options::read(view, disk)?.options.is_read_only())
}

pub(super) fn set_unlocked(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    is_unlocked: bool,
) -> Result<(), StateError> {
    match (is_enforced(state)?, is_unlocked) {
        (false, _) => Ok(()),
        (true, true) => state.put(&key(disk), &[]),
        (true, false) => state.delete(&key(disk)),
    }
}

/// Sets [`TAG_UNLOCKED`] in a bucket's entry or new snapshot, if it has no locked version.
pub(super) fn flag_unlocked(
    view: &dyn View,
    disk: VirtualDiskId,
    extensions: &mut Extensions,
) -> Result<(), StateError> {
    if is_enforced(view)? && is_unlocked(view, disk)? {
        extensions.set(TAG_UNLOCKED, Vec::new());
    }
    Ok(())
}

/// Records what a holder's report says of locks, if anything.
pub(super) fn note_report(state: &mut dyn Update, report: &BucketReport) -> Result<(), StateError> {
    match report.extensions.get(TAG_UNLOCKED) {
        Some(value) => set_unlocked(state, report.disk, value == [1]),
        None => Ok(()),
    }
}

/// Refuses to delete or revert a disk that is a bucket and may have locked versions.
pub(in crate::root) fn check_unlocked(view: &dyn View, record: &DiskRecord) -> Result<(), Stop> {
    if Row::of(view, record)?.is_none() || !is_enforced(view)? || is_unlocked(view, record.disk)? {
        return Ok(());
    }
    let name = &record.name;
    let message =
        format!("bucket {name} may have locked versions; `hedgerow bucket show {name}` shows them");
    Err(refusal(RefusalKind::PROTECTED, message))
}

fn check_override(view: &dyn View) -> Result<(), Stop> {
    let row: SettingsRow = tables::read(view, &keys::settings())?.unwrap_or_default();
    let message = match row.settings.chosen_lock_override() {
        Some(true) => return Ok(()),
        // Older replicas accept it. At these levels only the node that is asked refuses.
        None if tables::feature_level(view)? < LEVEL_SAFE_DEFAULTS => return Ok(()),
        None => "the cluster's setting lock-override is not on: wait until the bucket's locks end",
        Some(false) => {
            "the cluster's setting lock-override is off: wait until the bucket's locks end"
        }
    };
    Err(refusal(RefusalKind::PROTECTED, message))
}

/// `DeleteLocked`.
pub(super) fn delete_locked(
    state: &mut dyn Update,
    index: u64,
    disk: VirtualDiskId,
) -> Result<RootOutcome, Stop> {
    overriding(state, disk, |state| disks::delete(state, index, disk))
}

/// `RevertLocked`.
pub(super) fn revert_locked(
    state: &mut dyn Update,
    index: u64,
    id: SnapshotId,
    (generation, nonce): (Generation, u64),
) -> Result<RootOutcome, Stop> {
    let revert = SnapshotCommand::Revert {
        id,
        owner: None,
        generation,
        nonce,
    };
    overriding(state, id.disk, |state| {
        snapshots::apply(state, index, &revert)
    })
}

/// Runs `command` as if the bucket were unlocked, if the settings allow that.
pub(in crate::root) fn overriding(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    command: impl FnOnce(&mut dyn Update) -> Result<RootOutcome, Stop>,
) -> Result<RootOutcome, Stop> {
    if state.get(&key(disk))?.is_some() {
        return command(state);
    }
    check_override(state)?;
    set_unlocked(state, disk, true)?;
    let outcome = command(state);
    // Also after a refusal or a retry, which leave the locks in place.
    set_unlocked(state, disk, false)?;
    outcome
}
