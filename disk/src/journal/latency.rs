//! How long the device takes to make a frame durable, for finding slow stores.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::Instant;

/// A measurement this old says nothing of the device any more.
const SAMPLE_LIFE: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct SyncLatency {
    /// When each frame in flight was issued, by sequence number.
    in_flight: BTreeMap<u64, Instant>,
    /// The moving average, and when it was last updated.
    smoothed: Option<(Duration, Instant)>,
}

impl SyncLatency {
    pub(super) fn issued(&mut self, sequence: u64, now: Instant) {
        self.in_flight.insert(sequence, now);
    }

    pub(super) fn synced(&mut self, sequence: u64, now: Instant) {
        let Some(issued) = self.in_flight.remove(&sequence) else {
            return;
        };
        let sample = now.since(issued);
        let before = self.smoothed.map(|(average, at)| (average, now.since(at)));
        let average = match before {
            // Rare samples count in full, or one stall of an idle device would be reported for minutes.
            Some((average, age)) if age < Duration::from_secs(1) => (average * 7 + sample) / 8,
            _ => sample,
        };
        self.smoothed = Some((average, now));
    }

    /// The recent average, or the age of the oldest frame in flight if that is greater.
    pub(super) fn value(&self, now: Instant) -> Option<Duration> {
        let recent = self.smoothed.filter(|(_, at)| now.since(*at) < SAMPLE_LIFE);
        let oldest = self.in_flight.values().next();
        let waited = oldest.map(|issued| now.since(*issued));
        recent.map(|(average, _)| average).max(waited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_follows_recent_syncs_and_a_sync_that_hangs() {
        let at = |ms: u64| Instant::from_nanoseconds(ms * 1_000_000);
        let ms = |ms| Some(Duration::from_millis(ms));
        let mut latency = SyncLatency::default();
        assert_eq!(latency.value(at(0)), None);
        latency.issued(1, at(0));
        latency.synced(1, at(8));
        latency.issued(2, at(10));
        latency.synced(2, at(26));
        assert_eq!(latency.value(at(30)), ms(9));
        assert_eq!(latency.value(at(20_000)), None);
        latency.issued(3, at(20_000));
        assert_eq!(latency.value(at(80_000)), ms(60_000));
    }
}
