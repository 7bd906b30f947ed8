//! A state's rows in memory: those that changed since the last commit and, as long as it is small, the
//! whole state.
//!
//! Most rows that entries write are written again, or gone, before the next snapshot: redb gets only what is
//! left of them. Invariants: what is seen is redb's table with the changes over it; a state that is kept as
//! a whole is that, row for row, so that nobody looks below it.
//! Does not: commit.

use std::collections::BTreeMap;
use std::iter::Peekable;

use hedgerow_env::mutants::{Mutant, active};
use redb::Table;

use super::backend::Health;
use super::row_key::RowKey;
use super::views::{Reading, state_error};
use crate::state::Pair;
use crate::{StateError, Update, View};

/// The rows above one table.
#[derive(Default)]
pub(super) struct Rows {
    rows: BTreeMap<RowKey, Row>,
    /// The keys of those that changed.
    changed: Vec<RowKey>,
    /// How many of the rows are deleted ones, which every scan of their range passes.
    deleted: usize,
    /// Every row of the state is here.
    is_whole: bool,
    /// Of all keys and values, while it is whole.
    bytes: usize,
    bytes_max: usize,
}

#[derive(Default)]
struct Row {
    /// None: it is deleted, and the table may still have it.
    value: Option<Vec<u8>>,
    changed: bool,
}

impl Rows {
    /// None that changed, above `table`; the whole of it if that is no more than `whole_bytes_max`.
    pub(super) fn above(table: &Reading, whole_bytes_max: usize) -> Result<Self, StateError> {
        let mut whole = Self {
            is_whole: true,
            bytes_max: whole_bytes_max,
            ..Self::default()
        };
        for pair in table.rows(&[], None)? {
            let (key, value) = pair?;
            whole.bytes += key.len() + value.len();
            if whole.bytes > whole_bytes_max {
                return Ok(Self::default());
            }
            let row = Row {
                value: Some(value),
                changed: false,
            };
            whole.rows.insert(RowKey::new(&key), row);
        }
        Ok(whole)
    }

    /// Writes what changed to the table itself.
    pub(super) fn write_to(
        &mut self,
        table: &mut Table<'_, &'static [u8], &'static [u8]>,
        health: &Health,
    ) -> Result<(), StateError> {
        let mut changed = std::mem::take(&mut self.changed);
        self.deleted = 0;
        changed.sort_unstable();
        for key in changed {
            let row = self.rows.get_mut(&key).expect("what changed is here");
            row.changed = false;
            let bytes = key.to_vec();
            let written = match &row.value {
                Some(value) => table.insert(&bytes[..], &value[..]).map(drop),
                None if active(Mutant::DeletedRowReturns) => Ok(()),
                None => table.remove(&bytes[..]).map(drop),
            };
            written.map_err(|error| state_error(health, error))?;
            if row.value.is_none() || !self.is_whole {
                self.rows.remove(&key);
            }
        }
        Ok(())
    }

    /// How many deleted rows scans may have to pass.
    pub(super) fn deleted(&self) -> usize {
        self.deleted
    }

    fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        let value = value.map(<[u8]>::to_vec);
        let size =
            |value: &Option<Vec<u8>>| value.as_ref().map_or(0, |value| key.len() + value.len());
        self.bytes += size(&value);
        self.deleted += usize::from(value.is_none());
        let key = RowKey::new(key);
        let row = self.rows.entry(key.clone()).or_default();
        let former = std::mem::replace(&mut row.value, value);
        if std::mem::replace(&mut row.changed, true) {
            self.deleted -= usize::from(former.is_none());
        } else {
            self.changed.push(key);
        }
        self.bytes -= size(&former);
        if self.is_whole && self.bytes > self.bytes_max {
            self.is_whole = false;
            self.rows.retain(|_, row| row.changed);
        }
    }

    fn within(
        &self,
        from: &[u8],
        to: &[u8],
    ) -> impl DoubleEndedIterator<Item = (&RowKey, &Option<Vec<u8>>)> {
        let rows = self.rows.range(RowKey::new(from)..RowKey::new(to));
        rows.map(|(key, row)| (key, &row.value))
    }
}

/// A row as it is handed out, if it is not deleted.
fn pair((key, value): (&RowKey, &Option<Vec<u8>>)) -> Option<Pair> {
    value.as_ref().map(|value| (key.to_vec(), value.clone()))
}

/// The state as it is now: `rows` above `table`.
pub(super) struct Present<'a> {
    pub(super) rows: &'a Rows,
    pub(super) table: &'a Reading,
}

impl View for Present<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        match self.rows.rows.get(&RowKey::new(key)) {
            Some(row) => Ok(row.value.clone()),
            None if self.rows.is_whole => Ok(None),
            None => self.table.get(key),
        }
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Pair>, StateError> {
        if from >= to {
            return Ok(Vec::new());
        }
        let rows = self.rows.within(from, to);
        if self.rows.is_whole {
            return Ok(rows.filter_map(pair).take(limit).collect());
        }
        let below = self.table.rows(from, Some(to))?;
        Merged::new(below, rows, |one, other| one < other)
            .take(limit)
            .collect()
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Pair>, StateError> {
        if from >= to {
            return Ok(None);
        }
        let mut rows = self.rows.within(from, to).rev();
        if self.rows.is_whole {
            return Ok(rows.find_map(pair));
        }
        let below = self.table.rows(from, Some(to))?.rev();
        Merged::new(below, rows, |one, other| one > other)
            .next()
            .transpose()
    }
}

/// The state while entries are applied to it.
pub(super) struct Applying<'a> {
    pub(super) rows: &'a mut Rows,
    pub(super) table: &'a Reading,
}

impl Applying<'_> {
    fn present(&self) -> Present<'_> {
        Present {
            rows: self.rows,
            table: self.table,
        }
    }
}

impl View for Applying<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.present().get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Pair>, StateError> {
        self.present().scan(from, to, limit)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Pair>, StateError> {
        self.present().last(from, to)
    }
}

impl Update for Applying<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StateError> {
        self.rows.set(key, Some(value));
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), StateError> {
        self.rows.set(key, None);
        Ok(())
    }
}

/// Rows of a table with the changes over them, both in the order that `is_before` tells.
struct Merged<'a, B, C>
where
    B: Iterator<Item = Result<Pair, StateError>>,
    C: Iterator<Item = (&'a RowKey, &'a Option<Vec<u8>>)>,
{
    below: Peekable<B>,
    changed: Peekable<C>,
    is_before: fn(&RowKey, &RowKey) -> bool,
}

impl<'a, B, C> Merged<'a, B, C>
where
    B: Iterator<Item = Result<Pair, StateError>>,
    C: Iterator<Item = (&'a RowKey, &'a Option<Vec<u8>>)>,
{
    fn new(below: B, changed: C, is_before: fn(&RowKey, &RowKey) -> bool) -> Self {
        Self {
            below: below.peekable(),
            changed: changed.peekable(),
            is_before,
        }
    }
}

impl<'a, B, C> Iterator for Merged<'a, B, C>
where
    B: Iterator<Item = Result<Pair, StateError>>,
    C: Iterator<Item = (&'a RowKey, &'a Option<Vec<u8>>)>,
{
    type Item = Result<Pair, StateError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let is_before = self.is_before;
            let Some((changed, _)) = self.changed.peek() else {
                return self.below.next();
            };
            // An error comes out at once.
            let comes_first = |below: &Result<Pair, StateError>| {
                below
                    .as_ref()
                    .map_or(true, |(key, _)| is_before(&RowKey::new(key), changed))
            };
            if let Some(below) = self.below.next_if(comes_first) {
                return Some(below);
            }
            let changed = self.changed.next()?;
            // The row that it replaces, if there is one.
            let is_replaced = |(key, _): &Pair| RowKey::new(key) == *changed.0;
            self.below
                .next_if(|below| below.as_ref().is_ok_and(is_replaced));
            if let Some(pair) = pair(changed) {
                return Some(Ok(pair));
            }
        }
    }
}
