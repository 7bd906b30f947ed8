//! SCATTERED finds ranges that lie in many small pieces, and MERGE moves them to one blob.
//!
//! Invariants: those of RELOCATE, except that neighbours are joined (`join`). A merged group has
//! fewer changes of blob or unit along its addresses than before, so merging ends.
//! Does not: move history rows. The blobs that only they keep alive become mostly dead.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId, Knob, LayerId};
use hedgerow_protocol::{
    BLOB_BYTES_MAX, GRAIN_BLOCKS, MOVES_MAX, MapTarget, Relocate, Residence, ShardOutcome,
    ShardReply, UNIT_BYTES_MAX, Version,
};

use super::apply::{Apply, Stop};
use super::counters::{self, Counter};
use super::join;
use super::map::{self, Entry, LayerAt};
use super::query::{SPARSE_STEP_ROWS, view_of};
use super::relocate::{apply_once, change_map, check_shape};
use super::tables;
use crate::state::{StateError, View};

/// The blocks of a full blob. Groups end at multiples of it, as large writes and reads do.
const WINDOW_BLOCKS: u32 = BLOB_BYTES_MAX / 512;
/// A group is merged if it lies in so many blobs, and has at most [`SMALL_BLOCKS`] for each of them.
/// On a hard disk one MiB is thus rewritten for no fewer than 15 new pieces.
const BLOBS_MIN: usize = 8;
const SMALL_BLOCKS: usize = UNIT_BYTES_MAX as usize / 512;
/// It is also merged if it lies in so many units, as batches of small writes leave it. A merged blob
/// has at most half as many.
const UNITS_MIN: usize = 64;
/// Pieces that lie far apart are not read together. They are merged only to save [`BLOBS_MIN`] blobs
/// with at most so many live blocks.
const TINY_BLOB_BLOCKS: u32 = UNIT_BYTES_MAX / 1024;

/// The blob and unit of an entry with data.
fn unit_of(entry: &Entry) -> Option<(BlobName, u16)> {
    match entry.target {
        MapTarget::Data { blob, unit, .. } => Some((blob, unit)),
        MapTarget::Hole => None,
    }
}

fn window(entry: &Entry) -> u32 {
    entry.first_block / WINDOW_BLOCKS
}

/// How many of `entries` make the first group: the whole windows that fit one blob, or else as much of
/// the first window as does.
fn group_length(entries: &[Entry]) -> usize {
    let mut blocks = 0;
    let fitting = entries.iter().take(MOVES_MAX).take_while(|entry| {
        blocks += entry.blocks;
        blocks <= WINDOW_BLOCKS
    });
    let fitting = fitting.count();
    let Some(left_out) = entries.get(fitting) else {
        return fitting;
    };
    match entries[..fitting].partition_point(|entry| window(entry) < window(left_out)) {
        0 => fitting,
        whole => whole,
    }
}

fn is_scattered(group: &[Entry]) -> bool {
    let units: BTreeSet<_> = group.iter().filter_map(unit_of).collect();
    let blobs: BTreeSet<_> = units.iter().map(|(blob, _)| blob).collect();
    let blocks: usize = group.iter().map(|entry| entry.blocks as usize).sum();
    units.len() >= UNITS_MIN || blobs.len() >= BLOBS_MIN && blocks <= blobs.len() * SMALL_BLOCKS
}

/// Whether half of the bytes of `window` lie in small pieces: in blobs that have less than [`SMALL_BLOCKS`] of
/// it, or in units that have one grain of it. A merge then rewrites at most two bytes for each that was written.
fn is_mostly_small(window: &[Entry]) -> bool {
    let mut units = BTreeMap::<(BlobName, u16), u32>::new();
    for (unit, blocks) in window
        .iter()
        .filter_map(|it| Some((unit_of(it)?, it.blocks)))
    {
        *units.entry(unit).or_default() += blocks;
    }
    let (units, mut small, mut all) = (Vec::from_iter(units), 0, 0);
    for blob in units.chunk_by(|(one, _), (next, _)| one.0 == next.0) {
        let sizes = || blob.iter().map(|(_, blocks)| *blocks);
        let blocks: u32 = sizes().sum();
        all += blocks;
        small += match (blocks as usize) < SMALL_BLOCKS {
            true => blocks,
            false => sizes().filter(|blocks| *blocks <= GRAIN_BLOCKS).sum(),
        };
    }
    2 * small >= all
}

/// Whether merging `group` speeds up a large read, or saves many blobs. A write log's drains leave a
/// sparse disk in many units of large blobs, where it would do neither. Flash has no seeks, so a few small
/// pieces cost its reads less than their merge would cost the drive.
fn is_worth_merging(
    view: &dyn View,
    group: &[Entry],
    drives: Residence,
) -> Result<bool, StateError> {
    if !is_scattered(group) {
        return Ok(false);
    }
    let mut windows = group.chunk_by(|one, next| window(one) == window(next));
    let seeks = drives == Residence::Hdd || active(Mutant::FlashMergedEarly);
    if windows.any(|window| is_scattered(window) && (seeks || is_mostly_small(window))) {
        return Ok(true);
    }
    let (blobs, mut tiny) = (group.iter().filter_map(unit_of).map(|(blob, _)| blob), 0);
    for name in BTreeSet::from_iter(blobs) {
        let blob = tables::blob(view, name)?;
        tiny += usize::from(blob.is_some_and(|blob| blob.live_blocks <= TINY_BLOB_BLOCKS));
    }
    Ok(tiny >= BLOBS_MIN)
}

/// Answers the first group of a layer, from `first_block` on, that is worth merging on `drives`, after a
/// bounded number of entries. Writes of `young_from` or later are left out: they may soon be overwritten.
///
/// # Errors
/// [`StateError`].
pub fn scattered(
    view: &dyn View,
    index: u64,
    (container, layer): (ContainerId, LayerId),
    (first_block, young_from): (u32, Version),
    drives: Residence,
) -> Result<ShardReply, StateError> {
    let at = LayerAt::of(container, layer);
    let is_merged = first_block == 0 && is_in_large_pieces(view, container, layer)?;
    let (mut from, mut found) = ((!is_merged).then_some(first_block), Vec::new());
    // In a scattered layer the first group is the answer, so a short page comes first.
    for limit in [2 * MOVES_MAX, SPARSE_STEP_ROWS].map(|rows| Knob::MergePage.of(rows)) {
        let Some(first) = from.filter(|_| found.is_empty()) else {
            break;
        };
        let mut page = map::page_from(view, at, first, limit)?;
        from = page.last().map(Entry::end).filter(|_| page.len() == limit);
        page.retain(|entry| {
            // An entry that is newer than its blob was reverted, and shares its bytes with a snapshot.
            let is_own = |(blob, _): (BlobName, u16)| {
                blob.container == container && entry.version.writer <= blob.writer
            };
            entry.version < young_from && unit_of(entry).is_some_and(is_own)
        });
        leave_out_pinned(view, container, &mut page)?;
        let mut rest = &page[..];
        while !rest.is_empty() && found.is_empty() {
            let (group, later) = rest.split_at(group_length(rest));
            if later.is_empty() && from.is_some() && group.len() < page.len() {
                // The next page may have more of this group.
                from = Some(group[0].first_block);
            } else if is_worth_merging(view, group, drives)? {
                found = group.iter().map(Entry::extent).collect();
                from = later.first().map(|entry| entry.first_block).or(from);
            }
            rest = later;
        }
    }
    let view = view_of(view, index, container, found)?;
    Ok(ShardReply::Sparse { view, next: from })
}

/// Whether the counters show a map of more than one page to lie in whole units of large blobs.
fn is_in_large_pieces(
    view: &dyn View,
    container: ContainerId,
    layer: LayerId,
) -> Result<bool, StateError> {
    let is_few =
        |counter: Counter| (counter.read(view, container)).map(|count| count < BLOBS_MIN as u64);
    Ok(counters::is_complete(view)?
        && Counter::Rows.read(view, container)? > SPARSE_STEP_ROWS as u64
        && is_few(Counter::ShortEntries(layer))?
        && is_few(Counter::SmallBlobs(container.disk))?)
}

/// Removes the entries of pinned blobs, references among them: those do not move.
fn leave_out_pinned(
    view: &dyn View,
    container: ContainerId,
    page: &mut Vec<Entry>,
) -> Result<(), StateError> {
    if !tables::container(view, container)?.is_some_and(|row| row.sharing.has_pins()) {
        return Ok(());
    }
    let blobs = page.iter().filter_map(unit_of).map(|(blob, _)| blob);
    let mut movable = BTreeSet::new();
    for name in BTreeSet::from_iter(blobs) {
        if tables::blob(view, name)?.is_some_and(|blob| !blob.is_pinned()) {
            movable.insert(name);
        }
    }
    page.retain(|entry| unit_of(entry).is_some_and(|(blob, _)| movable.contains(&blob)));
    Ok(())
}

/// MERGE.
pub(super) fn merge(apply: &mut Apply<'_>, command: &Relocate) -> Result<ShardOutcome, Stop> {
    check_shape(command, false)?;
    apply_once(apply, command, |apply, name| {
        let moved = change_map(apply, command, name)?;
        join::after_merge(apply, command, name)?;
        Ok(moved)
    })
}
