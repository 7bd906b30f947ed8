//! The root's tables of the trash.
//!
//! | kind | key | value |
//! | --- | --- | --- |
//! | 180 entry | disk | trash record |
//! | 181 totals | nothing; tenant | entries, their counted bytes and their rows' bytes; never all 0 |
//! | 182 undeleted | disk | the generation of the deletion that was undone last |
//!
//! Kind 183 is in `buckets/row.rs`, and 184 in `snapshots/keys.rs`.

use hedgerow_env::{Generation, TenantId, VirtualDiskId};
use hedgerow_protocol::{TrashId, TrashRecord, encode};

use crate::fields::{Put, Take, after_prefix};
use crate::root::tables;
use crate::state::{StateError, Update, View};

const ENTRY: u8 = 180;
const TOTALS: u8 = 181;
const UNDELETED: u8 = 182;

fn key(kind: u8, disk: VirtualDiskId) -> Vec<u8> {
    Put::new(kind).u64(disk.0).done()
}

fn totals_key(tenant: Option<TenantId>) -> Vec<u8> {
    match tenant {
        Some(tenant) => Put::new(TOTALS).u32(tenant.0).done(),
        None => Put::new(TOTALS).done(),
    }
}

/// The sums over some entries.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::root) struct Totals {
    pub(in crate::root) entries: u64,
    /// Sixteen of the largest disks exceed 64 bits.
    pub(in crate::root) counted_bytes: u128,
    pub(in crate::root) row_bytes: u64,
}

/// Those of a tenant's entries, or of all.
pub(in crate::root) fn totals(
    view: &dyn View,
    tenant: Option<TenantId>,
) -> Result<Totals, StateError> {
    let Some(row) = view.get(&totals_key(tenant))? else {
        return Ok(Totals::default());
    };
    let mut take = Take::new(&row, "totals of the trash");
    let totals = Totals {
        entries: take.u64()?,
        counted_bytes: take.u128()?,
        row_bytes: take.u64()?,
    };
    take.end()?;
    Ok(totals)
}

fn change_totals(
    state: &mut dyn Update,
    owner: TenantId,
    change: impl Fn(&mut Totals),
) -> Result<(), StateError> {
    for tenant in [None, Some(owner)] {
        let mut sum = totals(state, tenant)?;
        change(&mut sum);
        let row = Put::value().u64(sum.entries).u128(sum.counted_bytes);
        match sum.entries {
            0 => state.delete(&totals_key(tenant))?,
            _ => state.put(&totals_key(tenant), &row.u64(sum.row_bytes).done())?,
        }
    }
    Ok(())
}

pub(super) fn read(
    view: &dyn View,
    disk: VirtualDiskId,
) -> Result<Option<TrashRecord>, StateError> {
    tables::read(view, &key(ENTRY, disk))
}

/// Up to `limit` entries of the disks after `after`.
pub(super) fn following(
    view: &dyn View,
    after: Option<VirtualDiskId>,
    limit: usize,
) -> Result<Vec<TrashRecord>, StateError> {
    let from = after.map_or(vec![ENTRY], |disk| [key(ENTRY, disk), vec![0]].concat());
    let rows = view.scan(&from, &after_prefix(&[ENTRY]), limit)?;
    rows.iter().map(|row| tables::read_value(&row.1)).collect()
}

pub(in crate::root) fn all(view: &dyn View) -> Result<Vec<TrashRecord>, StateError> {
    let rows = tables::rows(view, &[ENTRY])?;
    rows.iter().map(|row| tables::read_value(&row.1)).collect()
}

/// Rewrites an entry whose bytes are counted already.
pub(super) fn write(state: &mut dyn Update, entry: &TrashRecord) -> Result<(), StateError> {
    state.put(&key(ENTRY, entry.id.disk), &encode(entry))
}

pub(super) fn add(state: &mut dyn Update, entry: &TrashRecord) -> Result<(), StateError> {
    write(state, entry)?;
    change_totals(state, entry.tenant, |sum| {
        sum.entries += 1;
        sum.counted_bytes += u128::from(entry.counted_bytes);
        sum.row_bytes += entry.row_bytes;
    })
}

pub(super) fn remove(state: &mut dyn Update, disk: VirtualDiskId) -> Result<(), StateError> {
    let missing = || StateError::Damaged(format!("{disk} is in the trash without an entry"));
    let entry = read(state, disk)?.ok_or_else(missing)?;
    state.delete(&key(ENTRY, disk))?;
    change_totals(state, entry.tenant, |sum| {
        sum.entries -= 1;
        sum.counted_bytes -= u128::from(entry.counted_bytes);
        sum.row_bytes -= entry.row_bytes;
    })
}

pub(super) fn undeleted(
    view: &dyn View,
    disk: VirtualDiskId,
) -> Result<Option<Generation>, StateError> {
    Ok(tables::read_number(view, &key(UNDELETED, disk))?.map(Generation))
}

pub(super) fn note_undeleted(state: &mut dyn Update, id: TrashId) -> Result<(), StateError> {
    tables::write_number(state, &key(UNDELETED, id.disk), id.generation.0)
}

/// Nothing of the disk is left anywhere.
pub(in crate::root) fn forget(
    state: &mut dyn Update,
    disk: VirtualDiskId,
) -> Result<(), StateError> {
    match undeleted(state, disk)? {
        Some(_) => state.delete(&key(UNDELETED, disk)),
        None => Ok(()),
    }
}
