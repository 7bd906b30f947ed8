//! The index of a pool's blobs: name to location, with the owner's header.
//!
//! This file has its memtable, [`Index`]: blobs in the journal, in segments that no run lists yet, and
//! damaged ones. All others are in runs on disk; [`DiskIndex`] puts the two together.
//!
//! Invariants: a location changes only if it is still the one that the mover read; every blob that
//! is in the journal alone is listed, in journal order, for the flush; a live extent entry that the
//! memtable has taken from a run, or has given up, is hidden.
//! Does not: touch the journal or the extents: each call says what became garbage.

mod background;
mod budget;
pub(crate) mod cache;
mod check;
mod disk_index;
mod format;
mod lookup;
mod rewrite;
mod run;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hedgerow_env::BlobName;
use hedgerow_env::mutants::{Mutant, active};

pub(crate) use self::budget::Budget;
use self::budget::{DELETION_BYTES, ENTRY_OVERHEAD_BYTES};
pub(crate) use self::disk_index::DiskIndex;
pub(crate) use self::lookup::{LAST_NAME, successor};
pub(crate) use self::rewrite::TEMPORARY_SUFFIX;
use crate::codec::wide;
use crate::extent::{Meta, Place};
use crate::journal::Position;

/// Where a blob's bytes are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Location {
    /// In the journal, at the blob's origin.
    Journal,
    /// In the extent store.
    Extent(Place),
    /// The only copy here was found damaged; the owner puts it again. The damaged extent entry
    /// stays until then, so that a restart finds the damage again, and so does a second look.
    Lost(Option<Place>),
}

impl Location {
    /// Its extent entry, sound or not.
    pub(crate) fn place(self) -> Option<Place> {
        match self {
            Self::Extent(place) | Self::Lost(Some(place)) => Some(place),
            Self::Journal | Self::Lost(None) => None,
        }
    }
}

/// A blob.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) meta: Arc<Meta>,
    pub(crate) location: Location,
}

/// Bytes that nothing refers to any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Garbage {
    /// Release the journal record.
    Journal(Position),
    /// Kill the extent entry.
    Extent(Place),
}

/// The memtable. Calls that name a blob are made within [`DiskIndex::with`], unless it is in the journal.
#[derive(Debug, Default)]
pub(crate) struct Index {
    blobs: BTreeMap<BlobName, Entry>,
    unflushed: BTreeMap<Position, BlobName>,
    unflushed_bytes: u64,
    /// The part of that which write logs have.
    unflushed_log_bytes: u64,
    /// The dead grains of unflushed blobs, and their bytes, by origin.
    unflushed_trims: BTreeMap<Position, (Vec<bool>, u64)>,
    unflushed_dead_bytes: u64,
    live_bytes: u64,
    /// Heap bytes of `blobs`, and of the unflushed ones among them.
    memory_bytes: u64,
    unflushed_memory_bytes: u64,
    /// Extent entries that are not dead yet, and whose records in runs no longer count.
    hidden: BTreeSet<Place>,
    /// The blobs that only runs have. Their payload is an estimate for a while after an open.
    blobs_on_disk: i64,
    bytes_on_disk: i64,
    /// Their origins, kept only where an [`Incarnation`](crate::Incarnation) is judged.
    audited: Option<BTreeMap<BlobName, Position>>,
}

fn memory_of(meta: &Meta) -> u64 {
    ENTRY_OVERHEAD_BYTES + wide(meta.encoded_bytes())
}

fn is_of_log(name: &BlobName) -> bool {
    name.container.index == hedgerow_protocol::LOG_INDEX
}

fn log_bytes(meta: &Meta) -> u64 {
    u64::from(meta.payload_bytes) * u64::from(is_of_log(&meta.name))
}

fn garbage_of(entry: &Entry) -> Option<Garbage> {
    match entry.location {
        Location::Journal => Some(Garbage::Journal(entry.meta.origin)),
        Location::Extent(place) => Some(Garbage::Extent(place)),
        Location::Lost(place) => place.map(Garbage::Extent),
    }
}

/// Finding an extent entry damaged does not move it, nor does finding it sound again.
fn is_same_place(from: Location, to: Location) -> bool {
    matches!(
        (from, to),
        (Location::Extent(old), Location::Lost(Some(kept)))
        | (Location::Lost(Some(old)), Location::Extent(kept)) if old == kept
    )
}

impl Index {
    /// Enters a blob, in place of an older copy of the name.
    pub(crate) fn insert(&mut self, meta: Arc<Meta>, location: Location) -> Option<Garbage> {
        let garbage = self.remove(meta.name);
        self.live_bytes += u64::from(meta.payload_bytes);
        self.memory_bytes += memory_of(&meta);
        if location == Location::Journal {
            self.unflushed_memory_bytes += memory_of(&meta);
            self.unflushed.insert(meta.origin, meta.name);
            self.unflushed_bytes += u64::from(meta.payload_bytes);
            self.unflushed_log_bytes += log_bytes(&meta);
        }
        self.blobs.insert(meta.name, Entry { meta, location });
        garbage
    }

    /// Removes a blob.
    pub(crate) fn remove(&mut self, name: BlobName) -> Option<Garbage> {
        let garbage = garbage_of(&self.take(name)?);
        self.hide_garbage(garbage)
    }

    fn take(&mut self, name: BlobName) -> Option<Entry> {
        let entry = self.blobs.remove(&name)?;
        self.live_bytes -= u64::from(entry.meta.payload_bytes);
        self.memory_bytes -= memory_of(&entry.meta);
        self.no_longer_unflushed(&entry.meta);
        Some(entry)
    }

    fn no_longer_unflushed(&mut self, meta: &Meta) {
        if self.unflushed.remove(&meta.origin).is_some() {
            self.unflushed_bytes -= u64::from(meta.payload_bytes);
            self.unflushed_log_bytes -= log_bytes(meta);
            self.unflushed_memory_bytes -= memory_of(meta);
            let trims = self.unflushed_trims.remove(&meta.origin);
            self.unflushed_dead_bytes -= trims.map_or(0, |(_, bytes)| bytes);
        }
    }

    /// Marks the grains of an unflushed blob that are flagged in `dead`. They have these `sizes`.
    pub(crate) fn trim_unflushed(&mut self, origin: Position, sizes: &[u32], dead: &[bool]) {
        let (marks, bytes) = self.unflushed_trims.entry(origin).or_default();
        marks.resize(sizes.len(), false);
        for ((mark, size), is_dead) in marks.iter_mut().zip(sizes).zip(dead) {
            if *is_dead && !std::mem::replace(mark, true) {
                *bytes += u64::from(*size);
                self.unflushed_dead_bytes += u64::from(*size);
            }
        }
    }

    /// Which of the `count` grains of an unflushed blob are dead.
    pub(crate) fn unflushed_trims(&self, origin: Position, count: usize) -> Vec<bool> {
        let marks = self.unflushed_trims.get(&origin);
        marks.map_or_else(|| vec![false; count], |(marks, _)| marks.clone())
    }

    pub(crate) fn unflushed_dead_bytes(&self) -> u64 {
        self.unflushed_dead_bytes
    }

    /// The blob has moved to an extent entry that lacks some of its grains.
    pub(crate) fn set_meta(&mut self, meta: Arc<Meta>) {
        let entry = self.blobs.get_mut(&meta.name).expect("it has just moved");
        self.live_bytes += u64::from(meta.payload_bytes);
        self.memory_bytes += memory_of(&meta);
        let old = std::mem::replace(&mut entry.meta, meta);
        self.live_bytes -= u64::from(old.payload_bytes);
        self.memory_bytes -= memory_of(&old);
    }

    /// An extent entry is garbage some time before it is dead, and no run may serve it meanwhile.
    pub(crate) fn hide_garbage(&mut self, garbage: Option<Garbage>) -> Option<Garbage> {
        if let Some(Garbage::Extent(place)) = garbage {
            self.hidden.insert(place);
        }
        garbage
    }

    /// Stops counting a run's record as a blob.
    fn hide(&mut self, entry: &Entry) -> Place {
        let place = entry.location.place().expect("runs list extent entries");
        self.hidden.insert(place);
        self.count_on_disk(-1, -i64::from(place.payload_bytes));
        place
    }

    fn is_hidden(&self, place: Place) -> bool {
        self.hidden.contains(&place)
    }

    /// Forgets the hidden entries that have died.
    pub(crate) fn forget_dead(&mut self, is_live: impl Fn(Place) -> bool) {
        self.hidden.retain(|place| is_live(*place));
    }

    /// Takes a blob from its run.
    fn fetch(&mut self, entry: Entry) {
        self.hide(&entry);
        if let Some(audited) = &mut self.audited {
            audited.remove(&entry.meta.name);
        }
        self.insert(entry.meta, entry.location);
    }

    /// Leaves a fetched blob to its run again, unless it was changed.
    fn evict(&mut self, name: BlobName) {
        let location = self.blobs.get(&name).map(|entry| entry.location);
        if let Some(Location::Extent(place)) = location
            && self.hidden.remove(&place)
            && let Some(entry) = self.take(name)
        {
            self.count_on_disk(1, i64::from(place.payload_bytes));
            if let Some(audited) = &mut self.audited {
                audited.insert(name, entry.meta.origin);
            }
        }
    }

    /// A run now lists these segments. Their damaged blobs stay, as if fetched.
    fn evict_segments(&mut self, is_listed: impl Fn(u64) -> bool) {
        let placed = self.blobs.iter();
        let placed = placed.filter_map(|(name, entry)| Some((*name, entry.location.place()?)));
        let listed: Vec<_> = placed.filter(|(_, at)| is_listed(at.segment)).collect();
        for (name, place) in listed {
            self.hidden.insert(place);
            self.evict(name);
        }
    }

    fn count_on_disk(&mut self, blobs: i64, payload_bytes: i64) {
        self.blobs_on_disk += blobs;
        self.bytes_on_disk += payload_bytes;
    }

    /// Moves the blob to `to` if it still has this origin and lies at `from`.
    ///
    /// Says what became garbage: the old location, or the new one when the blob changed meanwhile.
    pub(crate) fn relocate(
        &mut self,
        name: BlobName,
        origin: Position,
        from: Location,
        to: Location,
    ) -> Option<Garbage> {
        let current = self.blobs.get_mut(&name);
        let current = current.filter(|e| {
            let same = e.location == from && e.meta.origin == origin;
            same || active(Mutant::RelocateUnconditional)
        });
        let Some(entry) = current else {
            return match to {
                Location::Extent(place) => Some(Garbage::Extent(place)),
                Location::Journal | Location::Lost(_) => None,
            };
        };
        let garbage = garbage_of(entry).filter(|_| !is_same_place(from, to));
        entry.location = to;
        let meta = Arc::clone(&entry.meta);
        if from == Location::Journal {
            self.no_longer_unflushed(&meta);
        }
        self.hide_garbage(garbage)
    }

    pub(crate) fn get(&self, name: BlobName) -> Option<Entry> {
        self.blobs.get(&name).cloned()
    }

    pub(crate) fn contains(&self, name: BlobName) -> bool {
        self.blobs.contains_key(&name)
    }

    /// The oldest unflushed blobs, up to `bytes` of payload and `count` but at least one, before `limit`.
    pub(crate) fn oldest_unflushed(
        &self,
        (bytes, count): (u64, usize),
        limit: Position,
        with_logs: bool,
    ) -> Vec<Arc<Meta>> {
        let mut total = 0;
        let mut batch = Vec::new();
        for name in self
            .unflushed
            .range(..limit)
            .map(|(_, name)| name)
            .filter(|name| with_logs || !is_of_log(name))
            .take(count)
        {
            let meta = Arc::clone(&self.blobs[name].meta);
            total += u64::from(meta.payload_bytes);
            if total > bytes && !batch.is_empty() {
                break;
            }
            batch.push(meta);
        }
        batch
    }

    /// Whether a blob is only in the journal, at `origin`.
    pub(crate) fn is_unflushed(&self, origin: Position) -> bool {
        self.unflushed.contains_key(&origin)
    }

    pub(crate) fn unflushed_bytes(&self) -> u64 {
        self.unflushed_bytes
    }

    pub(crate) fn unflushed_log_bytes(&self) -> u64 {
        self.unflushed_log_bytes
    }

    pub(crate) fn unflushed_memory_bytes(&self) -> u64 {
        self.unflushed_memory_bytes
    }

    fn memory_bytes(&self) -> u64 {
        self.memory_bytes + wide(self.hidden.len()) * DELETION_BYTES
    }

    /// Payload of all blobs, in memory or not. It includes estimates, so it may be negative.
    pub(crate) fn live_bytes(&self) -> i64 {
        self.bytes_on_disk.saturating_add_unsigned(self.live_bytes)
    }

    /// All blobs, in memory or not.
    pub(crate) fn count(&self) -> u64 {
        wide(self.blobs.len()).saturating_add_signed(self.blobs_on_disk)
    }

    fn names(&self, from: BlobName, to: BlobName) -> impl Iterator<Item = BlobName> {
        self.blobs.range(from..=to).map(|(name, _)| *name)
    }

    /// Whether an audited index has the blob, in memory or not.
    pub(crate) fn audited_contains(&self, name: BlobName) -> Option<bool> {
        Some(self.audited.as_ref()?.contains_key(&name) || self.contains(name))
    }

    /// Every blob of an audited index, with its origin unless it is damaged.
    pub(crate) fn audit(&self) -> BTreeMap<BlobName, Option<Position>> {
        let on_disk = self.audited.iter().flatten();
        let on_disk = on_disk.map(|(name, origin)| (*name, Some(*origin)));
        let in_memory = self.blobs.iter().map(|(name, entry)| {
            let is_whole = !matches!(entry.location, Location::Lost(_));
            (*name, is_whole.then_some(entry.meta.origin))
        });
        on_disk.chain(in_memory).collect()
    }

    /// Names of blobs whose only copy was found damaged.
    pub(crate) fn lost(&self) -> Vec<BlobName> {
        let lost = self.blobs.iter();
        let lost = lost.filter(|(_, entry)| matches!(entry.location, Location::Lost(_)));
        lost.map(|(name, _)| *name).collect()
    }
}
