//! Management records: tables of opaque values, changed by compare-and-set.
//!
//! Invariants: a delayed change undoes no later one, and brings no deleted record back; a table
//! has at most [`RECORDS_MAX`] rows.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{
    RECORD_KEY_BYTES_MAX, RECORD_PAGE_MAX, RECORD_VALUE_BYTES_MAX, RECORDS_MAX, RecordChange,
    RecordPage, RecordQuery, RecordRow, RecordTable, RefusalKind, RootOutcome, encode,
};

use super::tables::{self, Stop, invalid, refusal};
use crate::fields::{Put, Take, after_prefix};
use crate::state::{StateError, Update, View};

const ROW: u8 = 40;
const SUMMARY: u8 = 41;

/// What the root keeps of a table beside its rows.
#[derive(Default)]
struct Summary {
    revision: u64,
    deleted_at: u64,
    rows: u64,
}

fn row_key(table: RecordTable, key: &[u8]) -> Vec<u8> {
    Put::new(ROW).u8(table.0).bytes(key).done()
}

fn summary_key(table: RecordTable) -> Vec<u8> {
    Put::new(SUMMARY).u8(table.0).done()
}

fn summary(view: &dyn View, table: RecordTable) -> Result<Summary, StateError> {
    let Some(bytes) = view.get(&summary_key(table))? else {
        return Ok(Summary::default());
    };
    let mut take = Take::new(&bytes, "record table");
    let summary = Summary {
        revision: take.u64()?,
        deleted_at: take.u64()?,
        rows: take.u64()?,
    };
    take.end()?;
    Ok(summary)
}

/// `ChangeRecord`.
pub(super) fn change(state: &mut dyn Update, change: &RecordChange) -> Result<RootOutcome, Stop> {
    let value_bytes = change.value.as_ref().map_or(0, Vec::len);
    if change.key.len() > RECORD_KEY_BYTES_MAX || value_bytes > RECORD_VALUE_BYTES_MAX {
        return Err(invalid(format!(
            "a record has a key of at most {RECORD_KEY_BYTES_MAX} bytes and a value of at most \
             {RECORD_VALUE_BYTES_MAX} bytes"
        ))
        .into());
    }
    let key = row_key(change.table, &change.key);
    let present: Option<RecordRow> = tables::read(state, &key)?;
    let mut table = summary(state, change.table)?;
    let is_current = match &present {
        Some(row) if row.nonce == change.nonce => return Ok(RootOutcome::Done),
        Some(row) => row.revision == change.seen,
        None if change.value.is_none() => return Ok(RootOutcome::Done),
        None => table.deleted_at == change.seen || active(Mutant::DeletedRecordReturns),
    };
    if !is_current {
        let message = "the record was changed meanwhile".to_owned();
        return Err(refusal(RefusalKind::CHANGED, message));
    }
    if present.is_none() && table.rows >= RECORDS_MAX {
        let message = format!("the cluster keeps at most {RECORDS_MAX} of these: delete some");
        return Err(refusal(RefusalKind::QUOTA_EXCEEDED, message));
    }
    table.revision += 1;
    if let Some(value) = change.value.clone() {
        let (revision, nonce) = (table.revision, change.nonce);
        state.put(
            &key,
            &encode(&RecordRow {
                revision,
                nonce,
                value,
            }),
        )?;
        table.rows += u64::from(present.is_none());
    } else {
        state.delete(&key)?;
        super::usage::forget_use(state, change.table, &change.key)?;
        table.deleted_at = table.revision;
        table.rows -= 1;
    }
    let value = Put::value().u64(table.revision).u64(table.deleted_at);
    state.put(&summary_key(change.table), &value.u64(table.rows).done())?;
    Ok(RootOutcome::Done)
}

/// Deletes a record, if there is one, together with the thing that it describes.
pub(super) fn remove(state: &mut dyn Update, table: RecordTable, key: Vec<u8>) -> Result<(), Stop> {
    let Some(row) = tables::read::<RecordRow>(state, &row_key(table, &key))? else {
        return Ok(());
    };
    let deletion = RecordChange {
        table,
        key,
        seen: row.revision,
        nonce: !row.nonce,
        value: None,
    };
    change(state, &deletion).map(drop)
}

pub(super) fn exists(view: &dyn View, table: RecordTable, key: &[u8]) -> Result<bool, StateError> {
    Ok(view.get(&row_key(table, key))?.is_some())
}

/// Every record of `table`, by key.
pub(super) fn all(
    view: &dyn View,
    table: RecordTable,
) -> Result<Vec<(Vec<u8>, RecordRow)>, StateError> {
    let prefix = row_key(table, &[]);
    let rows = tables::rows(view, &prefix)?.into_iter();
    rows.map(|(key, value)| Ok((key[prefix.len()..].to_vec(), tables::read_value(&value)?)))
        .collect()
}

/// The revision of every key of `table` that has no row.
pub(super) fn absent_revision(view: &dyn View, table: RecordTable) -> Result<u64, StateError> {
    Ok(summary(view, table)?.deleted_at)
}

/// `RootQuery::Records`.
pub(super) fn page(view: &dyn View, query: &RecordQuery) -> Result<RecordPage, StateError> {
    let prefix = row_key(query.table, &[]);
    let from = row_key(query.table, &query.from);
    let limit = query.limit.min(RECORD_PAGE_MAX) as usize;
    let rows = view.scan(&from, &after_prefix(&prefix), limit)?.into_iter();
    let rows =
        rows.map(|(key, value)| Ok((key[prefix.len()..].to_vec(), tables::read_value(&value)?)));
    Ok(RecordPage {
        rows: rows.collect::<Result<_, StateError>>()?,
        absent_revision: absent_revision(view, query.table)?,
    })
}
