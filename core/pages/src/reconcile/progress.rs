//! [`Progress`]: bytes done and rates, from what successive walks find left to copy.
//!
//! Does not: count bytes that were copied while as many were added to the work.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_protocol::{Activity, ActivityKind, Extensions, WorkPeriods};

/// The span of a rate: several of the batches in which stores confirm their copies.
const RATE_WINDOW: Duration = Duration::from_secs(5);
/// Least time between two samples, which bounds their number.
const SAMPLE_GAP: Duration = Duration::from_millis(250);
/// Finished periods of work that are remembered.
const FINISHED_MAX: usize = 16;

/// What one walk found left of one kind of work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Left {
    pub(super) containers: u64,
    pub(super) bytes: u64,
}

#[derive(Debug, Default)]
struct Meter {
    began: Instant,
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
pub(crate) struct Progress {
    running: BTreeMap<ActivityKind, Meter>,
    /// When each began and ended, and what it copied; the newest first.
    finished: VecDeque<(ActivityKind, [Instant; 2], u64)>,
}

impl Progress {
    pub(crate) fn update(
        &mut self,
        now: Instant,
        work: &BTreeMap<ActivityKind, Left>,
    ) -> Vec<Activity> {
        for (kind, meter) in self
            .running
            .extract_if(.., |kind, _| !work.contains_key(kind))
        {
            let bytes = meter.done_bytes + meter.left_bytes;
            self.finished.push_front((kind, [meter.began, now], bytes));
        }
        self.finished.truncate(FINISHED_MAX);
        let activities = work.iter().map(|(kind, left)| {
            let meter = self.running.entry(*kind).or_insert_with(|| Meter {
                began: now,
                ..Meter::default()
            });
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

    /// When this shard was at work, as of the last update at `now`.
    pub(crate) fn periods(&self, now: Instant) -> WorkPeriods {
        let age = |at: Instant| u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX);
        let mut periods = WorkPeriods::default();
        for (kind, [began, ended], bytes) in &self.finished {
            periods.add_finished(*kind, (age(*began), age(*ended)), *bytes);
        }
        for (kind, meter) in &self.running {
            periods.add_running(*kind, age(meter.began));
        }
        periods
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::ReplicationReport;

    use super::*;

    #[test]
    fn a_shard_that_finishes_first_stays_in_the_sum_until_all_have() {
        let (mut shards, mut now) = (<[Progress; 3]>::default(), Instant::default());
        let mut done_with = |left: [u64; 3]| {
            now = now + Duration::from_secs(1);
            let mut sum = ReplicationReport::default();
            for (shard, bytes) in shards.iter_mut().zip(left) {
                let work = (
                    ActivityKind::Rebuild,
                    Left {
                        containers: 1,
                        bytes,
                    },
                );
                let mut report = ReplicationReport {
                    activities: shard
                        .update(now, &BTreeMap::from_iter((bytes > 0).then_some(work))),
                    ..ReplicationReport::default()
                };
                report.add_work_periods(shard.periods(now));
                sum.add(report);
            }
            sum.whole_activities().pop().map(|it| it.done_bytes)
        };
        assert_eq!(done_with([100, 100, 0]), Some(0));
        assert_eq!(done_with([10, 90, 0]), Some(100));
        assert_eq!(done_with([0, 80, 0]), Some(120));
        assert_eq!(done_with([0, 70, 50]), Some(130));
        assert_eq!(done_with([0, 0, 40]), Some(210));
        assert_eq!(done_with([0, 0, 0]), None);
        assert_eq!(done_with([100, 0, 0]), Some(0), "a new rebuild");
    }
}
