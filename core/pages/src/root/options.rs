//! The options of disks: identity and protection.
//!
//! Invariants: a disk's identity, and whether it is read-only, never change;
//! a disk has an options row only from feature level 2 on, so commands of level 1 behave alike on
//! every build until that level is committed.

use hedgerow_env::VirtualDiskId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{
    DiskOptions, DiskRecord, LEVEL_DISK_OPTIONS, OptionsRow, RootOutcome, RootRefusal,
    TAG_READ_ONLY, digest, encode,
};

use super::tables::{self, Stop, invalid};
use super::{keys, status};
use crate::fields::Put;
use crate::{StateError, Update, View};

/// The options of `disk`; the defaults where it has no row.
pub(super) fn read(view: &dyn View, disk: VirtualDiskId) -> Result<OptionsRow, StateError> {
    Ok(tables::read(view, &keys::options(disk))?.unwrap_or_default())
}

pub(super) fn check(options: &DiskOptions) -> Result<(), RootRefusal> {
    // The tags of level 2, not those of this build: every replica must decide alike.
    let checked = options.extensions.check(&[]);
    checked.map_err(|error| invalid(format!("disk options: {error}")))
}

/// As [`check`], but allows [`TAG_READ_ONLY`]: for those of a new clone, and those that are stored.
pub(super) fn check_of_clone(options: &DiskOptions) -> Result<(), RootRefusal> {
    let checked = options.extensions.check(&[TAG_READ_ONLY]);
    checked.map_err(|error| invalid(format!("disk options: {error}")))
}

/// Stores the options of a new disk, with an identity derived from the cluster's and the disk's.
pub(super) fn create(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    options: &DiskOptions,
) -> Result<(), StateError> {
    if tables::feature_level(state)? < LEVEL_DISK_OPTIONS {
        return Ok(());
    }
    let cluster = tables::cluster(state)?.filter(|_| !active(Mutant::IdentityOmitsCluster));
    let names = Put::value().u128(cluster.map_or(0, |cluster| cluster.0));
    let identity = digest(&names.u64(disk.0).done());
    let row = OptionsRow {
        revision: 0,
        options: DiskOptions {
            identity: Some(identity.0.to_be_bytes()),
            ..options.clone()
        },
    };
    state.put(&keys::options(disk), &encode(&row))
}

/// `SetDiskOptions`.
pub(super) fn set(
    state: &mut dyn Update,
    record: DiskRecord,
    revision: u64,
    options: &DiskOptions,
) -> Result<RootOutcome, Stop> {
    let present = read(state, record.disk)?;
    let mut options = options.clone();
    if present.options.is_read_only() {
        options.extensions.set(TAG_READ_ONLY, Vec::new());
        check_of_clone(&options)?;
    } else {
        check(&options)?;
    }
    let data_centres = present.options.data_centres();
    // Only `SetPolicy` changes them, since it checks them against the cluster.
    if status::is_enabled(state)? && options.data_centres() != data_centres {
        options.set_data_centres(&data_centres);
        check_of_clone(&options)?;
    }
    // The revision rises even if nothing else changes, so that a delayed earlier request fails.
    let wanted = OptionsRow {
        revision: revision.saturating_add(1),
        options: DiskOptions {
            identity: present.options.identity,
            ..options
        },
    };
    let is_retry = present == wanted;
    if present.revision != revision && !is_retry && !active(Mutant::StaleOptionsApplied) {
        let revision = present.revision;
        return Err(RootRefusal::OptionsChanged { revision }.into());
    }
    state.put(&keys::options(record.disk), &encode(&wanted))?;
    Ok(RootOutcome::Disk(record))
}

/// Refuses to delete or shrink a protected disk.
pub(super) fn check_unprotected(view: &dyn View, record: &DiskRecord) -> Result<(), Stop> {
    if read(view, record.disk)?.options.protected && !active(Mutant::ProtectionIgnored) {
        let name = record.name.clone();
        return Err(RootRefusal::Protected { name }.into());
    }
    Ok(())
}
