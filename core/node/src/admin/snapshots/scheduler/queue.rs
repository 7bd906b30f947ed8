//! Decides which of the jobs that are due begin now, and gives each snapshot its nonce. Pure.
//!
//! Invariants: a job runs once at a time; one that failed backs off and goes after those that have
//! not, so disks that are stuck do not hold up the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hedgerow_env::{Backoff, Instant, VirtualDiskId, WallTime};
use hedgerow_protocol::Schedule;

/// Jobs at a time, and so each round: the root gets a few commands from each.
const RUNNING_MAX: usize = 64;
/// Of those, jobs that have failed before. Each may take a quarter of a minute to fail again.
const RETRIES_MAX: usize = 16;
/// After failures of a job: up to about a minute.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(64));

/// What is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::admin) enum SnapshotJob {
    Expire,
    Snapshot {
        disk: VirtualDiskId,
        /// The start of the schedule's interval.
        interval: WallTime,
    },
}

impl SnapshotJob {
    pub(in crate::admin) fn snapshot(
        disk: VirtualDiskId,
        schedule: Schedule,
        now: WallTime,
    ) -> Self {
        let interval = WallTime(now.0 - now.0 % schedule.every_ms.max(1));
        Self::Snapshot { disk, interval }
    }

    /// Jobs of one disk share their turn and their failures, whatever the interval.
    fn key(self) -> Option<VirtualDiskId> {
        match self {
            Self::Expire => None,
            Self::Snapshot { disk, .. } => Some(disk),
        }
    }
}

/// The same on every node. The multiplier is odd, so two disks never share one in an interval.
pub(super) fn nonce_of(disk: VirtualDiskId, interval: WallTime) -> u64 {
    disk.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ interval.0
}

/// The jobs that run or have failed.
#[derive(Debug, Default)]
pub(in crate::admin) struct JobQueue {
    running: BTreeSet<Option<VirtualDiskId>>,
    /// How often in a row, and when to retry.
    failed: BTreeMap<Option<VirtualDiskId>, (u32, Instant)>,
}

impl JobQueue {
    /// Those of `due` that are to begin now. Each must be passed to [`JobQueue::end`].
    pub(in crate::admin) fn begin<T>(
        &mut self,
        mut due: Vec<(SnapshotJob, T)>,
        now: Instant,
    ) -> Vec<(SnapshotJob, T)> {
        let keys: BTreeSet<_> = due.iter().map(|(job, _)| job.key()).collect();
        self.failed.retain(|key, _| keys.contains(key));
        due.sort_by_key(|(job, _)| self.failed.get(&job.key()).map(|(_, retry_at)| *retry_at));
        let retried = self.running.iter();
        let mut retries = retried.filter(|key| self.failed.contains_key(key)).count();
        due.retain(|(job, _)| {
            let failure = self.failed.get(&job.key());
            let begins = self.running.len() < RUNNING_MAX
                && failure.is_none_or(|(_, retry_at)| *retry_at <= now && retries < RETRIES_MAX)
                && self.running.insert(job.key());
            retries += usize::from(begins && failure.is_some());
            begins
        });
        due
    }

    pub(in crate::admin) fn end(&mut self, job: SnapshotJob, is_done: bool, now: Instant) {
        assert!(self.running.remove(&job.key()), "only a running job ends");
        let failures = self.failed.remove(&job.key()).map_or(0, |(count, _)| count);
        if !is_done {
            let retry_at = now + BACKOFF.pause_after(failures);
            (self.failed).insert(job.key(), (failures.saturating_add(1), retry_at));
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_pages::root::scheduled_name;
    use hedgerow_protocol::check_snapshot_name;

    use super::*;

    const HOURLY: Schedule = Schedule {
        every_ms: 3_600_000,
        keep_ms: 1,
    };

    fn job(disk: u64) -> SnapshotJob {
        SnapshotJob::snapshot(VirtualDiskId(disk), HOURLY, WallTime(0))
    }

    fn at(seconds: u64) -> Instant {
        Instant::default() + Duration::from_secs(seconds)
    }

    fn begin(queue: &mut JobQueue, disks: std::ops::Range<u64>, seconds: u64) -> Vec<SnapshotJob> {
        let due = disks.map(|disk| (job(disk), ())).collect();
        let begun = queue.begin(due, at(seconds)).into_iter();
        begun.map(|(job, ())| job).collect()
    }

    #[test]
    fn a_snapshot_is_named_for_the_start_of_its_interval() {
        let (disk, start) = (VirtualDiskId(7), WallTime(1_798_290_000_000));
        let late = WallTime(start.0 + HOURLY.every_ms - 1);
        let interval = start;
        assert_eq!(
            SnapshotJob::snapshot(disk, HOURLY, late),
            SnapshotJob::Snapshot { disk, interval }
        );
        assert_eq!(scheduled_name(start), "auto-20261226T130000Z");
        assert_eq!(
            check_snapshot_name("snapshot", &scheduled_name(start)),
            Ok(())
        );
        assert_ne!(nonce_of(disk, start), nonce_of(VirtualDiskId(8), start));
        assert_ne!(nonce_of(disk, start), nonce_of(disk, late));
    }

    #[test]
    fn a_job_runs_once_at_a_time_and_backs_off_after_each_failure() {
        let mut queue = JobQueue::default();
        assert_eq!(begin(&mut queue, 0..1, 0), [job(0)]);
        assert_eq!(begin(&mut queue, 0..1, 1), []);
        for (failed_at, retried_at) in [(10, 12), (20, 24), (30, 38)] {
            queue.end(job(0), false, at(failed_at));
            assert_eq!(begin(&mut queue, 0..1, retried_at - 1), []);
            assert_eq!(begin(&mut queue, 0..1, retried_at), [job(0)]);
        }
        queue.end(job(0), true, at(40));
        assert_eq!(begin(&mut queue, 0..1, 40), [job(0)]);
    }

    #[test]
    fn stuck_disks_leave_room_for_the_others() {
        let mut queue = JobQueue::default();
        let stuck = begin(&mut queue, 0..100, 0);
        assert_eq!(stuck.len(), RUNNING_MAX);
        for job in stuck {
            queue.end(job, false, at(10));
        }
        let begun = begin(&mut queue, 0..100, 20);
        assert!((64..100).all(|disk| begun.contains(&job(disk))));
        assert_eq!(begun.len(), 36 + RETRIES_MAX);
    }
}
