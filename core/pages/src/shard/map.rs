//! The block map: overwriting a range of a layer, and looking a range up through layers.
//!
//! Invariants: the entries of one layer never overlap; every entry and every hole carries the
//! version of the client write that made it; on one block a writer's higher sequence stands against
//! its lower one, whatever the order of their commits.

use hedgerow_env::{
    BlobName, ContainerId, ContainerIndex, FamilyId, LayerId, Sequence, VirtualDiskId, WriterId,
    mutants,
};
use hedgerow_protocol::{Digest, LEVEL_SAFE_DEFAULTS, MapExtent, MapTarget, Pin, Version};

use super::apply::Apply;
use super::dedup::references::Owner;
use super::dedup::rows::{put_name, take_name};
use super::grains::Span;
use super::history::row::HistoryRow;
use super::history::{changes, retention};
use super::keys::{self, HoleKey};
use crate::fields::{Put, Short, Take};
use crate::state::{StateError, View};

/// The bytes of a blob's name, and of the value of an entry that has one.
const NAME_BYTES: usize = 36;
const VALUE_BYTES_MAX: usize = 65 + NAME_BYTES;

/// One layer of a family at one container index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LayerAt {
    pub(super) family: FamilyId,
    pub(super) index: ContainerIndex,
    pub(super) layer: LayerId,
}

impl LayerAt {
    pub(super) fn of(container: ContainerId, layer: LayerId) -> Self {
        Self {
            family: container.family,
            index: container.index,
            layer,
        }
    }

    pub(super) fn key(self, first_block: u32) -> Vec<u8> {
        self.short_key(first_block).to_vec()
    }

    pub(super) fn short_key(self, first_block: u32) -> Short<25> {
        keys::map(self.family, self.index, self.layer, first_block)
    }
}

/// An entry: a range of one layer, what it refers to, and the version that made it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) first_block: u32,
    pub(super) blocks: u32,
    pub(super) target: MapTarget,
    pub(super) version: Version,
    /// For a reference: the write whose pin keeps the blob. It is of this family and index.
    pub(super) pinned_by: Option<BlobName>,
}

impl Entry {
    /// What counts its blocks; nothing for a hole or a lost range.
    pub(super) fn owner(&self) -> Option<Owner> {
        match (self.target, self.pinned_by) {
            (target, _) if target.is_lost() => None,
            (MapTarget::Hole, _) => None,
            (MapTarget::Data { blob, .. }, None) => Some(Owner::Blob(blob)),
            (MapTarget::Data { blob, .. }, Some(by)) => Some(Owner::Pin(Pin { blob, by })),
        }
    }

    /// The blocks of its unit that it refers to; none for a hole or a lost range.
    pub(super) fn span(&self) -> Option<Span> {
        match self.target {
            target if target.is_lost() => None,
            MapTarget::Hole => None,
            MapTarget::Data {
                unit,
                unit_offset_blocks,
                ..
            } => Some(Span {
                unit,
                offset_blocks: unit_offset_blocks,
                blocks: self.blocks,
            }),
        }
    }

    pub(super) fn owned_span(&self) -> Option<(Owner, Span)> {
        self.owner().zip(self.span())
    }

    pub(super) fn end(&self) -> u32 {
        self.first_block + self.blocks
    }

    /// As look-ups answer it.
    pub(super) fn extent(&self) -> MapExtent {
        MapExtent {
            first_block: self.first_block,
            blocks: self.blocks,
            target: self.target,
            version: Some(self.version),
        }
    }

    /// The part of it in `first..end`, which it covers.
    pub(super) fn part(&self, first: u32, end: u32) -> Self {
        assert!(
            self.first_block <= first && first < end && end <= self.end(),
            "a part lies within its entry"
        );
        let mut part = *self;
        part.first_block = first;
        part.blocks = end - first;
        if let MapTarget::Data {
            unit_offset_blocks, ..
        } = &mut part.target
        {
            let skipped = u16::try_from(first - self.first_block)
                .expect("an entry with data lies within one unit");
            if !mutants::active(mutants::Mutant::PartKeepsOffset) {
                *unit_offset_blocks += skipped;
            }
        }
        part
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        self.short_value().to_vec()
    }

    pub(super) fn short_value(&self) -> Short<VALUE_BYTES_MAX> {
        let Version { writer, sequence } = self.version;
        let begin = |tag| {
            let mut value = Short::new(tag);
            (value.push(self.blocks.to_be_bytes()))
                .push(writer.0.to_be_bytes())
                .push(sequence.0.to_be_bytes());
            value
        };
        let MapTarget::Data {
            blob,
            unit,
            unit_offset_blocks,
            digest,
        } = self.target
        else {
            return begin(0);
        };
        let (tag, local) = match self.pinned_by {
            Some(by) => (3, by),
            None if (blob.writer, blob.sequence) == (writer, sequence) => (1, blob),
            None => (2, blob),
        };
        let mut value = begin(tag);
        (value.push(local.container.disk.0.to_be_bytes()))
            .push(unit.to_be_bytes())
            .push(unit_offset_blocks.to_be_bytes())
            .push(digest.0.to_be_bytes());
        if tag >= 2 {
            (value.push(local.writer.0.to_be_bytes())).push(local.sequence.0.to_be_bytes());
        }
        if tag == 3 {
            let name = put_name(Put::value(), blob).done();
            value.push::<NAME_BYTES>(name.try_into().expect("a name has that length"));
        }
        value
    }

    pub(super) fn decode(at: LayerAt, key: &[u8], value: &[u8]) -> Result<Self, StateError> {
        Self::decode_value(at, keys::map_first_block(key)?, value)
    }

    pub(super) fn decode_value(
        at: LayerAt,
        first_block: u32,
        value: &[u8],
    ) -> Result<Self, StateError> {
        let mut take = Take::new(value, "map");
        let tag = take.u8()?;
        let blocks = take.u32()?;
        let version = Version {
            writer: WriterId(take.u64()?),
            sequence: Sequence(take.u64()?),
        };
        let mut pinned_by = None;
        let target = match tag {
            0 => MapTarget::Hole,
            1..=3 => {
                let disk = VirtualDiskId(take.u64()?);
                let unit = take.u16()?;
                let unit_offset_blocks = take.u16()?;
                let digest = Digest(take.u128()?);
                let (writer, sequence) = if tag == 1 {
                    (version.writer, version.sequence)
                } else {
                    (WriterId(take.u64()?), Sequence(take.u64()?))
                };
                let container = ContainerId {
                    family: at.family,
                    disk,
                    index: at.index,
                };
                let mut blob = BlobName {
                    container,
                    writer,
                    sequence,
                };
                if tag == 3 {
                    pinned_by = Some(blob);
                    blob = take_name(&mut take)?;
                }
                MapTarget::Data {
                    blob,
                    unit,
                    unit_offset_blocks,
                    digest,
                }
            }
            _ => return Err(take.damaged("names no kind of target")),
        };
        take.end()?;
        Ok(Self {
            first_block,
            blocks,
            target,
            version,
            pinned_by,
        })
    }
}

/// The entries of a layer that overlap `first..end`, in order.
pub(super) fn overlapping(
    view: &dyn View,
    at: LayerAt,
    first: u32,
    end: u32,
) -> Result<Vec<Entry>, StateError> {
    let blocks = usize::try_from(end - first).expect("a u32 fits a usize here");
    overlapping_up_to(view, at, first, end, blocks)
}

/// As [`overlapping`], with at most `limit` of the entries that begin within the range.
pub(super) fn overlapping_up_to(
    view: &dyn View,
    at: LayerAt,
    first: u32,
    end: u32,
    limit: usize,
) -> Result<Vec<Entry>, StateError> {
    let mut found = Vec::new();
    add_overlapping(view, at, (first, end), limit, &mut found)?;
    Ok(found)
}

fn add_overlapping(
    view: &dyn View,
    at: LayerAt,
    (first, end): (u32, u32),
    limit: usize,
    found: &mut Vec<Entry>,
) -> Result<(), StateError> {
    // Most small overwrites replace one entry, and a point look-up costs a fraction of two scans.
    let first_key = at.short_key(first);
    if let Some(value) = view.get(&first_key)? {
        let entry = Entry::decode_value(at, first, &value)?;
        if first < end && entry.end() >= end && limit > 0 {
            found.push(entry);
            return Ok(());
        }
    } else if let Some((key, value)) = view.last(&at.short_key(0), &first_key)? {
        let before = Entry::decode(at, &key, &value)?;
        found.extend((before.end() > first).then_some(before));
        if before.end() >= end.max(first.saturating_add(1)) {
            return Ok(());
        }
    }
    for (key, value) in view.scan(&first_key, &at.short_key(end), limit)? {
        found.push(Entry::decode(at, &key, &value)?);
    }
    Ok(())
}

/// Every entry of a layer whose key begins with a map prefix; for dropping a layer in steps.
pub(super) fn page_of(
    view: &dyn View,
    at: LayerAt,
    limit: usize,
) -> Result<Vec<Entry>, StateError> {
    let prefix = keys::map_layer(at.family, at.index, at.layer);
    view.scan(&prefix, &crate::fields::after_prefix(&prefix), limit)?
        .iter()
        .map(|(key, value)| Entry::decode(at, key, value))
        .collect()
}

/// Entries of a layer that begin at `first` or behind it, in order.
pub(super) fn page_from(
    view: &dyn View,
    at: LayerAt,
    first: u32,
    limit: usize,
) -> Result<Vec<Entry>, StateError> {
    let end = crate::fields::after_prefix(&keys::map_layer(at.family, at.index, at.layer));
    view.scan(&at.key(first), &end, limit)?
        .iter()
        .map(|(key, value)| Entry::decode(at, key, value))
        .collect()
}

/// What some overwrites did.
#[derive(Debug, Default)]
pub(super) struct Overwritten {
    /// The parts of the new entries that stand in the map.
    pub(super) taken: Vec<Entry>,
    /// The parts of old entries that are gone.
    pub(super) released: Vec<Entry>,
    /// The entries that the last one met. It is kept for its memory.
    former: Vec<Entry>,
}

/// Adds `entry`, whose range has no other.
pub(super) fn put_entry(
    apply: &mut Apply<'_>,
    container: ContainerId,
    at: LayerAt,
    entry: &Entry,
) -> Result<(), StateError> {
    exchange(apply, container, at, None, Some(entry))
}

/// Removes `entry`, which is in the map as it is given.
pub(super) fn delete_entry(
    apply: &mut Apply<'_>,
    container: ContainerId,
    at: LayerAt,
    entry: &Entry,
) -> Result<(), StateError> {
    exchange(apply, container, at, Some(entry), None)
}

/// Removes `old` and adds `new`, which begin at the same block.
fn exchange(
    apply: &mut Apply<'_>,
    container: ContainerId,
    at: LayerAt,
    old: Option<&Entry>,
    new: Option<&Entry>,
) -> Result<(), StateError> {
    apply.replace_entry(at, old, new)?;
    let is_hole = |entry: &&Entry| entry.target == MapTarget::Hole;
    if let Some(old) = old.filter(is_hole) {
        apply.delete(&hole_key(container, at, old).encode())?;
    }
    if let Some(new) = new.filter(is_hole) {
        apply.put(&hole_key(container, at, new).encode(), &[])?;
    }
    Ok(())
}

fn hole_key(container: ContainerId, at: LayerAt, entry: &Entry) -> HoleKey {
    HoleKey {
        container,
        writer: entry.version.writer,
        sequence: entry.version.sequence,
        layer: at.layer,
        first_block: entry.first_block,
    }
}

/// Makes the range of `new` refer to its target, except where the same writer wrote later. What a
/// snapshot may see moves to the history, and keeps its blocks.
pub(super) fn overwrite(
    apply: &mut Apply<'_>,
    container: ContainerId,
    at: LayerAt,
    new: &Entry,
) -> Result<Overwritten, StateError> {
    let mut done = Overwritten::default();
    done.overwrite(apply, container, at, new)?;
    Ok(done)
}

impl Overwritten {
    /// As [`overwrite`], and adds what that did.
    pub(super) fn overwrite(
        &mut self,
        apply: &mut Apply<'_>,
        container: ContainerId,
        at: LayerAt,
        new: &Entry,
    ) -> Result<(), StateError> {
        let (range, taken_before) = ((new.first_block, new.end()), self.taken.len());
        let mut former = std::mem::take(&mut self.former);
        former.clear();
        add_overlapping(apply.view(), at, range, new.blocks as usize, &mut former)?;
        changes::record(apply, container, at, new, &former)?;
        let (mut unwritten, mut replaced) = (new.first_block, None);
        for old in &former {
            let (first, end) = (old.first_block.max(range.0), old.end().min(range.1));
            if is_later(old, new) && !mutants::active(mutants::Mutant::LateCommitOverwrites) {
                if unwritten < first {
                    self.taken.push(new.part(unwritten, first));
                }
                unwritten = end;
            } else if (old.first_block, old.end()) == range
                && !retention::keeps(apply, container.disk, old, new.version.writer)?
            {
                replaced = Some(old);
                self.released.push(*old);
            } else {
                self.cut_out(apply, (container, at), old, (first, end), new)?;
            }
        }
        if unwritten < new.end() {
            self.taken.push(new.part(unwritten, new.end()));
        }
        let leaves_no_trace = new.target == MapTarget::Hole
            && mutants::active(mutants::Mutant::UnmapWithoutVersionedHole);
        let pieces = &self.taken[taken_before..];
        for piece in pieces.iter().filter(|_| !leaves_no_trace) {
            exchange(apply, container, at, replaced, Some(piece))?;
        }
        // In production, too: nothing else would ever tell that an older write took the place of a later one.
        let later = former.iter().filter(|old| is_later(old, new));
        let shared = |it: &Entry| it.end().min(range.1) - it.first_block.max(range.0);
        let written = pieces.iter().filter(|_| !leaves_no_trace);
        assert!(
            later.chain(written).map(shared).sum::<u32>() == new.blocks,
            "every block of {new:?} keeps its version or a later one of its writer"
        );
        self.former = former;
        Ok(())
    }

    /// Removes the blocks `first..end` from `old`, for `new` to take them.
    fn cut_out(
        &mut self,
        apply: &mut Apply<'_>,
        (container, at): (ContainerId, LayerAt),
        old: &Entry,
        (first, end): (u32, u32),
        new: &Entry,
    ) -> Result<(), StateError> {
        let head = (old.first_block < first).then(|| old.part(old.first_block, first));
        exchange(apply, container, at, Some(old), head.as_ref())?;
        let loses_tail = end < old.end() && mutants::active(mutants::Mutant::OverwriteLosesTail);
        if end < old.end() && !loses_tail {
            put_entry(apply, container, at, &old.part(end, old.end()))?;
        }
        let overwriter = new.version.writer;
        if retention::keeps(apply, container.disk, old, overwriter)? {
            let entry = old.part(first, end);
            let overwriter = retention::first_peer(apply, container, overwriter)?;
            return HistoryRow { entry, overwriter }.put(apply, at);
        }
        let end = if loses_tail { old.end() } else { end };
        self.released.push(old.part(first, end));
        Ok(())
    }
}

/// Whether the writer of `new` wrote `old` after it.
fn is_later(old: &Entry, new: &Entry) -> bool {
    old.version.writer == new.version.writer && old.version.sequence > new.version.sequence
}

/// Replaces the parts of entries within `blocks` blocks from `first` on by what `change` makes of
/// them; those of which it makes nothing stay. Answers the replaced parts as they were.
pub(super) fn replace_parts(
    apply: &mut Apply<'_>,
    container: ContainerId,
    at: LayerAt,
    (first, blocks): (u32, u32),
    change: &dyn Fn(&Entry) -> Option<Entry>,
) -> Result<Vec<Entry>, StateError> {
    let end = first + blocks;
    let mut replaced = Vec::new();
    for old in overlapping(apply.view(), at, first, end)? {
        let part = old.part(old.first_block.max(first), old.end().min(end));
        let Some(new) = change(&part) else {
            continue;
        };
        assert!(
            (new.first_block, new.blocks) == (part.first_block, part.blocks),
            "a part is replaced by one of its range"
        );
        delete_entry(apply, container, at, &old)?;
        if old.first_block < part.first_block {
            let before = old.part(old.first_block, part.first_block);
            put_entry(apply, container, at, &before)?;
        }
        if part.end() < old.end() {
            put_entry(apply, container, at, &old.part(part.end(), old.end()))?;
        }
        put_entry(apply, container, at, &new)?;
        replaced.push(part);
    }
    Ok(replaced)
}

/// Looks `first..end` up through `layers`, newest first: the whole range, without gaps.
pub(super) fn look_up(
    view: &dyn View,
    container: ContainerId,
    layers: &[LayerId],
    first: u32,
    end: u32,
) -> Result<Vec<MapExtent>, StateError> {
    let mut layers = layers.to_vec();
    if mutants::active(mutants::Mutant::OlderLayerFirst) {
        layers.reverse();
    }
    let mut open = vec![(first, end)];
    let mut found: Vec<MapExtent> = Vec::new();
    for layer in layers {
        let at = LayerAt {
            family: container.family,
            index: container.index,
            layer,
        };
        let mut still_open = Vec::new();
        for (from, to) in open {
            let mut next = from;
            for entry in overlapping(view, at, from, to)? {
                let part = entry.part(entry.first_block.max(from), entry.end().min(to));
                if next < part.first_block {
                    still_open.push((next, part.first_block));
                }
                next = part.end();
                found.push(part.extent());
            }
            if next < to {
                still_open.push((next, to));
            }
        }
        open = still_open;
    }
    found.extend(open.into_iter().map(|(from, to)| MapExtent {
        first_block: from,
        blocks: to - from,
        target: MapTarget::Hole,
        version: None,
    }));
    found.sort_unstable_by_key(|extent| extent.first_block);
    Ok(found)
}

/// Removes holes of `container` that can no longer be outlived by an older write: those of fenced
/// writers, and those of `writer` below `low_water`; at most `limit` of them.
pub(super) fn let_holes_vanish(
    apply: &mut Apply<'_>,
    container: ContainerId,
    fenced_below: WriterId,
    writer: WriterId,
    low_water: Sequence,
    limit: usize,
) -> Result<(), StateError> {
    let low_water = if mutants::active(mutants::Mutant::HoleVanishesEarly) {
        Sequence(u64::MAX)
    } else {
        low_water
    };
    let ranges = [
        (
            keys::holes_of(container),
            keys::holes_of_writer(container, fenced_below),
        ),
        (
            keys::holes_of_writer(container, writer),
            keys::holes_below(container, writer, low_water),
        ),
    ];
    for (from, to) in ranges {
        for (key, _) in apply.view().scan(&from, &to, limit)? {
            let hole = HoleKey::decode(&key)?;
            apply.delete(&key)?;
            let older = (
                keys::map_index(container.family, container.index),
                keys::map_layer(container.family, container.index, hole.layer),
            );
            // An older layer may have the block: then the hole hides it and stays for good.
            let is_clone = apply.retention(container.disk)?.keeps_holes;
            let hides = is_clone || !apply.view().scan(&older.0, &older.1, 1)?.is_empty();
            if !hides || (is_clone && mutants::active(mutants::Mutant::CloneHoleVanishes)) {
                let at = LayerAt {
                    family: container.family,
                    index: container.index,
                    layer: hole.layer,
                };
                apply.delete(&at.key(hole.first_block))?;
                let (writer, sequence) = (hole.writer, hole.sequence);
                note_zeroed(apply, container, Version { writer, sequence })?;
            }
        }
    }
    Ok(())
}

/// Remembers a change of `container` whose `version` the map's entries no longer show.
pub(super) fn note_zeroed(
    apply: &mut Apply<'_>,
    container: ContainerId,
    version: Version,
) -> Result<(), StateError> {
    if apply.level()? >= LEVEL_SAFE_DEFAULTS
        && let Some(mut row) = apply.container(container)?
        && row.zeroed < Some(version)
    {
        row.zeroed = Some(version);
        apply.set_container(container, Some(row));
    }
    Ok(())
}
