//! [`View`] over a replica's committed rows.
//!
//! Does not: know what keys mean.

use std::sync::Arc;

use hedgerow_disk::sorted::{Direction, Snapshot};

use super::runs::Failures;
use crate::state::{Pair, StateError, View};

/// A consistent view.
pub(crate) struct Reading {
    pub(super) snapshot: Snapshot,
    pub(super) failures: Arc<Failures>,
}

type Rows<'a> = Box<dyn Iterator<Item = Result<Pair, StateError>> + 'a>;

impl Reading {
    /// About how many rows it has. That reads nothing.
    pub(super) fn estimated_length(&self) -> u64 {
        self.snapshot.estimated_rows() as u64
    }

    /// How many rows it has. That reads them all.
    pub(crate) fn length(&self) -> Result<u64, StateError> {
        (self.rows(&[], None, Direction::Ascending)?)
            .try_fold(0, |count, row| row.map(|_| count + 1))
    }

    /// Its rows from `from` on, up to `to` if that is given.
    pub(crate) fn rows(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        direction: Direction,
    ) -> Result<Rows<'_>, StateError> {
        self.failures.check_running()?;
        let rows = self.snapshot.scan(from, to, direction);
        Ok(Box::new(rows.map(|row| self.failures.check(row))))
    }
}

impl View for Reading {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.failures.check_running()?;
        self.failures.check(self.snapshot.get(key))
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
