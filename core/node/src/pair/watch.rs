//! [`Watch`]: when a standby takes over. Pure.
//!
//! Invariant: on clocks within 10 % of true time, it asks only after the active session's lease has
//! lapsed. That lease counts from before a renewal was sent, and the wait from after it was seen.
//! A long gap between the standby's own answers counts little: the root was probably silent for the
//! active proxy too.

use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_protocol::{PairIntent, PairStatus};

/// The wait for one renewal of the active session.
struct Wait {
    epoch: u64,
    renewed_at: Option<u64>,
    left: Duration,
    looked: Instant,
}

/// What a standby has seen of the active session.
pub(super) struct Watch {
    /// The most that one gap between two answers counts.
    gap_max: Duration,
    wait: Option<Wait>,
}

/// How long a standby waits for a session with this lease: lease x 1.1 / 0.9, rounded up.
pub(super) fn takeover_wait(lease: Duration) -> Duration {
    lease * 5 / 4
}

impl Watch {
    /// For a standby that sends a heartbeat once in `period`.
    pub(super) fn new(period: Duration) -> Self {
        Self {
            gap_max: period * 3 / 2,
            wait: None,
        }
    }

    /// Takes in the answer to a heartbeat, received at `now`.
    pub(super) fn observe(&mut self, now: Instant, status: &PairStatus) {
        let Some(active) = &status.record.active else {
            self.wait = None;
            return;
        };
        let (epoch, renewed_at) = (status.record.epoch, status.renewed_at(active.session));
        match &mut self.wait {
            Some(wait) if (wait.epoch, wait.renewed_at) == (epoch, renewed_at) => {
                let gap = now.since(wait.looked).min(self.gap_max);
                (wait.left, wait.looked) = (wait.left.saturating_sub(gap), now);
            }
            other => {
                *other = Some(Wait {
                    epoch,
                    renewed_at,
                    left: takeover_wait(Duration::from_millis(active.lease_ms)),
                    looked: now,
                });
            }
        }
    }

    /// When the wait ends, if the next answer shows no renewal.
    pub(super) fn due(&self) -> Option<Instant> {
        self.wait.as_ref().map(|wait| wait.looked + wait.left)
    }

    /// What the next heartbeat asks for.
    pub(super) fn intent(&self) -> PairIntent {
        match &self.wait {
            Some(wait) if wait.left.is_zero() => PairIntent::TakeOver {
                epoch: wait.epoch,
                renewed_at: wait.renewed_at,
            },
            _ => PairIntent::StandBy,
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::NodeId;
    use hedgerow_protocol::{Extensions, Handover, PairMember, PairRecord, ProxySession};

    use super::*;

    /// The first of these answers (time in ms, epoch, newest renewal) after which a standby with a
    /// period of 100 ms asks to take over from a proxy with a lease of 400 ms.
    fn takes_over_at(answers: impl IntoIterator<Item = (u64, u64, u64)>) -> Option<u64> {
        let session = ProxySession {
            node: NodeId(1),
            incarnation: 1,
        };
        let mut watch = Watch::new(Duration::from_millis(100));
        answers.into_iter().find_map(|(ms, epoch, renewed_at)| {
            let record = PairRecord {
                name: "p".into(),
                address: [10, 0, 0, 1].into(),
                epoch,
                active: Some(PairMember {
                    session,
                    lease_ms: 400,
                    problem: None,
                }),
                members: Vec::new(),
                handover: Handover::None,
                extensions: Extensions::default(),
            };
            let leases = vec![(session, renewed_at)];
            let now = Instant::from_nanoseconds(ms * 1_000_000);
            watch.observe(now, &PairStatus { record, leases });
            let renewed_at = Some(renewed_at);
            (watch.intent() == PairIntent::TakeOver { epoch, renewed_at }).then_some(ms)
        })
    }

    #[test]
    fn the_wait_is_a_quarter_longer_than_the_lease_and_begins_anew_with_each_renewal() {
        let times = || (0..2000).step_by(10);
        assert_eq!(takes_over_at(times().map(|ms| (ms, 1, 7))), Some(500));
        assert_eq!(takes_over_at(times().map(|ms| (ms, 1, ms / 490))), None);
        let silent_from_300 = times().map(|ms| (ms, 1, ms.min(300)));
        assert_eq!(takes_over_at(silent_from_300), Some(800));
        let moved_at_400 = times().map(|ms| (ms, u64::from(ms >= 400), 7));
        assert_eq!(takes_over_at(moved_at_400), Some(900));
    }

    #[test]
    fn an_election_in_the_root_is_no_reason_to_take_over() {
        let answers = [0, 5000, 5100, 5200, 5300, 5400].map(|ms| (ms, 1, 7));
        assert_eq!(takes_over_at(answers), Some(5400));
    }
}
