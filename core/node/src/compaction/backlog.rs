//! [`Backlog`]: the containers of one shard that have changed and are not known to be free of garbage.
//!
//! Invariants: a container stays until it was compacted or its disk is gone; one that fails is retried
//! with backoff, so that a damaged blob does not keep an idle cluster busy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hedgerow_env::{Backoff, ContainerId, Instant, VirtualDiskId};
use hedgerow_pages::shard::garbage::Candidate;

/// Pause after the first failure of a container; an election is over by then.
const RETRY_FIRST: Duration = Duration::from_secs(2);
/// The pause doubles up to this. Each try writes a few log entries.
const RETRY_MAX: Duration = Duration::from_secs(600);
/// The same for a container with staged writes: until they are recovered its rebuild cannot end.
const STAGED_RETRY_MAX: Duration = Duration::from_secs(8);
/// How long a compactor in a clone's container is left alone: several turns of flattening.
const FLATTEN_GRACE: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
struct Waiting {
    has_compactor: bool,
    is_staged: bool,
    not_before: Instant,
    failures: u32,
}

/// What is left to do in one shard.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The replica's applied index before the last scan.
    scanned: Option<u64>,
    /// Changes up to this position of the shard's log were taken in.
    position: u64,
    waiting: BTreeMap<ContainerId, Waiting>,
}

impl Backlog {
    /// The position to scan from, unless nothing was applied since the last scan.
    pub(super) fn scan_from(&self, applied_index: u64) -> Option<u64> {
        (self.scanned != Some(applied_index)).then_some(self.position)
    }

    /// Takes in a whole scan, whose first page reflected `position`.
    pub(super) fn scanned(&mut self, applied_index: u64, position: u64, found: Vec<Candidate>) {
        (self.scanned, self.position) = (Some(applied_index), position);
        for candidate in found {
            let waiting = self.waiting.entry(candidate.container).or_default();
            waiting.has_compactor |= candidate.has_compactor;
        }
    }

    /// Call after [`Self::scanned`] with the containers that have an open range.
    pub(super) fn set_staged(&mut self, staged: &[ContainerId], now: Instant) {
        let staged: BTreeSet<_> = staged.iter().collect();
        for (container, waiting) in &mut self.waiting {
            waiting.is_staged = staged.contains(container);
            if waiting.is_staged {
                waiting.not_before = waiting.not_before.min(now + STAGED_RETRY_MAX);
            }
        }
    }

    /// Call before [`Self::scanned`] for a container whose compactor may be flattening it. Fencing
    /// that one as dead in every round would void one copy after the other.
    pub(super) fn defer_once(&mut self, container: ContainerId, now: Instant) {
        let waiting = self.waiting.entry(container).or_default();
        if !waiting.has_compactor {
            waiting.not_before = waiting.not_before.max(now + FLATTEN_GRACE);
        }
    }

    pub(super) fn has_due(&self, now: Instant) -> bool {
        self.waiting.values().any(|one| one.not_before <= now)
    }

    pub(super) fn disks(&self) -> impl Iterator<Item = VirtualDiskId> {
        self.waiting.keys().map(|container| container.disk)
    }

    /// The containers to compact now. `attached` has those of its disks that exist, from a list newer than the scan.
    /// Those with an open range come first, and are to be fenced like those with a compactor. Those that
    /// keep failing come last, so that they cannot use up every turn.
    pub(super) fn due(
        &mut self,
        now: Instant,
        attached: &BTreeMap<VirtualDiskId, bool>,
    ) -> Vec<Candidate> {
        let mut due = Vec::new();
        self.waiting.retain(|container, waiting| {
            let is_attached = attached.get(&container.disk);
            match is_attached {
                Some(true) => waiting.failures = 0,
                Some(false) if waiting.not_before <= now => due.push(Candidate {
                    container: *container,
                    has_compactor: waiting.has_compactor || waiting.is_staged,
                }),
                Some(false) | None => {}
            }
            is_attached.is_some()
        });
        due.sort_by_key(|one| {
            let waiting = &self.waiting[&one.container];
            (!waiting.is_staged, waiting.failures)
        });
        due
    }

    pub(super) fn done(&mut self, container: ContainerId) {
        self.waiting.remove(&container);
    }

    pub(super) fn failed(&mut self, container: ContainerId, now: Instant) {
        let waiting = self.waiting.entry(container).or_default();
        let longest = if waiting.is_staged {
            STAGED_RETRY_MAX
        } else {
            RETRY_MAX
        };
        let pause = Backoff::new(RETRY_FIRST, longest).pause_after(waiting.failures);
        waiting.failures = waiting.failures.saturating_add(1);
        waiting.not_before = now + pause;
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{ContainerIndex, FamilyId};

    use super::*;

    fn of_disk(disk: u64) -> Candidate {
        Candidate {
            container: ContainerId {
                family: FamilyId(disk),
                disk: VirtualDiskId(disk),
                index: ContainerIndex(0),
            },
            has_compactor: false,
        }
    }

    fn disks(list: &[(u64, bool)]) -> BTreeMap<VirtualDiskId, bool> {
        let list = list.iter();
        list.map(|(disk, held)| (VirtualDiskId(*disk), *held))
            .collect()
    }

    #[test]
    fn a_container_waits_for_the_detach_and_then_the_shard_is_left_alone() {
        let (mut backlog, now) = (Backlog::default(), Instant::default());
        assert_eq!(backlog.scan_from(7), Some(0), "data from before the start");
        backlog.scanned(7, 107, vec![of_disk(1), of_disk(2)]);
        assert_eq!(backlog.due(now, &disks(&[(1, true)])), []);
        assert_eq!(backlog.due(now, &disks(&[(1, false)])), [of_disk(1)]);
        backlog.done(of_disk(1).container);
        assert!(!backlog.has_due(now), "the other disk was deleted");
        assert_eq!(backlog.scan_from(7), None);
        assert_eq!(backlog.scan_from(8), Some(107));
    }

    #[test]
    fn a_compactor_that_may_be_flattening_is_fenced_late_but_in_the_end() {
        let mut backlog = Backlog::default();
        let busy = Candidate {
            has_compactor: true,
            ..of_disk(1)
        };
        let is_due = |second: &u64| {
            let now = Instant::default() + Duration::from_secs(*second);
            backlog.defer_once(busy.container, now);
            backlog.scanned(*second, *second, vec![busy]);
            backlog.has_due(now)
        };
        assert_eq!((0..60).find(is_due), Some(FLATTEN_GRACE.as_secs()));
    }

    #[test]
    fn an_open_range_is_fenced_first_and_retried_soon_until_it_is_closed() {
        let (mut backlog, now) = (Backlog::default(), Instant::default());
        let (detached, staged) = (disks(&[(1, false), (2, false)]), of_disk(2).container);
        backlog.scanned(1, 1, vec![of_disk(1), of_disk(2)]);
        backlog.set_staged(&[staged], now);
        (0..20).for_each(|_| backlog.failed(staged, now));
        let fenced = Candidate {
            has_compactor: true,
            ..of_disk(2)
        };
        let later = now + STAGED_RETRY_MAX;
        assert_eq!(backlog.due(later, &detached), [fenced, of_disk(1)]);
        backlog.set_staged(&[], now);
        assert_eq!(backlog.due(later, &detached), [of_disk(1), of_disk(2)]);
    }

    #[test]
    fn a_container_that_keeps_failing_waits_for_the_others() {
        let (mut backlog, now) = (Backlog::default(), Instant::default());
        backlog.scanned(1, 1, vec![of_disk(1), of_disk(2)]);
        backlog.failed(of_disk(1).container, now);
        let due = backlog.due(now + RETRY_MAX, &disks(&[(1, false), (2, false)]));
        assert_eq!(due, [of_disk(2), of_disk(1)]);
    }

    #[test]
    fn a_container_that_always_fails_is_tried_ever_more_rarely() {
        let (mut backlog, mut tries) = (Backlog::default(), 0);
        for second in 0..3600 {
            let now = Instant::default() + Duration::from_secs(second);
            // Each try changes the container, and so brings it up again.
            backlog.scanned(second, second, vec![of_disk(1)]);
            for due in backlog.due(now, &disks(&[(1, false)])) {
                backlog.failed(due.container, now);
                tries += 1;
            }
        }
        assert_eq!(tries, 14);
    }
}
