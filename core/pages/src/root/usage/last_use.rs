//! When each token and access key was used last.
//!
//! Invariant: a row exists only while its record does.

use hedgerow_env::WallTime;
use hedgerow_protocol::RecordTable;

use super::LAST_USE;
use crate::fields::Put;
use crate::root::{records, tables};
use crate::state::{StateError, Update, View};

fn key(table: RecordTable, record: &[u8]) -> Vec<u8> {
    Put::new(LAST_USE).u8(table.0).bytes(record).done()
}

pub(super) fn note(
    state: &mut dyn Update,
    uses: &[(RecordTable, String, WallTime)],
) -> Result<(), StateError> {
    for (table, record, time) in uses {
        let key = key(*table, record.as_bytes());
        let is_newer = tables::read_number(state, &key)?.is_none_or(|known| known < time.0);
        if is_newer && records::exists(state, *table, record.as_bytes())? {
            tables::write_number(state, &key, time.0)?;
        }
    }
    Ok(())
}

/// Called when a record is deleted.
pub(in crate::root) fn forget_use(
    state: &mut dyn Update,
    table: RecordTable,
    record: &[u8],
) -> Result<(), StateError> {
    let key = key(table, record);
    match state.get(&key)? {
        Some(_) => state.delete(&key),
        None => Ok(()),
    }
}

pub(in crate::root) fn last_uses(
    view: &dyn View,
    table: RecordTable,
) -> Result<Vec<(String, WallTime)>, StateError> {
    let prefix = key(table, &[]);
    let rows = tables::rows(view, &prefix)?.into_iter();
    rows.map(|(key, time)| {
        let record = String::from_utf8_lossy(&key[prefix.len()..]).into_owned();
        Ok((record, WallTime(tables::number(&time)?)))
    })
    .collect()
}
