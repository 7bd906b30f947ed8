//! [`StoreConfig`]: the sizes of a pool, and when it flushes.

use std::time::Duration;

use hedgerow_env::{MemoryShare, Tuning};

use crate::codec::{narrow, wide};
use crate::extent::ExtentConfig;
use crate::journal::JournalConfig;
use crate::superblock::JournalGeometry;

/// A small pool has smaller extent segments, so that the cleaner has about so many to choose from, and its
/// reserve of three is in proportion.
const SEGMENTS_MIN: u64 = 256;
/// They still hold a batch of direct writes.
const SEGMENT_BYTES_MIN: u64 = 8 << 20;

/// Payload that flush and compaction copy and sync at once, where memory allows.
const COPY_BATCH_BYTES_MAX: u64 = 4 << 20;
/// Memory never limits the journal's queue to less. Writers are told of room at half of it, which has
/// to fit their largest blob; a queued payload is the writer's own buffer, and counts in its budget.
const QUEUE_BYTES_MIN: usize = 3 << 20;

/// Payload that flush and compaction copy at once: a quarter of the pool's share, and as much again in
/// aligned buffers.
pub(crate) fn copy_batch_bytes(tuning: &Tuning) -> u64 {
    COPY_BATCH_BYTES_MAX.min(tuning.share(MemoryShare::Journal) / 4)
}

/// How a pool is set up. Identity and journal sizes count only when the pool is blank.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreConfig {
    /// The node; drawn when none is given and the pool is blank.
    pub node: Option<hedgerow_env::NodeId>,
    /// The pool's number in the node.
    pub pool: u16,
    /// Whether Raft logs live here.
    pub is_system: bool,
    /// The most that the pool may take of the disk; none for all that is free at open.
    pub capacity_bytes: Option<u64>,
    /// The journal.
    pub journal: JournalConfig,
    /// The extent store.
    pub extent: ExtentConfig,
    /// The flush begins when this many bytes of blobs are in the journal alone.
    pub flush_bytes: u64,
    /// ... or when some have been there this long.
    pub flush_interval: Duration,
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            node: None,
            pool: 0,
            is_system: true,
            capacity_bytes: None,
            journal: JournalConfig::default(),
            extent: ExtentConfig::default(),
            // A quarter of the journal's room for data: flushes are long and sequential, and short
            // lived blobs are often deleted before they are ever copied.
            flush_bytes: 192 << 20,
            flush_interval: Duration::from_secs(10),
        }
    }
}

impl StoreConfig {
    /// Keeps the journal's records in memory within half of the pool's share. Queued records count in
    /// the cache, and control records may fill the queue twice.
    pub(crate) fn limit_memory(&mut self, tuning: &Tuning) {
        let half = narrow(tuning.share(MemoryShare::Journal) / 2);
        let journal = &mut self.journal;
        journal.memory_bytes = journal.memory_bytes.min(half);
        journal.queue_bytes = journal.queue_bytes.min((half / 2).max(QUEUE_BYTES_MIN));
        if journal.is_direct(tuning) {
            // The flush would read from the device what the cache has dropped.
            let cached = wide(journal.memory_bytes / 2).max(COPY_BATCH_BYTES_MAX);
            self.flush_bytes = self.flush_bytes.min(cached);
        }
    }

    /// Takes the journal's sizes from the pool, and fits the extent segments to its capacity.
    pub(crate) fn fit(&mut self, journal: JournalGeometry) {
        self.journal.segment_bytes = journal.segment_bytes;
        self.journal.alignment = journal.alignment;
        let share = self.capacity_bytes.unwrap_or(u64::MAX) / SEGMENTS_MIN;
        let fitting = 1 << share.max(SEGMENT_BYTES_MIN).ilog2();
        self.extent.segment_bytes = self.extent.segment_bytes.min(fitting);
    }

    /// Small files and an eager flush, for tests and simulation.
    #[must_use]
    pub fn small() -> Self {
        Self {
            journal: JournalConfig::small(),
            extent: ExtentConfig::small(),
            flush_bytes: 256 << 10,
            flush_interval: Duration::from_secs(1),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn little_memory_shrinks_the_journals_cache_and_queue_and_the_copy_batch() {
        for (memory_mib, expected_kib) in [
            (1024, [65_536, 32_768, 4096]),
            (128, [8192, 4096, 4096]),
            (32, [2048, 3072, 1024]),
        ] {
            let mut tuning = Tuning::default();
            tuning.memory_bytes = memory_mib << 20;
            let mut config = StoreConfig::default();
            config.limit_memory(&tuning);
            let batch = narrow(copy_batch_bytes(&tuning));
            let bytes = [
                config.journal.memory_bytes,
                config.journal.queue_bytes,
                batch,
            ];
            assert_eq!(bytes.map(|bytes| bytes >> 10), expected_kib);
        }
    }
}
