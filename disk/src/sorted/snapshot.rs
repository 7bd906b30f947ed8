//! [`Snapshot`]: the rows of a sorted file at one moment, read through all of its runs.
//!
//! Invariants: of the runs that have a key, the newest decides; a snapshot never changes, and keeps the
//! pages of its tables allocated.
//! Scans remember long spans of deleted keys and jump over them, so that a queue or a mass deletion
//! does not make every scan pass all its tombstones.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::block::Decoded;
use super::cursor::{Bounds, Cursor, Direction};
use super::device::locked;
use super::table::{KeyHash, Table};
use crate::FileError;

/// Passing so many tombstones costs about as much as a new seek.
const DEAD_SPAN_ROWS: usize = 32;
/// Spans that one snapshot remembers.
const DEAD_SPANS_MAX: usize = 1024;

/// Tables in key order that do not overlap.
pub(super) type Run = Vec<Arc<Table>>;

pub(super) fn run_bytes(run: &[Arc<Table>]) -> u64 {
    run.iter().map(|table| table.bytes()).sum()
}

/// A consistent view of a sorted file. Clones share everything.
#[derive(Clone)]
pub struct Snapshot(Arc<Version>);

struct Version {
    /// The oldest first. There is always one, which may be empty.
    runs: Vec<Run>,
    note: Vec<u8>,
    /// The last key of each span that has no live row, by its first key.
    dead_spans: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
}

impl Snapshot {
    pub(super) fn new(mut runs: Vec<Run>, note: Vec<u8>) -> Self {
        let mut is_oldest = true;
        runs.retain(|run| std::mem::take(&mut is_oldest) || !run.is_empty());
        runs.resize(runs.len().max(1), Run::new());
        Self(Arc::new(Version {
            runs,
            note,
            dead_spans: Mutex::default(),
        }))
    }

    pub(super) fn runs(&self) -> &[Run] {
        &self.0.runs
    }

    pub(super) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// The bytes of its tables.
    pub(super) fn bytes(&self) -> u64 {
        self.runs().iter().map(|run| run_bytes(run)).sum()
    }

    /// What the owner has committed together with these rows.
    #[must_use]
    pub fn note(&self) -> &[u8] {
        &self.0.note
    }

    /// About how many rows it has, without reading any. A row that was overwritten counts twice until a merge.
    #[must_use]
    pub fn estimated_rows(&self) -> usize {
        let sum = |count: fn(&Table) -> usize| -> usize {
            self.runs().iter().flatten().map(|it| count(it)).sum()
        };
        sum(|it| it.summary.rows).saturating_sub(2 * sum(|it| it.summary.tombstones))
    }

    /// The value of `key`.
    ///
    /// # Errors
    /// A block is damaged or cannot be read.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, FileError> {
        let hash = KeyHash::of(key);
        for run in self.runs().iter().rev() {
            if let Some(value) = get_in(run, key, hash, &mut Decoded::default())? {
                return Ok(value.map(<[u8]>::to_vec));
            }
        }
        Ok(None)
    }

    /// Tells whether rows exist. It is fastest for ascending keys.
    pub(super) fn prober(&self) -> impl FnMut(&[u8]) -> Result<bool, FileError> {
        let mut groups = Vec::from_iter(self.runs().iter().map(|_| Decoded::default()));
        move |key| {
            let hash = KeyHash::of(key);
            for (run, group) in self.runs().iter().rev().zip(&mut groups) {
                if let Some(value) = get_in(run, key, hash, group)? {
                    return Ok(value.is_some());
                }
            }
            Ok(false)
        }
    }

    /// The rows with `from <= key < to`. Nothing is read before the first is asked for.
    #[must_use]
    pub fn scan(&self, from: &[u8], to: Option<&[u8]>, direction: Direction) -> Scan<'_> {
        Scan {
            version: &self.0,
            bounds: Bounds {
                from: from.to_vec(),
                to: to.map(<[u8]>::to_vec),
            },
            direction,
            cursors: None,
            passed: None,
        }
    }
}

/// As `Table::get`, in the table of `run` that may have `key`.
fn get_in<'a>(
    run: &Run,
    key: &[u8],
    hash: KeyHash,
    group: &'a mut Decoded,
) -> Result<Option<Option<&'a [u8]>>, FileError> {
    let at = run.partition_point(|table| &table.summary.last_key[..] < key);
    run.get(at)
        .map_or(Ok(None), |table| table.get(key, hash, group))
}

impl Version {
    fn dead_span_of(&self, key: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        let spans = locked(&self.dead_spans);
        let (first, last) = spans.range(..=key.to_vec()).next_back()?;
        (key <= &last[..]).then(|| (first.clone(), last.clone()))
    }

    /// No key from `one` to `other` is live.
    fn remember_dead(&self, one: Vec<u8>, other: Vec<u8>) {
        let (first, last) = if one < other {
            (one, other)
        } else {
            (other, one)
        };
        let first = self.dead_span_of(&first).map_or(first, |span| span.0);
        let last = self.dead_span_of(&last).map_or(last, |span| span.1);
        let mut spans = locked(&self.dead_spans);
        spans.retain(|start, _| !(&first..=&last).contains(&start));
        if spans.len() >= DEAD_SPANS_MAX {
            spans.clear();
        }
        spans.insert(first, last);
    }
}

type Row = (Vec<u8>, Vec<u8>);

/// An iterator over rows. It ends after an error.
pub struct Scan<'a> {
    version: &'a Version,
    bounds: Bounds,
    direction: Direction,
    /// The newest run first; `None` until they are positioned.
    cursors: Option<Vec<Cursor<'a>>>,
    /// The key that was returned last, beyond which the cursors have yet to move.
    passed: Option<Vec<u8>>,
}

/// A key, with its value unless it is deleted.
type OwnedChange = (Vec<u8>, Option<Vec<u8>>);

impl Scan<'_> {
    fn next_change(&mut self) -> Result<Option<OwnedChange>, FileError> {
        let cursors = match &mut self.cursors {
            Some(cursors) => cursors,
            none => {
                let (version, mut cursors) = (self.version, Vec::new());
                for run in version.runs.iter().rev() {
                    cursors.extend(Cursor::seek(run, &self.bounds, self.direction)?);
                }
                none.insert(cursors)
            }
        };
        if let Some(passed) = &self.passed {
            for at in (0..cursors.len()).rev() {
                if cursors[at].row().0 == &passed[..] && !cursors[at].advance(&self.bounds)? {
                    cursors.remove(at);
                }
            }
        }
        // Of equal keys `min_by` takes the first, which is the newest.
        let rows = cursors.iter().map(Cursor::row);
        let Some((key, value)) = rows.min_by(|one, other| match self.direction {
            Direction::Ascending => one.0.cmp(other.0),
            Direction::Descending => other.0.cmp(one.0),
        }) else {
            return Ok(None);
        };
        key.clone_into(self.passed.get_or_insert_default());
        Ok(Some((key.to_vec(), value.map(<[u8]>::to_vec))))
    }

    /// Goes on behind a span of dead keys. Returns the key at its far end.
    fn jump(&mut self, (first, last): (Vec<u8>, Vec<u8>)) -> Vec<u8> {
        self.cursors = None;
        match self.direction {
            Direction::Ascending => {
                self.bounds.from = [&last[..], &[0]].concat();
                last
            }
            Direction::Descending => {
                self.bounds.to = Some(first.clone());
                first
            }
        }
    }

    fn next_row(&mut self) -> Result<Option<Row>, FileError> {
        let (mut first_dead, mut last_dead, mut dead) = (None, Vec::new(), 0_usize);
        let row = loop {
            match self.next_change()? {
                None => break None,
                Some((key, Some(value))) => break Some((key, value)),
                Some((key, None)) => last_dead = key,
            }
            first_dead.get_or_insert_with(|| last_dead.clone());
            dead += 1;
            if dead.is_multiple_of(DEAD_SPAN_ROWS)
                && let Some(span) = self.version.dead_span_of(&last_dead)
            {
                last_dead = self.jump(span);
            }
        };
        if let Some(first_dead) = first_dead.filter(|_| dead > DEAD_SPAN_ROWS) {
            self.version.remember_dead(first_dead, last_dead);
        }
        Ok(row)
    }
}

impl Iterator for Scan<'_> {
    type Item = Result<Row, FileError>;

    fn next(&mut self) -> Option<Self::Item> {
        let row = self.next_row();
        if row.is_err() {
            self.cursors = Some(Vec::new());
        }
        row.transpose()
    }
}
