//! The deduplication domains: which disks may share data. Feature level 8.
//!
//! | kind | key | value |
//! | --- | --- | --- |
//! | 110 member | tenant, ring, placement, digest of the data centres, domain, disk | copies, residence; nothing if it is retained |
//!
//! Invariants: a disk's domain never changes, and is named after the disk that began it; the live and
//! retained disks of a domain have one tenant, key ring, placement rule and list of data centres; a new disk
//! joins a domain only if a live disk of it also has its replication factor and residence.
//! Does not: protect shared data when those two change later. The shards' reconcilers give it the
//! highest protection that any disk of the domain, or any clone of one, asks for.

use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{
    BlockedCommand, DiskOptions, DiskRecord, DiskState, PlacementRule, RefusalKind, Residence,
    digest,
};

use super::tables::{self, Stop, refusal};
use super::{key_rings, options, status, trash};
use crate::fields::{Put, Take};
use crate::state::{StateError, Update, View};

const MEMBER: u8 = 110;

/// The disk's domain; `None` if it does not deduplicate.
pub(super) fn of(view: &dyn View, record: &DiskRecord) -> Result<Option<u64>, StateError> {
    if !record.policy.deduplication {
        return Ok(None);
    }
    Ok(options::read(view, record.disk)?.options.dedup_domain())
}

/// The start of the keys of all disks that have in common what a domain fixes.
fn prefix(view: &dyn View, record: &DiskRecord, options: &DiskOptions) -> Result<Put, StateError> {
    let missing = || StateError::Damaged(format!("{} has no key ring", record.disk));
    let ring = key_rings::ring_of(view, record.family)?.ok_or_else(missing)?;
    let placement = match record.policy.placement {
        PlacementRule::Agnostic => 0,
        PlacementRule::RackAware => 1,
        PlacementRule::DataCentreAware => 2,
    };
    let data_centres = digest(options.data_centres().join("\n").as_bytes());
    let owner = Put::new(MEMBER).u32(record.tenant.0).u64(ring.0);
    Ok(owner.u8(placement).u128(data_centres.0))
}

fn protection(record: &DiskRecord) -> [u8; 2] {
    let residence = match record.policy.residence {
        Residence::Hdd => 0,
        Residence::Flash => 1,
        Residence::Auto => 2,
    };
    [record.policy.replication_factor, residence]
}

/// The start of the keys of the disks of this one's domain, by its stored options.
fn members(view: &dyn View, record: &DiskRecord) -> Result<Option<Put>, StateError> {
    if !record.policy.deduplication {
        return Ok(None);
    }
    let options = options::read(view, record.disk)?.options;
    let missing = || StateError::Damaged(format!("{} has no domain", record.disk));
    let domain = options.dedup_domain().ok_or_else(missing)?;
    Ok(Some(prefix(view, record, &options)?.u64(domain)))
}

/// Names in `options` the domain of a new disk that has its key ring.
pub(super) fn choose(
    view: &dyn View,
    record: &DiskRecord,
    options: &mut DiskOptions,
) -> Result<(), StateError> {
    if !record.policy.deduplication {
        return Ok(());
    }
    let (prefix, wanted) = (prefix(view, record, options)?.done(), protection(record));
    let rows = tables::rows(view, &prefix)?;
    let domain = match rows.iter().find(|(_, value)| value[..] == wanted) {
        Some((key, _)) => Take::new(&key[prefix.len()..], "domain member").u64()?,
        None => record.disk.0,
    };
    options.set_dedup_domain(domain);
    Ok(())
}

/// Lists a disk in its domain, after its options were written.
pub(super) fn add(
    state: &mut dyn Update,
    index: u64,
    record: &DiskRecord,
) -> Result<(), StateError> {
    let Some(members) = members(state, record)? else {
        return Ok(());
    };
    state.put(&members.u64(record.disk.0).done(), &protection(record))?;
    status::touch_policies(state, index)
}

/// Takes a disk off its domain's list, before it is deleted or its options are rewritten.
pub(super) fn remove(
    state: &mut dyn Update,
    index: u64,
    record: &DiskRecord,
) -> Result<(), StateError> {
    let Some(members) = members(state, record)? else {
        return Ok(());
    };
    state.delete(&members.u64(record.disk.0).done())?;
    status::touch_policies(state, index)
}

/// Lists a deleted disk that clones still read. It keeps the others in the domain's tenant and
/// placement, but no new disk joins for it.
pub(super) fn retain(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    match members(state, record)? {
        Some(members) => state.put(&members.u64(record.disk.0).done(), &[]),
        None => Ok(()),
    }
}

/// Undoes [`retain`], before the disk loses its key ring and options.
pub(super) fn forget(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    match members(state, record)? {
        Some(members) => state.delete(&members.u64(record.disk.0).done()),
        None => Ok(()),
    }
}

/// Moves a disk that is alone in its domain to another tenant, with the domain.
pub(super) fn hand_over(
    state: &mut dyn Update,
    index: u64,
    record: &DiskRecord,
    tenant: TenantId,
) -> Result<(), StateError> {
    remove(state, index, record)?;
    let moved = DiskRecord {
        tenant,
        ..record.clone()
    };
    add(state, index, &moved)
}

/// The other disks of a disk's domain.
pub(super) fn others(
    view: &dyn View,
    record: &DiskRecord,
) -> Result<Vec<VirtualDiskId>, StateError> {
    let Some(members) = members(view, record)?.map(Put::done) else {
        return Ok(Vec::new());
    };
    let mut others = Vec::new();
    for (key, _) in tables::rows(view, &members)? {
        others.push(VirtualDiskId(tables::number(&key[members.len()..])?));
    }
    others.retain(|other| *other != record.disk);
    Ok(others)
}

/// Refuses to change `setting` of a disk that may share data with another disk that is live, retained
/// or in the trash.
pub(super) fn check_alone(view: &dyn View, record: &DiskRecord, setting: &str) -> Result<(), Stop> {
    let (name, mut is_shared) = (&record.name, false);
    let others = others(view, record)?;
    for other in &others {
        is_shared = tables::disk(view, *other)?.is_none_or(|it| it.state != DiskState::Trashed);
        if is_shared {
            break;
        }
    }
    if others.is_empty() {
        return Ok(());
    }
    if !is_shared {
        let cause =
            format!("the {setting} of {name} cannot change: it may share data with what is");
        return trash::check_unblocked(view, &BlockedCommand::ChangeDisk(name.clone()), &cause);
    }
    let message = format!(
        "{name} may share data with other deduplicated disks, so its {setting} cannot change: make \
         a clone with the new setting (`hedgerow disk clone {name} NEW`), and flatten it"
    );
    Err(refusal(RefusalKind::IN_USE, message))
}
