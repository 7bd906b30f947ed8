//! One segment of the extent store as kept in memory: how many entries it has, and which are dead.
//!
//! Invariants: ordinals count entries from 0 without gaps; the counts are exact, but the dead bytes of a
//! segment opened from a [`Summary`] are an estimate until its footer was read.
//! Does not: read or write; `extent::Extents` does.

use std::sync::Arc;

use hedgerow_env::{BlobName, File};

use super::format::{DeadMap, ENTRIES_MAX, Found, Place};
use super::trims::Trims;
use crate::codec::{narrow, wide, word};

/// The size of some entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Size {
    /// With headers and alignment.
    pub(crate) bytes: u64,
    pub(crate) payload_bytes: u64,
}

impl Size {
    pub(super) fn add(&mut self, place: Place) {
        self.bytes += u64::from(place.bytes);
        self.payload_bytes += u64::from(place.payload_bytes);
    }
}

/// What a run records of a finished segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) number: u64,
    pub(crate) file_bytes: u64,
    pub(crate) footer_checksum: u64,
    pub(crate) entries: u32,
    pub(crate) data: Size,
    pub(crate) dead: Size,
    /// The entries that the run leaves out.
    pub(crate) dead_bits: Vec<u8>,
}

impl Summary {
    pub(crate) fn is_live(&self, ordinal: u32) -> bool {
        ordinal < self.entries && !is_set(&self.dead_bits, ordinal)
    }
}

/// A segment.
#[derive(Default)]
pub(super) struct Segment {
    /// Its file until it is finished, which keeps that from being evicted with unsynced writes.
    pub(super) writer: Option<Arc<dyn File>>,
    /// Held by open reads: a pinned segment's file is not removed.
    pub(super) pin: Arc<()>,
    pub(super) entries: usize,
    /// By ordinal, until a run lists them.
    pub(super) names: Option<Vec<BlobName>>,
    /// Entries that the footer flags as bad. Runs have no such flag.
    pub(super) bad: Vec<u32>,
    dead_bits: Vec<u8>,
    pub(super) dead_entries: usize,
    pub(super) dead: Size,
    /// Entries died between its summary and the open, so `dead` is an estimate.
    pub(super) is_estimated: bool,
    pub(super) data: Size,
    /// Bytes that the file takes.
    pub(super) file_bytes: u64,
    /// The same of its page file, if it has one.
    pub(super) page_bytes: u64,
    pub(super) footer_checksum: u64,
    /// Its footer was found damaged while the pool was open.
    pub(super) is_unsound: bool,
    /// The sequence number of the newest dead map on disk.
    pub(super) dead_sequence: u64,
    /// The dead map changed since it was written.
    pub(super) dead_dirty: bool,
    /// Dead grains of live entries.
    pub(super) trims: Trims,
    /// Of those that died since the dead map was written.
    pub(super) unwritten_trim_bytes: u64,
}

impl Segment {
    pub(super) fn new(writer: Option<Arc<dyn File>>, file_bytes: u64) -> Self {
        Self {
            writer,
            names: Some(Vec::new()),
            file_bytes,
            ..Self::default()
        }
    }

    /// The segment with this dead map; `None` if an entry that the run leaves out is live in it.
    pub(super) fn from_summary(summary: Summary, map: DeadMap) -> Option<Self> {
        let (sequence, bits) = (map.sequence, map.bits);
        let byte = |at: usize| bits.get(at).copied().unwrap_or_default();
        let mut recorded = summary.dead_bits.iter().enumerate();
        let entries = narrow(u64::from(summary.entries));
        let is_beyond = |ordinal| is_set(&bits, word(ordinal));
        if recorded.any(|(at, then)| then & !byte(at) != 0)
            || (entries..bits.len() * 8).any(is_beyond)
        {
            return None;
        }
        let (dead_then, dead_entries) = (count(&summary.dead_bits), count(&bits));
        // Those that died since are taken to be of average size.
        let estimate = |all: u64, dead: u64| {
            let live_then = wide(entries - dead_then).max(1);
            dead + all.saturating_sub(dead) * wide(dead_entries - dead_then) / live_then
        };
        Some(Self {
            entries,
            dead_bits: bits,
            dead_entries,
            dead: Size {
                bytes: estimate(summary.data.bytes, summary.dead.bytes),
                payload_bytes: estimate(summary.data.payload_bytes, summary.dead.payload_bytes),
            },
            is_estimated: dead_entries > dead_then,
            data: summary.data,
            file_bytes: summary.file_bytes,
            footer_checksum: summary.footer_checksum,
            dead_sequence: sequence,
            trims: map.trims,
            ..Self::default()
        })
    }

    pub(super) fn summary(&self, number: u64) -> Summary {
        Summary {
            number,
            file_bytes: self.file_bytes,
            footer_checksum: self.footer_checksum,
            entries: word(self.entries),
            data: self.data,
            dead: self.dead,
            dead_bits: self.dead_bits.clone(),
        }
    }

    /// Adds the entry at `place`. Ordinals that it skips are of lost entries, and count as dead.
    pub(super) fn push(&mut self, name: BlobName, place: Place) {
        let ordinal = narrow(u64::from(place.ordinal));
        assert!(
            (self.entries..ENTRIES_MAX).contains(&ordinal),
            "ordinals ascend, and the caller rolls to a new segment in time"
        );
        let lost = word(self.entries)..place.ordinal;
        self.entries = ordinal + 1;
        for ordinal in lost {
            self.set_dead(ordinal);
        }
        let names = self.names.as_mut().expect("no run lists an open segment");
        names.resize(ordinal, BlobName::default());
        names.push(name);
        self.data.add(place);
    }

    pub(super) fn is_dead(&self, ordinal: u32) -> bool {
        is_set(&self.dead_bits, ordinal)
    }

    pub(super) fn is_live(&self, ordinal: u32) -> bool {
        ordinal < word(self.entries) && !self.is_dead(ordinal)
    }

    /// Marks an entry dead; harmless when it is already.
    pub(super) fn kill(&mut self, place: Place) {
        if self.is_live(place.ordinal) {
            self.set_dead(place.ordinal);
            self.dead.add(place);
        }
    }

    fn set_dead(&mut self, ordinal: u32) {
        let (byte, bit) = locate(ordinal);
        if self.dead_bits.len() <= byte {
            self.dead_bits.resize(byte + 1, 0);
        }
        self.dead_bits[byte] |= bit;
        self.dead_entries += 1;
        self.dead_dirty = true;
    }

    /// Applies the map found on disk to the entries `found`.
    pub(super) fn apply_dead(&mut self, map: DeadMap, found: &[Found]) {
        for entry in found
            .iter()
            .filter(|it| is_set(&map.bits, it.place.ordinal))
        {
            self.kill(entry.place);
        }
        (self.dead_sequence, self.trims) = (map.sequence, map.trims);
        self.dead_dirty = false;
    }

    /// The next version of the dead map, which the caller writes.
    pub(super) fn next_dead_map(&mut self) -> DeadMap {
        (self.dead_dirty, self.unwritten_trim_bytes) = (false, 0);
        self.dead_sequence += 1;
        DeadMap {
            sequence: self.dead_sequence,
            bits: self.dead_bits.clone(),
            trims: self.trims.clone(),
        }
    }

    /// The dead map as it is in the file, unless it has changed since.
    pub(super) fn written_dead_map(&self) -> Option<DeadMap> {
        (!self.dead_dirty).then(|| DeadMap {
            sequence: self.dead_sequence,
            bits: self.dead_bits.clone(),
            trims: self.trims.clone(),
        })
    }

    /// Of its live entries. An estimate may be negative.
    pub(super) fn live_payload_bytes(&self) -> i64 {
        (self.data.payload_bytes.cast_signed()) - self.dead.payload_bytes.cast_signed()
    }

    /// Of the pages that none of its entries has.
    fn unused_bytes(&self) -> u64 {
        self.page_bytes.saturating_sub(self.data.payload_bytes)
    }

    /// Of its entries and its unused pages.
    pub(super) fn size_bytes(&self) -> u64 {
        self.data.bytes + self.unused_bytes()
    }

    /// Of dead entries, dead grains and unused pages.
    pub(super) fn dead_bytes(&self) -> u64 {
        (self.dead.bytes + u64::from(self.trims.bytes)).min(self.data.bytes) + self.unused_bytes()
    }

    /// Whether the footer is written, so that nothing more is appended.
    pub(super) fn is_finished(&self) -> bool {
        self.writer.is_none()
    }

    pub(super) fn can_be_indexed(&self) -> bool {
        self.is_finished() && !self.is_unsound && self.bad.iter().all(|bad| self.is_dead(*bad))
    }

    /// The file of a segment that is not finished.
    pub(super) fn writer(&self) -> Arc<dyn File> {
        let writer = self.writer.as_ref();
        Arc::clone(writer.expect("nothing is appended to a finished segment"))
    }

    pub(super) fn is_all_dead(&self) -> bool {
        self.dead_entries == self.entries
    }

    pub(super) fn is_pinned(&self) -> bool {
        Arc::strong_count(&self.pin) > 1
    }

    /// Ordinals and names of the entries still alive, if the names are in memory.
    pub(super) fn live_entries(&self) -> Option<Vec<(u32, BlobName)>> {
        let all = (0..).zip(self.names.as_ref()?.iter().copied());
        Some(all.filter(|(ordinal, _)| !self.is_dead(*ordinal)).collect())
    }

    /// What it takes in memory, in a B-tree that is half full.
    pub(super) fn bytes(&self) -> usize {
        let names = self.names.as_ref().map_or(0, Vec::capacity);
        let bits = self.dead_bits.capacity() + self.trims.bits.capacity();
        2 * size_of::<Self>() + bits + names * size_of::<BlobName>()
    }
}

fn locate(ordinal: u32) -> (usize, u8) {
    (narrow(u64::from(ordinal / 8)), 1 << (ordinal % 8))
}

fn is_set(bits: &[u8], ordinal: u32) -> bool {
    let (byte, bit) = locate(ordinal);
    bits.get(byte).is_some_and(|bits| bits & bit != 0)
}

fn count(bits: &[u8]) -> usize {
    let ones = bits.iter().map(|byte| u64::from(byte.count_ones()));
    narrow(ones.sum())
}
