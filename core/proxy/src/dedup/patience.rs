//! When a write waits for the index, and when for a shard that did not answer.
//!
//! Invariants: on unique data, small writes wait for no more than one look-up in
//! [`MISS_INTERVAL`]; a silent shard delays one write after each rest, and not all.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{Backoff, GroupId, Instant};

/// Look-ups that may miss in a row. One chunk in 16 is a hook, so a copy in writes of 4 KiB nearly
/// always has a hit within them.
const MISSES_MAX: u32 = 64;
/// One more is allowed after each such time: a few percent of a writer at depth 1.
const MISS_INTERVAL: Duration = Duration::from_millis(20);
/// A question or a pin that takes longer is given up. An election ends within it.
pub(super) const SHARD_TIMEOUT: Duration = Duration::from_secs(2);
/// A shard that did not answer is left alone for this long.
const REST_FIRST: Duration = Duration::from_millis(500);
/// The rest doubles up to this while it stays silent.
const REST_MAX: Duration = Duration::from_secs(30);

/// A token bucket for the look-ups of one disk, which a hit fills.
#[derive(Debug, Default)]
pub(super) struct Credit {
    full_at: Instant,
}

impl Credit {
    /// Whether a write may wait for a whole look-up.
    pub(super) fn spend(&mut self, now: Instant) -> bool {
        let full_at = self.full_at.max(now) + MISS_INTERVAL;
        let is_allowed = full_at <= now + MISS_INTERVAL * MISSES_MAX;
        if is_allowed {
            self.full_at = full_at;
        }
        is_allowed
    }

    pub(super) fn refill(&mut self) {
        *self = Self::default();
    }
}

/// The shards that did not answer: until when each is left alone, and its next rests.
#[derive(Debug, Default)]
pub(super) struct Rests(BTreeMap<GroupId, (Instant, Backoff)>);

impl Rests {
    /// Whether `group` may be asked. After a rest one caller may, until it has its outcome.
    pub(super) fn admit(&mut self, group: GroupId, now: Instant) -> bool {
        let Some((until, rest)) = self.0.get_mut(&group) else {
            return true;
        };
        let is_over = now >= *until;
        if is_over {
            *until = now + SHARD_TIMEOUT + rest.next_pause();
        }
        is_over
    }

    pub(super) fn note(&mut self, group: GroupId, has_answered: bool, now: Instant) {
        if has_answered {
            self.0.remove(&group);
        } else {
            let mut rest = Backoff::new(REST_FIRST, REST_MAX);
            let first = (now + rest.next_pause(), rest);
            self.0.entry(group).or_insert(first);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant::from_nanoseconds(0);

    #[test]
    fn misses_use_the_credit_up_and_time_or_a_hit_brings_it_back() {
        let allowed = |credit: &mut Credit, now| (0..100).filter(|_| credit.spend(now)).count();
        let mut credit = Credit::default();
        assert_eq!(allowed(&mut credit, START), 64);
        let later = START + MISS_INTERVAL * 3;
        assert_eq!(allowed(&mut credit, later), 3);
        credit.refill();
        assert_eq!(allowed(&mut credit, later), 64);
    }

    #[test]
    fn one_caller_tries_a_silent_shard_after_each_rest() {
        let (mut rests, group) = (Rests::default(), GroupId(1));
        rests.note(group, false, START);
        assert!(!rests.admit(group, START) && rests.admit(GroupId(2), START));
        let over = START + REST_FIRST;
        assert!(rests.admit(group, over) && !rests.admit(group, over));
        rests.note(group, false, over + SHARD_TIMEOUT);
        assert!(!rests.admit(group, over + SHARD_TIMEOUT + REST_FIRST));
        rests.note(group, true, over);
        assert!(rests.admit(group, over));
    }
}
