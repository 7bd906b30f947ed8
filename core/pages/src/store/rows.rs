//! A state's rows in memory: those that changed since the last commit and, as long as it is small, the
//! whole state.
//!
//! Most rows that entries write are written again, or gone, before the next snapshot: the table gets only what is
//! left of them. Invariants: what is seen is the committed table with the changes over it; a state that is kept as
//! a whole is that, row for row, so that nobody looks below it.
//! Does not: commit.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::sync::atomic::{AtomicBool, Ordering};

use hedgerow_disk::sorted::Direction;

use super::changes::Changes;
use super::row_key::RowKey;
use super::views::Reading;
use crate::state::{Pair, StateError, Update, View};

/// What a row takes beside its bytes: its key and its place in a tree's node, which is two thirds full.
const ROW_OVERHEAD_BYTES: usize = 144;

/// A scan that passes so many deleted rows is hindered by them. An overwrite of 1 MiB leaves at most 2,047.
const HINDERING_ROWS: usize = 2048;

/// The rows above one table.
#[derive(Default)]
pub(crate) struct Rows {
    rows: BTreeMap<RowKey, Row>,
    /// How many rows were deleted since the last commit began. Every scan of their range passes them.
    deleted: usize,
    /// They have hindered a scan.
    hinders: AtomicBool,
    /// How often a row was set or deleted.
    written: u64,
    /// Every row of the state is here.
    is_whole: bool,
    /// Of the keys and values of all rows here that are not deleted.
    bytes: usize,
    /// The most of them that a state has which is kept whole.
    bytes_max: usize,
}

#[derive(Default)]
struct Row {
    /// None: it is deleted, and the table may still have it.
    value: Option<Vec<u8>>,
    status: Status,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Status {
    /// The table has the same.
    #[default]
    Committed,
    /// The commit under way writes it, and readers still see the table from before.
    Committing,
    Changed,
}

impl Rows {
    /// None that changed, above `table`; the whole of it if that is no more than `whole_bytes_max`.
    pub(super) fn above(table: &Reading, whole_bytes_max: usize) -> Result<Self, StateError> {
        let mut whole = Self {
            is_whole: true,
            bytes_max: whole_bytes_max,
            ..Self::default()
        };
        for pair in table.rows(&[], None, Direction::Ascending)? {
            let (key, value) = pair?;
            whole.bytes += key.len() + value.len();
            if whole.bytes > whole_bytes_max {
                return Ok(Self::default());
            }
            let row = Row {
                value: Some(value),
                status: Status::Committed,
            };
            whole.rows.insert(RowKey::new(&key), row);
        }
        Ok(whole)
    }

    /// Copies what changed, for a commit. The rows stay until [`Self::end_commit`].
    pub(super) fn begin_commit(&mut self) -> Changes {
        (self.deleted, self.hinders) = (0, false.into());
        let mut changes = Changes::default();
        for (key, row) in &mut self.rows {
            if row.status == Status::Changed {
                row.status = Status::Committing;
                changes.push(|bytes| key.append_to(bytes), row.value.as_deref());
            }
        }
        changes
    }

    /// The table below has what [`Self::begin_commit`] copied.
    pub(super) fn end_commit(&mut self) {
        if !self.is_whole {
            return self.retain(|status| status == Status::Changed);
        }
        self.rows.retain(|_, row| {
            if row.status == Status::Committing {
                row.status = Status::Committed;
            }
            row.status == Status::Changed || row.value.is_some()
        });
    }

    /// Forgets the rows that the table has too.
    pub(super) fn keep_changes_only(&mut self) {
        if std::mem::take(&mut self.is_whole) {
            self.retain(|status| status != Status::Committed);
        }
    }

    fn retain(&mut self, keeps: impl Fn(Status) -> bool) {
        let mut bytes = 0;
        // Building a tree from sorted rows costs less than taking most of them out of one.
        let rows = std::mem::take(&mut self.rows).into_iter();
        let kept = rows.filter(|(_, row)| keeps(row.status));
        let size =
            |key: &RowKey, row: &Row| row.value.as_ref().map(|value| key.len() + value.len());
        self.rows = kept
            .inspect(|(key, row)| bytes += size(key, row).unwrap_or(0))
            .collect();
        self.bytes = bytes;
    }

    /// How many deleted rows scans may have to pass.
    pub(super) fn deleted(&self) -> usize {
        self.deleted
    }

    /// Whether a scan has passed many of them.
    pub(super) fn hinders_scans(&self) -> bool {
        self.hinders.load(Ordering::Relaxed)
    }

    /// How often a row was set or deleted so far.
    pub(super) fn written(&self) -> u64 {
        self.written
    }

    /// Whether nobody has to look at the table.
    pub(super) fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// About how much memory they take.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes + self.rows.len() * ROW_OVERHEAD_BYTES
    }

    fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        let size = |value: Option<&[u8]>| value.map_or(0, |value| key.len() + value.len());
        self.written += 1;
        self.deleted += usize::from(value.is_none());
        let row = self.rows.entry(RowKey::new(key)).or_default();
        if std::mem::replace(&mut row.status, Status::Changed) == Status::Changed {
            self.deleted -= usize::from(row.value.is_none());
        }
        self.bytes = self.bytes + size(value) - size(row.value.as_deref());
        match (&mut row.value, value) {
            (Some(former), Some(value)) if former.len() == value.len() => {
                former.copy_from_slice(value)
            }
            (former, value) => *former = value.map(<[u8]>::to_vec),
        }
        if self.bytes > self.bytes_max {
            self.keep_changes_only();
        }
    }

    fn within(
        &self,
        from: &[u8],
        to: &[u8],
    ) -> impl DoubleEndedIterator<Item = (&RowKey, &Option<Vec<u8>>)> {
        let rows = self.rows.range(RowKey::new(from)..RowKey::new(to));
        let mut passed = 0;
        rows.map(move |(key, row)| {
            passed += usize::from(row.value.is_none() && row.status == Status::Changed);
            if passed == HINDERING_ROWS {
                self.hinders.store(true, Ordering::Relaxed);
            }
            (key, &row.value)
        })
    }
}

/// A row as it is handed out, if it is not deleted.
fn pair((key, value): (&RowKey, &Option<Vec<u8>>)) -> Option<Pair> {
    value.as_ref().map(|value| (key.to_vec(), value.clone()))
}

/// The state as it is now: `rows` above `table`.
pub(crate) struct Present<'a> {
    pub(crate) rows: &'a Rows,
    pub(crate) table: &'a Reading,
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
        let below = self.table.rows(from, Some(to), Direction::Ascending)?;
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
        let below = self.table.rows(from, Some(to), Direction::Descending)?;
        Merged::new(below, rows, |one, other| one > other)
            .next()
            .transpose()
    }
}

/// The state while entries are applied to it.
pub(crate) struct Applying<'a> {
    pub(crate) rows: &'a mut Rows,
    pub(crate) table: &'a Reading,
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
