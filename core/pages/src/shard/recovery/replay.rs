//! Gives a map the blobs that were written after its last entry, by their headers.
//!
//! Invariants: a write that the shard has seen end is never replayed; a block only moves to a later
//! write, or to another copy of its own.
//! Does not: know of zeroings and references, which have no blob.

use std::cmp::Reverse;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId, PlacementEpoch, Sequence};
use hedgerow_protocol::{BlobHeader, GrainMask, MapTarget, MovedRange, NameState, Version};

use super::overwrite::Overwrite;
use super::{Copies, DiskRules, Found, edit, history};
use crate::shard::apply::{Apply, Stop};
use crate::shard::attempt::Attempt;
use crate::shard::blobs::state_without_blob;
use crate::shard::counting::for_each_owner;
use crate::shard::grains::Span;
use crate::shard::history::retention;
use crate::shard::history::row::HistoryRow;
use crate::shard::map::{self, Entry, LayerAt};
use crate::shard::rows::ContainerRow;
use crate::shard::tables;
use crate::state::{StateError, Update, View};

/// Whether the write of this version has not ended, as far as the shard knows. `container` is a home.
pub(super) fn is_unseen(
    view: &dyn View,
    container: ContainerId,
    write: Version,
) -> Result<bool, StateError> {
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

/// The names among `held` that are to be replayed. A complete shard lacks only staged writes, and those
/// are never coded.
pub(super) fn unmapped<'a>(
    view: &dyn View,
    held: impl Iterator<Item = &'a BlobName>,
    is_complete: bool,
) -> Result<Vec<BlobName>, StateError> {
    let (mut names, mut container, mut row) = (Vec::new(), None, None);
    for name in held.copied() {
        if container.replace(name.container) != Some(name.container) {
            row = tables::container(view, name.container)?;
        }
        let (writer, sequence) = (name.writer, name.sequence);
        if (!is_complete || is_staged(row.as_ref(), name))
            && tables::blob(view, name)?.is_none()
            && is_unseen(view, name.container.home(), Version { writer, sequence })?
        {
            names.push(name);
        }
    }
    Ok(names)
}

/// Replays `headers`, which are in the order of their [`super::Backlog`]. Returns how many blobs
/// the map has taken.
pub(crate) fn replay(
    state: &mut dyn Update,
    index: u64,
    (disk, found): (&DiskRules, &Found),
    headers: &[BlobHeader],
) -> Result<u64, StateError> {
    let mut taken = 0;
    let is_skipped = |it: &BlobHeader| it.is_trimmed() && active(Mutant::TrimmedBlobsNotReplayed);
    for header in headers.iter().filter(|it| !is_skipped(it)) {
        edit(state, index, |apply| {
            retention::record(apply, disk.record.disk, disk.retention)?;
            let mut replay = Replay {
                apply,
                header,
                disk,
                found,
                taken: Vec::new(),
            };
            replay.blob()?;
            taken += u64::from(!replay.taken.is_empty());
            Ok(())
        })?;
    }
    Ok(taken)
}

/// Releases the blocks of `entries`, which have left the map and the history.
pub(super) fn release(apply: &mut Apply<'_>, entries: &[Entry]) -> Result<(), StateError> {
    for_each_owner(entries, |owner, spans| {
        apply.release_blocks(owner, spans, true)
    })
}

/// Where the bytes of a blob belong.
pub(super) fn ranges_of(header: &BlobHeader) -> Vec<MovedRange> {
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
    disk: &'a DiskRules,
    found: &'a Found,
    taken: Vec<Span>,
}

impl Replay<'_, '_> {
    fn blob(&mut self) -> Result<(), Stop> {
        let (name, mut written) = (self.header.name, Vec::new());
        for range in ranges_of(self.header) {
            let Some(unit) = self.header.blob_units().get(usize::from(range.unit)) else {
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
            stored_bytes: self.stored_bytes(),
        };
        attempt.add_blob(self.apply, &written, &self.taken)
    }

    /// No one fragment tells the mean length of all, so that of the surviving ones stands for it.
    fn stored_bytes(&self) -> u32 {
        let Some(held) = self.found.fragments.get(&self.header.name) else {
            return self.header.committed_size();
        };
        let sum: u64 = held.iter().map(|it| u64::from(it.1.stored_bytes)).sum();
        u32::try_from(sum.div_ceil(held.len() as u64)).expect("at most the longest")
    }

    fn at(&self) -> LayerAt {
        LayerAt::of(self.header.name.container, self.header.layer)
    }

    fn overwrite(&mut self, new: &Entry) -> Result<(), StateError> {
        let name = self.header.name;
        let place = Overwrite {
            disk: self.disk,
            container: name.container.home(),
            at: self.at(),
            own: Some(name),
        };
        let done = place.range_of(self.apply, name, new)?;
        self.taken.extend(done.taken.iter().filter_map(Entry::span));
        release(self.apply, &done.released)
    }

    /// Points the rows that have the bytes of `new`, in a blob that has lost them or through a pin, at `new`.
    fn relocate(&mut self, new: &Entry) -> Result<(), StateError> {
        let (container, at) = (self.header.name.container.home(), self.at());
        let (copies, own) = (&self.found.copies, self.header.name);
        // A merge gives its entries the newest of their versions. A blob of another layer is no merge: it
        // has moved what a reverted clone refers to.
        let is_merged = self.disk.record.layers.contains(&self.header.layer)
            && !is_unseen(self.apply.view(), container, new.version)?;
        let moved = |part: &Entry, is_merged: bool| {
            let is_same = part.version == new.version || is_merged && part.version < new.version;
            // After a recall, the blob that a reference names may be gone, whatever its container.
            let is_copied_reference = part.version == new.version
                && part.pinned_by.is_some_and(|by| by.container == container);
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
        let is_merged = is_merged && !self.disk.record.policy.clustered;
        let change =
            |it: &HistoryRow| moved(&it.entry, is_merged && new.version.writer < it.overwriter);
        replaced.extend(history::replace_parts(self.apply, at, range, &change)?);
        let parts = replaced.iter().map(|it| new.part(it.first_block, it.end()));
        self.taken.extend(parts.filter_map(|part| part.span()));
        release(self.apply, &replaced)
    }
}

/// Whether `part` refers to another blob with the same home as `own`, and no copy has its bytes.
fn has_no_copy(copies: &Copies, own: BlobName, part: &Entry) -> bool {
    let (MapTarget::Data { blob, .. }, Some(span), None) =
        (part.target, part.span(), part.pinned_by)
    else {
        return false;
    };
    let needed = GrainMask::of_blocks(span.offset_blocks.into(), span.blocks);
    let mut held = copies.get(&blob).into_iter().flatten();
    blob.container.home() == own.container.home()
        && blob != own
        && held.all(|(_, dropped)| dropped.of_unit(span.unit).intersects(needed))
}
