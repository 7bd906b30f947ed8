//! Tells copies that are in flight from copies that are missing.
//!
//! A write is acknowledged by W members, and the others confirm their copies within about a second.
//! So a cluster under load always lacks some copies, and that is no fault.
//!
//! Invariant: a copy that has been lacking for [`IN_FLIGHT_LIMIT`], or since before this leader
//! began to look, is missing.

use std::collections::VecDeque;
use std::time::Duration;

use hedgerow_env::Instant;

/// Several times what a busy store takes to pull its feed and confirm.
const IN_FLIGHT_LIMIT: Duration = Duration::from_secs(5);

/// Recent applied indices of a shard, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Horizon(VecDeque<(Instant, u64)>);

impl Horizon {
    /// Notes what is applied now, and returns the newest log index that is not recent.
    pub(crate) fn advance(&mut self, now: Instant, applied: u64) -> u64 {
        if self.0.back().is_none_or(|(_, known)| *known != applied) {
            self.0.push_back((now, applied));
        }
        let is_old = |(at, _): &(Instant, u64)| now.since(*at) >= IN_FLIGHT_LIMIT;
        while self.0.get(1).is_some_and(is_old) {
            self.0.pop_front();
        }
        self.0.front().map_or(applied, |(_, index)| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_recent_for_five_seconds_unless_it_was_there_first() {
        let mut horizon = Horizon::default();
        let mut at = |seconds: u64, applied| {
            horizon.advance(Instant::from_nanoseconds(seconds * 1_000_000_000), applied)
        };
        let seen = [
            at(0, 10),
            at(1, 20),
            at(5, 30),
            at(6, 30),
            at(9, 30),
            at(10, 30),
        ];
        assert_eq!(seen, [10, 10, 10, 20, 20, 30]);
    }
}
