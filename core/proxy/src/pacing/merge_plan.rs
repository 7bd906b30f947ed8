//! [`MergePlan`]: which container of an attached disk is merged next, and how soon.
//!
//! Invariants: a container gets one pass after the attach and one after its last change, and none
//! otherwise, unless a pass has skipped unreadable data; a pass leaves out what was written less than [`COOL_DOWN`] before it began, so a hot range
//! is not rewritten. Does not: perform I/O, or judge what is worth merging (the shard does).

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{Backoff, ContainerIndex, Instant};
use hedgerow_protocol::Version;

use super::pacer::SKIPPED_RETRY;

/// Data that has not been overwritten for this long is worth merging.
const COOL_DOWN: Duration = Duration::from_secs(5);
/// A disk is idle when no request has begun for this long.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// Merging pauses for so many times as long as its step took, so it takes a share of what the drives can do:
/// a half of an idle disk's time, a quarter beside readers, who gain by it, and a twentieth beside writers,
/// who undo it.
const IDLE_FACTOR: u32 = 1;
const READERS_FACTOR: u32 = 3;
const WRITERS_FACTOR: u32 = 19;
pub(crate) const GENTLE_PAUSE_MIN: Duration = Duration::from_millis(250);
pub(crate) const GENTLE_PAUSE_MAX: Duration = Duration::from_secs(2);
/// The pause after a failed step doubles up to this.
const RETRY_MAX: Duration = Duration::from_secs(160);

/// One step of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MergeStep {
    pub(crate) first_block: u32,
    /// Writes of this version or later are left out.
    pub(crate) young_from: Version,
}

#[derive(Debug, Default)]
struct MergeProgress {
    /// No client has changed it since the newest pass was planned.
    is_unchanged: bool,
    /// The next step of that pass.
    step: Option<MergeStep>,
    not_before: Instant,
    failures: u32,
    /// The pass has skipped unreadable data.
    has_skipped: bool,
    /// So many passes in a row have.
    skipping_passes: u32,
    /// When the last of those is repeated.
    retry_at: Option<Instant>,
}

/// The passes of one attachment.
#[derive(Debug, Default)]
pub(crate) struct MergePlan {
    containers: BTreeMap<ContainerIndex, MergeProgress>,
    /// The container of the last step. Its pass goes on, and then the next one has its turn.
    turn: ContainerIndex,
    /// The count of clients' requests as last seen, and since when it has stood still.
    requests: (u64, Instant),
    /// The same for their writes.
    writes: (u64, Instant),
    write_count: u64,
}

impl MergePlan {
    /// Makes sure that the container gets one pass.
    pub(crate) fn know(&mut self, index: ContainerIndex) {
        self.containers.entry(index).or_default();
    }

    /// A client has changed the container.
    pub(crate) fn note(&mut self, index: ContainerIndex) {
        self.containers.entry(index).or_default().is_unchanged = false;
    }

    /// A client has begun a write. Its commit may follow seconds later, from the write log.
    pub(crate) fn note_write(&mut self) {
        self.write_count += 1;
    }

    /// The step to take now. `unsettled` gives the oldest version that a container may yet commit.
    pub(crate) fn next(
        &mut self,
        now: Instant,
        unsettled: impl Fn(ContainerIndex) -> Version,
    ) -> Option<(ContainerIndex, MergeStep)> {
        for (index, progress) in &mut self.containers {
            progress.is_unchanged &= progress.retry_at.take_if(|at| *at <= now).is_none();
            if progress.step.is_none() && !std::mem::replace(&mut progress.is_unchanged, true) {
                progress.not_before = now + COOL_DOWN;
                progress.step = Some(MergeStep {
                    first_block: 0,
                    young_from: unsettled(*index),
                });
            }
        }
        let containers = &self.containers;
        let in_turn = (containers.range(self.turn..)).chain(containers.range(..self.turn));
        let mut due = in_turn.filter(|(_, progress)| progress.not_before <= now);
        let (index, step) = due.find_map(|(index, progress)| Some((*index, progress.step?)))?;
        self.turn = index;
        Some((index, step))
    }

    /// The step succeeded, and its pass goes on at `next`.
    pub(crate) fn advance(&mut self, index: ContainerIndex, next: Option<u32>) {
        let progress = self.containers.entry(index).or_default();
        progress.failures = 0;
        let go_on = |(step, first_block)| MergeStep {
            first_block,
            ..step
        };
        progress.step = progress.step.zip(next).map(go_on);
    }

    /// The step has skipped a group that it could not read.
    pub(crate) fn skip(&mut self, index: ContainerIndex) {
        self.containers.entry(index).or_default().has_skipped = true;
    }

    /// Plans the repetition of the pass that has ended, if it has skipped something.
    pub(crate) fn end_pass(&mut self, index: ContainerIndex, now: Instant) {
        let progress = self.containers.entry(index).or_default();
        let earlier = std::mem::take(&mut progress.skipping_passes);
        progress.retry_at = None;
        if std::mem::take(&mut progress.has_skipped) {
            progress.retry_at = Some(now + SKIPPED_RETRY.pause_after(earlier));
            progress.skipping_passes = earlier.saturating_add(1);
        }
    }

    /// The step is to be taken again later.
    pub(crate) fn postpone(&mut self, index: ContainerIndex, now: Instant) {
        let progress = self.containers.entry(index).or_default();
        let pause = Backoff::new(GENTLE_PAUSE_MAX, RETRY_MAX).pause_after(progress.failures);
        progress.failures = progress.failures.saturating_add(1);
        progress.not_before = now + pause;
    }

    /// The pause after a step that `took` so long. Clients have begun so many `requests` in all, and
    /// `is_busy` if one is under way.
    pub(crate) fn pause(
        &mut self,
        now: Instant,
        took: Duration,
        (requests, is_busy): (u64, bool),
    ) -> Duration {
        if is_busy || requests != self.requests.0 {
            self.requests = (requests, now);
        }
        if self.write_count != self.writes.0 {
            self.writes = (self.write_count, now);
        }
        let is_recent = |(_, at): (u64, Instant)| now.since(at) < IDLE_AFTER;
        let factor = match (is_recent(self.requests), is_recent(self.writes)) {
            (false, _) => IDLE_FACTOR,
            (true, false) => READERS_FACTOR,
            (true, true) => WRITERS_FACTOR,
        };
        (took * factor).min(GENTLE_PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{Sequence, WriterId};

    use super::*;

    const FIRST: ContainerIndex = ContainerIndex(0);

    fn at(second: u64) -> Instant {
        Instant::default() + Duration::from_secs(second)
    }

    /// The step at `second`, when a client writes one sequence a second.
    fn next(plan: &mut MergePlan, second: u64) -> Option<(ContainerIndex, MergeStep)> {
        let unsettled = |_| Version {
            writer: WriterId(1),
            sequence: Sequence(second),
        };
        plan.next(at(second), unsettled)
    }

    #[test]
    fn passes_leave_young_writes_out_and_end_after_the_last_write() {
        let (mut plan, mut passes) = (MergePlan::default(), Vec::new());
        for second in 0..100 {
            if second < 10 {
                plan.note(FIRST);
            }
            plan.know(FIRST);
            if let Some((index, step)) = next(&mut plan, second) {
                passes.push((second, step.young_from.sequence.0));
                plan.advance(index, None);
            }
        }
        assert_eq!(passes, [(5, 0), (11, 6), (17, 12)]);
    }

    #[test]
    fn a_container_that_fails_is_tried_ever_more_rarely_and_holds_up_no_other() {
        let (mut plan, mut tries, mut blocks) = (MergePlan::default(), 0, Vec::new());
        plan.know(FIRST);
        plan.know(ContainerIndex(1));
        for second in 0..600 {
            match next(&mut plan, second) {
                Some((FIRST, _)) => {
                    tries += 1;
                    plan.postpone(FIRST, at(second));
                }
                Some((index, MergeStep { first_block, .. })) => {
                    blocks.push(first_block);
                    plan.advance(index, (first_block < 16).then_some(first_block + 8));
                }
                None => {}
            }
        }
        assert_eq!((tries, blocks), (10, vec![0, 8, 16]));
    }

    #[test]
    fn the_pause_is_a_multiple_of_the_step_by_what_clients_do() {
        let (mut plan, took) = (MergePlan::default(), Duration::from_millis(2));
        plan.note_write();
        let mut pause_ms = |second, load| plan.pause(at(second), took, load).as_millis();
        assert_eq!(pause_ms(10, (5, false)), 38);
        assert_eq!(pause_ms(11, (6, false)), 6);
        assert_eq!(pause_ms(12, (6, true)), 6);
        assert_eq!(pause_ms(13, (6, false)), 2);
    }
}
