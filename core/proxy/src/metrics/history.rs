//! [`History`]: the requests that ended in each of the last seconds, and since the start.
//!
//! Invariant: a second without requests takes no memory.

use std::collections::VecDeque;
use std::ops::Range;

use hedgerow_protocol::{IoCounts, IoKind};

/// Counts by second. Seconds are numbered by the caller.
#[derive(Default)]
pub(super) struct History {
    /// The second that is being counted.
    open: (u64, IoCounts),
    /// Earlier seconds, oldest first.
    closed: VecDeque<(u64, IoCounts)>,
    /// The sum of all seconds that were ever closed.
    closed_sum: IoCounts,
}

impl History {
    /// Makes `second` the open one, unless a later one is, and keeps `kept` seconds before it.
    pub(super) fn advance(&mut self, second: u64, kept: u64) {
        if second <= self.open.0 {
            return;
        }
        let (ended, mut counts) = std::mem::replace(&mut self.open, (second, IoCounts::default()));
        if counts.operations() > 0 {
            self.closed_sum.add(&counts);
            for class in &mut counts.0 {
                class.latencies.shrink_to_fit();
            }
            self.closed.push_back((ended, counts));
        }
        let expired = self.closed.partition_point(|(at, _)| at + kept < second);
        self.closed.drain(..expired);
        if self.closed.len() <= self.closed.capacity() / 4 {
            self.closed.shrink_to_fit();
        }
    }

    /// Counts a request in the open second; `bytes` is `None` if it failed.
    pub(super) fn record(&mut self, kind: IoKind, latency_us: u64, bytes: Option<u64>) {
        self.open.1.0[kind as usize].record(latency_us, bytes);
    }

    /// Whether any second is kept.
    pub(super) fn is_active(&self) -> bool {
        !self.closed.is_empty() || self.open.1.operations() > 0
    }

    /// Everything that was ever counted.
    pub(super) fn lifetime(&self) -> IoCounts {
        let mut sum = self.closed_sum.clone();
        sum.add(&self.open.1);
        sum
    }

    /// The sum over `seconds`.
    pub(super) fn sum(&self, seconds: Range<u64>) -> IoCounts {
        let mut sum = IoCounts::default();
        self.within(seconds).for_each(|(_, counts)| sum.add(counts));
        sum
    }

    /// Adds the `length` seconds before `now` to `series`, newest first. It grows as needed.
    pub(super) fn add_by_age(&self, now: u64, length: u64, series: &mut Vec<IoCounts>) {
        for (second, counts) in self.within(now.saturating_sub(length)..now) {
            let age = usize::try_from(now - 1 - second).expect("at most the length");
            if series.len() <= age {
                series.resize_with(age + 1, IoCounts::default);
            }
            series[age].add(counts);
        }
    }

    fn within(&self, seconds: Range<u64>) -> impl Iterator<Item = &(u64, IoCounts)> {
        let newest_first = std::iter::once(&self.open).chain(self.closed.iter().rev());
        newest_first
            .take_while(move |(second, _)| *second >= seconds.start)
            .filter(move |(second, counts)| *second < seconds.end && counts.operations() > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One write in each of `seconds`; five seconds are kept.
    fn history(seconds: &[u64]) -> History {
        let mut history = History::default();
        for second in seconds {
            history.advance(*second, 5);
            history.record(IoKind::Write, 100, Some(512));
        }
        history
    }

    fn by_age(history: &History, now: u64) -> Vec<u64> {
        let mut series = Vec::new();
        history.add_by_age(now, 5, &mut series);
        series.iter().map(IoCounts::operations).collect()
    }

    #[test]
    fn a_second_is_reported_once_it_is_complete_even_if_no_request_follows() {
        let history = history(&[10, 10, 12]);
        assert_eq!(by_age(&history, 12), [0, 2]);
        assert_eq!(by_age(&history, 14), [0, 1, 0, 2]);
        assert_eq!(by_age(&history, 16), [0, 0, 0, 1]);
        assert_eq!(by_age(&history, 18), [0_u64; 0]);
        assert_eq!(history.sum(10..12).of(IoKind::Write).bytes, 1024);
    }

    #[test]
    fn a_request_that_is_recorded_late_counts_in_the_open_second() {
        assert_eq!(by_age(&history(&[11, 10]), 12), [2]);
    }

    #[test]
    fn expired_seconds_are_freed_and_stay_in_the_lifetime_sum() {
        let mut history = history(&(1..=100).collect::<Vec<_>>());
        assert_eq!(history.closed.len(), 5);
        history.advance(200, 5);
        assert!(!history.is_active());
        assert_eq!(history.closed.capacity(), 0);
        assert_eq!(history.lifetime().operations(), 100);
    }
}
