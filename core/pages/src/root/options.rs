//! The options of disks: identity and protection.
//!
//! Invariants: a disk's identity, whether it is read-only, its shape as a bucket and its dedup
//! domain never change; a disk has an options row only from feature level 2 on, so commands of
//! level 1 behave alike on every build until that level is committed.

use hedgerow_env::VirtualDiskId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{
    DiskOptions, DiskRecord, LEVEL_CLUSTERED, LEVEL_DISK_OPTIONS, OptionsRow, RootOutcome,
    RootRefusal, TAG_BUCKET, TAG_ERASURE, TAG_MIRRORED, TAG_READ_ONLY, TAG_SHARE, digest, encode,
};

use super::tables::{self, Stop, invalid};
use super::{keys, status};
use crate::fields::Put;
use crate::state::{StateError, Update, View};

const CRITICAL_TAGS: [u16; 4] = [TAG_READ_ONLY, TAG_BUCKET, TAG_SHARE, TAG_ERASURE];

/// The options of `disk`; the defaults where it has no row.
pub(super) fn read(view: &dyn View, disk: VirtualDiskId) -> Result<OptionsRow, StateError> {
    Ok(tables::read(view, &keys::options(disk))?.unwrap_or_default())
}

/// Refuses any critical tag that `allowed` does not pair with `true`, also one that this build knows:
/// every replica must decide alike.
pub(super) fn check(options: &DiskOptions, allowed: &[(u16, bool)]) -> Result<(), RootRefusal> {
    let known = allowed.iter().filter_map(|&(tag, may)| may.then_some(tag));
    let checked = options.extensions.check(&Vec::from_iter(known));
    checked.map_err(|error| invalid(format!("disk options: {error}")))
}

/// As [`check`], for options whose critical tags have been accepted before.
pub(super) fn check_accepted(options: &DiskOptions) -> Result<(), RootRefusal> {
    check(options, &CRITICAL_TAGS.map(|tag| (tag, true)))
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
    let mut identity = identity.0.to_be_bytes();
    if tables::feature_level(state)? >= LEVEL_CLUSTERED {
        // Hosts see it as an EUI-64 based designator, whose IEEE company id starts at byte 8. A
        // locally administered one cannot be anybody's registered id.
        identity[8] = identity[8] & 0xfc | 0x02;
    }
    let row = OptionsRow {
        revision: 0,
        options: DiskOptions {
            identity: Some(identity),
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
    let is_read_only = present.options.is_read_only();
    if is_read_only {
        options.extensions.set(TAG_READ_ONLY, Vec::new());
    }
    options.extensions.remove(TAG_MIRRORED);
    for tag in [TAG_BUCKET, TAG_SHARE, TAG_ERASURE, TAG_MIRRORED] {
        if let Some(value) = present.options.extensions.get(tag) {
            options.extensions.set(tag, value.to_vec());
        }
    }
    if let Some(domain) = present.options.dedup_domain() {
        options.set_dedup_domain(domain);
    }
    options.extensions.copy_options(&present.options.extensions);
    let allowed = [
        (TAG_READ_ONLY, is_read_only),
        (TAG_BUCKET, present.options.is_bucket()),
        (TAG_SHARE, present.options.is_share()),
        (TAG_ERASURE, present.options.erasure().is_some()),
    ];
    check(&options, &allowed)?;
    let data_centres = present.options.data_centres();
    // Only `SetPolicy` changes them, since it checks them against the cluster.
    if status::is_enabled(state)? && options.data_centres() != data_centres {
        options.set_data_centres(&data_centres);
        check_accepted(&options)?;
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
