//! Marks as lost the ranges for which the survivors prove a newer write than the map has.
//!
//! The proofs are the header of a blob that cannot be read, the header of a write with duplicates, which
//! has no data for those, and a revert or a flattening that the root has seen finished.
//!
//! Invariant: it runs after every readable blob of the container is replayed, and replaces nothing of the
//! same write or of a later one.
//! Does not: read write logs, which only a proxy can decrypt.

use std::ops::Range;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId, Generation, LayerId, Sequence, WriterId};
use hedgerow_protocol::{BlobHeader, LayerView, MapTarget, UNIT_BYTES_MAX, Version};

use super::overwrite::Overwrite;
use super::replay::{ranges_of, release};
use super::{DiskRules, edit};
use crate::shard::apply::Apply;
use crate::shard::history::row::{self, HistoryRow};
use crate::shard::history::{chain, retention};
use crate::shard::map::{self, Entry, LayerAt};
use crate::shard::{keys, tables};
use crate::state::{StateError, Update, View};

/// Blocks that a surviving header proves to be written, and whose data it does not give.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProvenWrite {
    blob: BlobName,
    layer: LayerId,
    blocks: Range<u32>,
    version: Version,
}

impl ProvenWrite {
    /// All ranges of a blob that cannot be read.
    pub(crate) fn ranges_of(header: &BlobHeader) -> Vec<Self> {
        let ranges = ranges_of(header).into_iter();
        let ranges = ranges.map(|it| (it.first_block..it.first_block + it.blocks, it.version));
        let ranges = ranges.map(|(blocks, version)| Self::of(header, blocks, version));
        ranges.chain(Self::duplicates_of(header)).collect()
    }

    /// The ranges that a blob has copied from committed writes.
    pub(crate) fn copied_by(header: &BlobHeader) -> Vec<Self> {
        let mut writes = Self::ranges_of(header);
        writes.retain(|write| write.version != header.version);
        writes
    }

    /// A write is contiguous, so what lies between the ranges of one with duplicates was written too.
    pub(crate) fn duplicates_of(header: &BlobHeader) -> Vec<Self> {
        let own = header.moved.iter().filter(|it| it.version.sequence.0 == 0);
        let pairs = own.clone().zip(own.skip(1));
        let gaps = pairs.map(|(one, next)| one.first_block + one.blocks..next.first_block);
        let gaps = gaps.filter(|gap| !gap.is_empty());
        gaps.map(|gap| Self::of(header, gap, header.version))
            .collect()
    }

    const fn of(header: &BlobHeader, blocks: Range<u32>, version: Version) -> Self {
        Self {
            blob: header.name,
            layer: header.layer,
            blocks,
            version,
        }
    }
}

/// A revert that every shard had finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FinishedRevert {
    /// Of its snapshot. It has undone the writers from here up to its own.
    pub(crate) watermark: WriterId,
    pub(crate) writer: WriterId,
    pub(crate) generation: Generation,
}

/// Marks the `proven` writes of the home `container`, and the reverts and the flattening that it
/// has missed.
pub(crate) fn mark_outdated(
    state: &mut dyn Update,
    index: u64,
    (container, disk): (ContainerId, &DiskRules),
    proven: &[ProvenWrite],
) -> Result<(), StateError> {
    let place = |layer| Overwrite {
        disk,
        container,
        at: LayerAt::of(container, layer),
        own: None,
    };
    // What flattening has copied is left out: a gap still reads it from the parent.
    let is_due = |it: &&ProvenWrite| {
        it.version.writer >= disk.inherited_below && !active(Mutant::OutdatedRangeServed)
    };
    for write in proven.iter().filter(is_due) {
        edit(state, index, |apply| {
            retention::record(apply, container.disk, disk.retention)?;
            for entry in lost(container, write.blocks.clone(), write.version) {
                let done = place(write.layer).range_of(apply, write.blob, &entry)?;
                release(apply, &done.released)?;
            }
            Ok(())
        })?;
    }
    for revert in disk.reverts.iter().filter(|_| !disk.is_reverting) {
        edit(state, index, |apply| {
            Ok(mark_revert(apply, &place(disk.layer()), revert)?)
        })?;
    }
    if !disk.flattened.is_empty() && disk.record.is_kept() && !disk.is_reverting {
        edit(state, index, |apply| {
            Ok(mark_flattening(apply, &place(disk.layer()))?)
        })?;
    }
    Ok(())
}

/// Flattening leaves no gap over an ancestor's data, so a gap there has lost its copy.
fn mark_flattening(apply: &mut Apply<'_>, place: &Overwrite<'_>) -> Result<(), StateError> {
    let (container, disk) = (place.container, place.disk);
    let own = LayerView {
        disk: container.disk,
        layer: place.at.layer,
        watermark: None,
    };
    let views = [&[own][..], &disk.flattened].concat();
    let (mut next, mut is_marked) = (0, false);
    while next < u32::MAX {
        let range = (next, u32::MAX);
        let seen = chain::resolve(apply.view(), container, &views, range, tables::PAGE_ROWS)?;
        let inherited = seen.parts.iter().filter(|it| it.depth > 0);
        for part in inherited.filter(|it| it.entry.target != MapTarget::Hole) {
            let blocks = part.entry.first_block..part.entry.end();
            for entry in lost(container, blocks, part.entry.version) {
                map::put_entry(apply, container, place.at, &entry)?;
            }
            is_marked = true;
        }
        next = seen.end;
    }
    if is_marked {
        // A map is found, fenced and dropped by this row.
        let row = apply.container(container)?.unwrap_or_default();
        apply.set_container(container, Some(row));
        retention::record(apply, container.disk, disk.retention)?;
    }
    Ok(())
}

fn mark_revert(
    apply: &mut Apply<'_>,
    place: &Overwrite<'_>,
    revert: &FinishedRevert,
) -> Result<(), StateError> {
    let (container, disk) = (place.container, place.disk);
    let fence = apply.container(container)?.and_then(|row| row.fence);
    let floor = apply.floor(container.disk)?;
    // The conditions under which a delayed step of that revert would do nothing.
    if fence.is_some_and(|fence| fence.generation >= revert.generation)
        || floor.is_some_and(|floor| floor.fence.generation > revert.generation)
        || active(Mutant::MissedRevertServed)
    {
        return Ok(());
    }
    let version = Version {
        writer: revert.writer,
        sequence: Sequence(1),
    };
    let ranges = undone(apply.view(), place, revert.watermark..revert.writer)?;
    for blocks in &ranges {
        retention::record(apply, container.disk, disk.retention)?;
        for entry in lost(container, blocks.clone(), version) {
            let done = place.unseen(apply, &entry)?;
            release(apply, &done.released)?;
        }
    }
    Ok(())
}

/// The ranges that `writers` have changed, in no order.
fn undone(
    view: &dyn View,
    place: &Overwrite<'_>,
    writers: Range<WriterId>,
) -> Result<Vec<Range<u32>>, StateError> {
    let (at, mut ranges) = (place.at, Vec::new());
    // Without a parent, a hole matters only where it has moved data into the history.
    let is_undone = |entry: &Entry| {
        writers.contains(&entry.version.writer)
            && (entry.target != MapTarget::Hole || place.disk.retention.keeps_holes)
    };
    let entries = keys::map_layer(at.family, at.index, at.layer);
    tables::walk(view, &entries, None, |(key, value)| {
        let entry = Entry::decode(at, key, value)?;
        ranges.extend(is_undone(&entry).then(|| entry.first_block..entry.end()));
        Ok(true)
    })?;
    tables::walk(view, &row::prefix(at), None, |(key, value)| {
        let HistoryRow { entry, overwriter } = HistoryRow::decode(key, value)?.1;
        let is_changed = is_undone(&entry) || writers.contains(&overwriter);
        ranges.extend(is_changed.then(|| entry.first_block..entry.end()));
        Ok(true)
    })?;
    Ok(ranges)
}

/// Lost entries for `blocks`. Like data, none is longer than a unit.
fn lost(
    container: ContainerId,
    blocks: Range<u32>,
    version: Version,
) -> impl Iterator<Item = Entry> {
    const UNIT_BLOCKS: u32 = UNIT_BYTES_MAX / 512;
    let end = blocks.end;
    let entry = move |first_block: u32| Entry {
        first_block,
        blocks: UNIT_BLOCKS.min(end - first_block),
        target: MapTarget::lost(container),
        version,
        pinned_by: None,
    };
    blocks.step_by(UNIT_BLOCKS as usize).map(entry)
}
