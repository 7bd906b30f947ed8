//! Gives a map the blobs that were written after its last entry, by their headers.
//!
//! Invariants: a write that the shard has seen end is never replayed; a block only moves to a later
//! version, or to another copy of its own; snapshots keep what is overwritten, by the usual rule; a coded
//! blob that cannot be decoded displaces no data, and is marked as lost where the map has none.
//! Does not: know of zeroings and references, which have no blob, or order several writers of a clustered disk.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId, LayerId, PlacementEpoch, Sequence, WriterId};
use hedgerow_protocol::{BlobHeader, GrainMask, MapTarget, MovedRange, NameState, Version};

use super::{Copies, DiskRules, Found, edit, history};
use crate::shard::apply::{Apply, Stop};
use crate::shard::attempt::Attempt;
use crate::shard::blobs::state_without_blob;
use crate::shard::counting::by_owner;
use crate::shard::dedup::references::Owner;
use crate::shard::grains::Span;
use crate::shard::history::retention;
use crate::shard::history::row::HistoryRow;
use crate::shard::map::{self, Entry, LayerAt, Overwritten};
use crate::shard::rows::ContainerRow;
use crate::shard::tables;
use crate::{StateError, Update, View};

/// Whether the write of this version has not ended, as far as the shard knows. `container` is a home.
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

/// The writers of the unseen client writes in `headers`. A relocation keeps its data's versions.
pub(crate) fn unseen_writers(
    view: &dyn View,
    disk: &DiskRules,
    headers: &[BlobHeader],
) -> Result<BTreeSet<WriterId>, StateError> {
    let mut writers = BTreeSet::new();
    for header in headers {
        if !disk.record.layers.contains(&header.layer) {
            continue;
        }
        for MovedRange { version, .. } in ranges_of(header) {
            if version.writer >= disk.inherited_below
                && !writers.contains(&version.writer)
                && is_unseen(view, header.name.container.home(), version)?
            {
                writers.insert(version.writer);
            }
        }
    }
    Ok(writers)
}

/// What [`replay`] has done.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    /// The blobs that the map has taken.
    pub(crate) taken: u64,
    /// The layers whose history has lost something.
    pub(crate) histories: BTreeSet<LayerId>,
    /// Whether older data may show in the place of a write that cannot be decoded.
    pub(crate) may_show_older: bool,
}

/// Replays `headers`, which are in the order of their [`super::Backlog`]. `has_one_writer` is said
/// of the [`unseen_writers`] of all its readable blobs.
pub(crate) fn replay(
    state: &mut dyn Update,
    index: u64,
    (disk, found): (&DiskRules, &Found),
    (headers, has_one_writer): (&[BlobHeader], bool),
) -> Result<Replayed, StateError> {
    let (mut taken, mut histories, mut may_show_older) = (0, BTreeSet::new(), false);
    let is_skipped = |it: &BlobHeader| it.is_trimmed() && active(Mutant::TrimmedBlobsNotReplayed);
    for header in headers.iter().filter(|it| !is_skipped(it)) {
        taken += edit(state, index, |apply| {
            retention::record(apply, disk.record.disk, disk.retention)?;
            let row = apply.container(header.name.container)?;
            let mut replay = Replay {
                is_ordered: !disk.record.policy.clustered
                    || has_one_writer
                    || is_staged(row.as_ref(), header.name),
                is_own: disk.record.layers.contains(&header.layer),
                apply,
                header,
                disk,
                found,
                taken: Vec::new(),
                has_lost_history: false,
                may_show_older: false,
            };
            replay.blob()?;
            may_show_older |= replay.may_show_older;
            histories.extend(replay.has_lost_history.then_some(header.layer));
            Ok(u64::from(!replay.taken.is_empty()))
        })?;
    }
    Ok(Replayed {
        taken,
        histories,
        may_show_older,
    })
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
    disk: &'a DiskRules,
    found: &'a Found,
    /// Whether a higher version is a later write.
    is_ordered: bool,
    /// Whether the blob is of the disk's own layer. Else it has moved what a reverted clone refers to.
    is_own: bool,
    taken: Vec<Span>,
    has_lost_history: bool,
    may_show_older: bool,
}

impl Replay<'_, '_> {
    fn blob(&mut self) -> Result<(), Stop> {
        let (name, mut written) = (self.header.name, Vec::new());
        let is_readable = self.found.copies.contains_key(&name);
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
            if is_readable {
                written.extend(entry.span());
                self.relocate(&entry)?;
                self.overwrite(&entry)?;
            } else if entry.version.writer >= self.disk.inherited_below {
                // What flattening has copied is left out: a gap still reads it from the parent.
                let target = MapTarget::lost(name.container.home());
                self.overwrite(&Entry { target, ..entry })?;
                self.may_show_older |= self.leaves_older(&entry)?;
            }
        }
        if !is_readable {
            return Ok(());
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

    /// Whether the disk or a snapshot may read older data where the undecodable `new` belongs.
    fn leaves_older(&self, new: &Entry) -> Result<bool, StateError> {
        let (view, container) = (self.apply.view(), self.header.name.container.home());
        if !self.is_own || !is_unseen(view, container, new.version)? {
            return Ok(false);
        }
        let is_kept = new.version.writer < self.disk.retention.keep_below;
        let is_latest_enough = !is_kept && !self.disk.record.policy.clustered;
        let mut next = new.first_block;
        for row in map::overlapping(view, self.at(), next, new.end())? {
            let is_current =
                row.version == new.version || is_latest_enough && row.version > new.version;
            if row.first_block > next || !is_current {
                return Ok(true);
            }
            next = row.end();
        }
        Ok(next < new.end())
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

    fn release(&mut self, entries: &[Entry]) -> Result<(), StateError> {
        for (owner, spans) in by_owner(entries) {
            self.apply.release_blocks(owner, &spans, true)?;
        }
        Ok(())
    }

    fn count(&mut self, done: &Overwritten) -> Result<(), StateError> {
        self.taken.extend(done.taken.iter().filter_map(Entry::span));
        self.release(&done.released)
    }

    /// Puts `new` over earlier versions and into gaps, if the shard has not seen its write.
    fn overwrite(&mut self, new: &Entry) -> Result<(), StateError> {
        let (container, at) = (self.header.name.container.home(), self.at());
        let is_news = self.is_ordered && is_unseen(self.apply.view(), container, new.version)?;
        let (own, is_lost) = (self.header.name, new.target.is_lost());
        // In a clone, nothing but flattening puts an older write into a gap.
        let is_inherited = self.disk.retention.keeps_holes && new.version.writer < own.writer;
        if !self.is_own || self.disk.is_reverting || !is_news && !is_inherited {
            return Ok(());
        }
        // This blob has no row yet, so its blocks could not be released.
        let may_replace = |old: &Entry| {
            old.owner()
                .is_none_or(|it| !is_lost && it != Owner::Blob(own))
        };
        let olds = map::overlapping(self.apply.view(), at, new.first_block, new.end())?;
        let stays = olds
            .iter()
            .filter(|old| !is_news || old.version >= new.version || !may_replace(old));
        let stays = stays.map(|old| (old.first_block, old.end()));
        let mut next = new.first_block;
        for (first, end) in stays.chain([(new.end(), new.end())]) {
            if next < first {
                let done = map::overwrite(self.apply, container, at, &new.part(next, first))?;
                self.count(&done)?;
            }
            next = end;
        }
        // A relocation gives what a snapshot sees a later name than that of its overwrite.
        let is_kept = new.version.writer < self.apply.retention(container.disk)?.keep_below;
        if is_news && is_kept && !self.disk.record.policy.clustered {
            let done = history::insert(self.apply, at, new, &may_replace)?;
            self.has_lost_history |= is_lost && !done.taken.is_empty();
            self.count(&done)?;
        }
        Ok(())
    }

    /// Points the rows that have the bytes of `new`, in a blob that has lost them or through a pin, at `new`.
    fn relocate(&mut self, new: &Entry) -> Result<(), StateError> {
        let (container, at) = (self.header.name.container.home(), self.at());
        let (copies, own) = (&self.found.copies, self.header.name);
        // A merge gives its entries the newest of their versions.
        let is_merged = self.is_own
            && self.is_ordered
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
        self.release(&replaced)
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
