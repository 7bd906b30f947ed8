//! Changes history rows for a replay, which meets relocated ranges in any order and cut in any way.
//!
//! Invariant: the rows of a block keep disjoint lifetimes.
//! Does not: count blocks. The caller takes and releases those of the entries that are returned.

use std::collections::BTreeSet;

use crate::shard::apply::Apply;
use crate::shard::history::row::{self, HistoryRow, SPANS};
use crate::shard::map::{self, Entry, LayerAt, Overwritten};
use crate::state::{StateError, View};

/// Replaces the parts of rows within `range` by what `change` makes of them. Returns them as they were.
pub(super) fn replace_parts(
    apply: &mut Apply<'_>,
    at: LayerAt,
    range: (u32, u32),
    change: &dyn Fn(&HistoryRow) -> Option<Entry>,
) -> Result<Vec<Entry>, StateError> {
    let mut replaced = Vec::new();
    for old in overlapping(apply.view(), at, range)? {
        let part = within(&old, range);
        if let Some(entry) = change(&part) {
            cut_out(apply, at, &old, range)?;
            HistoryRow { entry, ..part }.put(apply, at)?;
            replaced.push(part.entry);
        }
    }
    Ok(replaced)
}

/// Puts `new` into the history of the blocks that a later writer has overwritten. It ends the lifetime of
/// the version before it, if it `may_replace` that.
pub(super) fn insert(
    apply: &mut Apply<'_>,
    at: LayerAt,
    new: &Entry,
    may_replace: &dyn Fn(&Entry) -> bool,
) -> Result<Overwritten, StateError> {
    let (first, end, writer) = (new.first_block, new.end(), new.version.writer);
    let mut versions = map::overlapping(apply.view(), at, first, end)?;
    versions.extend(
        overlapping(apply.view(), at, (first, end))?
            .iter()
            .map(|row| row.entry),
    );
    let bounds = versions
        .iter()
        .flat_map(|it| [it.first_block.max(first), it.end().min(end)]);
    let mut done = Overwritten::default();
    for pair in Vec::from_iter(BTreeSet::from_iter(bounds)).windows(2) {
        let range = (pair[0], pair[1]);
        let here = versions
            .iter()
            .filter(|it| (it.first_block..it.end()).contains(&range.0));
        let next = here
            .map(|it| it.version)
            .filter(|it| *it >= new.version)
            .min();
        let Some(mut overwriter) = next.map(|it| it.writer).filter(|it| *it > writer) else {
            continue;
        };
        let mut rows = overlapping(apply.view(), at, range)?.into_iter();
        if let Some(old) = rows.find(|it| it.entry.version < new.version && writer < it.overwriter)
        {
            if !may_replace(&old.entry) {
                continue;
            }
            cut_out(apply, at, &old, range)?;
            overwriter = old.overwriter;
            let entry = within(&old, range).entry;
            match entry.version.writer < writer {
                true => HistoryRow {
                    entry,
                    overwriter: writer,
                }
                .put(apply, at)?,
                false => done.released.push(entry),
            }
        }
        let entry = new.part(range.0, range.1);
        HistoryRow { entry, overwriter }.put(apply, at)?;
        done.taken.push(entry);
    }
    Ok(done)
}

/// The rows of any length that overlap `first..end`.
fn overlapping(
    view: &dyn View,
    at: LayerAt,
    (first, end): (u32, u32),
) -> Result<Vec<HistoryRow>, StateError> {
    let mut rows = Vec::new();
    if row::page_of(view, at, 1)?.is_empty() {
        return Ok(rows);
    }
    for (class, _) in (0..).zip(SPANS) {
        let bound = |block| row::key(at, class, block, hedgerow_env::WriterId(0));
        let from = bound(row::reach_back(class, first));
        rows.extend(row::scan(view, &from, &bound(end), usize::MAX)?);
    }
    rows.retain(|row| row.entry.end() > first);
    Ok(rows)
}

/// The part of `row` in `first..end`, which it overlaps.
fn within(row: &HistoryRow, (first, end): (u32, u32)) -> HistoryRow {
    let whole = row.entry;
    let entry = whole.part(whole.first_block.max(first), whole.end().min(end));
    HistoryRow { entry, ..*row }
}

/// Leaves only the parts of `row` outside `first..end`.
fn cut_out(
    apply: &mut Apply<'_>,
    at: LayerAt,
    row: &HistoryRow,
    (first, end): (u32, u32),
) -> Result<(), StateError> {
    row.delete(apply, at)?;
    for rest in [(row.entry.first_block, first), (end, row.entry.end())] {
        if rest.0 < rest.1 {
            within(row, rest).put(apply, at)?;
        }
    }
    Ok(())
}
