//! [`Progress`]: bytes done and rates, from what successive walks find left to copy.
//!
//! Does not: count bytes that were copied while as many were added to the work.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_protocol::{Activity, ActivityKind, Extensions};

/// The span of a rate: several of the batches in which stores confirm their copies.
const RATE_WINDOW: Duration = Duration::from_secs(5);
/// Least time between two samples, which bounds their number.
const SAMPLE_GAP: Duration = Duration::from_millis(250);

/// What one walk found left of one kind of work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Left {
    pub(super) containers: u64,
    pub(super) bytes: u64,
}

#[derive(Debug, Default)]
struct Meter {
    left_bytes: u64,
    done_bytes: u64,
    /// `done_bytes` at earlier times, the oldest first.
    samples: VecDeque<(Instant, u64)>,
}

impl Meter {
    /// Returns the rate in bytes a second.
    fn update(&mut self, now: Instant, left_bytes: u64) -> u64 {
        self.done_bytes += self.left_bytes.saturating_sub(left_bytes);
        self.left_bytes = left_bytes;
        if self
            .samples
            .back()
            .is_none_or(|(at, _)| now.since(*at) >= SAMPLE_GAP)
        {
            self.samples.push_back((now, self.done_bytes));
        }
        while self
            .samples
            .get(1)
            .is_some_and(|(at, _)| now.since(*at) >= RATE_WINDOW)
        {
            self.samples.pop_front();
        }
        let (since, done_then) = self.samples[0];
        let milliseconds = now.since(since).max(SAMPLE_GAP).as_millis();
        let rate = u128::from(self.done_bytes - done_then) * 1000 / milliseconds;
        u64::try_from(rate).unwrap_or(u64::MAX)
    }
}

/// The kinds of work that are under way.
#[derive(Debug, Default)]
pub(crate) struct Progress(BTreeMap<ActivityKind, Meter>);

impl Progress {
    pub(crate) fn update(
        &mut self,
        now: Instant,
        work: &BTreeMap<ActivityKind, Left>,
    ) -> Vec<Activity> {
        self.0.retain(|kind, _| work.contains_key(kind));
        let activities = work.iter().map(|(kind, left)| {
            let meter = self.0.entry(*kind).or_default();
            Activity {
                kind: *kind,
                containers: left.containers,
                left_bytes: left.bytes,
                bytes_per_second: meter.update(now, left.bytes),
                done_bytes: meter.done_bytes,
                extensions: Extensions::default(),
            }
        });
        activities.collect()
    }
}
