//! [`View`] over a replica's committed rows, in either format.
//!
//! Does not: know what keys mean.

use std::ops::Bound;
use std::sync::Arc;

use hedgerow_disk::sorted::{Direction, Snapshot};
use redb::{ReadOnlyTable, ReadableTableMetadata};

use super::health::Health;
use super::runs::Failures;
use crate::state::{Pair, StateError, View};

/// Keys and values are plain bytes in byte order.
pub(crate) type Definition = redb::TableDefinition<'static, &'static [u8], &'static [u8]>;

/// What a failed call of redb means for the replica.
pub(crate) fn state_error(health: &Health, error: impl Into<redb::Error>) -> StateError {
    let error = error.into();
    if matches!(error, redb::Error::Corrupted(_)) {
        health.set_damaged();
    }
    health.error(error.to_string())
}

/// A consistent view.
pub(crate) enum Reading {
    /// One read transaction.
    BTree {
        table: ReadOnlyTable<&'static [u8], &'static [u8]>,
        health: Arc<Health>,
    },
    Runs {
        snapshot: Snapshot,
        failures: Arc<Failures>,
    },
}

type Rows<'a> = Box<dyn Iterator<Item = Result<Pair, StateError>> + 'a>;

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
    /// About how many rows it has. That reads nothing.
    pub(super) fn estimated_length(&self) -> Result<u64, StateError> {
        match self {
            Self::BTree { table, health } => table.len().map_err(|it| state_error(health, it)),
            Self::Runs { snapshot, .. } => Ok(snapshot.estimated_rows() as u64),
        }
    }

    /// How many rows it has. That may read them all.
    pub(crate) fn length(&self) -> Result<u64, StateError> {
        match self {
            Self::BTree { .. } => self.estimated_length(),
            Self::Runs { .. } => (self.rows(&[], None, Direction::Ascending)?)
                .try_fold(0, |count, row| row.map(|_| count + 1)),
        }
    }

    /// Its rows from `from` on, up to `to` if that is given.
    pub(crate) fn rows(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        direction: Direction,
    ) -> Result<Rows<'_>, StateError> {
        match self {
            Self::BTree { table, health } => {
                let end = to.map_or(Bound::Unbounded, Bound::Excluded);
                let range = table.range::<&[u8]>((Bound::Included(from), end));
                let range = range.map_err(|error| state_error(health, error))?;
                let rows = range.map(|row| pair(health, row));
                Ok(match direction {
                    Direction::Ascending => Box::new(rows),
                    Direction::Descending => Box::new(rows.rev()),
                })
            }
            Self::Runs { snapshot, failures } => {
                failures.check_running()?;
                let rows = snapshot.scan(from, to, direction);
                Ok(Box::new(rows.map(|row| failures.check(row))))
            }
        }
    }
}

impl View for Reading {
    fn get(&self, key: &[u8]) -> Found {
        match self {
            Self::BTree { table, health } => {
                let found = table.get(key).map_err(|it| state_error(health, it))?;
                Ok(found.map(|value| value.value().to_vec()))
            }
            Self::Runs { snapshot, failures } => {
                failures.check_running()?;
                failures.check(snapshot.get(key))
            }
        }
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Pair>, StateError> {
        if from >= to {
            return Ok(Vec::new());
        }
        let rows = self.rows(from, Some(to), Direction::Ascending)?;
        rows.take(limit).collect()
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Pair>, StateError> {
        if from >= to {
            return Ok(None);
        }
        let mut rows = self.rows(from, Some(to), Direction::Descending)?;
        rows.next().transpose()
    }
}
