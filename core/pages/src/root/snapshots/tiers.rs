//! Marks the scheduled snapshots that their disk's tiers keep beyond their time of expiry.
//!
//! Invariants: tiers only lengthen a snapshot's life; a mark is taken away only when a later
//! snapshot is taken under a schedule with tiers, so ending a schedule deletes nothing.

use hedgerow_env::VirtualDiskId;

use super::keys;
use super::rows::{self, Summary};
use crate::root::tables;
use crate::state::{StateError, Update};

/// Applies the tiers of the disk's schedule. It takes marks away only if it `may_release`.
pub(super) fn review(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    may_release: bool,
) -> Result<(), StateError> {
    let tiers = Summary::read(state, disk)?.ancestry.keep_tiers();
    if tiers.is_empty() {
        return Ok(());
    }
    let mut records = Vec::new();
    for (key, _) in tables::rows(state, &keys::of_disk(keys::SCHEDULED, disk))? {
        records.extend(rows::snapshot(state, keys::snapshot_in(&key)?)?);
    }
    records.reverse();
    let times = Vec::from_iter(records.iter().map(|record| record.created));
    for (mut record, kept_by) in records.into_iter().zip(tiers.select(&times)) {
        if record.kept_by() != kept_by && (may_release || kept_by.is_kept()) {
            record.set_kept_by(kept_by);
            rows::write_snapshot(state, &record)?;
        }
    }
    Ok(())
}
