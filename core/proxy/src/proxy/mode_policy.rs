//! [`ModePolicy`]: when a holder of a clustered disk changes its mode. Pure: time is an argument.
//!
//! Invariant: a holder shares at once, but asks for an exclusive attachment ever later while other
//! nodes keep coming back.

use std::time::Duration;

use hedgerow_env::{Instant, Knob};
use hedgerow_protocol::AttachMode;

/// A shared holder is alone for this long before it asks for an exclusive attachment.
const WAIT_FIRST_MS: u64 = 30_000;
/// Each quick return to sharing doubles that wait, up to this.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// A return to sharing is quick if the disk was taken back less than this long before.
const QUICK_RETURN: Duration = Duration::from_secs(300);
/// The least pause after a change that did not happen. It is as long as the attempt, if that is longer,
/// since an attempt holds writes back.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

fn first_wait() -> Duration {
    Duration::from_millis(Knob::AloneMs.of(WAIT_FIRST_MS))
}

/// What the root lists of this node's attachment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Listing {
    Exclusive { is_wanted: bool },
    Shared { is_alone: bool },
}

/// The timers of one disk, for as long as this node holds it.
#[derive(Debug)]
pub(super) struct ModePolicy {
    wait: Duration,
    alone_since: Option<Instant>,
    taken_back_at: Option<Instant>,
    changing_since: Option<Instant>,
    retry_at: Option<Instant>,
}

impl Default for ModePolicy {
    fn default() -> Self {
        Self {
            wait: first_wait(),
            alone_since: None,
            taken_back_at: None,
            changing_since: None,
            retry_at: None,
        }
    }
}

impl ModePolicy {
    /// The mode to change to now. The caller reports the result to [`ModePolicy::ended`].
    pub(super) fn listed(&mut self, listing: Listing, now: Instant) -> Option<AttachMode> {
        let is_alone = listing == Listing::Shared { is_alone: true };
        self.alone_since = is_alone.then(|| self.alone_since.unwrap_or(now));
        if self.changing_since.is_some() || self.retry_at.is_some_and(|at| now < at) {
            return None;
        }
        let mode = match (listing, self.alone_since) {
            (Listing::Exclusive { is_wanted: true }, _) => AttachMode::Shared,
            (_, Some(since)) if now.since(since) >= self.wait => AttachMode::Exclusive,
            _ => return None,
        };
        self.changing_since = Some(now);
        Some(mode)
    }

    /// A change has ended, with the mode that it has reached.
    pub(super) fn ended(&mut self, reached: Option<AttachMode>, now: Instant) {
        let took = now.since(self.changing_since.take().unwrap_or(now));
        match reached {
            None => self.retry_at = Some(now + took.max(RETRY_PAUSE)),
            Some(AttachMode::Exclusive) => {
                (self.taken_back_at, self.alone_since) = (Some(now), None)
            }
            Some(AttachMode::Shared) => {
                self.wait = match self.taken_back_at.take() {
                    Some(at) if now.since(at) < QUICK_RETURN => (self.wait * 2).min(WAIT_MAX),
                    _ => first_wait(),
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALONE: Listing = Listing::Shared { is_alone: true };
    const WANTED: Listing = Listing::Exclusive { is_wanted: true };

    fn at(second: u64) -> Instant {
        Instant::default() + Duration::from_secs(second)
    }

    /// Shares at `second`, and returns how long it is then alone until it takes the disk back.
    fn wait_after_sharing(policy: &mut ModePolicy, second: u64) -> u64 {
        assert_eq!(policy.listed(WANTED, at(second)), Some(AttachMode::Shared));
        policy.ended(Some(AttachMode::Shared), at(second));
        let asks = |waited: &u64| policy.listed(ALONE, at(second + waited)).is_some();
        let waited = (0..1_000).find(asks).unwrap();
        policy.ended(Some(AttachMode::Exclusive), at(second + waited));
        waited
    }

    #[test]
    fn quick_returns_to_sharing_double_the_wait_and_a_quiet_time_resets_it() {
        let (mut policy, mut second) = (ModePolicy::default(), 0);
        for expected in [30, 60, 120, 240, 480, 600, 600] {
            assert_eq!(wait_after_sharing(&mut policy, second), expected);
            second += expected + 10;
        }
        assert_eq!(wait_after_sharing(&mut policy, second + 300), 30);
    }

    #[test]
    fn another_holder_restarts_the_wait() {
        let mut policy = ModePolicy::default();
        assert_eq!(policy.listed(ALONE, at(0)), None);
        assert_eq!(
            policy.listed(Listing::Shared { is_alone: false }, at(29)),
            None
        );
        assert_eq!(policy.listed(ALONE, at(30)), None);
        assert_eq!(policy.listed(ALONE, at(60)), Some(AttachMode::Exclusive));
    }

    #[test]
    fn one_change_runs_at_a_time_and_a_failed_one_is_repeated_after_a_pause() {
        let mut policy = ModePolicy::default();
        let unwanted = Listing::Exclusive { is_wanted: false };
        assert_eq!(policy.listed(unwanted, at(0)), None);
        assert_eq!(policy.listed(WANTED, at(1)), Some(AttachMode::Shared));
        assert_eq!(policy.listed(WANTED, at(2)), None);
        policy.ended(None, at(3));
        assert_eq!(policy.listed(WANTED, at(4)), None);
        assert_eq!(policy.listed(WANTED, at(5)), Some(AttachMode::Shared));
        policy.ended(None, at(25));
        assert_eq!(
            policy.listed(WANTED, at(44)),
            None,
            "as long as the attempt"
        );
        assert_eq!(policy.listed(WANTED, at(45)), Some(AttachMode::Shared));
    }
}
