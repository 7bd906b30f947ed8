//! PRUNE: removes the rows that only deleted snapshots saw.
//!
//! Invariants: the retention is lowered, and a deleted disk fenced, before the first row is read,
//! so no such row appears behind the cursor; no snapshot is ever taken within a gap, so a repeated
//! or delayed step removes nothing that one sees.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, Knob, WriterId};
use hedgerow_protocol::{GAPS_MAX, Prune, ShardOutcome, ShardRefusal, WriterGap};

use super::expiry::{self, Indexed};
use super::row::{self, HistoryRow};
use super::steps::{self, Budget, CHANGE_WORK, Cursor, FINISHED, Within};
use super::{pruned, retention};
use crate::fields::{Put, after_prefix};
use crate::shard::apply::{Apply, Stop};
use crate::shard::attempt::malformed;
use crate::shard::map::{self, Entry, LayerAt};
use crate::shard::partition::history as partition;
use crate::shard::{counters, fence, join, keys};
use crate::state::StateError;

/// The end of a deleted disk's last gap.
const NEVER: WriterId = WriterId(u64::MAX);

/// Rows read at once: if all of them go, that is half a step's work.
const PAGE_ROWS: usize = 256;

/// Rows of the index that are read at once. Those behind one that stays are read in vain.
const INDEX_PAGE_ROWS: usize = 16;

/// Gaps by their beginning, each with the furthest end of those up to it.
struct Gaps(Vec<WriterGap>);

impl Gaps {
    fn of(prune: &Prune) -> Result<Self, ShardRefusal> {
        if prune.gaps.len() > GAPS_MAX {
            return Err(malformed(format!("more than {GAPS_MAX} gaps")));
        }
        if !prune.gaps.is_sorted() || prune.gaps.iter().any(|gap| gap.previous >= gap.next) {
            return Err(malformed("gaps must be ascending and not empty"));
        }
        let mut next = WriterId(0);
        let widened = prune.gaps.iter().map(|gap| {
            next = next.max(gap.next);
            WriterGap { next, ..*gap }
        });
        let gaps = Self(widened.collect());
        if gaps.covers_map() && prune.deleted_at.is_none() {
            return Err(malformed("only a deleted disk has a gap without an end"));
        }
        Ok(gaps)
    }

    /// The furthest end of a gap that begins at or before `writer`.
    fn end_from(&self, writer: WriterId) -> Option<WriterId> {
        let begun = self.0.partition_point(|gap| gap.previous <= writer);
        self.0[..begun].last().map(|gap| gap.next)
    }

    fn covers_map(&self) -> bool {
        self.end_from(NEVER) == Some(NEVER)
    }

    /// The least overwriter and writer, from these on, whose rows may lie in a gap.
    fn seek(&self, overwriter: WriterId, writer: WriterId) -> Option<(WriterId, WriterId)> {
        let ends_later =
            |gap: &&WriterGap| gap.next > overwriter || active(Mutant::PruneTakesNeighbour);
        let first = self.0.iter().find(ends_later)?.previous;
        let least = (overwriter.max(WriterId(first.0 + 1)), first);
        let later = (WriterId(overwriter.0.saturating_add(1)), WriterId(0));
        Some(if least > (overwriter, writer) {
            least
        } else {
            later
        })
    }

    fn contains(&self, writer: WriterId, overwriter: WriterId) -> bool {
        self.end_from(writer).is_some_and(|next| {
            overwriter < next || (writer < next && active(Mutant::PruneTakesNeighbour))
        })
    }
}

/// Where the prune of a container goes on.
#[derive(Debug)]
enum Position {
    /// At the history key that has these bytes behind the layer's prefix.
    History(Vec<u8>),
    /// At this block of a deleted disk's map.
    Map(u32),
    /// As `History`, in the history of a partition's rows.
    RowHistory(Vec<u8>),
    /// At this key of a deleted disk's rows.
    Rows(Vec<u8>),
    /// As `History`, in the index of both histories.
    Index(Vec<u8>),
}

impl Default for Position {
    fn default() -> Self {
        Self::History(Vec::new())
    }
}

impl Within for Position {
    fn encode(&self, put: Put) -> Put {
        match self {
            Self::History(suffix) => put.u8(0).bytes(suffix),
            Self::Map(block) => put.u8(1).u32(*block),
            Self::RowHistory(suffix) => put.u8(keys::ROW_HISTORY).bytes(suffix),
            Self::Rows(key) => put.u8(keys::ROW).bytes(key),
            Self::Index(suffix) => put.u8(keys::EXPIRY).bytes(suffix),
        }
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [0, suffix @ ..] => Some(Self::History(suffix.to_vec())),
            [1, block @ ..] => Some(Self::Map(u32::from_be_bytes(block.try_into().ok()?))),
            [keys::ROW_HISTORY, suffix @ ..] => Some(Self::RowHistory(suffix.to_vec())),
            [keys::ROW, key @ ..] => Some(Self::Rows(key.to_vec())),
            [keys::EXPIRY, suffix @ ..] => Some(Self::Index(suffix.to_vec())),
            _ => None,
        }
    }
}

/// PRUNE.
pub(super) fn prune(apply: &mut Apply<'_>, prune: &Prune) -> Result<ShardOutcome, Stop> {
    let gaps = Gaps::of(prune)?;
    let cursor = Cursor::<Position>::decode(&prune.from)?;
    if apply.floor(prune.disk)?.is_some_and(|floor| floor.deleted) {
        return Ok(FINISHED);
    }
    if let Some(generation) = prune.deleted_at {
        fence::raise_floor(apply, prune.disk, generation, prune.layer)?;
    }
    retention::record(apply, prune.disk, prune.retention)?;
    if prune.from.is_empty() {
        pruned::record(apply, prune.disk, &prune.gaps)?;
    }
    let is_indexed = counters::is_complete(apply.view())?;
    let visit = |apply: &mut Apply<'_>, container, position, budget: &mut Budget| {
        if prune.deleted_at.is_some() {
            crate::shard::staging::discard(apply, container)?;
        }
        let at = LayerAt::of(container, prune.layer);
        let next = match position {
            Position::History(suffix) if is_indexed && suffix.is_empty() => {
                return prune_indexed(apply, (container, at), &gaps, &suffix, budget);
            }
            Position::Index(suffix) => {
                return prune_indexed(apply, (container, at), &gaps, &suffix, budget);
            }
            Position::History(suffix) => prune_history(apply, at, &gaps, &suffix, budget)?,
            Position::Map(block) => prune_map(apply, container, at, &gaps, block, budget)?,
            Position::RowHistory(suffix) => {
                let is_unseen = |writer, overwriter| gaps.contains(writer, overwriter);
                let next = partition::prune_history(apply, at, &suffix, budget, is_unseen)?;
                let rows = gaps.covers_map().then_some(Position::Rows(Vec::new()));
                return Ok(next.map(Position::RowHistory).or(rows));
            }
            Position::Rows(key) => {
                let is_unseen = |writer| gaps.end_from(writer) == Some(NEVER);
                let next = partition::prune_rows(apply, at, &key, budget, is_unseen)?;
                return Ok(next.map(Position::Rows));
            }
        };
        if next.is_none() && partition::has_rows(apply.view(), at)? {
            return Ok(Some(Position::RowHistory(Vec::new())));
        }
        Ok(next)
    };
    Ok(steps::step(
        apply,
        (prune.family, prune.disk),
        cursor,
        visit,
    )?)
}

/// Prunes the rows of both histories that the index finds in the gaps, as far as the budget goes.
fn prune_indexed(
    apply: &mut Apply<'_>,
    (container, at): (ContainerId, LayerAt),
    gaps: &Gaps,
    suffix: &[u8],
    budget: &mut Budget,
) -> Result<Option<Position>, StateError> {
    let prefix = expiry::prefix(at);
    let (mut suffix, end) = (suffix.to_vec(), after_prefix(&prefix));
    let finished = gaps.covers_map().then_some(Position::Map(0));
    loop {
        let from = [&prefix[..], &suffix].concat();
        let limit = Knob::PrunePage.of(INDEX_PAGE_ROWS);
        let rows = apply.view().scan(&from, &end, limit)?;
        if rows.is_empty() {
            return Ok(finished);
        }
        budget.spend(rows.len());
        for (key, _) in rows {
            let row = Indexed::decode(&key)?;
            if gaps.contains(row.writer, row.overwriter) {
                suffix = [&key[prefix.len()..], &[0]].concat();
                remove(apply, (container, at), &row.key, budget)?;
                continue;
            }
            let Some((overwriter, writer)) = gaps.seek(row.overwriter, row.writer) else {
                return Ok(finished);
            };
            suffix = expiry::suffix(overwriter, writer);
            break;
        }
        if budget.left() == 0 {
            return Ok(Some(Position::Index(suffix)));
        }
    }
}

/// Removes the row `key` of either history, and joins the map entries that only its snapshot kept apart.
fn remove(
    apply: &mut Apply<'_>,
    place: (ContainerId, LayerAt),
    key: &[u8],
    budget: &mut Budget,
) -> Result<(), StateError> {
    let value = apply.view().get(key)?;
    let value =
        value.ok_or_else(|| StateError::Damaged("an indexed history row is gone".into()))?;
    budget.spend(CHANGE_WORK + value.len() / 1024);
    apply.delete(key)?;
    if key[0] == keys::HISTORY {
        let removed = HistoryRow::decode(key, &value)?.1.entry;
        release(apply, &removed)?;
        budget.spend(join::after_prune(apply, place, &removed)?);
    }
    Ok(())
}

/// Prunes one page of history rows.
fn prune_history(
    apply: &mut Apply<'_>,
    at: LayerAt,
    gaps: &Gaps,
    suffix: &[u8],
    budget: &mut Budget,
) -> Result<Option<Position>, StateError> {
    let prefix = row::prefix(at);
    let from = [&prefix, suffix].concat();
    let rows = row::scan(
        apply.view(),
        &from,
        &after_prefix(&prefix),
        Knob::PrunePage.of(PAGE_ROWS),
    )?;
    budget.spend(rows.len());
    let is_unseen = |row: &&HistoryRow| gaps.contains(row.entry.version.writer, row.overwriter);
    for row in rows.iter().filter(is_unseen) {
        row.delete(apply, at)?;
        release(apply, &row.entry)?;
        budget.spend(CHANGE_WORK);
    }
    Ok(match rows.last() {
        Some(last) if rows.len() == Knob::PrunePage.of(PAGE_ROWS) => {
            let suffix = [&last.key(at)[prefix.len()..], &[0]].concat();
            Some(Position::History(suffix))
        }
        _ => gaps.covers_map().then_some(Position::Map(0)),
    })
}

/// Prunes one page of a deleted disk's map: what was written after its last remaining snapshot.
fn prune_map(
    apply: &mut Apply<'_>,
    container: ContainerId,
    at: LayerAt,
    gaps: &Gaps,
    block: u32,
    budget: &mut Budget,
) -> Result<Option<Position>, StateError> {
    let entries = map::page_from(apply.view(), at, block, Knob::PrunePage.of(PAGE_ROWS))?;
    budget.spend(entries.len());
    for entry in &entries {
        if gaps.end_from(entry.version.writer) == Some(NEVER) {
            map::delete_entry(apply, container, at, entry)?;
            release(apply, entry)?;
            budget.spend(CHANGE_WORK);
        }
    }
    let last = entries
        .last()
        .filter(|_| entries.len() == Knob::PrunePage.of(PAGE_ROWS));
    Ok(last.map(|last| Position::Map(last.end())))
}

/// Releases the blocks of a removed row. What is left of the blob may now be worth compacting.
fn release(apply: &mut Apply<'_>, entry: &Entry) -> Result<(), StateError> {
    if let Some((owner, span)) = entry.owned_span()
        && !active(Mutant::PruneLeaksBlocks)
    {
        apply.release_blocks(owner, &[span], true)?;
        apply.note_change(owner.container())?;
    }
    Ok(())
}
