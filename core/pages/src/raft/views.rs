//! [`View`] over redb's read transactions on the state's one table.
//!
//! Does not: know what keys mean.

use std::ops::Bound;
use std::sync::Arc;

use redb::{ReadOnlyTable, ReadableTableMetadata};

use super::backend::Health;
use crate::state::Pair;
use crate::{StateError, View};

/// Keys and values are plain bytes in byte order.
pub(crate) type Definition = redb::TableDefinition<'static, &'static [u8], &'static [u8]>;

/// What a failed call of redb means for the replica.
pub(crate) fn state_error(health: &Health, error: impl Into<redb::Error>) -> StateError {
    let error = error.into();
    if matches!(error, redb::Error::Corrupted(_)) {
        health.set_damaged();
    }
    if health.is_damaged() {
        return StateError::Damaged(error.to_string());
    }
    if health.is_full() {
        return StateError::NoRoom(error.to_string());
    }
    if health.is_unreadable() {
        return StateError::Unreadable(error.to_string());
    }
    StateError::Stopped(error.to_string())
}

/// A consistent view: one read transaction.
pub(crate) struct Reading {
    pub(super) table: ReadOnlyTable<&'static [u8], &'static [u8]>,
    pub(super) health: Arc<Health>,
}

type Found = Result<Option<Vec<u8>>, StateError>;

/// A row as it is handed out.
type Row = (
    redb::AccessGuard<'static, &'static [u8]>,
    redb::AccessGuard<'static, &'static [u8]>,
);

fn pair(health: &Health, row: Result<Row, redb::StorageError>) -> Result<Pair, StateError> {
    let (key, value) = row.map_err(|error| state_error(health, error))?;
    Ok((key.value().to_vec(), value.value().to_vec()))
}

impl Reading {
    /// How many rows it has. That reads no page.
    pub(super) fn length(&self) -> Result<u64, StateError> {
        (self.table.len()).map_err(|error| state_error(&self.health, error))
    }

    /// Its rows from `from` on, up to `to` if that is given.
    pub(super) fn rows(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<impl DoubleEndedIterator<Item = Result<Pair, StateError>> + use<'_>, StateError>
    {
        let end = to.map_or(Bound::Unbounded, Bound::Excluded);
        let range = self.table.range::<&[u8]>((Bound::Included(from), end));
        let range = range.map_err(|error| state_error(&self.health, error))?;
        Ok(range.map(|row| pair(&self.health, row)))
    }
}

impl View for Reading {
    fn get(&self, key: &[u8]) -> Found {
        let found = self.table.get(key);
        let found = found.map_err(|error| state_error(&self.health, error))?;
        Ok(found.map(|value| value.value().to_vec()))
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Pair>, StateError> {
        if from >= to {
            return Ok(Vec::new());
        }
        self.rows(from, Some(to))?.take(limit).collect()
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Pair>, StateError> {
        if from >= to {
            return Ok(None);
        }
        self.rows(from, Some(to))?.next_back().transpose()
    }
}
