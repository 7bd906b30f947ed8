//! What the simulator drives to extremes of the work that no client waits for: how eagerly it is done, and done again.
//!
//! Invariant: the usual figures are those of [`StoreScale::Simulation`](crate::StoreScale::Simulation).

use std::time::Duration;

use hedgerow_disk::StoreConfig;
use hedgerow_hblock::{FeedConfig, HBlockConfig};
use hedgerow_pages::raft::RaftTiming;

use crate::config::knobs::knobs;

knobs! { pub struct BackgroundKnobs:
    /// Milliseconds between two questions of a sweep over names.
    sweep_pause_ms: u64 = [1, 100, 400];
    /// Milliseconds from the start to the first scrub.
    scrub_delay_ms: u64 = [0, 5_000, 20_000];
    /// Rate of each store's scrub. The least reads in a few seconds what a simulated disk holds.
    scrub_bytes_per_second: u64 = [1 << 20, 4 << 20, 1 << 30];
    /// Milliseconds between two pulls of a feed that has news.
    active_pause_ms: u64 = [20, 200, 1_000];
    /// Milliseconds between two pulls that are asked for at once.
    soon_pause_ms: u64 = [2, 50, 500];
    /// Milliseconds of the first pause after a fetch or confirmation that failed.
    retry_first_ms: u64 = [10, 100, 500];
    /// Milliseconds after which a store's position in a feed is made durable again.
    persist_ms: u64 = [50, 1_000, 5_000];
    /// Milliseconds after which a leader sends entries again.
    append_ms: u64 = [250, 500, 1_500];
    /// Percent of a segment that is dead when it is compacted while space is short.
    dead_percent_when_full: u64 = [1, 5, 50];
    /// Pages of 4 KiB that the journal frees at a time: a segment. A blob must fit half of one;
    /// the greatest holds a blob of 1 MiB.
    journal_segment_pages: u64 = [128, 128, 640];
    /// Segments of the journal that blobs leave free.
    journal_reserve_segments: u64 = [3, 4, 5];
}

impl BackgroundKnobs {
    /// Whether nodes can run with these figures.
    ///
    /// # Errors
    /// What is wrong, and what is allowed.
    pub fn check(&self) -> Result<(), String> {
        self.check_each()
    }

    pub(crate) fn store(&self, config: &mut StoreConfig) {
        config.extent.compact_dead_percent_when_full = self.dead_percent_when_full;
        config.journal.segment_bytes = self.journal_segment_pages << 12;
        config.journal.reserve_segments = self.journal_reserve_segments;
    }

    pub(crate) fn raft(&self, timing: RaftTiming) -> RaftTiming {
        RaftTiming {
            append: Duration::from_millis(self.append_ms),
            ..timing
        }
    }

    pub(crate) fn hblock(&self, config: HBlockConfig) -> HBlockConfig {
        HBlockConfig {
            sweep_pause: Duration::from_millis(self.sweep_pause_ms),
            scrub_delay: Duration::from_millis(self.scrub_delay_ms),
            scrub_bytes_per_second: self.scrub_bytes_per_second,
            feed: FeedConfig {
                active_pause: Duration::from_millis(self.active_pause_ms),
                soon_pause: Duration::from_millis(self.soon_pause_ms),
                retry_first: Duration::from_millis(self.retry_first_ms),
                persist_interval: Duration::from_millis(self.persist_ms),
                ..config.feed
            },
            ..config
        }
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
        BackgroundKnobs::USUAL.store(&mut store);
        assert_eq!(store, scale.store());
        assert_eq!(
            BackgroundKnobs::USUAL.hblock(scale.hblock()),
            scale.hblock()
        );
        let raft = scale.raft(GroupTiming::default());
        assert_eq!(BackgroundKnobs::USUAL.raft(raft.clone()), raft);
    }
}
