//! [`LagWatch`]: finds the metadata replicas that stay behind.
//!
//! A replica is *behind* while it lacks an entry that was committed at the sample before. That
//! holds at any rate of writes, and for a replica that receives one snapshot after the other.
//! A leader watches its followers' logs, and every replica what it has applied itself.
//!
//! Does not: count the time for which a node is down, which has its own alert.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{GroupId, Instant};
use hedgerow_net::GroupName;
use hedgerow_pages::GroupReplica;
use hedgerow_protocol::{CatchingUp, ClusterView, Condition, ConditionCause, Liveness, MemberId};

/// A voter catches up within this after an ordinary restart.
const VOTER_PATIENCE: Duration = Duration::from_secs(30);
/// A new member copies the whole group, and no quorum depends on it meanwhile.
const LEARNER_PATIENCE: Duration = Duration::from_secs(600);

/// A replica in good order lacks no more committed entries than one message has.
const IN_FLIGHT_ENTRIES: u64 = 256;

/// How far one replica is.
#[derive(Debug, Clone)]
pub(super) struct Position {
    group: GroupId,
    member: MemberId,
    node: String,
    is_voter: bool,
    reached: u64,
    committed: u64,
    needs_snapshot: bool,
}

/// The positions that `replica` knows, of members on nodes that are up.
pub(super) fn positions(replica: &dyn GroupReplica, view: &ClusterView) -> Vec<Position> {
    let (leadership, committed) = (replica.leadership(), replica.commit_index());
    let position = |member: MemberId, reached, needs_snapshot| {
        let known = leadership.members.iter().find(|one| one.member == member)?;
        let node = (view.topology.nodes.iter()).find(|node| node.node == known.node)?;
        (view.liveness_of(node) == Liveness::Up).then(|| Position {
            group: replica.group(),
            member,
            node: node.name.clone(),
            is_voter: leadership.voters.contains(&member),
            reached,
            committed,
            needs_snapshot,
        })
    };
    let followers = replica.followers().into_iter();
    let followers =
        followers.filter_map(|one| position(one.member, one.matched, one.needs_snapshot));
    let own = position(replica.member(), replica.applied_index(), false);
    followers.chain(own).collect()
}

/// The nodes of the voters that are behind just now.
pub(super) fn catching_up(positions: impl Iterator<Item = Position>) -> CatchingUp {
    let is_behind = |one: &Position| {
        one.is_voter && (one.needs_snapshot || one.reached + IN_FLIGHT_ENTRIES < one.committed)
    };
    CatchingUp(positions.filter(is_behind).map(|one| one.node).collect())
}

/// The last position of each replica, and for how long it had been behind then.
#[derive(Default)]
pub(super) struct LagWatch {
    sampled: Instant,
    known: BTreeMap<(GroupId, MemberId), (Position, Duration)>,
}

impl LagWatch {
    pub(super) fn sample(&mut self, positions: Vec<Position>, now: Instant) {
        let passed = now.since(std::mem::replace(&mut self.sampled, now));
        let before = std::mem::take(&mut self.known);
        for position in positions {
            let key = (position.group, position.member);
            let behind = match before.get(&key) {
                Some((last, behind))
                    if position.reached < last.committed && position.is_voter == last.is_voter =>
                {
                    *behind + passed
                }
                _ => Duration::ZERO,
            };
            self.known.insert(key, (position, behind));
        }
    }

    /// One for each node with a lagging replica, about the one that has lagged longest.
    pub(super) fn conditions(&self) -> Vec<Condition> {
        let is_lagging = |(position, behind): &&(Position, Duration)| match position.is_voter {
            true => *behind >= VOTER_PATIENCE,
            false => *behind >= LEARNER_PATIENCE,
        };
        let mut lagging: Vec<_> = self.known.values().filter(is_lagging).collect();
        lagging.sort_by(|a, b| (&a.0.node, b.1).cmp(&(&b.0.node, a.1)));
        lagging.dedup_by(|a, b| a.0.node == b.0.node);
        let condition = |(position, behind): &(Position, Duration)| {
            let entries = position.committed.saturating_sub(position.reached);
            let group = GroupName(position.group);
            let mut detail = format!("{group} is {entries} entries ahead");
            if position.needs_snapshot {
                detail.push_str(", and is sending it a snapshot");
            }
            let (cause, seconds) = (ConditionCause::REPLICA_LAG, behind.as_secs());
            Condition::new(cause, &position.node, seconds, &detail)
        };
        lagging.into_iter().map(condition).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a replica is reported. Its group commits 1,000 entries a second.
    fn reported(is_voter: bool, reached: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut watch = LagWatch::default();
        let is_reported = |second: &u64| {
            let position = Position {
                group: GroupId(1),
                member: MemberId::default(),
                node: "n3".into(),
                is_voter,
                reached: reached(*second),
                committed: 1000 * second,
                needs_snapshot: false,
            };
            let now = Instant::default() + Duration::from_secs(*second);
            watch.sample(vec![position], now);
            !watch.conditions().is_empty()
        };
        (10..=70).step_by(5).filter(is_reported).collect()
    }

    #[test]
    fn a_replica_lags_only_if_it_stays_behind() {
        assert_eq!(reported(true, |second| 1000 * (second - 4)), [0; 0]);
        let caught_up_at = |end| move |second| if second < end { 0 } else { 1000 * second };
        assert_eq!(reported(true, caught_up_at(40)), [0; 0]);
        assert_eq!(reported(true, caught_up_at(50)), [40, 45]);
        assert_eq!(reported(false, caught_up_at(50)), [0; 0]);
    }

    #[test]
    fn a_snapshot_that_is_outdated_when_it_arrives_ends_nothing() {
        let by_snapshots = |second: u64| (second / 20).saturating_sub(1) * 20_000;
        assert_eq!(reported(true, by_snapshots), [40, 45, 50, 55, 60, 65, 70]);
    }
}
