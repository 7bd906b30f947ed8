//! Compaction of a layer with history: listing the rows in mostly dead blobs, and moving them.
//!
//! Invariants: those of RELOCATE; a history row moves whole, only if it still refers to what was
//! read, and keeps its version and its overwriter; map entries and history rows are listed in one
//! order by block, so rows that share bytes after a revert are neighbours and can go on sharing.

use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, ContainerId, Knob, LayerId, WriterId};
use hedgerow_protocol::{
    BLOB_BYTES_MAX, HistoryAnswer, MOVES_MAX, Move, RelocateRows, RowPosition, ShardOutcome,
    ShardRefusal,
};

use super::row::{self, DATA_CLASS, HistoryRow};
use crate::shard::apply::{Apply, Stop};
use crate::shard::attempt::malformed;
use crate::shard::garbage::Sparseness;
use crate::shard::map::{self, Entry, LayerAt};
use crate::shard::query::{SPARSE_STEP_ROWS, view_of};
use crate::shard::relocate::{
    Moved, Source, apply_once, check_move, move_entries, moved_part, moves_references,
};
use crate::state::{StateError, View};

type Row = (RowPosition, Entry);

/// The rows that can have data, from `from` on, and the first row after them.
fn page(
    view: &dyn View,
    at: LayerAt,
    from: RowPosition,
) -> Result<(Vec<Row>, Option<RowPosition>), StateError> {
    let positioned = |entry: Entry, overwritten| {
        let position = RowPosition {
            first_block: entry.first_block,
            overwritten,
        };
        (position, entry)
    };
    // The entry at the first block comes before the history rows there.
    let first_entry = (from.first_block).saturating_add(from.overwritten.is_some().into());
    let entries = map::page_from(
        view,
        at,
        first_entry,
        Knob::SparsePage.of(SPARSE_STEP_ROWS) + 1,
    )?;
    let overwriter = from.overwritten.unwrap_or_default();
    let first = row::key(at, DATA_CLASS, from.first_block, overwriter);
    let end = row::key(at, DATA_CLASS + 1, 0, WriterId(0));
    let history = row::scan(
        view,
        &first,
        &end,
        Knob::SparsePage.of(SPARSE_STEP_ROWS) + 1,
    )?;
    let entries = entries.into_iter().map(|entry| positioned(entry, None));
    let history = history.into_iter();
    let history = history.map(|row| positioned(row.entry, Some(row.overwriter)));
    let mut rows: Vec<Row> = entries.chain(history).collect();
    rows.sort_by_key(|(position, _)| *position);
    let next = rows
        .get(Knob::SparsePage.of(SPARSE_STEP_ROWS))
        .map(|(position, _)| *position);
    rows.truncate(Knob::SparsePage.of(SPARSE_STEP_ROWS));
    Ok((rows, next))
}

/// Answers which rows refer to mostly dead blobs of the container itself: as many as one relocation
/// can move, after a bounded number of rows.
pub(super) fn sparse(
    view: &dyn View,
    index: u64,
    (container, layer): (ContainerId, LayerId),
    from: RowPosition,
    live_percent: u8,
) -> Result<HistoryAnswer, StateError> {
    let mut sparseness = Sparseness::new(view, container, live_percent);
    list(view, index, (container, layer), from, &mut |entry| {
        sparseness.is_to_move(entry)
    })
}

/// The same for the rows that `is_to_move` chooses.
pub(in crate::shard) fn list(
    view: &dyn View,
    index: u64,
    (container, layer): (ContainerId, LayerId),
    from: RowPosition,
    is_to_move: &mut dyn FnMut(&Entry) -> Result<bool, StateError>,
) -> Result<HistoryAnswer, StateError> {
    let (rows, mut next) = page(view, LayerAt::of(container, layer), from)?;
    let mut room = u64::from(BLOB_BYTES_MAX) / BLOCK_UNIT_BYTES;
    let (mut extents, mut overwritten) = (Vec::new(), Vec::new());
    for (position, entry) in rows {
        if !is_to_move(&entry)? {
            continue;
        }
        if extents.len() == Knob::Moves.of(MOVES_MAX) || room < u64::from(entry.blocks) {
            next = Some(position);
            break;
        }
        room -= u64::from(entry.blocks);
        extents.push(entry.extent());
        overwritten.push(position.overwritten);
    }
    Ok(HistoryAnswer::Sparse {
        view: view_of(view, index, container, extents)?,
        overwritten,
        next,
    })
}

fn check_shape(command: &RelocateRows, moves_references: bool) -> Result<(), ShardRefusal> {
    let moves = &command.relocate.moves;
    if !(1..=MOVES_MAX).contains(&moves.len()) || moves.len() != command.overwritten.len() {
        return Err(malformed(format!(
            "1 to {MOVES_MAX} moves, each with its row"
        )));
    }
    let mut last = None;
    for (one, overwritten) in moves.iter().zip(&command.overwritten) {
        check_move(one, 0)?;
        if one.from.container != command.relocate.container && !moves_references {
            return Err(malformed("a move from another container"));
        }
        let position = Some((one.first_block, *overwritten));
        if position <= last {
            return Err(malformed("rows must be ascending"));
        }
        last = position;
    }
    Ok(())
}

/// RELOCATE, of history rows and map entries.
pub(super) fn relocate(
    apply: &mut Apply<'_>,
    command: &RelocateRows,
) -> Result<ShardOutcome, Stop> {
    check_shape(command, moves_references(apply)?)?;
    let relocate = &command.relocate;
    let at = LayerAt::of(relocate.container, relocate.layer);
    apply_once(apply, relocate, |apply, name| {
        let mut moved = Moved::default();
        for (one, overwritten) in relocate.moves.iter().zip(&command.overwritten) {
            match *overwritten {
                None => moved.add(one, move_entries(apply, relocate, one, name)?),
                Some(overwriter) => moved.add(one, move_row(apply, at, one, overwriter, name)?),
            }
        }
        moved.release(apply)
    })
}

/// Moves a history row unless it was pruned or moved meanwhile; returns its entry as it was.
fn move_row(
    apply: &mut Apply<'_>,
    at: LayerAt,
    one: &Move,
    overwriter: WriterId,
    name: BlobName,
) -> Result<Option<Entry>, StateError> {
    let key = row::key(at, DATA_CLASS, one.first_block, overwriter);
    let Some(value) = apply.view().get(&key)? else {
        return Ok(None);
    };
    let old = HistoryRow::decode(&key, &value)?.1.entry;
    let may_move =
        Source::of(apply, name.container, one)?.gives_up(&old) && old.blocks == one.blocks;
    let Some(entry) = moved_part(&old, one, name).filter(|_| may_move) else {
        return Ok(None);
    };
    // Its version bounds its lifetime.
    let version = old.version;
    let entry = Entry { version, ..entry };
    HistoryRow { entry, overwriter }.put(apply, at)?;
    Ok(Some(old))
}
