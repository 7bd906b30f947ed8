//! What each tenant owns, and its quota.
//!
//! Invariants: a tenant's usage is the sum of the sizes of its disks and shares and the reservations
//! of its buckets, without those that are deleted, and of its snapshots if it counts them; only
//! [`recount`] raises it above the quota.
//! Tenant 0 has neither usage nor quota.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ByteCount, TenantId};
use hedgerow_protocol::{DiskRecord, RefusalKind};

use super::tenants;
use crate::fields::{Put, Take};
use crate::root::listing::{self, DISKS_MAX, LIST_BYTES_MAX};
use crate::root::tables::{self, Stop, refusal};
use crate::root::{buckets, keys, shares, snapshots, trash};
use crate::state::{StateError, Update, View};

const NO_TENANT: TenantId = TenantId(0);
/// Most disks of one tenant, so that it cannot keep the others from creating any.
const TENANT_DISKS_MAX: u64 = DISKS_MAX / 2;
/// One tenant's share of the list of disks, for the same reason.
pub(in crate::root) const TENANT_ROW_BYTES_MAX: u64 = LIST_BYTES_MAX / 4;

/// What a tenant owns.
#[derive(Debug, Default)]
pub(super) struct Usage {
    pub(super) disks: u64,
    pub(super) bytes: u64,
    /// What its disks take of the list of disks.
    row_bytes: u64,
}

pub(super) fn usage(view: &dyn View, tenant: TenantId) -> Result<Usage, StateError> {
    let Some(row) = view.get(&keys::tenant_usage(tenant))? else {
        return Ok(Usage::default());
    };
    let mut take = Take::new(&row, "usage of a tenant");
    let (disks, bytes, row_bytes) = (take.u64()?, take.u64()?, take.u64()?);
    take.end()?;
    Ok(Usage {
        disks,
        bytes,
        row_bytes,
    })
}

pub(in crate::root) fn used_bytes(view: &dyn View, tenant: TenantId) -> Result<u64, StateError> {
    Ok(usage(view, tenant)?.bytes)
}

fn update(
    state: &mut dyn Update,
    tenant: TenantId,
    change: impl FnOnce(&mut Usage),
) -> Result<(), StateError> {
    let mut usage = usage(state, tenant)?;
    change(&mut usage);
    let row = Put::value().u64(usage.disks).u64(usage.bytes);
    state.put(
        &keys::tenant_usage(tenant),
        &row.u64(usage.row_bytes).done(),
    )
}

/// By how much the disks and the trash of `tenant` exceed twice its quota; 0 without any trash.
pub(in crate::root) fn trash_excess(view: &dyn View, tenant: TenantId) -> Result<u128, StateError> {
    let trashed = trash::rows::totals(view, Some(tenant))?.counted_bytes;
    if trashed == 0 {
        return Ok(0);
    }
    let Some(quota) = tenants::read(view, tenant)?.and_then(|it| it.quota_bytes) else {
        return Ok(0);
    };
    let sum = trashed + u128::from(usage(view, tenant)?.bytes);
    Ok(sum.saturating_sub(2 * u128::from(quota)))
}

/// Refuses unless `tenant` exists and has room for `more_bytes`. A tenant cannot purge, so the limit
/// of twice its quota keeps it from filling the cluster by creating and deleting.
pub(in crate::root) fn check(
    view: &dyn View,
    tenant: TenantId,
    more_bytes: u64,
) -> Result<(), Stop> {
    check_without_trash(view, tenant, more_bytes)?;
    let excess = trash_excess(view, tenant)?;
    if excess == 0 {
        return Ok(());
    }
    let message = format!(
        "quota exceeded: the disks and the trash of tenant {} exceed twice its quota by {}; wait \
         until entries of the trash have expired, or have an operator purge some (CLI: \
         `hedgerow trash purge`, or --purge)",
        super::tenant_name(view, tenant)?.unwrap_or_default(),
        ByteCount(u64::try_from(excess).unwrap_or(u64::MAX))
    );
    Err(refusal(RefusalKind::TRASH_QUOTA, message))
}

/// As [`check`], for bytes that come out of the trash.
pub(in crate::root) fn check_without_trash(
    view: &dyn View,
    tenant: TenantId,
    more_bytes: u64,
) -> Result<(), Stop> {
    if tenant == NO_TENANT {
        return Ok(());
    }
    let record = tenants::read(view, tenant)?.ok_or_else(tenants::deleted)?;
    // Without a quota the sum must still fit its counter.
    let quota = record.quota_bytes.unwrap_or(u64::MAX);
    let used = usage(view, tenant)?.bytes;
    if used.checked_add(more_bytes).is_some_and(|sum| sum <= quota) {
        return Ok(());
    }
    let snapshots = snapshots::quota::total_bytes(view, tenant)?
        .map_or_else(String::new, |bytes| {
            format!("delete snapshots, which count {}, ", ByteCount(bytes))
        });
    let message = format!(
        "quota exceeded: tenant {} has provisioned {} of {}, and this needs {} more; {snapshots}\
         delete or shrink its disks, or have the quota raised",
        record.name,
        ByteCount(used),
        ByteCount(quota),
        ByteCount(more_bytes)
    );
    Err(refusal(RefusalKind::QUOTA_EXCEEDED, message))
}

/// Refuses to let a tenant's part of the list grow beyond its share, by `new_disks` disks or by
/// longer rows.
pub(in crate::root) fn check_share(
    view: &dyn View,
    tenant: TenantId,
    new_disks: u64,
) -> Result<(), Stop> {
    let usage = usage(view, tenant)?;
    let message = if usage.disks + new_disks > TENANT_DISKS_MAX {
        format!("a tenant has at most {TENANT_DISKS_MAX} disks: delete some")
    } else if usage.row_bytes >= TENANT_ROW_BYTES_MAX {
        format!(
            "the names, descriptions and access rules of the tenant's disks take {}, which is the \
             limit: delete disks, or shorten those",
            ByteCount(TENANT_ROW_BYTES_MAX)
        )
    } else {
        return Ok(());
    };
    Err(refusal(RefusalKind::QUOTA_EXCEEDED, message))
}

/// Counts a disk's rows against its owner's share, after they were written.
pub(in crate::root) fn count_rows(
    state: &mut dyn Update,
    record: &DiskRecord,
) -> Result<(), StateError> {
    if record.tenant == NO_TENANT {
        return Ok(());
    }
    let now = listing::row_bytes(state, record.disk)?;
    let key = keys::tenant_rows(record.tenant, record.disk);
    let before = tables::read_number(state, &key)?.unwrap_or(0);
    tables::write_number(state, &key, now)?;
    update(state, record.tenant, |usage| {
        usage.row_bytes = usage.row_bytes - before + now;
    })
}

/// What a disk counts against its tenant's quota.
pub(in crate::root) fn counted_bytes(
    view: &dyn View,
    record: &DiskRecord,
) -> Result<u64, StateError> {
    match shares::size_of(view, record)? {
        Some(size_bytes) => Ok(size_bytes),
        None => buckets::counted_bytes(view, record),
    }
}

/// Counts a disk for its owner, after [`check`].
pub(in crate::root) fn add_disk(
    state: &mut dyn Update,
    record: &DiskRecord,
) -> Result<(), StateError> {
    if record.tenant == NO_TENANT {
        return Ok(());
    }
    let key = keys::tenant_disk(record.tenant, &record.name);
    tables::write_number(state, &key, record.disk.0)?;
    let bytes = counted_bytes(state, record)?;
    update(state, record.tenant, |usage| {
        usage.disks += 1;
        usage.bytes += bytes;
    })
}

/// Stops counting a disk for its owner.
pub(in crate::root) fn remove_disk(
    state: &mut dyn Update,
    record: &DiskRecord,
) -> Result<(), StateError> {
    if record.tenant == NO_TENANT {
        return Ok(());
    }
    state.delete(&keys::tenant_disk(record.tenant, &record.name))?;
    let key = keys::tenant_rows(record.tenant, record.disk);
    let row_bytes = tables::read_number(state, &key)?.unwrap_or(0);
    state.delete(&key)?;
    let bytes = counted_bytes(state, record)?;
    update(state, record.tenant, |usage| {
        usage.disks -= 1;
        usage.row_bytes -= row_bytes;
        if !active(Mutant::QuotaNotReleased) {
            usage.bytes -= bytes;
        }
    })
}

/// Counts a disk's change from `from_bytes` to `size_bytes`. Only growth can be refused.
pub(in crate::root) fn resize(
    state: &mut dyn Update,
    tenant: TenantId,
    from_bytes: u64,
    size_bytes: u64,
) -> Result<(), Stop> {
    if tenant == NO_TENANT {
        return Ok(());
    }
    if size_bytes > from_bytes && !active(Mutant::QuotaIgnoredOnResize) {
        check(state, tenant, size_bytes - from_bytes)?;
    }
    Ok(update(state, tenant, |usage| {
        usage.bytes = usage.bytes - from_bytes + size_bytes;
    })?)
}

/// Counts a change of a tenant's snapshots from `from_bytes` to `to_bytes`, after [`check`].
pub(in crate::root) fn count_snapshots(
    state: &mut dyn Update,
    tenant: TenantId,
    from_bytes: u64,
    to_bytes: u64,
) -> Result<(), StateError> {
    update(state, tenant, |usage| {
        usage.bytes = usage.bytes - from_bytes + to_bytes;
    })
}

/// As [`resize`], for bytes that are stored already: they count even beyond the quota.
pub(in crate::root) fn recount(
    state: &mut dyn Update,
    tenant: TenantId,
    from_bytes: u64,
    to_bytes: u64,
) -> Result<(), Stop> {
    if tenant == NO_TENANT {
        return Ok(());
    }
    let Some(bytes) = (usage(state, tenant)?.bytes - from_bytes).checked_add(to_bytes) else {
        let message = "a tenant's disks and buckets take less than 16 EiB together";
        return Err(refusal(RefusalKind::QUOTA_EXCEEDED, message));
    };
    Ok(update(state, tenant, |usage| usage.bytes = bytes)?)
}

/// As [`recount`], but never refuses. False, and without effect, if the sum would overflow.
pub(in crate::root) fn try_recount(
    state: &mut dyn Update,
    tenant: TenantId,
    from_bytes: u64,
    to_bytes: u64,
) -> Result<bool, StateError> {
    match recount(state, tenant, from_bytes, to_bytes) {
        Ok(()) => Ok(true),
        Err(Stop::Refused(_)) => Ok(false),
        Err(Stop::State(error)) => Err(error),
    }
}
