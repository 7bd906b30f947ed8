//! Who sees a container's data: its blocks, summed by lifetime.
//!
//! Invariant: a block of a blob counts once. Only a revert makes several rows refer to one, and all
//! of them are at the same block of the container, so a page has them all. A reference counts as a
//! block of the disk that wrote it.
//! Does not: read rows where the counters tell (`lifetimes`), which is unless the disk has ancestors.

use std::collections::BTreeMap;

use hedgerow_env::{ContainerId, Knob, WriterId};
use hedgerow_protocol::{HistoryAnswer, LayerView, Lifetime, MapTarget};

use super::row::{self, DATA_CLASS, HistoryRow, SPANS};
use super::{chain, lifetimes};
use crate::shard::dedup::references::Owner;
use crate::shard::map::{Entry, LayerAt};
use crate::state::{StateError, View};

/// Rows of the map, and of the history, in one page: a few milliseconds in which the replica
/// applies nothing. A page is longer where one unit's length of blocks has more versions than this.
const SPACE_PAGE_ROWS: usize = 4096;

/// Stands for the overwriter of what the disk still has.
pub(super) const NEVER: WriterId = WriterId(u64::MAX);

/// A blob or pin, a unit, and the container's block at which the unit would begin. Rows that agree in this
/// refer to the same bytes wherever they overlap.
type Alignment = (Owner, u16, i64);

/// Answers one page, from `first` on.
pub(super) fn page(
    view: &dyn View,
    container: ContainerId,
    chain: &[LayerView],
    first: u32,
) -> Result<HistoryAnswer, StateError> {
    if let ([own], 0) = (chain, first)
        && let Some(answer) = lifetimes::answer(view, container, own.layer)?
    {
        return Ok(answer);
    }
    let at = LayerAt::of(container, chain[0].layer);
    let mut live = chain::resolve(
        view,
        container,
        chain,
        (first, u32::MAX),
        Knob::UsagePage.of(SPACE_PAGE_ROWS),
    )?;
    let (mut rows, end) = history_of(view, at, first, live.end)?;
    live.truncate(end);
    let mut inherited_blocks = 0;
    for seen in &live.parts {
        let (entry, overwriter) = (seen.entry, NEVER);
        if alignment(&entry).is_some_and(|(owner, ..)| owner.container().home() != container) {
            inherited_blocks += u64::from(entry.blocks);
        } else if seen.depth == 0 {
            rows.push(HistoryRow { entry, overwriter });
        }
    }
    let mut aligned = BTreeMap::<Alignment, Vec<HistoryRow>>::new();
    for row in rows {
        if let Some(key) = alignment(&row.entry).filter(|key| key.0.container().home() == container)
        {
            aligned.entry(key).or_default().push(row);
        }
    }
    let mut sums = BTreeMap::new();
    for rows in aligned.values() {
        add_hulls(rows, &mut sums);
    }
    let lifetimes = sums.into_iter().map(|((written, until), blocks)| Lifetime {
        written,
        overwritten: Some(until).filter(|until| *until != NEVER),
        blocks,
    });
    Ok(HistoryAnswer::Space {
        lifetimes: lifetimes.collect(),
        inherited_blocks,
        next: Some(end).filter(|end| *end < u32::MAX),
    })
}

/// The parts of short history rows from `first` on, and where they end: at `end` at the latest.
fn history_of(
    view: &dyn View,
    at: LayerAt,
    first: u32,
    mut end: u32,
) -> Result<(Vec<HistoryRow>, u32), StateError> {
    // A page is at least as long as it seeks back, so no row is read for more than two full pages.
    let span = SPANS[usize::from(DATA_CLASS)];
    let least = first.saturating_add(span).min(end);
    let near = (row::reach_back(DATA_CLASS, first), least);
    let mut rows = row::beginning_in(view, at, near, usize::MAX)?;
    let further = row::beginning_in(view, at, (least, end), Knob::UsagePage.of(SPACE_PAGE_ROWS))?;
    if let Some(last) = further
        .last()
        .filter(|_| further.len() == Knob::UsagePage.of(SPACE_PAGE_ROWS))
    {
        end = last.entry.first_block;
    }
    rows.extend(further);
    rows.retain(|row| row.entry.first_block < end && row.entry.end() > first);
    for HistoryRow { entry, .. } in &mut rows {
        *entry = entry.part(entry.first_block.max(first), entry.end().min(end));
    }
    Ok((rows, end))
}

pub(super) fn alignment(entry: &Entry) -> Option<Alignment> {
    match entry.target {
        MapTarget::Hole => None,
        MapTarget::Data {
            unit,
            unit_offset_blocks,
            ..
        } => {
            let start = i64::from(entry.first_block) - i64::from(unit_offset_blocks);
            Some((entry.owner()?, unit, start))
        }
    }
}

/// Counts each block that `rows` cover under the hull of the lifetimes of those that cover it.
pub(super) fn add_hulls(rows: &[HistoryRow], sums: &mut BTreeMap<(WriterId, WriterId), u64>) {
    let edges = rows
        .iter()
        .flat_map(|row| [row.entry.first_block, row.entry.end()]);
    let mut edges: Vec<u32> = edges.collect();
    edges.sort_unstable();
    edges.dedup();
    for pair in edges.windows(2) {
        let hull = rows
            .iter()
            .filter(|row| (row.entry.first_block..row.entry.end()).contains(&pair[0]))
            .map(|row| (row.entry.version.writer, row.overwriter))
            .reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)));
        if let Some(hull) = hull {
            *sums.entry(hull).or_default() += u64::from(pair[1] - pair[0]);
        }
    }
}
