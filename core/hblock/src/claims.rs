//! [`Claims`]: the bytes that each shard has on their way to the stores of this node.
//!
//! Shards do not know of each other's moves. Each tells a store what it is about to copy there, and
//! learns what the others have claimed (docs/protocol/healing.md).
//!
//! Invariant: of two shards that claim at once, the later one sees the claim of the earlier one.
//! Does not: refuse a claim or a write. The shard decides what fits.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{GroupId, Instant, StoreId};
use hedgerow_protocol::CLAIM_RENEWAL;

/// A claim ends unless it is repeated: its leader may have died. It outlasts a slow walk.
const CLAIM_LIFETIME: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct Claims {
    started_at: Instant,
    claims: BTreeMap<(StoreId, GroupId), (u64, Instant)>,
}

impl Claims {
    pub(crate) fn new(started_at: Instant) -> Self {
        Self {
            started_at,
            claims: BTreeMap::new(),
        }
    }

    /// Replaces the claim of `group` on `store`, and returns the sum of the other shards' claims.
    /// That is `None` just after a start, until the shards have had time to repeat theirs.
    pub(crate) fn claim(
        &mut self,
        now: Instant,
        (store, group): (StoreId, GroupId),
        bytes: u64,
    ) -> Option<u64> {
        self.claims
            .retain(|key, (_, at)| *key != (store, group) && now.since(*at) < CLAIM_LIFETIME);
        let others = (self.claims.iter())
            .filter(|((claimed, _), _)| *claimed == store && !active(Mutant::OtherClaimsIgnored))
            .fold(0, |sum: u64, (_, (bytes, _))| sum.saturating_add(*bytes));
        if bytes > 0 {
            self.claims.insert((store, group), (bytes, now));
        }
        (now.since(self.started_at) >= 2 * CLAIM_RENEWAL).then_some(others)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_learns_what_the_other_shards_have_claimed() {
        let mut claims = Claims::new(Instant::default());
        let mut claim = |second, store, group, bytes| {
            let now = Instant::default() + Duration::from_secs(second);
            claims.claim(now, (StoreId(store), GroupId(group)), bytes)
        };
        assert_eq!(claim(1, 10, 1, 100), None, "other claims may be missing");
        assert_eq!(claim(5, 10, 2, 20), Some(100));
        assert_eq!(claim(5, 11, 3, 7), Some(0), "another store");
        assert_eq!(claim(6, 10, 1, 60), Some(20));
        assert_eq!(claim(6, 10, 3, 0), Some(80), "a claim replaces the last");
        assert_eq!(claim(35, 10, 3, 0), Some(60), "one was not repeated");
    }
}
