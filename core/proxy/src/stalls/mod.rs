//! [`Stalls`]: what blocks each disk at this node, for the cluster's health.
//!
//! Every step that is retried notes each failure here, and its success. A step that has only failed
//! for [`PATIENCE`] is reported, whether one request waits all that time or many fail in turn.
//!
//! Invariants: while nothing fails a success costs one atomic load; no I/O depends on the table.
//! Does not: probe anything, so a stall that no request meets any more is forgotten.

mod hosts;
mod jobs;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{ContainerIndex, Instant, VirtualDiskId};
use hedgerow_protocol::{Condition, ConditionCause};

pub(crate) use self::hosts::HostStalls;
pub(crate) use self::jobs::Job;

/// Longer than a dead holder's lease and an election together, and half of a host's usual time-out.
const PATIENCE: Duration = Duration::from_secs(15);
/// A stall outlives its last failure by this long, which bridges the pause before a host's retry.
const LINGER: Duration = Duration::from_secs(30);
/// Bounds the table to a few MiB. So many stalls have one cause, which those that fit show.
const STALLS_MAX: usize = 8192;

/// What fails or succeeds as one. The success of one step says nothing about another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    Attach,
    /// A host's wait for a usable path, by a hash of the host's name.
    Path(u64),
    /// Getting a new term after a pause.
    Resume,
    Fence(ContainerIndex),
    Store(ContainerIndex),
    Commit(ContainerIndex),
    LookUp(ContainerIndex),
    Fetch(ContainerIndex),
    /// A whole request of a host.
    Request,
}

/// One failure of a step.
pub(crate) struct Failure<'a> {
    pub(crate) name: &'a str,
    pub(crate) cause: ConditionCause,
    pub(crate) detail: String,
    /// When the attempt began to wait.
    pub(crate) since: Instant,
}

struct Stall {
    name: String,
    cause: ConditionCause,
    detail: String,
    since: Instant,
    last: Instant,
}

impl Stall {
    fn is_current(&self, now: Instant) -> bool {
        now.since(self.last) <= LINGER
    }
}

/// The steps of disks that have failed since their last success.
#[derive(Default)]
pub struct Stalls {
    has_any: AtomicBool,
    table: Mutex<BTreeMap<(VirtualDiskId, Step), Stall>>,
    pub(crate) jobs: Arc<jobs::StalledJobs>,
}

impl Stalls {
    /// A table of its own, which shares the notes on background jobs with this one.
    pub(crate) fn sibling(&self) -> Self {
        Self {
            jobs: Arc::clone(&self.jobs),
            ..Self::default()
        }
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<(VirtualDiskId, Step), Stall>> {
        self.table.lock().expect("no panic under this lock")
    }

    pub(crate) fn failed(&self, key: (VirtualDiskId, Step), failure: Failure<'_>, now: Instant) {
        let mut table = self.table();
        if table.len() >= STALLS_MAX && !table.contains_key(&key) {
            return;
        }
        let earlier = table.get(&key).filter(|stall| stall.is_current(now));
        let stall = Stall {
            name: failure.name.to_owned(),
            cause: failure.cause,
            detail: failure.detail,
            since: earlier.map_or(failure.since, |stall| stall.since),
            last: now,
        };
        table.insert(key, stall);
        self.has_any.store(true, Relaxed);
    }

    pub(crate) fn succeeded(&self, key: (VirtualDiskId, Step)) {
        if self.has_any.load(Relaxed) {
            let mut table = self.table();
            table.remove(&key);
            self.has_any.store(!table.is_empty(), Relaxed);
        }
    }

    /// Forgets the steps that nobody has tried for a while.
    pub fn expire(&self, now: Instant) {
        self.jobs.expire(now);
        let mut table = self.table();
        table.retain(|_, stall| stall.is_current(now));
        self.has_any.store(!table.is_empty(), Relaxed);
    }

    /// The worst lasting stall of each disk, and its stalled jobs, as conditions of the node called `node`.
    #[must_use]
    pub fn conditions(&self, node: &str, now: Instant) -> Vec<Condition> {
        let (table, mut worst) = (self.table(), BTreeMap::<VirtualDiskId, &Stall>::new());
        for ((disk, _), stall) in table.iter() {
            if stall.is_current(now) && stall.last.since(stall.since) >= PATIENCE {
                let kept = worst.entry(*disk).or_insert(stall);
                if (stall.cause, stall.since) < (kept.cause, kept.since) {
                    *kept = stall;
                }
            }
        }
        let condition = |(disk, stall): (VirtualDiskId, &Stall)| {
            let seconds = stall.last.since(stall.since).as_secs();
            let mut condition = Condition::new(stall.cause, node, seconds, &stall.detail);
            condition.disk = Some((disk, stall.name.clone()));
            condition
        };
        let jobs = self.jobs.conditions(node, now);
        worst.into_iter().map(condition).chain(jobs).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DISK: VirtualDiskId = VirtualDiskId(1);
    const STORE: Step = Step::Store(ContainerIndex(0));

    fn at(seconds: u64) -> Instant {
        Instant::default() + Duration::from_secs(seconds)
    }

    fn fail(stalls: &Stalls, step: Step, cause: ConditionCause, seconds: &[u64]) {
        for second in seconds {
            let failure = Failure {
                name: "db",
                cause,
                detail: String::new(),
                since: at(*second),
            };
            stalls.failed((DISK, step), failure, at(*second));
        }
    }

    fn causes(stalls: &Stalls, second: u64) -> Vec<&'static str> {
        let conditions = stalls.conditions("n1", at(second)).into_iter();
        conditions.map(|one| one.cause.name()).collect()
    }

    #[test]
    fn only_failures_without_a_success_between_them_add_up() {
        let stalls = Stalls::default();
        fail(&stalls, STORE, ConditionCause::SPACE, &[0, 12]);
        assert_eq!(causes(&stalls, 20), [""; 0], "the host may have gone");
        stalls.succeeded((DISK, STORE));
        fail(&stalls, STORE, ConditionCause::SPACE, &[21, 35]);
        assert_eq!(causes(&stalls, 35), [""; 0]);
        stalls.succeeded((DISK, Step::Fetch(ContainerIndex(0))));
        fail(&stalls, STORE, ConditionCause::SPACE, &[36]);
        assert_eq!(causes(&stalls, 36), ["space"]);
        stalls.succeeded((DISK, STORE));
        assert_eq!(causes(&stalls, 36), [""; 0]);
    }

    #[test]
    fn a_disk_shows_its_first_cause_until_nobody_tries_any_more() {
        let stalls = Stalls::default();
        fail(&stalls, Step::Attach, ConditionCause::ATTACH, &[0, 25, 50]);
        fail(&stalls, STORE, ConditionCause::SPACE, &[10, 30]);
        assert_eq!(causes(&stalls, 60), ["space"]);
        assert_eq!(causes(&stalls, 61), ["attach"]);
        fail(&stalls, Step::Attach, ConditionCause::ATTACH, &[81]);
        assert_eq!(causes(&stalls, 81), [""; 0], "a new failure counts anew");
    }
}
