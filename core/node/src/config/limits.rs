//! What the simulator drives to extremes besides times: sizes, counts and shares that bound what a node does at once.
//!
//! Invariant: the usual figures are those of [`StoreScale::Simulation`](crate::StoreScale::Simulation).

use std::time::Duration;

use hedgerow_disk::StoreConfig;
use hedgerow_hblock::HBlockConfig;
use hedgerow_pages::raft::RaftTiming;
use serde::{Deserialize, Serialize};

/// The figures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Bytes of which each frame of the journal is a multiple: 512, or 4,096 as on servers.
    pub frame_alignment: u32,
    /// A frame of the journal takes no further record once it has so many bytes.
    pub frame_bytes: usize,
    /// Frames in flight at once.
    pub frames: usize,
    /// Bytes that may wait for the journal.
    pub journal_queue_bytes: usize,
    /// Bytes of blobs in the journal alone at which they are flushed.
    pub flush_bytes: u64,
    /// Milliseconds after which they are in any case.
    pub flush_ms: u64,
    /// Bytes of an extent segment.
    pub extent_bytes: u64,
    /// Percent of a segment that is dead when it is compacted.
    pub dead_percent: u64,
    /// Bytes that Pages holds in advance for its states.
    pub state_reserve_bytes: u64,
    /// Entries in one message to a follower.
    pub append_entries: u64,
    /// Bytes of the newest entries that each Raft log keeps in memory.
    pub log_cache_bytes: usize,
    /// Bytes of pages that each state keeps in memory.
    pub state_cache_bytes: usize,
    /// Bytes of writes that are coordinated, and of blobs that are stored, at a time.
    pub write_bytes: u32,
    /// Bytes of blobs that are answered and still on their way to slower members.
    pub late_bytes: u32,
    /// Reads served at a time.
    pub reads: u32,
    /// Blobs fetched at a time.
    pub fetches: u32,
    /// Milliseconds after which a write without its quorum asks for a substitute.
    pub quorum_wait_ms: u64,
    /// Milliseconds from one scrub to the next.
    pub scrub_ms: u64,
}

impl Limits {
    /// As usual in the simulator.
    pub const USUAL: Self = Self {
        frame_alignment: 512,
        frame_bytes: 64 << 10,
        frames: 4,
        journal_queue_bytes: 1 << 20,
        flush_bytes: 256 << 10,
        flush_ms: 1_000,
        extent_bytes: 256 << 10,
        dead_percent: 50,
        state_reserve_bytes: 768 << 10,
        append_entries: 256,
        log_cache_bytes: 2 << 20,
        state_cache_bytes: 8 << 20,
        write_bytes: 64 << 20,
        late_bytes: 32 << 20,
        reads: 256,
        fetches: 4,
        quorum_wait_ms: 300,
        scrub_ms: 11_000,
    };

    /// Each figure is at its least, as usual, or at its most, as `choose` answers 0, 1 or 2.
    #[must_use]
    pub fn chosen(mut choose: impl FnMut() -> usize) -> Self {
        let usual = Self::USUAL;
        let mut of = |least: u64, usual: u64, most: u64| [least, usual, most][choose()];
        let bytes = |figure: u64| usize::try_from(figure).expect("a size within memory");
        let count = |figure: u64| u32::try_from(figure).expect("a small count");
        let wide = |figure: usize| u64::try_from(figure).expect("usize fits 64 bits");
        Self {
            frame_alignment: usual.frame_alignment,
            frame_bytes: bytes(of(1, wide(usual.frame_bytes), 256 << 10)),
            frames: bytes(of(1, wide(usual.frames), 16)),
            journal_queue_bytes: bytes(of(64 << 10, wide(usual.journal_queue_bytes), 8 << 20)),
            flush_bytes: of(64 << 10, usual.flush_bytes, 1 << 20),
            flush_ms: of(200, usual.flush_ms, 5_000),
            extent_bytes: of(64 << 10, usual.extent_bytes, 1 << 20),
            dead_percent: of(10, usual.dead_percent, 90),
            state_reserve_bytes: of(96 << 10, usual.state_reserve_bytes, 12 << 20),
            append_entries: of(1, usual.append_entries, usual.append_entries),
            log_cache_bytes: bytes(of(
                0,
                wide(usual.log_cache_bytes),
                wide(usual.log_cache_bytes),
            )),
            state_cache_bytes: bytes(of(64 << 10, wide(usual.state_cache_bytes), 16 << 20)),
            write_bytes: count(of(
                64 << 10,
                usual.write_bytes.into(),
                usual.write_bytes.into(),
            )),
            late_bytes: count(of(
                64 << 10,
                usual.late_bytes.into(),
                usual.late_bytes.into(),
            )),
            reads: count(of(1, usual.reads.into(), usual.reads.into())),
            fetches: count(of(1, usual.fetches.into(), 16)),
            quorum_wait_ms: of(50, usual.quorum_wait_ms, 1_500),
            scrub_ms: of(1_000, usual.scrub_ms, 45_000),
        }
    }

    pub(crate) fn store(&self, config: &mut StoreConfig) {
        config.journal.alignment = self.frame_alignment;
        config.journal.batch_bytes = self.frame_bytes;
        config.journal.writes_in_flight = self.frames;
        config.journal.queue_bytes = self.journal_queue_bytes;
        config.flush_bytes = self.flush_bytes;
        config.flush_interval = Duration::from_millis(self.flush_ms);
        config.extent.segment_bytes = self.extent_bytes;
        config.extent.compact_dead_percent = self.dead_percent;
    }

    pub(crate) fn raft(&self, timing: RaftTiming) -> RaftTiming {
        RaftTiming {
            append_entries_max: self.append_entries,
            log_cache_bytes: self.log_cache_bytes,
            state_cache_bytes: self.state_cache_bytes,
            ..timing
        }
    }

    pub(crate) fn hblock(&self, config: HBlockConfig) -> HBlockConfig {
        HBlockConfig {
            write_bytes: self.write_bytes,
            store_bytes: self.write_bytes,
            late_bytes: self.late_bytes,
            reads: self.reads,
            fetches: self.fetches,
            quorum_wait: Duration::from_millis(self.quorum_wait_ms),
            scrub_interval: Duration::from_millis(self.scrub_ms),
            ..config
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self::USUAL
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{GroupTiming, StoreScale};

    #[test]
    fn the_usual_figures_change_nothing() {
        let scale = StoreScale::Simulation;
        let mut store = scale.store();
        Limits::USUAL.store(&mut store);
        assert_eq!(store, scale.store());
        assert_eq!(Limits::USUAL.hblock(scale.hblock()), scale.hblock());
        assert_eq!(
            Limits::USUAL.state_reserve_bytes,
            scale.state_reserve_bytes()
        );
        let raft = scale.raft(GroupTiming::default());
        assert_eq!(Limits::USUAL.raft(raft.clone()), raft);
        assert_eq!(Limits::chosen(|| 1), Limits::USUAL);
    }
}
