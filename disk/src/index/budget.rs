//! [`Budget`]: how one pool divides its part of the node's memory for blob indexes.
//!
//! In sixteenths: 3 for blobs in the journal, 1 for deletions, 1 for finished segments that no run
//! lists yet, 3 for the open segments, 4 for caches and dead maps, and 4 for the footers being read.
//!
//! Does not: measure anything; the memtable and the caches count their own bytes.

use hedgerow_env::{MemoryShare, Tuning};

use crate::codec::narrow;

/// Heap bytes of a memtable entry beyond its encoded form: B-tree slots, `Arc`, allocator headers.
pub(crate) const ENTRY_OVERHEAD_BYTES: u64 = 320;
/// Heap bytes of a deletion until the dead map has it: tombstone, hidden place, journal record.
pub(crate) const DELETION_BYTES: u64 = 256;
/// A small blob in the open segment: its memtable entry, and its part of the footer to come.
const OPEN_ENTRY_BYTES: u64 = 700;
/// With less, segments and runs would be too small to be of use.
const BYTES_MIN: u64 = 1 << 20;
/// Bounds the footers that a start reads, however much memory there is.
const PENDING_BYTES_MAX: u64 = 8 << 20;
/// One read from the device.
const PAGE_BYTES: usize = 4096;
/// With `index_entries` set, small stores get deep trees and a cache that misses.
const SMALL_PAGE_BYTES: usize = 1024;
const SMALL_CACHE_BYTES: u64 = 32 << 10;

/// The limits of one pool's index.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    bytes: u64,
    entries: Option<u64>,
}

impl Budget {
    /// `tuning` has the part of the memory that the node gives this pool.
    pub(crate) fn new(tuning: &Tuning) -> Self {
        Self {
            bytes: tuning.share(MemoryShare::Index).max(BYTES_MIN),
            entries: tuning.index_entries.map(|count| u64::from(count.max(1))),
        }
    }

    /// The smaller of two budgets of one pool.
    pub(crate) fn min(self, other: Self) -> Self {
        let bytes = self.bytes.min(other.bytes);
        Self { bytes, ..self }
    }

    fn sixteenths(self, count: u64) -> u64 {
        self.bytes / 16 * count
    }

    /// Puts are refused while unflushed blobs take this much; the flush begins at a third of it.
    pub(crate) fn unflushed_bytes(self) -> u64 {
        self.sixteenths(3)
    }

    /// The entries that flush and compaction move between two looks at the memtable.
    pub(crate) fn batch_entries(self) -> usize {
        narrow(self.sixteenths(1) / OPEN_ENTRY_BYTES / 2)
    }

    /// Deletions are refused while so many wait for the dead maps; a round begins at a third of it.
    pub(crate) fn deletions(self) -> usize {
        narrow(self.sixteenths(1) / DELETION_BYTES)
    }

    /// The open segments have at most this many entries together.
    pub(crate) fn segment_entries(self) -> usize {
        let fitting = self.sixteenths(3) / OPEN_ENTRY_BYTES;
        narrow(self.entries.map_or(fitting, |count| fitting.min(4 * count)))
    }

    /// Whether finished segments with so many entries, which take `bytes` of memory, are worth a run.
    pub(crate) fn is_run_due(self, entries: u64, bytes: u64) -> bool {
        bytes >= self.sixteenths(1).min(PENDING_BYTES_MAX)
            || self.entries.is_some_and(|count| entries >= count)
    }

    pub(crate) fn page_bytes(self) -> usize {
        self.entries.map_or(PAGE_BYTES, |_| SMALL_PAGE_BYTES)
    }

    /// The page cache gets what the table of segments leaves, but enough for the trees' upper pages.
    pub(crate) fn cache_bytes(self, table_bytes: u64) -> u64 {
        let left = self.sixteenths(3).saturating_sub(table_bytes);
        let left = left.max(self.sixteenths(1) / 2);
        self.entries.map_or(left, |_| SMALL_CACHE_BYTES)
    }

    /// For each of the two caches of look-up results.
    pub(crate) fn results_bytes(self) -> u64 {
        self.entries
            .map_or(self.sixteenths(1) / 2, |_| SMALL_CACHE_BYTES / 4)
    }
}
