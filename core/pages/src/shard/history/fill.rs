//! Flattening: listing what a clone inherits, and FILL, which gives it a copy.
//!
//! Invariants: FILL changes only gaps, and entries that still refer to what was read; what it makes
//! has the version of what the clone saw there, so no view of the layer and no diff changes. A gap
//! of a clone has never had an entry, so it has no history that the new entry could contradict.
//! Relies on the proposer: its grant predates any deletion of the disk, whose prune makes gaps.

use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, ContainerId, Knob};
use hedgerow_protocol::{
    BLOB_BYTES_MAX, Fill, HistoryAnswer, INHERITED_LOSS, INHERITED_ROWS_FOLLOW, LEVEL_SERVICES,
    LayerView, MOVES_MAX, MapTarget, ShardOutcome, ShardRefusal,
};

use super::chain::{self, Seen};
use super::retention;
use crate::shard::apply::{Apply, Stop};
use crate::shard::attempt::malformed;
use crate::shard::grains::Span;
use crate::shard::map::{self, Entry, LayerAt};
use crate::shard::query::view_of;
use crate::shard::relocate::{Moved, apply_once, check_move, moved_part};
use crate::shard::{ShardMachine, partition};
use crate::state::{StateError, View};

/// The limit of a page's look-up. A page that lists something is looked up again by the next step
/// from where its list ended, so this is only a few times what one step copies.
const INHERITED_PAGE_ROWS: usize = 4 * MOVES_MAX;

/// Answers what `chain` sees of a range that is not the first view's own: as much as one FILL can
/// copy, after a bounded number of rows.
pub(super) fn inherited(
    view: &dyn View,
    index: u64,
    container: ContainerId,
    chain: &[LayerView],
    (first, end): (u32, u32),
) -> Result<HistoryAnswer, StateError> {
    let seen = chain::resolve(
        view,
        container,
        chain,
        (first, end),
        Knob::InheritedPage.of(INHERITED_PAGE_ROWS),
    )?;
    let mut next = Some(seen.end).filter(|next| *next < end);
    let mut room = u64::from(BLOB_BYTES_MAX) / BLOCK_UNIT_BYTES;
    let mut extents = Vec::new();
    for Seen { entry, depth } in seen.parts {
        let copied_blocks = match entry.owner() {
            None if depth > 0 => 0,
            Some(owner) if owner.container().home() != container => entry.blocks.into(),
            _ => continue,
        };
        if extents.len() == Knob::Moves.of(MOVES_MAX) || room < copied_blocks {
            next = Some(entry.first_block);
            break;
        }
        room -= copied_blocks;
        extents.push(entry.extent());
    }
    if next.is_none() && partition::flatten::inherits(view, container, chain)? {
        next = Some(INHERITED_ROWS_FOLLOW);
    }
    let view = view_of(view, index, container, extents)?;
    Ok(HistoryAnswer::Inherited { view, next })
}

/// With `has_references`, an ancestor may refer to a blob of any container.
fn check_shape(fill: &Fill, has_references: bool) -> Result<(), ShardRefusal> {
    let (container, moves) = (fill.relocate.container, &fill.relocate.moves);
    if !(1..=MOVES_MAX).contains(&(moves.len() + fill.holes.len())) {
        return Err(malformed(format!("1 to {MOVES_MAX} moves and holes")));
    }
    if moves.len() != fill.versions.len() {
        return Err(malformed("each move needs a version"));
    }
    if moves.is_empty() && fill.relocate.stored_bytes != 0 {
        return Err(malformed("stored bytes without a blob"));
    }
    if !fill.retention.keeps_holes {
        return Err(malformed("only a clone is filled"));
    }
    let holes = fill.holes.iter().map(|hole| &hole.version);
    let mut versions = fill.versions.iter().chain(holes);
    if versions.any(|version| version.writer >= fill.relocate.writer) {
        return Err(malformed("an inherited version is of an earlier writer"));
    }
    let mut next = 0;
    for one in moves {
        next = check_move(one, next)?;
        let from = one.from.container;
        let is_foreign = (from.family, from.index) != (container.family, container.index);
        if is_foreign && !has_references || from.home() == container {
            return Err(malformed("a move from no ancestor's container"));
        }
    }
    let mut next = 0;
    for hole in &fill.holes {
        let end = hole.first_block.checked_add(hole.blocks);
        let end = end.filter(|_| hole.blocks > 0 && hole.first_block >= next);
        next = end.ok_or_else(|| malformed("holes must be ascending and not overlap"))?;
    }
    Ok(())
}

/// FILL.
pub(super) fn fill(apply: &mut Apply<'_>, fill: &Fill) -> Result<ShardOutcome, Stop> {
    let level = ShardMachine::feature_level(apply.view())?;
    check_shape(fill, level >= LEVEL_SERVICES)?;
    let container = fill.relocate.container;
    apply_once(apply, &fill.relocate, |apply, name| {
        retention::record(apply, container.disk, fill.retention)?;
        let taken = copy_data(apply, fill, name)?;
        for hole in &fill.holes {
            let mut version = hole.version;
            version.sequence.0 &= !INHERITED_LOSS;
            let entry = Entry {
                first_block: hole.first_block,
                blocks: hole.blocks,
                target: match version == hole.version {
                    true => MapTarget::Hole,
                    false => MapTarget::lost(container),
                },
                version,
                pinned_by: None,
            };
            fill_gaps(apply, fill, &entry)?;
        }
        Ok(taken)
    })
}

/// Returns the blocks of the new blob that the map refers to.
fn copy_data(apply: &mut Apply<'_>, fill: &Fill, name: BlobName) -> Result<Vec<Span>, Stop> {
    let container = fill.relocate.container;
    let at = LayerAt::of(container, fill.relocate.layer);
    let (mut filled, mut replaced) = (Vec::new(), Moved::default());
    for (one, version) in fill.relocate.moves.iter().zip(&fill.versions) {
        let change = |part: &Entry| moved_part(part, one, name);
        let moved =
            map::replace_parts(apply, container, at, (one.first_block, one.blocks), &change)?;
        if let Some(owner) = moved.first().and_then(Entry::owner) {
            // What is left of the ancestor's blob may now be worth compacting.
            apply.note_change(owner.container())?;
        }
        replaced.add(one, moved);
        let entry = Entry {
            first_block: one.first_block,
            blocks: one.blocks,
            target: MapTarget::Data {
                blob: name,
                unit: one.unit,
                unit_offset_blocks: one.unit_offset_blocks,
                digest: one.digest,
            },
            version: *version,
            pinned_by: None,
        };
        filled.extend(fill_gaps(apply, fill, &entry)?);
    }
    filled.extend(replaced.release(apply)?);
    Ok(filled)
}

/// Puts the parts of `new` where the clone's map has no entry; returns what they refer to.
fn fill_gaps(apply: &mut Apply<'_>, fill: &Fill, new: &Entry) -> Result<Vec<Span>, StateError> {
    let container = fill.relocate.container;
    let at = LayerAt::of(container, fill.relocate.layer);
    let entries = map::overlapping(apply.view(), at, new.first_block, new.end())?;
    let taken = entries.iter().map(|old| (old.first_block, old.end()));
    let (mut next, mut filled) = (new.first_block, Vec::new());
    for (first, end) in taken.chain([(new.end(), new.end())]) {
        if next < first {
            let part = new.part(next, first);
            map::put_entry(apply, container, at, &part)?;
            filled.extend(part.span());
        }
        next = end;
    }
    Ok(filled)
}
