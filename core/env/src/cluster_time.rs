//! [`ClusterTime`]: the wall time as a majority of clocks has it.
//!
//! Invariant: as long as a minority of the clocks is wrong, the true time lies between `earliest`
//! and `latest`, give or take [`AGREEMENT_MS`].
//! Does not: collect readings (a node's heartbeats do), or set any clock.

use crate::mutants::{Mutant, active};
use crate::{Instant, WallTime};

/// A reading this close to the own clock confirms it. It covers a heartbeat's delay, so where
/// clocks are synchronised the cluster's time is exactly the own clock's.
const AGREEMENT_MS: u64 = 2_000;

/// What another clock showed, and when by this process's monotonic clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReading {
    wall: WallTime,
    taken: Instant,
}

impl ClockReading {
    /// A clock showed `wall` at the instant `taken`.
    #[must_use]
    pub const fn new(wall: WallTime, taken: Instant) -> Self {
        Self { wall, taken }
    }

    /// Milliseconds from when it was taken until `now`.
    #[must_use]
    pub fn age_ms(self, now: Instant) -> u64 {
        u64::try_from(now.since(self.taken).as_millis()).unwrap_or(u64::MAX)
    }

    /// What that clock shows at `now`, unless it has stepped.
    #[must_use]
    pub fn at(self, now: Instant) -> WallTime {
        WallTime(self.wall.0.saturating_add(self.age_ms(now)))
    }
}

/// The present wall time, for decisions. Take the field whose error does no harm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterTime {
    /// A majority of the clocks has reached this. What is deleted or unlocked by age goes by it.
    pub earliest: WallTime,
    /// A majority of the clocks has not passed this. An age or a retention starts from it.
    pub latest: WallTime,
    /// The own clock, kept within those two. Credentials are issued and checked by it.
    pub estimate: WallTime,
}

impl ClusterTime {
    /// The time by the `own` clock and the `others` at `now`. Without `others`, which have not been
    /// read yet, nothing is known to have expired.
    #[must_use]
    pub fn of(own: WallTime, now: Instant, others: Option<&[ClockReading]>) -> Self {
        let Some(others) = others else {
            return Self {
                earliest: WallTime(0),
                latest: own,
                estimate: own,
            };
        };
        let vote = |reading: &ClockReading| match reading.at(now) {
            other if other.0.abs_diff(own.0) <= AGREEMENT_MS => own,
            _ if active(Mutant::OwnClockDecides) => own,
            other => other,
        };
        let mut votes: Vec<WallTime> = others.iter().map(vote).chain([own]).collect();
        votes.sort_unstable();
        let (earliest, latest) = (votes[(votes.len() - 1) / 2], votes[votes.len() / 2]);
        Self {
            earliest,
            latest,
            estimate: own.clamp(earliest, latest),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Earliest, estimate and latest, in seconds, a second after the others were read.
    fn check(own: u64, others: &[u64]) -> [u64; 3] {
        let taken = Instant::default();
        let read = |seconds: &u64| ClockReading::new(WallTime((seconds - 1) * 1000), taken);
        let others: Vec<_> = others.iter().map(read).collect();
        let now = taken + Duration::from_secs(1);
        let time = ClusterTime::of(WallTime(own * 1000), now, Some(&others));
        [time.earliest, time.estimate, time.latest].map(|time| time.0 / 1000)
    }

    #[test]
    fn a_minority_of_wrong_clocks_is_outvoted() {
        assert_eq!(check(900, &[500, 500]), [500; 3]);
        assert_eq!(check(100, &[500, 500]), [500; 3]);
        assert_eq!(check(500, &[500, 900]), [500; 3]);
        assert_eq!(check(900, &[500, 500, 500]), [500; 3]);
        assert_eq!(check(900, &[900, 500, 500, 500]), [500; 3]);
    }

    #[test]
    fn a_tie_gives_both_bounds() {
        assert_eq!(check(900, &[500]), [500, 900, 900]);
        assert_eq!(check(100, &[500]), [100, 100, 500]);
    }

    #[test]
    fn close_readings_confirm_the_own_clock_and_unread_ones_expire_nothing() {
        assert_eq!(check(500, &[499, 498]), [500; 3]);
        assert_eq!(check(500, &[]), [500; 3]);
        let unread = ClusterTime::of(WallTime(7), Instant::default(), None);
        assert_eq!((unread.earliest, unread.latest), (WallTime(0), WallTime(7)));
    }
}
