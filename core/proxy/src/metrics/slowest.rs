//! [`Slowest`]: the slowest requests of one disk in the last minutes.
//!
//! Each minute keeps its own, so a very slow request hides no others once it has expired.

use std::collections::VecDeque;

use hedgerow_protocol::{RATE_HISTORY_SECONDS, SLOW_REQUESTS_MAX};

const PERIOD_SECONDS: u64 = 60;

struct Entry<T> {
    second: u64,
    latency_us: u64,
    request: T,
}

/// Requests by the period in which they ended, oldest period first and slowest request first.
pub(super) struct Slowest<T>(VecDeque<(u64, Vec<Entry<T>>)>);

impl<T> Default for Slowest<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> Slowest<T> {
    /// Keeps a request that ended in `second` if it is among the slowest of its period.
    pub(super) fn offer(&mut self, second: u64, latency_us: u64, request: impl FnOnce() -> T) {
        let period = second / PERIOD_SECONDS;
        if self.0.back().is_none_or(|(newest, _)| *newest < period) {
            self.expire(second);
            self.0.push_back((period, Vec::new()));
        }
        let (_, entries) = self.0.back_mut().expect("there is a period");
        let rank = entries.partition_point(|entry| entry.latency_us >= latency_us);
        if rank < SLOW_REQUESTS_MAX {
            entries.truncate(SLOW_REQUESTS_MAX - 1);
            let entry = Entry {
                second,
                latency_us,
                request: request(),
            };
            entries.insert(rank, entry);
        }
    }

    /// Frees the periods that are too old.
    pub(super) fn expire(&mut self, now: u64) {
        let oldest = now.saturating_sub(RATE_HISTORY_SECONDS.into()) / PERIOD_SECONDS;
        self.0.retain(|(period, _)| *period >= oldest);
    }

    /// The requests that are kept and recent, in no particular order.
    pub(super) fn recent(&self, now: u64) -> impl Iterator<Item = &T> {
        let oldest = now.saturating_sub(RATE_HISTORY_SECONDS.into());
        let entries = self.0.iter().flat_map(|(_, entries)| entries);
        let recent = entries.filter(move |entry| entry.second >= oldest);
        recent.map(|entry| &entry.request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_requests_show_once_slower_ones_have_expired() {
        let mut slowest = Slowest::default();
        for latency_us in 1000..1100 {
            slowest.offer(0, latency_us, || latency_us);
        }
        slowest.offer(0, 5, || {
            unreachable!("a quick request is not even described")
        });
        slowest.offer(100, 7, || 7);
        let recent = |now| slowest.recent(now).copied().collect::<Vec<u64>>();
        let expected: Vec<u64> = (1090..1100).rev().chain([7]).collect();
        assert_eq!(recent(300), expected);
        assert_eq!(recent(301), [7]);
        slowest.expire(420);
        assert!(slowest.0.is_empty());
    }
}
