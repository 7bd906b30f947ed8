//! Tenants, and the owner, class and access rules of disks. Feature level 4.
//!
//! Invariants: a disk's owner exists; a disk has its rules from the command that creates it; a
//! change of owner or rules raises the revision of the disk's options, so a delayed request of the
//! former owner fails.
//! Does not: know classes beyond their names, or who is asking.

mod closed;
mod query;
pub(super) mod quota;
mod tenants;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{FamilyId, TenantId, VirtualDiskId};
use hedgerow_protocol::{
    AccessRules, DiskRecord, DiskTenancy, LEVEL_CLUSTERED, LEVEL_GUARDS, LEVEL_NVME, NewDisk,
    PolicyChange, RefusalKind, RootOutcome, RootRefusal, SetPolicy, TAG_SCSI_OPTIONS,
    TenancyCommand, TenantRecord, check_label, encode,
};

pub(super) use self::query::{answer, fill};
use super::tables::{self, Stop, invalid, refusal};
use super::{buckets, disks, domains, keys, listing, options, policy, shares, snapshots};
use crate::fields::Put;
use crate::state::{StateError, Update, View};

pub(super) fn apply(
    state: &mut dyn Update,
    index: u64,
    command: &TenancyCommand,
) -> Result<RootOutcome, Stop> {
    match command {
        TenancyCommand::PutTenant(record) => tenants::put(state, record),
        TenancyCommand::Usage(command) => super::usage::apply(state, command),
        TenancyCommand::DeleteTenant(tenant) => tenants::delete(state, *tenant),
        TenancyCommand::CreateDisk { disk, tenancy } => create(state, index, disk, tenancy),
        TenancyCommand::ChangeDisk {
            disk,
            revision,
            policy,
            tenancy,
        } => {
            let request = SetPolicy {
                disk: *disk,
                revision: *revision,
                change: (**policy).clone(),
            };
            change(state, index, &request, tenancy)
        }
        TenancyCommand::ResizeDisk {
            owner,
            disk,
            from_bytes,
            generation,
            size_bytes,
        } => {
            check_owner(&disks::ready(state, *disk)?, Some(*owner))?;
            disks::resize(state, *disk, (*from_bytes, *generation), *size_bytes)
        }
        TenancyCommand::DeleteDisk {
            disk,
            owner,
            unless_attached,
        } => {
            if let Some(record) = tables::disk(state, *disk)? {
                check_owner(&record, *owner)?;
                if let Some(held) = record.attachments.first().filter(|_| *unless_attached) {
                    let holder = held.session;
                    return Err(RootRefusal::Held { holder }.into());
                }
            }
            disks::delete(state, index, *disk)
        }
    }
}

pub(super) fn check_owner(record: &DiskRecord, owner: Option<TenantId>) -> Result<(), Stop> {
    if owner.is_none_or(|owner| owner == record.tenant) || active(Mutant::TenantNotConfined) {
        return Ok(());
    }
    // Not `NoSuchDisk`, which tells a deletion that it is done.
    let disk = record.disk.to_string();
    let message = RootRefusal::NoSuchDisk { disk }.to_string();
    Err(refusal(RefusalKind::NOT_FOUND, message))
}

pub(super) fn tenant_name(view: &dyn View, tenant: TenantId) -> Result<Option<String>, StateError> {
    Ok(tenants::read(view, tenant)?.map(|record| record.name))
}

pub(super) fn all_tenants(view: &dyn View) -> Result<Vec<TenantRecord>, StateError> {
    tenants::listed(view, keys::TENANT_NAME)
}

pub(super) fn tenant_named(view: &dyn View, name: &str) -> Result<Option<TenantId>, StateError> {
    Ok(tenants::named(view, name)?.map(|record| record.tenant))
}

/// Refuses a field that older replicas refuse as one that they do not know.
fn check_guards_level(view: &dyn View) -> Result<(), Stop> {
    let (needed, committed) = (LEVEL_GUARDS, tables::feature_level(view)?);
    match committed < needed {
        true => Err(RootRefusal::FeatureLevel { needed, committed }.into()),
        false => Ok(()),
    }
}

fn check(view: &dyn View, tenancy: &DiskTenancy, is_share: bool) -> Result<(), Stop> {
    if tenancy.rules.extensions.get(TAG_SCSI_OPTIONS).is_some() {
        // Older replicas refuse the field too, as one that they do not know.
        let (needed, committed) = (LEVEL_CLUSTERED, tables::feature_level(view)?);
        if committed < needed {
            return Err(RootRefusal::FeatureLevel { needed, committed }.into());
        }
        if is_share {
            return Err(invalid("a share has no SCSI options").into());
        }
    }
    // Older replicas refuse a wrapped secret too, for its control character.
    if tenancy.rules.is_closed() || tenancy.rules.has_wrapped_secret() {
        check_guards_level(view)?;
    }
    // Older replicas refuse a host NQN too, as a malformed initiator name.
    let (needed, committed) = (LEVEL_NVME, tables::feature_level(view)?);
    if tenancy.rules.has_host_nqn() && committed < needed {
        return Err(RootRefusal::FeatureLevel { needed, committed }.into());
    }
    // Older replicas refuse these too, as a field that they do not know.
    let needed = hedgerow_protocol::LEVEL_HOST_LOGINS;
    if tenancy.rules.has_logins() && committed < needed {
        return Err(RootRefusal::FeatureLevel { needed, committed }.into());
    }
    let needed = hedgerow_protocol::LEVEL_SAFE_DEFAULTS;
    let secure = (tenancy.rules.extensions).get(hedgerow_protocol::TAG_SECURE_EXPORTS);
    if secure.is_some() && committed < needed {
        return Err(RootRefusal::FeatureLevel { needed, committed }.into());
    }
    if let Some(class) = &tenancy.class {
        check_label("class", class, "").map_err(invalid)?;
    }
    let checked = match is_share {
        true => tenancy.rules.check_for_share(),
        false => tenancy.rules.check(),
    };
    Ok(checked.map_err(invalid)?)
}

fn create(
    state: &mut dyn Update,
    index: u64,
    new: &NewDisk,
    tenancy: &DiskTenancy,
) -> Result<RootOutcome, Stop> {
    let record = match made_with(state, new, tenancy)? {
        Some(made) => made,
        None => create_in(state, index, new, tenancy, None)?,
    };
    Ok(RootOutcome::Disk(record))
}

/// The disk that an earlier attempt of this creation made.
pub(super) fn made_with(
    view: &dyn View,
    new: &NewDisk,
    tenancy: &DiskTenancy,
) -> Result<Option<DiskRecord>, Stop> {
    match disks::made_with(view, new.nonce)? {
        // The requester chooses the nonce, and must not learn of another's disk by it.
        Some(made) if (made.tenant, &made.name) != (tenancy.tenant, &new.name) => {
            let reason = hedgerow_protocol::NONCE_OF_ANOTHER_DISK.into();
            Err(tables::invalid_case(view, RefusalKind::NONCE_TAKEN, reason))
        }
        made => Ok(made),
    }
}

/// Creates a disk for a nonce that has made none; a clone names its `family`.
pub(super) fn create_in(
    state: &mut dyn Update,
    index: u64,
    new: &NewDisk,
    tenancy: &DiskTenancy,
    family: Option<FamilyId>,
) -> Result<DiskRecord, Stop> {
    let tenancy = &closed::tenancy_of_new(state, new, tenancy)?;
    check(state, tenancy, shares::is_wanted(state, new)?)?;
    quota::check_share(state, tenancy.tenant, 1)?;
    let record = disks::create_for(state, index, new, tenancy.tenant, family)?;
    write_access(state, record.disk, tenancy)?;
    quota::count_rows(state, &record)?;
    Ok(record)
}

fn change(
    state: &mut dyn Update,
    index: u64,
    request: &SetPolicy,
    wanted: &DiskTenancy,
) -> Result<RootOutcome, Stop> {
    if request.change != PolicyChange::default() {
        policy::check_policy_change(&request.change)?;
    }
    let before = disks::ready(state, request.disk)?;
    let present = read(state, &before)?;
    if present == *wanted {
        return policy::change(state, index, request).map(RootOutcome::Disk);
    }
    let revision = options::read(state, before.disk)?.revision;
    if revision != request.revision {
        return Err(RootRefusal::OptionsChanged { revision }.into());
    }
    check(state, wanted, shares::size_of(state, &before)?.is_some())?;
    if access_row(wanted).len() > access_row(&present).len() {
        listing::check_room(state, 0)?;
        quota::check_share(state, wanted.tenant, 0)?;
    }
    let changes_owner = wanted.tenant != before.tenant;
    let mut snapshot_bytes = 0;
    if changes_owner {
        domains::check_alone(state, &before, "tenant")?;
        snapshot_bytes = snapshots::quota::bytes_for(state, wanted.tenant, before.disk)?;
        let bytes = quota::counted_bytes(state, &before)?.saturating_add(snapshot_bytes);
        quota::check(state, wanted.tenant, bytes)?;
        quota::check_share(state, wanted.tenant, 1)?;
    }
    // The last step that can refuse, and the first that writes.
    let mut record = policy::change(state, index, request)?;
    if changes_owner {
        quota::remove_disk(state, &record)?;
        domains::hand_over(state, index, &record, wanted.tenant)?;
        record.tenant = wanted.tenant;
        quota::add_disk(state, &record)?;
        snapshots::quota::hand_over(state, &record, snapshot_bytes)?;
        tables::write_disk(state, &record)?;
        buckets::note_owner(state, &record)?;
    }
    write_access(state, record.disk, wanted)?;
    quota::count_rows(state, &record)?;
    Ok(RootOutcome::Disk(record))
}

/// The class, a zero byte, and the envelope of the rules.
fn access_row(tenancy: &DiskTenancy) -> Vec<u8> {
    let class = tenancy.class.as_deref().unwrap_or_default();
    let row = Put::value().bytes(class.as_bytes()).u8(0);
    row.bytes(&encode(&tenancy.rules)).done()
}

fn write_access(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    tenancy: &DiskTenancy,
) -> Result<(), StateError> {
    let key = keys::disk_access(disk);
    if tenancy.class.is_none() && tenancy.rules == AccessRules::default() {
        return state.delete(&key);
    }
    state.put(&key, &access_row(tenancy))
}

pub(super) fn read(view: &dyn View, record: &DiskRecord) -> Result<DiskTenancy, StateError> {
    let mut tenancy = DiskTenancy {
        tenant: record.tenant,
        ..DiskTenancy::default()
    };
    if let Some(row) = view.get(&keys::disk_access(record.disk))? {
        let mut parts = row.splitn(2, |byte| *byte == 0);
        let class = parts.next().filter(|class| !class.is_empty());
        tenancy.class = class.map(|class| String::from_utf8_lossy(class).into_owned());
        tenancy.rules = tables::read_value(parts.next().unwrap_or_default())?;
    }
    Ok(tenancy)
}
