//! [`EarlyHedges`]: a second read soon after the first member has become unusually slow.
//!
//! Invariants: over time at most one read in [`READS_PER_HEDGE`] is hedged early. A read that loses to
//! its hedge is not timed, so a member's stalls do not raise its own delay while the budget lasts.
//! Does not: choose the second member.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::StoreId;

/// The resolution of timers, and several times a read from flash.
const DELAY_MIN: Duration = Duration::from_millis(1);
/// The delay is [`MARGIN`] times this percentile, so that a steady member is almost never hedged.
const PERCENTILE: u32 = 95;
const MARGIN: u32 = 2;
/// The budget.
const READS_PER_HEDGE: u32 = 20;
/// Hedges that can be saved up: a stall meets a client's whole queue at once.
const BURST: u32 = 64;
/// Fewer samples say little about a percentile.
const SAMPLES_MIN: u32 = 32;
/// At so many samples all counts are halved, so that old ones fade.
const SAMPLES_MAX: u32 = 512;
/// Two to each doubling from [`FIRST_BUCKET_US`] on; the last one ends above any member's time-out.
const BUCKETS: usize = 26;
const FIRST_BUCKET_US: u64 = 192;
/// Histograms of one disk: some 30 KiB.
const HISTOGRAMS_MAX: usize = 256;

/// Reads that take about equally long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SizeClass {
    Small,
    Medium,
    Large,
    /// From about 2 to the power of this many blobs.
    Batch(u32),
}

impl SizeClass {
    pub(crate) fn of(blocks: u32) -> Self {
        match blocks {
            0..=128 => Self::Small,
            129..=512 => Self::Medium,
            _ => Self::Large,
        }
    }

    pub(crate) fn of_batch(blobs: usize) -> Self {
        Self::Batch(blobs.ilog2())
    }
}

/// The recent latencies of one member for one size.
#[derive(Debug, Default)]
struct Histogram {
    counts: [u16; BUCKETS],
    samples: u32,
}

/// The longest latency in a bucket.
fn upper_bound(bucket: usize) -> Duration {
    let doubled = FIRST_BUCKET_US << (bucket / 2);
    Duration::from_micros(doubled + doubled / 2 * (bucket as u64 % 2))
}

impl Histogram {
    fn record(&mut self, latency: Duration) {
        if self.samples == SAMPLES_MAX {
            self.counts = self.counts.map(|count| count / 2);
            self.samples = self.counts.iter().copied().map(u32::from).sum();
        }
        let bucket = (0..BUCKETS).find(|bucket| latency <= upper_bound(*bucket));
        self.counts[bucket.unwrap_or(BUCKETS - 1)] += 1;
        self.samples += 1;
    }

    fn percentile(&self) -> Option<Duration> {
        let mut seen = 0;
        let bucket = self.counts.iter().position(|count| {
            seen += u32::from(*count);
            seen * 100 >= self.samples * PERCENTILE
        });
        let bucket = bucket.filter(|_| self.samples >= SAMPLES_MIN);
        bucket.map(upper_bound)
    }
}

/// The latencies of the members that one disk reads from, and its budget.
#[derive(Debug, Default)]
pub(crate) struct EarlyHedges {
    histograms: BTreeMap<(StoreId, SizeClass), Histogram>,
    /// In reads.
    credit: u32,
}

impl EarlyHedges {
    /// How long to wait for `store` alone; `None` while too little is known of it.
    pub(crate) fn delay(&self, store: StoreId, size: SizeClass) -> Option<Duration> {
        let usual = self.histograms.get(&(store, size))?.percentile()?;
        Some((usual * MARGIN).max(DELAY_MIN))
    }

    /// Pays for one hedge; false if the budget is used up.
    pub(crate) fn spend(&mut self) -> bool {
        let left = self.credit.checked_sub(READS_PER_HEDGE);
        self.credit = left.unwrap_or(self.credit);
        left.is_some()
    }

    /// `store` has served a read.
    pub(crate) fn record(&mut self, store: StoreId, size: SizeClass, latency: Duration) {
        self.credit = (self.credit + 1).min(BURST * READS_PER_HEDGE);
        let histograms = &mut self.histograms;
        if histograms.len() == HISTOGRAMS_MAX && !histograms.contains_key(&(store, size)) {
            let least_used = histograms.iter().min_by_key(|(_, one)| one.samples);
            let least_used = *least_used.expect("it is full").0;
            histograms.remove(&least_used);
        }
        histograms.entry((store, size)).or_default().record(latency);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(hedges: &mut EarlyHedges, store: u64, size: SizeClass, micros: u64, reads: u32) {
        for _ in 0..reads {
            hedges.record(StoreId(store), size, Duration::from_micros(micros));
        }
    }

    #[test]
    fn the_delay_follows_each_member_and_size_and_ignores_rare_stalls() {
        let mut hedges = EarlyHedges::default();
        record(&mut hedges, 1, SizeClass::Small, 100, 97);
        record(&mut hedges, 1, SizeClass::Small, 50_000, 3);
        record(&mut hedges, 1, SizeClass::Large, 2_000, 100);
        record(&mut hedges, 2, SizeClass::Small, 8_000, 100);
        record(&mut hedges, 3, SizeClass::Small, 100, 10);
        let delay_ms = |hedges: &EarlyHedges, store, size| {
            let delay = hedges.delay(StoreId(store), size);
            delay.map(|delay| delay.as_millis())
        };
        assert_eq!(delay_ms(&hedges, 1, SizeClass::Small), Some(1));
        assert_eq!(delay_ms(&hedges, 1, SizeClass::Large), Some(4));
        assert_eq!(delay_ms(&hedges, 2, SizeClass::Small), Some(18));
        assert_eq!(delay_ms(&hedges, 3, SizeClass::Small), None);
        record(&mut hedges, 2, SizeClass::Small, 100, 1000);
        assert_eq!(delay_ms(&hedges, 2, SizeClass::Small), Some(1));
    }

    #[test]
    fn hedges_keep_to_their_budget_and_histograms_to_their_number() {
        let mut hedges = EarlyHedges::default();
        let hedged = (0..1000).filter(|store| {
            record(&mut hedges, *store, SizeClass::Small, 100, 1);
            hedges.spend()
        });
        assert_eq!(hedged.count(), 50);
        assert_eq!(hedges.histograms.len(), HISTOGRAMS_MAX);
        record(&mut hedges, 1, SizeClass::Small, 100, 10_000);
        assert_eq!((0..1000).filter(|_| hedges.spend()).count(), 64);
    }
}
