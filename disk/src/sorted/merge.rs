//! Merging: one table at a time moves from a run into the next older one.
//!
//! Invariants: a merge changes no row that a reader sees; tombstones stay until they reach the oldest
//! run; a step rewrites a bounded number of bytes, and always makes progress.
//! Does not: install its result, or fsync.

use std::ops::Range;
use std::sync::Arc;

use hedgerow_env::mutants::{Mutant, active};

use super::device::Device;
use super::snapshot::{Run, run_bytes};
use super::table::{Rows, Table};
use super::writer::{RunWriter, Sizes};
use crate::FileError;

/// A run is merged down until the next older one is this many times as large.
const RATIO: u64 = 8;
/// A table is also merged down when that rewrites at most so many rows for each of its tombstones.
const ROWS_PER_TOMBSTONE: usize = 16;
/// Fewer tombstones free too little.
const TOMBSTONES_MIN: usize = 16;

/// The table to merge into the run below its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Job {
    /// Counted from the oldest, so at least 1.
    pub(super) run: usize,
    table: usize,
}

/// The positions of the tables of `lower` whose key ranges overlap that of `table`.
fn overlapping(lower: &[Arc<Table>], table: &Table) -> Range<usize> {
    let summary = &table.summary;
    lower.partition_point(|it| it.summary.last_key < summary.first_key)
        ..lower.partition_point(|it| it.summary.first_key <= summary.last_key)
}

/// The next step, if any is due. Newer runs go first, since each run makes every read slower.
pub(super) fn choose(runs: &[Run]) -> Option<Job> {
    let below = |run: usize, table: &Table| &runs[run - 1][overlapping(&runs[run - 1], table)];
    let mut uppers = (1..runs.len()).rev();
    let is_large = |run: &usize| run_bytes(&runs[*run]) * RATIO > run_bytes(&runs[run - 1]);
    if let Some(run) = uppers.clone().find(is_large) {
        let cost = |table: &Table| run_bytes(below(run, table)) * 1024 / table.bytes();
        let table = (0..runs[run].len()).min_by_key(|at| cost(&runs[run][*at]))?;
        return Some(Job { run, table });
    }
    uppers.find_map(|run| {
        let frees_much = |table: &Arc<Table>| {
            let rewritten = below(run, table).iter().map(|it| it.summary.rows);
            let tombstones = table.summary.tombstones;
            tombstones >= TOMBSTONES_MIN
                && tombstones * ROWS_PER_TOMBSTONE >= rewritten.sum::<usize>()
        };
        let table = runs[run].iter().position(frees_much)?;
        Some(Job { run, table })
    })
}

/// Writes the tables of one step. Returns the two runs as they are afterwards, the older first.
pub(super) fn step(
    device: &Arc<Device>,
    sizes: Sizes,
    runs: &[Run],
    job: Job,
) -> Result<[Run; 2], FileError> {
    let (mut lower, mut upper) = (runs[job.run - 1].clone(), runs[job.run].clone());
    let table = upper.remove(job.table);
    let is_oldest = job.run == 1 || active(Mutant::TombstoneDroppedEarly);
    let mut range = overlapping(&lower, &table);
    let drops_tombstones = is_oldest && table.summary.tombstones > 0;
    if range.is_empty() && !sizes.is_small(&table) && !drops_tombstones {
        lower.insert(range.start, table);
        return Ok([lower, upper]);
    }
    let is_small = |at: usize| lower.get(at).is_some_and(|it| sizes.is_small(it));
    range.start -= usize::from(range.start.checked_sub(1).is_some_and(is_small));
    range.end += usize::from(is_small(range.end));
    let mut merging = Merging {
        newer: table.rows()?,
        has_advanced: false,
        output: RunWriter::new(device, sizes, is_oldest),
    };
    let (mut end, mut rewritten_bytes) = (range.start, 0);
    while end < range.end && (rewritten_bytes < sizes.step_bytes() || !merging.has_advanced) {
        rewritten_bytes += merging.add_table(&lower[end], sizes)?;
        end += 1;
    }
    // What the step has not reached stays in the upper run.
    let (mut rest, is_complete) = (RunWriter::new(device, sizes, false), end == range.end);
    while let Some(row) = merging.newer.peek() {
        match is_complete {
            true => merging.output.add(row)?,
            false => rest.add(row)?,
        }
        merging.newer.advance()?;
    }
    lower.splice(range.start..end, merging.output.flush()?.iter().cloned());
    upper.splice(job.table..job.table, rest.flush()?.iter().cloned());
    Ok([lower, upper])
}

/// A step under way.
struct Merging<'a> {
    /// Those that are not in the output yet.
    newer: Rows<'a>,
    /// Whether any of them is.
    has_advanced: bool,
    output: RunWriter,
}

impl Merging<'_> {
    /// The key of the next newer row.
    fn peek(&self) -> Option<&[u8]> {
        self.newer.peek().map(|row| row.0)
    }

    /// Writes the next newer row, if its key `is_due`. Returns whether it did.
    fn add_newer(&mut self, is_due: impl Fn(&[u8]) -> bool) -> Result<bool, FileError> {
        let Some(row) = self.newer.peek().filter(|row| is_due(row.0)) else {
            return Ok(false);
        };
        self.output.add(row)?;
        self.has_advanced = true;
        self.newer.advance().map(|()| true)
    }

    /// Writes the newer rows below `key`.
    fn add_below(&mut self, key: &[u8]) -> Result<(), FileError> {
        while self.add_newer(|next| next < key)? {}
        Ok(())
    }

    /// Writes the output up to the end of `table`. Returns the bytes of it that were rewritten.
    fn add_table(&mut self, table: &Arc<Table>, sizes: Sizes) -> Result<u64, FileError> {
        self.add_below(&table.summary.first_key)?;
        let is_touched = (self.peek()).is_some_and(|next| next <= &table.summary.last_key[..]);
        if !is_touched && !sizes.is_small(table) {
            self.output.keep(table)?;
            return Ok(0);
        }
        let mut older = table.rows()?;
        while let Some(row) = older.peek() {
            self.add_below(row.0)?;
            if !self.add_newer(|next| next == row.0)? {
                self.output.add(row)?;
            }
            older.advance()?;
        }
        Ok(table.bytes())
    }
}
