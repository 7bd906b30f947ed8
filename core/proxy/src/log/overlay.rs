//! [`Overlay`]: the newest logged bytes of each block, by container.
//!
//! A write is *pending* until a drain has committed it. It stays here until it is evicted, which is when
//! no replay can write it again.
//!
//! Invariants: a container's extents do not overlap; writes arrive in the order of their blobs; a
//! container has one drain at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::{ContainerIndex, Sequence};

use super::record::{BLOCK_BYTES, Write};

#[derive(Debug, Clone)]
struct Extent {
    blocks: Range<u32>,
    data: Bytes,
    /// Of its log blob.
    sequence: Sequence,
    /// See [`Write::is_lost`].
    is_lost: bool,
}

impl Extent {
    /// The part within `blocks`, unless that is empty.
    fn clip(&self, blocks: &Range<u32>) -> Option<Self> {
        let blocks = self.blocks.start.max(blocks.start)..self.blocks.end.min(blocks.end);
        let offset = |block: u32| (block - self.blocks.start) as usize * BLOCK_BYTES;
        (!blocks.is_empty()).then(|| Self {
            data: self.data.slice(offset(blocks.start)..offset(blocks.end)),
            sequence: self.sequence,
            is_lost: self.is_lost,
            blocks,
        })
    }

    fn write(&self, index: ContainerIndex) -> Write {
        Write {
            index,
            first_block: self.blocks.start,
            data: self.data.clone(),
            floor: Sequence::default(),
            is_lost: self.is_lost,
        }
    }
}

/// One container's part.
#[derive(Debug)]
struct Part {
    /// By first block.
    extents: BTreeMap<u32, Extent>,
    /// The writes up to these sequences have left the overlay, and are in the map.
    evicted: Sequence,
    committed: Sequence,
    /// No pending write is older. `None` if there is none.
    oldest_pending: Option<Sequence>,
    newest: Sequence,
    /// The newest sequence in the drain that is under way.
    draining: Option<Sequence>,
    /// Written since the last drain began.
    new_bytes: usize,
    bytes: usize,
}

impl Part {
    fn starting_at(sequence: Sequence) -> Self {
        let before = Sequence(sequence.0 - 1);
        Self {
            extents: BTreeMap::new(),
            evicted: before,
            committed: before,
            oldest_pending: None,
            newest: sequence,
            draining: None,
            new_bytes: 0,
            bytes: 0,
        }
    }

    /// Descending.
    fn overlapping(&self, blocks: &Range<u32>) -> impl Iterator<Item = &Extent> {
        let earlier = self.extents.range(..blocks.end).rev().map(|(_, it)| it);
        earlier.take_while(|extent| extent.blocks.end > blocks.start)
    }

    fn pending(&self) -> impl Iterator<Item = &Extent> {
        (self.extents.values()).filter(|extent| extent.sequence > self.committed)
    }
}

/// The overlay of one disk.
#[derive(Debug, Default)]
pub(super) struct Overlay {
    parts: BTreeMap<ContainerIndex, Part>,
    /// The containers with pending writes, by [`Part::oldest_pending`].
    by_age: BTreeSet<(Sequence, ContainerIndex)>,
    bytes: usize,
}

impl Overlay {
    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// The data of all its writes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    /// That of one container.
    pub(super) fn bytes_of(&self, index: ContainerIndex) -> u64 {
        (self.parts.get(&index)).map_or(0, |part| part.bytes as u64)
    }

    /// Enters a write of the log blob `sequence`. Returns how many bytes its container has got since its
    /// last drain began.
    pub(super) fn insert(&mut self, write: Write, sequence: Sequence) -> usize {
        let (index, blocks) = (write.index, write.blocks());
        let part = (self.parts.entry(index)).or_insert_with(|| Part::starting_at(sequence));
        assert!(sequence >= part.newest, "blobs enter in their order");
        let mut added_bytes = write.data.len();
        for old in Vec::from_iter(part.overlapping(&blocks).cloned()) {
            added_bytes -= old.clip(&blocks).map_or(0, |it| it.data.len());
            part.extents.remove(&old.blocks.start);
            // A copy, since a slice would keep the memory of the whole.
            let own = |it: Extent| Extent {
                data: Bytes::copy_from_slice(&it.data),
                ..it
            };
            let rest = [0..blocks.start, blocks.end..u32::MAX].map(|side| old.clip(&side).map(own));
            (part.extents).extend(rest.into_iter().flatten().map(|it| (it.blocks.start, it)));
        }
        (part.newest, part.new_bytes) = (sequence, part.new_bytes + write.data.len());
        (self.bytes, part.bytes) = (self.bytes + added_bytes, part.bytes + added_bytes);
        let (data, is_lost) = (write.data, write.is_lost);
        (part.extents).insert(
            blocks.start,
            Extent {
                blocks,
                data,
                sequence,
                is_lost,
            },
        );
        if part.oldest_pending.is_none() {
            part.oldest_pending = Some(sequence);
            self.by_age.insert((sequence, index));
        }
        part.new_bytes
    }

    /// What it has of `blocks`, ascending.
    pub(super) fn read(&self, index: ContainerIndex, blocks: &Range<u32>) -> Vec<Write> {
        let extents = self.parts.get(&index).into_iter();
        let extents = extents.flat_map(|part| part.overlapping(blocks));
        let mut writes =
            Vec::from_iter(extents.filter_map(|it| Some(it.clip(blocks)?.write(index))));
        writes.reverse();
        writes
    }

    /// The newest blob that has written to `blocks`.
    pub(super) fn newest_in(&self, index: ContainerIndex, blocks: &Range<u32>) -> Option<Sequence> {
        let extents = self.parts.get(&index)?.overlapping(blocks);
        extents.map(|extent| extent.sequence).max()
    }

    pub(super) fn has_pending(&self, index: ContainerIndex) -> bool {
        (self.parts.get(&index)).is_some_and(|part| part.oldest_pending.is_some())
    }

    /// Whether `write` would replace a pending write.
    pub(super) fn is_replaced_by(&self, write: &Write) -> bool {
        let newest = self.newest_in(write.index, &write.blocks());
        newest.is_some_and(|newest| !self.is_committed(write.index, newest))
    }

    /// Whether the map has the container's writes up to `sequence`.
    pub(super) fn is_committed(&self, index: ContainerIndex, sequence: Sequence) -> bool {
        (self.parts.get(&index)).is_none_or(|part| part.committed >= sequence)
    }

    /// Whether those writes have also left the overlay.
    pub(super) fn is_evicted(&self, index: ContainerIndex, sequence: Sequence) -> bool {
        (self.parts.get(&index)).is_none_or(|part| part.evicted >= sequence)
    }

    /// The containers with pending writes, each after the oldest blob that it needs; ascending.
    pub(super) fn pending(&self) -> impl Iterator<Item = (Sequence, ContainerIndex)> {
        self.by_age.iter().copied()
    }

    /// The pending writes of a container, ascending. `None` if it has none, or is being drained.
    pub(super) fn begin_drain(&mut self, index: ContainerIndex) -> Option<Vec<Write>> {
        let part = self.parts.get_mut(&index)?;
        part.oldest_pending.filter(|_| part.draining.is_none())?;
        (part.draining, part.new_bytes) = (Some(part.newest), 0);
        Some(part.pending().map(|extent| extent.write(index)).collect())
    }

    /// The drain's writes are committed. Returns the first and the last blob that they are from.
    pub(super) fn end_drain(&mut self, index: ContainerIndex) -> (Sequence, Sequence) {
        let part = (self.parts.get_mut(&index)).expect("a container stays while it is drained");
        part.committed = part.draining.take().expect("a drain ends once");
        let oldest = part.pending().map(|extent| extent.sequence).min();
        let first = std::mem::replace(&mut part.oldest_pending, oldest);
        let first = first.expect("a drain has pending writes");
        self.by_age.remove(&(first, index));
        self.by_age.extend(oldest.map(|oldest| (oldest, index)));
        (first, part.committed)
    }

    /// The containers that have writes here, pending or not; ascending.
    pub(super) fn containers(&self) -> impl Iterator<Item = ContainerIndex> {
        self.parts.keys().copied()
    }

    /// Drops the writes of all containers but `keeps`, which ascend. Those writes are committed.
    pub(super) fn retain(&mut self, keeps: &[ContainerIndex]) {
        let others = self.parts.iter();
        let others = others.filter(|(index, _)| keeps.binary_search(index).is_err());
        for (index, newest) in Vec::from_iter(others.map(|(index, part)| (*index, part.newest))) {
            self.evict(index, newest);
        }
    }

    /// Drops a container's writes up to `position`, which are committed.
    pub(super) fn evict(&mut self, index: ContainerIndex, position: Sequence) {
        let Some(part) = self.parts.get_mut(&index) else {
            return;
        };
        assert!(position <= part.committed, "only committed writes leave");
        part.evicted = part.evicted.max(position);
        let evicted = part.extents.extract_if(.., |_, it| it.sequence <= position);
        let bytes: usize = evicted.map(|(_, extent)| extent.data.len()).sum();
        (self.bytes, part.bytes) = (self.bytes - bytes, part.bytes - bytes);
        if part.extents.is_empty() {
            self.parts.remove(&index);
        }
    }
}
