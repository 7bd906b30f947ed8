//! Gives a map the blobs that were written after its last entry, by their headers.
//!
//! Invariants: a write that the shard has seen end is never replayed; a block only moves to a later
//! version, or to another copy of its own; snapshots keep what is overwritten, by the usual rule.
//! Does not: know of zeroings and references, which have no blob, or order several writers of a clustered disk.

use std::cmp::Reverse;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId, PlacementEpoch, Sequence};
use hedgerow_protocol::{BlobHeader, GrainMask, MapTarget, MovedRange, NameState, Version};

use super::{Copies, DiskRules, edit};
use crate::shard::apply::{Apply, Stop};
use crate::shard::attempt::Attempt;
use crate::shard::blobs::state_without_blob;
use crate::shard::counting::by_owner;
use crate::shard::grains::Span;
use crate::shard::history::retention;
use crate::shard::history::row::{self, HistoryRow};
use crate::shard::map::{self, Entry, LayerAt};
use crate::shard::rows::ContainerRow;
use crate::shard::tables;
use crate::{StateError, Update, View};

/// Whether the write of this version has not ended, as far as the shard knows.
fn is_unseen(view: &dyn View, container: ContainerId, write: Version) -> Result<bool, StateError> {
    let name = BlobName {
        container,
        writer: write.writer,
        sequence: write.sequence,
    };
    let floor = tables::floor(view, container.disk)?;
    let row = tables::container(view, container)?;
    let marks = tables::marks(view, container, name.writer)?;
    let state = state_without_blob(floor.as_ref(), row.as_ref(), name, marks.low_water());
    Ok(match state {
        NameState::Pending => marks.end_of(name.sequence).is_none(),
        NameState::Unknown => true,
        NameState::Live | NameState::Collected => false,
    })
}

fn is_staged(row: Option<&ContainerRow>, name: BlobName) -> bool {
    let range = row.and_then(ContainerRow::open_range);
    range.is_some_and(|range| range.id.writer == name.writer)
}

/// The names among `copies` that are to be replayed. A complete shard lacks only staged writes.
pub(crate) fn unmapped(
    view: &dyn View,
    container: ContainerId,
    copies: &Copies,
    is_complete: bool,
) -> Result<Vec<BlobName>, StateError> {
    let (row, mut names) = (tables::container(view, container)?, Vec::new());
    for name in copies.keys().copied() {
        let (writer, sequence) = (name.writer, name.sequence);
        if (!is_complete || is_staged(row.as_ref(), name))
            && tables::blob(view, name)?.is_none()
            && is_unseen(view, container, Version { writer, sequence })?
        {
            names.push(name);
        }
    }
    Ok(names)
}

/// Replays `headers`, which ascend by name, in a placed container. Returns how many the map has taken.
/// `has_one_writer` is said of all that the container has to replay.
pub(crate) fn replay(
    state: &mut dyn Update,
    index: u64,
    (disk, copies): (&DiskRules, &Copies),
    (headers, has_one_writer): (&[BlobHeader], bool),
) -> Result<u64, StateError> {
    let is_own = |header: &&BlobHeader| disk.record.layers.contains(&header.layer);
    let mut taken = 0;
    let is_skipped = |it: &BlobHeader| it.is_trimmed() && active(Mutant::TrimmedBlobsNotReplayed);
    for header in headers.iter().filter(is_own).filter(|it| !is_skipped(it)) {
        taken += edit(state, index, |apply| {
            retention::record(apply, disk.record.disk, disk.retention)?;
            let row = apply.container(header.name.container)?;
            let mut replay = Replay {
                is_ordered: !disk.record.policy.clustered
                    || has_one_writer
                    || is_staged(row.as_ref(), header.name),
                fills_gaps: disk.retention.keeps_holes,
                apply,
                header,
                copies,
                taken: Vec::new(),
            };
            replay.blob()?;
            Ok(u64::from(!replay.taken.is_empty()))
        })?;
    }
    Ok(taken)
}

/// Where the bytes of a blob belong.
fn ranges_of(header: &BlobHeader) -> Vec<MovedRange> {
    let mut ranges = header.ranges();
    for range in ranges.iter_mut().filter(|one| one.version.sequence.0 == 0) {
        // The part of a write with duplicates that is not a reference.
        range.version = header.version;
    }
    // The newest first, so that no range takes a block from another of this blob.
    ranges.sort_by_key(|range| Reverse(range.version));
    ranges
}

/// The replay of one blob.
struct Replay<'a, 'b> {
    apply: &'a mut Apply<'b>,
    header: &'a BlobHeader,
    copies: &'a Copies,
    /// Whether a higher version is a later write.
    is_ordered: bool,
    /// In a clone, where nothing but flattening puts an older write into a gap.
    fills_gaps: bool,
    taken: Vec<Span>,
}

impl Replay<'_, '_> {
    fn blob(&mut self) -> Result<(), Stop> {
        let (name, mut written) = (self.header.name, Vec::new());
        for range in ranges_of(self.header) {
            let Some(unit) = self.header.units.get(usize::from(range.unit)) else {
                continue;
            };
            let entry = Entry {
                first_block: range.first_block,
                blocks: range.blocks,
                target: MapTarget::Data {
                    blob: name,
                    unit: range.unit,
                    unit_offset_blocks: range.unit_offset_blocks,
                    digest: unit.digest,
                },
                version: range.version,
                pinned_by: None,
            };
            written.extend(entry.span());
            self.relocate(&entry)?;
            self.overwrite(&entry)?;
        }
        let placement = (self.apply.container(name.container)?).and_then(|row| row.placement);
        let members = placement.expect("placed before its replay").members;
        let attempt = Attempt {
            name,
            epoch: PlacementEpoch(0),
            low_water: Sequence(0),
            // Corrected when the container's holders are.
            acknowledged: &Vec::from_iter(members.iter().map(|member| member.store)),
            stored_bytes: self.header.committed_size(),
        };
        attempt.add_blob(self.apply, &written, &self.taken)
    }

    fn at(&self) -> LayerAt {
        LayerAt::of(self.header.name.container, self.header.layer)
    }

    fn release(&mut self, entries: &[Entry]) -> Result<(), StateError> {
        for (owner, spans) in by_owner(entries) {
            self.apply.release_blocks(owner, &spans, true)?;
        }
        Ok(())
    }

    /// Puts `new` over earlier versions and into gaps, if the shard has not seen its write.
    fn overwrite(&mut self, new: &Entry) -> Result<(), StateError> {
        let (container, at) = (self.header.name.container, self.at());
        let is_news = self.is_ordered && is_unseen(self.apply.view(), container, new.version)?;
        let is_inherited = self.fills_gaps && new.version.writer < self.header.name.writer;
        if !is_news && !is_inherited {
            return Ok(());
        }
        let olds = map::overlapping(self.apply.view(), at, new.first_block, new.end())?;
        let stays = olds
            .iter()
            .filter(|old| !is_news || old.version >= new.version);
        let stays = stays.map(|old| (old.first_block, old.end()));
        let mut next = new.first_block;
        for (first, end) in stays.chain([(new.end(), new.end())]) {
            if next < first {
                let done = map::overwrite(self.apply, container, at, &new.part(next, first))?;
                self.taken.extend(done.taken.iter().filter_map(Entry::span));
                self.release(&done.released)?;
            }
            next = end;
        }
        Ok(())
    }

    /// Points the rows that have the bytes of `new`, in a blob that has lost them or through a pin, at `new`.
    fn relocate(&mut self, new: &Entry) -> Result<(), StateError> {
        let (container, at) = (self.header.name.container, self.at());
        let (copies, own) = (self.copies, self.header.name);
        // A merge gives its entries the newest of their versions.
        let is_merged = self.is_ordered && !is_unseen(self.apply.view(), container, new.version)?;
        let moved = |part: &Entry, is_merged: bool| {
            let is_same = part.version == new.version || is_merged && part.version < new.version;
            // After a recall, the blob that a reference names may be gone, whatever its container.
            let is_copied_reference = part.version == new.version
                && part
                    .pinned_by
                    .is_some_and(|by| by.container == own.container);
            (is_copied_reference || is_same && has_no_copy(copies, own, part)).then(|| Entry {
                version: part.version,
                ..new.part(part.first_block, part.end())
            })
        };
        let (range, change) = ((new.first_block, new.blocks), |it: &Entry| {
            moved(it, is_merged)
        });
        let mut replaced = map::replace_parts(self.apply, container, at, range, &change)?;
        let range = (new.first_block, new.end());
        for old in row::beginning_in(self.apply.view(), at, range, usize::MAX)? {
            if old.entry.end() <= new.end()
                && let Some(entry) = moved(&old.entry, false)
            {
                HistoryRow { entry, ..old }.put(self.apply, at)?;
                replaced.push(old.entry);
            }
        }
        let parts = replaced.iter().map(|it| new.part(it.first_block, it.end()));
        self.taken.extend(parts.filter_map(|part| part.span()));
        self.release(&replaced)
    }
}

/// Whether `part` refers to another blob of the container of `own`, and no copy has its bytes.
fn has_no_copy(copies: &Copies, own: BlobName, part: &Entry) -> bool {
    let (MapTarget::Data { blob, .. }, Some(span), None) =
        (part.target, part.span(), part.pinned_by)
    else {
        return false;
    };
    let needed = GrainMask::of_blocks(span.offset_blocks.into(), span.blocks);
    let mut held = copies.get(&blob).into_iter().flatten();
    blob.container == own.container
        && blob != own
        && held.all(|(_, dropped)| dropped.of_unit(span.unit).intersects(needed))
}
