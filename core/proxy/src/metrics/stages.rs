//! [`Stages`]: where the time of one request went.
//!
//! Waits may nest, and the pieces of a request wait side by side. Each moment is charged to the
//! newest wait that is open, or to the proxy if none is. So a wait that outlasts the others gets all
//! the time by which it delayed the request.
//!
//! Invariant: the stage times add up to the request's latency.

use std::cmp::Reverse;

use hedgerow_env::NodeId;
use hedgerow_protocol::{IoStage, StageTime};

/// Names an open wait.
pub(super) type WaitId = u64;

/// Times are microseconds since the request began.
#[derive(Debug, Clone, Default)]
pub(super) struct Stages {
    charged_until_us: u64,
    /// Oldest first.
    open: Vec<(WaitId, StageTime)>,
    /// One for each stage and node; the one that was added to last is last.
    closed: Vec<StageTime>,
    opened: WaitId,
}

impl Stages {
    /// Begins a wait.
    pub(super) fn open(&mut self, now_us: u64, stage: IoStage, node: Option<NodeId>) -> WaitId {
        self.charge(now_us);
        self.opened += 1;
        let wait = StageTime {
            stage,
            node,
            duration_us: 0,
        };
        self.open.push((self.opened, wait));
        self.opened
    }

    /// Moves an open wait to `stage`, with all its time.
    pub(super) fn restage(&mut self, id: WaitId, stage: IoStage) {
        if let Some((_, wait)) = self.open.iter_mut().find(|(open, _)| *open == id) {
            wait.stage = stage;
        }
    }

    /// Ends a wait. `node` replaces the one that it was opened with.
    pub(super) fn close(&mut self, now_us: u64, id: WaitId, node: Option<NodeId>) {
        if let Some(wait) = self.take(now_us, id) {
            self.add(StageTime { node, ..wait });
        }
    }

    /// Ends a wait. `parts` share what it was charged, in proportion to their durations.
    pub(super) fn close_as(&mut self, now_us: u64, id: WaitId, parts: &[StageTime]) {
        let Some(mut wait) = self.take(now_us, id) else {
            return;
        };
        let whole_us: u128 = parts.iter().map(|part| u128::from(part.duration_us)).sum();
        let charged_us = u128::from(wait.duration_us);
        for part in parts {
            let share_us = charged_us * u128::from(part.duration_us) / whole_us.max(1);
            let duration_us = u64::try_from(share_us).expect("a part of a u64");
            wait.duration_us -= duration_us;
            self.add(StageTime {
                duration_us,
                ..*part
            });
        }
        self.add(wait);
    }

    fn take(&mut self, now_us: u64, id: WaitId) -> Option<StageTime> {
        self.charge(now_us);
        let position = self.open.iter().rposition(|(open, _)| *open == id)?;
        Some(self.open.remove(position).1)
    }

    /// The wait that ended last.
    pub(super) fn last(&self) -> Option<StageTime> {
        self.closed.last().copied()
    }

    /// The times so far, longest first.
    pub(super) fn times(mut self, now_us: u64) -> Vec<StageTime> {
        self.charge(now_us);
        for (_, wait) in std::mem::take(&mut self.open) {
            self.add(wait);
        }
        self.charge_rest(now_us, IoStage::Proxy);
        self.closed.retain(|time| time.duration_us > 0);
        self.closed.sort_by_key(|time| Reverse(time.duration_us));
        self.closed
    }

    /// Charges `stage` with the time so far that no wait has.
    pub(super) fn charge_rest(&mut self, now_us: u64, stage: IoStage) {
        self.charge(now_us);
        let open = self.open.iter().map(|(_, wait)| wait);
        let waited_us: u64 = open.chain(&self.closed).map(|time| time.duration_us).sum();
        self.add(StageTime {
            stage,
            node: None,
            duration_us: self.charged_until_us - waited_us,
        });
    }

    fn charge(&mut self, now_us: u64) {
        let passed_us = now_us.saturating_sub(self.charged_until_us);
        self.charged_until_us += passed_us;
        if let Some((_, newest)) = self.open.last_mut() {
            newest.duration_us += passed_us;
        }
    }

    fn add(&mut self, mut time: StageTime) {
        let is_same = |other: &StageTime| (other.stage, other.node) == (time.stage, time.node);
        if let Some(position) = self.closed.iter().position(is_same) {
            time.duration_us += self.closed.remove(position).duration_us;
        }
        self.closed.push(time);
    }
}

#[cfg(test)]
mod tests {
    use IoStage::{Commit, Proxy, Read, Replication};

    use super::*;

    const A: Option<NodeId> = Some(NodeId(1));
    const B: Option<NodeId> = Some(NodeId(2));

    fn times(stages: &Stages, now_us: u64) -> Vec<(IoStage, Option<NodeId>, u64)> {
        let times = stages.clone().times(now_us).into_iter();
        times.map(|t| (t.stage, t.node, t.duration_us)).collect()
    }

    #[test]
    fn the_piece_that_holds_a_request_up_gets_the_time() {
        let mut stages = Stages::default();
        let slow = stages.open(1, Replication, A);
        let quick = stages.open(1, Replication, A);
        stages.close(5, quick, A);
        let commit = stages.open(5, Commit, A);
        stages.close(7, commit, A);
        // Only its answer says whom the slow piece waited for.
        stages.close(100, slow, B);
        let commit = stages.open(100, Commit, A);
        stages.close(103, commit, A);
        let expected = [
            (Replication, B, 93),
            (Commit, A, 5),
            (Replication, A, 4),
            (Proxy, None, 2),
        ];
        assert_eq!(times(&stages, 104), expected);
    }

    #[test]
    fn the_parts_of_a_wait_share_only_the_time_that_it_was_charged() {
        let mut stages = Stages::default();
        let call = stages.open(0, Commit, A);
        let newer = stages.open(40, Commit, B);
        stages.close_as(100, newer, &[]);
        let part = |stage, duration_us| StageTime {
            stage,
            node: A,
            duration_us,
        };
        stages.close_as(100, call, &[part(Read, 75), part(Replication, 25)]);
        let expected = [(Commit, B, 60), (Read, A, 30), (Replication, A, 10)];
        assert_eq!(times(&stages, 100), expected);
    }

    #[test]
    fn a_running_hedged_read_is_charged_to_the_member_that_did_not_answer() {
        let mut stages = Stages::default();
        stages.open(0, Read, A);
        stages.open(20, Read, B);
        assert_eq!(times(&stages, 21), [(Read, A, 20), (Read, B, 1)]);
    }
}
