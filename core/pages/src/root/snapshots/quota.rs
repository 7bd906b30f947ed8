//! Counts snapshots against the quota of a tenant that asks for it. Feature level 11.
//!
//! A snapshot counts with the size that its disk had, which is the most that overwrites can make it
//! keep. No write therefore has to be measured or refused.
//!
//! Invariant: a snapshot counts for as long as it has a row, so also while it is deleted and kept
//! for clones, unless its disk is in the trash.

use std::collections::BTreeMap;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{TenantId, VirtualDiskId, WriterId};
use hedgerow_protocol::{
    DiskRecord, REFUSED_SCHEDULES_MAX, RefusalKind, SnapshotId, SnapshotRecord,
};

use super::{keys, query, rows};
use crate::fields::{Put, Take};
use crate::root::tables::{self, Stop, refusal};
use crate::root::tenancy::quota;
use crate::root::{self, buckets};
use crate::state::{StateError, Update, View};

/// Most snapshots that one command reads to begin counting them. The root applies nothing else
/// meanwhile, so this has to stay far below a lease.
const RECOUNT_SNAPSHOTS_MAX: usize = 65_536;

/// What a tenant's snapshots count; `None` if its quota does not count them.
pub(in crate::root) fn total_bytes(
    view: &dyn View,
    tenant: TenantId,
) -> Result<Option<u64>, StateError> {
    tables::read_number(view, &keys::counted_total(tenant))
}

fn size_of(snapshot: &SnapshotRecord) -> Result<u64, StateError> {
    if snapshot.is_from_mirror() {
        return Ok(0);
    }
    let of_share = snapshot.share().map(|totals| totals.size_bytes);
    let of_bucket = buckets::reserved_by(snapshot)?;
    Ok(of_share.or(of_bucket).unwrap_or(snapshot.size_bytes))
}

fn decode(row: &[u8]) -> Result<(TenantId, u64), StateError> {
    let mut take = Take::new(row, "counted snapshots");
    let counted = (TenantId(take.u32()?), take.u64()?);
    take.end()?;
    Ok(counted)
}

/// The tenant against which a disk's snapshots count, and with how many bytes.
fn counted(view: &dyn View, disk: VirtualDiskId) -> Result<Option<(TenantId, u64)>, StateError> {
    let row = view.get(&keys::of_disk(keys::COUNTED, disk))?;
    row.as_deref().map(decode).transpose()
}

fn write_counted(
    state: &mut dyn Update,
    (tenant, disk): (TenantId, VirtualDiskId),
    bytes: u64,
) -> Result<(), StateError> {
    let key = keys::of_disk(keys::COUNTED, disk);
    match bytes {
        0 => state.delete(&key),
        _ => state.put(&key, &Put::value().u32(tenant.0).u64(bytes).done()),
    }
}

/// Changes what the snapshots of a tenant's disk count, if they do.
fn change(
    state: &mut dyn Update,
    (tenant, disk): (TenantId, VirtualDiskId),
    changed: impl FnOnce(u64) -> u64,
) -> Result<(), StateError> {
    let Some(total) = total_bytes(state, tenant)? else {
        return Ok(());
    };
    let before = counted(state, disk)?.map_or(0, |(_, bytes)| bytes);
    let after = changed(before);
    write_counted(state, (tenant, disk), after)?;
    tables::write_number(state, &keys::counted_total(tenant), total - before + after)?;
    quota::count_snapshots(state, tenant, before, after)
}

/// Refuses unless the quotas have room for one more snapshot of each of `disks`.
pub(super) fn check_room(view: &dyn View, disks: &[DiskRecord]) -> Result<(), Stop> {
    let mut needed = BTreeMap::<TenantId, u64>::new();
    for record in disks {
        if total_bytes(view, record.tenant)?.is_some() && !active(Mutant::QuotaIgnoredOnSnapshot) {
            let sum = needed.entry(record.tenant).or_default();
            *sum = sum.saturating_add(quota::counted_bytes(view, record)?);
        }
    }
    (needed.into_iter()).try_for_each(|(tenant, bytes)| quota::check(view, tenant, bytes))
}

/// Counts a new snapshot, after [`check_room`].
pub(super) fn add(
    state: &mut dyn Update,
    record: &DiskRecord,
    snapshot: &SnapshotRecord,
) -> Result<(), StateError> {
    let bytes = size_of(snapshot)?;
    change(state, (record.tenant, record.disk), |sum| sum + bytes)
}

/// Stops counting a snapshot whose row is removed. Its disk's record may be gone.
pub(super) fn remove(state: &mut dyn Update, snapshot: &SnapshotRecord) -> Result<(), StateError> {
    let (disk, bytes) = (snapshot.id.disk, size_of(snapshot)?);
    match counted(state, disk)? {
        Some((tenant, _)) => change(state, (tenant, disk), |sum| sum - bytes),
        None => Ok(()),
    }
}

/// The sizes of a disk's snapshots together. Their number is taken from `budget`.
fn sum(view: &dyn View, disk: VirtualDiskId, budget: &mut usize) -> Result<u64, Stop> {
    let watermark = WriterId(0);
    let snapshots = rows::snapshots_from(view, SnapshotId { disk, watermark }, *budget + 1)?;
    let Some(left) = budget.checked_sub(snapshots.len()) else {
        let message = format!(
            "a quota can begin to count at most {RECOUNT_SNAPSHOTS_MAX} snapshots at once: delete \
             some"
        );
        return Err(refusal(RefusalKind::QUOTA_EXCEEDED, message));
    };
    *budget = left;
    let mut bytes = 0_u64;
    for snapshot in &snapshots {
        bytes = bytes.saturating_add(size_of(snapshot)?);
    }
    Ok(bytes)
}

/// What the snapshots of `disk` would count if `tenant` owned it.
pub(in crate::root) fn bytes_for(
    view: &dyn View,
    tenant: TenantId,
    disk: VirtualDiskId,
) -> Result<u64, Stop> {
    let mut budget = RECOUNT_SNAPSHOTS_MAX;
    match total_bytes(view, tenant)? {
        Some(_) => sum(view, disk, &mut budget),
        None => Ok(0),
    }
}

/// Moves a disk's snapshots to its new owner, for which they count `bytes`; see [`bytes_for`].
pub(in crate::root) fn hand_over(
    state: &mut dyn Update,
    record: &DiskRecord,
    bytes: u64,
) -> Result<(), StateError> {
    if let Some((former, _)) = counted(state, record.disk)? {
        change(state, (former, record.disk), |_| 0)?;
    }
    change(state, (record.tenant, record.disk), |_| bytes)
}

/// What the snapshots of a disk count now.
pub(in crate::root) fn counted_bytes(
    view: &dyn View,
    disk: VirtualDiskId,
) -> Result<u64, StateError> {
    Ok(counted(view, disk)?.map_or(0, |(_, bytes)| bytes))
}

/// Counts the snapshots of a disk that is being purged again, if clones will keep some of them.
pub(in crate::root) fn count_for_clones(
    state: &mut dyn Update,
    record: &DiskRecord,
) -> Result<(), StateError> {
    if !rows::has(state, keys::LINK, record.disk)? {
        return Ok(());
    }
    let room = u64::MAX - quota::used_bytes(state, record.tenant)?;
    match bytes_for(state, record.tenant, record.disk) {
        Ok(bytes) if bytes <= room => hand_over(state, record, bytes),
        // A purge is never refused: what is too much to count stays uncounted.
        Ok(_) | Err(Stop::Refused(_)) => Ok(()),
        Err(Stop::State(error)) => Err(error),
    }
}

/// The disks of a tenant that are not deleted, by name.
fn disks_of(view: &dyn View, tenant: TenantId) -> Result<Vec<VirtualDiskId>, StateError> {
    let rows = tables::rows(view, &root::keys::tenant_disk(tenant, ""))?;
    let ids = rows.iter().map(|(_, value)| tables::number(value));
    ids.map(|id| id.map(VirtualDiskId)).collect()
}

/// Begins or ends counting a tenant's snapshots. Those that exist count even beyond the quota. A
/// refusal changes nothing.
pub(in crate::root) fn set_counted(
    state: &mut dyn Update,
    tenant: TenantId,
    is_counted: bool,
) -> Result<(), Stop> {
    match (total_bytes(state, tenant)?, is_counted) {
        (None, true) => begin_counting(state, tenant),
        (Some(total), false) => {
            for (key, row) in tables::rows(state, &[keys::COUNTED])? {
                if decode(&row)?.0 == tenant {
                    state.delete(&key)?;
                }
            }
            state.delete(&keys::counted_total(tenant))?;
            Ok(quota::count_snapshots(state, tenant, total, 0)?)
        }
        (None, false) | (Some(_), true) => Ok(()),
    }
}

fn begin_counting(state: &mut dyn Update, tenant: TenantId) -> Result<(), Stop> {
    let mut retained = query::retained(state)?;
    retained.retain(|record| record.tenant == tenant);
    let mut disks = disks_of(state, tenant)?;
    disks.extend(retained.iter().map(|record| record.disk));
    let (mut budget, mut total, mut sums) = (RECOUNT_SNAPSHOTS_MAX, 0_u64, Vec::new());
    for disk in disks {
        let bytes = sum(state, disk, &mut budget)?;
        total = total.saturating_add(bytes);
        sums.push((disk, bytes));
    }
    // The last step that can refuse, and the first that writes.
    quota::recount(state, tenant, 0, total)?;
    for (disk, bytes) in sums {
        write_counted(state, (tenant, disk), bytes)?;
    }
    let key = keys::counted_total(tenant);
    Ok(tables::write_number(state, &key, total)?)
}

/// The disk, if it has a schedule whose next snapshot does not fit its tenant's quota.
pub(super) fn refused_schedule(
    view: &dyn View,
    disk: VirtualDiskId,
) -> Result<Option<DiskRecord>, StateError> {
    if !rows::has(view, keys::SCHEDULE, disk)? {
        return Ok(None);
    }
    let record = tables::disk(view, disk)?;
    match check_room(view, record.as_slice()) {
        Ok(()) => Ok(None),
        Err(Stop::Refused(_)) => Ok(record),
        Err(Stop::State(error)) => Err(error),
    }
}

/// The names of the first such disks of a tenant.
pub(in crate::root) fn refused_schedules(
    view: &dyn View,
    tenant: TenantId,
) -> Result<Vec<String>, StateError> {
    let mut names = Vec::new();
    for disk in disks_of(view, tenant)? {
        names.extend(refused_schedule(view, disk)?.map(|record| record.name));
        if names.len() == REFUSED_SCHEDULES_MAX {
            break;
        }
    }
    Ok(names)
}
