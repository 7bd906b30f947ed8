//! [`CodingQueue`]: whose turn it is among the jobs of erasure coding in the shards that a node leads.
//!
//! Invariants: a container has one turn at a time; a job that fails or moves nothing is retried with backoff;
//! a pass that has begun frees the garbage up to its end, even once its job is no longer listed.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{Backoff, ContainerId, Instant};
use hedgerow_protocol::{CodingCursor, CodingJob, CodingTurn};

/// Each try costs a few log entries.
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(60));
/// Jobs on stores from this fill level on go first.
const FIRST_PERCENT: u8 = 89;

struct Pass {
    job: CodingJob,
    cursor: CodingCursor,
    moved_bytes: u64,
    failures: u32,
    not_before: Instant,
    /// The newest listing has its job, and is newer than the end of its last pass.
    is_listed: bool,
    is_running: bool,
}

impl Pass {
    fn has_work(&self) -> bool {
        self.is_listed
            || self.cursor != CodingCursor::default()
                && self.failures == 0
                && self.job.target.scheme().is_some()
    }
}

/// By home container.
#[derive(Default)]
pub(super) struct CodingQueue(BTreeMap<ContainerId, Pass>);

impl CodingQueue {
    /// These are all jobs that there are now.
    pub(super) fn list(&mut self, now: Instant, jobs: impl Iterator<Item = CodingJob>) {
        for pass in self.0.values_mut() {
            (pass.is_listed, pass.job) = (false, pass.job.garbage_only());
        }
        for job in jobs {
            let pass = self.0.entry(job.target.home()).or_insert(Pass {
                job,
                cursor: CodingCursor::default(),
                moved_bytes: 0,
                failures: 0,
                not_before: now,
                is_listed: true,
                is_running: false,
            });
            if pass.job.target != job.target {
                (pass.failures, pass.not_before) = (0, now);
            }
            (pass.job, pass.is_listed) = (job, true);
        }
        self.0.retain(|_, pass| pass.is_running || pass.has_work());
    }

    /// The next turn, which the caller ends with [`CodingQueue::end`].
    pub(super) fn begin(&mut self, now: Instant) -> Option<(CodingJob, CodingCursor)> {
        let due = self
            .0
            .values_mut()
            .filter(|it| it.has_work() && !it.is_running && it.not_before <= now);
        let pass = due.min_by_key(|it| (it.job.used_percent < FIRST_PERCENT, it.not_before))?;
        pass.is_running = true;
        Some((pass.job, pass.cursor))
    }

    /// The turn at `job` has ended; without `turn` it has failed.
    pub(super) fn end(&mut self, now: Instant, job: CodingJob, turn: Option<CodingTurn>) {
        let pass = self
            .0
            .get_mut(&job.target.home())
            .expect("a running pass stays");
        (pass.is_running, pass.not_before) = (false, now);
        let is_futile = turn.is_none_or(|turn| {
            pass.cursor = turn.next.unwrap_or_default();
            pass.moved_bytes += turn.moved_bytes;
            pass.failures *= u32::from(turn.moved_bytes == 0);
            pass.is_listed &= turn.next.is_some();
            turn.next.is_none() && std::mem::take(&mut pass.moved_bytes) == 0
        });
        if is_futile {
            pass.not_before = now + RETRY.pause_after(pass.failures);
            pass.failures = pass.failures.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{ContainerIndex, Scheme};

    use super::*;

    fn job(index: u32, used_percent: u8) -> CodingJob {
        let home = ContainerId {
            index: ContainerIndex(index),
            ..ContainerId::default()
        };
        let target = home.companion(Scheme::FourPlusTwo);
        CodingJob {
            target,
            live_percent: 75,
            takes_cold: true,
            takes_fresh: false,
            takes_coded: false,
            used_percent,
        }
    }

    #[test]
    fn full_stores_go_first_and_a_futile_job_rests() {
        let (mut queue, now, jobs) = (
            CodingQueue::default(),
            Instant::default(),
            [job(0, 10), job(1, 95)],
        );
        queue.list(now, jobs.into_iter());
        let order = std::iter::from_fn(|| queue.begin(now)).map(|it| it.0);
        assert_eq!(Vec::from_iter(order), [jobs[1], jobs[0]]);
        queue.end(now, jobs[0], None);
        queue.end(
            now,
            jobs[1],
            Some(CodingTurn {
                next: None,
                moved_bytes: 0,
            }),
        );
        queue.list(now, jobs.into_iter());
        assert_eq!(queue.begin(now), None);
        assert!(queue.begin(now + RETRY.peek()).is_some());
    }

    #[test]
    fn a_pass_that_is_no_longer_listed_only_finishes_its_garbage() {
        let (mut queue, now, job) = (CodingQueue::default(), Instant::default(), job(0, 10));
        let middle = CodingCursor {
            has_listed: true,
            ..CodingCursor::default()
        };
        queue.list(now, [job].into_iter());
        queue.begin(now).unwrap();
        queue.end(
            now,
            job,
            Some(CodingTurn {
                next: Some(middle),
                moved_bytes: 1,
            }),
        );
        queue.list(now, [].into_iter());
        assert_eq!(queue.begin(now), Some((job.garbage_only(), middle)));
        queue.end(
            now,
            job,
            Some(CodingTurn {
                next: None,
                moved_bytes: 1,
            }),
        );
        assert_eq!(queue.begin(now), None);
    }
}
