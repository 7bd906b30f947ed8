//! The block map: overwriting a range of a layer, and looking a range up through layers.
//!
//! Invariants: the entries of one layer never overlap; every entry and every hole carries the
//! version of the client write that made it; on one block a writer's higher sequence stands against
//! its lower one, whatever the order of their commits.

use hedgerow_env::{
    BlobName, ContainerId, ContainerIndex, FamilyId, LayerId, Sequence, VirtualDiskId, WriterId,
    mutants,
};
use hedgerow_protocol::{Digest, MapExtent, MapTarget, Pin, Version};

use super::apply::Apply;
use super::dedup::references::Owner;
use super::dedup::rows::{put_name, take_name};
use super::grains::Span;
use super::history::row::HistoryRow;
use super::history::{changes, retention};
use super::keys::{self, HoleKey};
use crate::fields::{Put, Take};
use crate::{StateError, View};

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
        match self.target {
            MapTarget::Hole => Put::new(0)
                .u32(self.blocks)
                .u64(self.version.writer.0)
                .u64(self.version.sequence.0)
                .done(),
            MapTarget::Data {
                blob,
                unit,
                unit_offset_blocks,
                digest,
            } => {
                let own =
                    blob.writer == self.version.writer && blob.sequence == self.version.sequence;
                let (tag, local) = match self.pinned_by {
                    Some(by) => (3, by),
                    None => (if own { 1 } else { 2 }, blob),
                };
                let mut put = Put::new(tag)
                    .u32(self.blocks)
                    .u64(self.version.writer.0)
                    .u64(self.version.sequence.0)
                    .u64(local.container.disk.0)
                    .u16(unit)
                    .u16(unit_offset_blocks)
                    .u128(digest.0);
                if tag >= 2 {
                    put = put.u64(local.writer.0).u64(local.sequence.0);
                }
                if tag == 3 {
                    put = put_name(put, blob);
                }
                put.done()
            }
        }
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
    // Most small overwrites replace one entry, and a point look-up costs a fraction of two scans.
    let first_key = at.key(first);
    if let Some(value) = view.get(&first_key)? {
        let entry = Entry::decode_value(at, first, &value)?;
        if first < end && entry.end() >= end && limit > 0 {
            return Ok(vec![entry]);
        }
    } else if let Some((key, value)) = view.last(&at.key(0), &first_key)? {
        let before = Entry::decode(at, &key, &value)?;
        if before.end() >= end.max(first.saturating_add(1)) {
            return Ok(vec![before]);
        }
        if before.end() > first {
            found.push(before);
        }
    }
    for (key, value) in view.scan(&first_key, &at.key(end), limit)? {
        found.push(Entry::decode(at, &key, &value)?);
    }
    Ok(found)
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

/// What an overwrite did.
#[derive(Debug, Default)]
pub(super) struct Overwritten {
    /// The parts of the new entry that stand in the map.
    pub(super) taken: Vec<Entry>,
    /// The parts of old entries that are gone.
    pub(super) released: Vec<Entry>,
}

/// Adds `entry`, whose range has no other.
pub(super) fn put_entry(
    apply: &mut Apply<'_>,
    container: ContainerId,
    at: LayerAt,
    entry: &Entry,
) -> Result<(), StateError> {
    apply.replace_known(&at.key(entry.first_block), Some(&entry.encode()), |_| {
        Ok(None)
    })?;
    if entry.target == MapTarget::Hole {
        apply.put(&hole_key(container, at, entry).encode(), &[])?;
    }
    Ok(())
}

/// Removes `entry`, which is in the map as it is given.
pub(super) fn delete_entry(
    apply: &mut Apply<'_>,
    container: ContainerId,
    at: LayerAt,
    entry: &Entry,
) -> Result<(), StateError> {
    apply.replace_known(&at.key(entry.first_block), None, |_| {
        Ok(Some(entry.encode()))
    })?;
    if entry.target == MapTarget::Hole {
        apply.delete(&hole_key(container, at, entry).encode())?;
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
    let mut unwritten = new.first_block;
    let mut pieces = Vec::new();
    let former = overlapping(apply.view(), at, new.first_block, new.end())?;
    changes::record(apply, container, at, new, &former)?;
    for old in former {
        let first = old.first_block.max(new.first_block);
        let end = old.end().min(new.end());
        let later =
            old.version.writer == new.version.writer && old.version.sequence > new.version.sequence;
        if later && !mutants::active(mutants::Mutant::LateCommitOverwrites) {
            if unwritten < first {
                pieces.push(new.part(unwritten, first));
            }
            unwritten = end;
            continue;
        }
        delete_entry(apply, container, at, &old)?;
        if old.first_block < first {
            put_entry(apply, container, at, &old.part(old.first_block, first))?;
        }
        if end < old.end() && !mutants::active(mutants::Mutant::OverwriteLosesTail) {
            put_entry(apply, container, at, &old.part(end, old.end()))?;
        }
        let overwriter = new.version.writer;
        if retention::keeps(apply, container.disk, &old, overwriter)? {
            let entry = old.part(first, end);
            let overwriter = retention::first_peer(apply, container, overwriter)?;
            HistoryRow { entry, overwriter }.put(apply, at)?;
        } else {
            let lost = mutants::active(mutants::Mutant::OverwriteLosesTail);
            let end = if lost { old.end() } else { end };
            done.released.push(old.part(first, end));
        }
    }
    if unwritten < new.end() {
        pieces.push(new.part(unwritten, new.end()));
    }
    let leaves_no_trace = new.target == MapTarget::Hole
        && mutants::active(mutants::Mutant::UnmapWithoutVersionedHole);
    for piece in pieces.iter().filter(|_| !leaves_no_trace) {
        put_entry(apply, container, at, piece)?;
    }
    done.taken = pieces;
    // In production, too: nothing else would ever tell that an older write took the place of a later
    // one, and it costs one look at entries that were just written.
    assert!(
        is_covered(apply.view(), at, new)?,
        "every block of {new:?} keeps its version or a later one of its writer"
    );
    Ok(done)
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

/// Whether each block of `new` has an entry of its version, or of a later one of the same writer.
fn is_covered(view: &dyn View, at: LayerAt, new: &Entry) -> Result<bool, StateError> {
    let mut next = new.first_block;
    for entry in overlapping(view, at, new.first_block, new.end())? {
        let later = entry.version.writer == new.version.writer
            && entry.version.sequence >= new.version.sequence;
        if !later || entry.first_block > next {
            return Ok(false);
        }
        next = entry.end();
    }
    Ok(next >= new.end())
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
            }
        }
    }
    Ok(())
}
