//! Which readings of other clocks a node sets against its own (`docs/protocol/time.md`). Pure.
//!
//! Invariants: only peers' own clocks are read, never what they have concluded, so a wrong time
//! does not spread; a node without peers compares its clock with an earlier reading, so a step
//! is not believed at once.

use std::collections::BTreeMap;

use hedgerow_env::{ClockReading, Instant, NodeId, WallTime};
use hedgerow_protocol::{CLOCK_SKEW_MS_MAX, ClusterView, Liveness};

/// A step that no peer can confirm is believed after this long: time for someone to see the alert.
const STEP_DOUBTED_MS: u64 = 24 * 3_600_000;
/// A monotonic clock that is 10 % slow misses less than an eighth of what it has measured.
const DRIFT_DIVISOR: u64 = 8;

/// A peer, and its clock unless it runs an older release.
pub(super) type Heard = (NodeId, Option<ClockReading>);

pub(super) struct Clocks {
    own: NodeId,
    /// The newest answer of each watched peer that is up.
    peers: BTreeMap<NodeId, Option<ClockReading>>,
    /// Stands in for peers: their median when some last answered, or the own clock before a step.
    reference: Option<ClockReading>,
}

impl Clocks {
    pub(super) fn new(own: NodeId) -> Self {
        Self {
            own,
            peers: BTreeMap::new(),
            reference: None,
        }
    }

    /// Takes in a round of heartbeats to `watched`, after which the own clock shows `wall`. Returns
    /// the readings to go by; `None` while there are peers and none has answered.
    pub(super) fn observe(
        &mut self,
        (now, wall): (Instant, WallTime),
        view: &ClusterView,
        watched: &[NodeId],
        heard: impl Iterator<Item = Heard>,
    ) -> Option<Vec<ClockReading>> {
        let is_up = |node| watched.contains(&node) && view.node_liveness(node) == Liveness::Up;
        self.peers.retain(|node, _| is_up(*node));
        self.peers.extend(heard);
        let mut readings: Vec<_> = self.peers.values().flatten().copied().collect();
        readings.sort_by_key(|reading| reading.at(now));
        if let Some(median) = readings.get(readings.len() / 2) {
            self.reference = Some(*median);
            return Some(readings);
        }
        if self.reference.is_none() && self.peers.is_empty() && !self.is_alone(view) {
            return None;
        }
        let has_stepped = |reference: &ClockReading| {
            let age_ms = reference.age_ms(now);
            let difference_ms = reference.at(now).0.abs_diff(wall.0);
            age_ms < STEP_DOUBTED_MS && difference_ms > CLOCK_SKEW_MS_MAX + age_ms / DRIFT_DIVISOR
        };
        let before_step = self.reference.filter(has_stepped);
        let reference = before_step.unwrap_or(ClockReading::new(wall, now));
        self.reference = Some(reference);
        Some(vec![reference])
    }

    /// Whether this node is a member, and no other one is waited for.
    fn is_alone(&self, view: &ClusterView) -> bool {
        let mut records = view.topology.nodes.iter();
        view.record(self.own).is_some()
            && records.all(|one| one.node == self.own || view.liveness_of(one) == Liveness::Failed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use hedgerow_env::ClusterTime;
    use hedgerow_protocol::{NodeRecord, NodeState, Topology};

    use super::*;
    use crate::watch::testing::record;

    const DAY: u64 = 86_400;
    /// The true time at second 0.
    const START: u64 = 1000 * DAY;

    /// Node 1 of a cluster, whose peers are nodes 2 and so on.
    struct Bench(Clocks, Vec<NodeState>);

    impl Bench {
        fn new(peers: &[NodeState]) -> Self {
            Self(Clocks::new(NodeId(1)), peers.to_vec())
        }

        /// How far `earliest` is ahead of the true time, in seconds, when the own clock is `ahead`
        /// and those of the peers that answer are right. `None` if nothing may expire.
        fn round(&mut self, second: u64, ahead: u64, answers: &[(u64, bool)]) -> Option<u64> {
            let now = Instant::default() + Duration::from_secs(second);
            let wall = |ahead: u64| WallTime((START + second + ahead) * 1000);
            let peer = |(id, state): (u64, &NodeState)| NodeRecord {
                state: *state,
                ..record(id)
            };
            let mut nodes = vec![record(1)];
            nodes.extend((2..).zip(&self.1).map(peer));
            let watched: Vec<_> = nodes[1..].iter().map(|one| one.node).collect();
            let view = ClusterView {
                topology: Arc::new(Topology { index: 1, nodes }),
                state: Arc::default(),
            };
            let reading = ClockReading::new(wall(0), now);
            let heard =
                (answers.iter()).map(|(id, is_new)| (NodeId(*id), is_new.then_some(reading)));
            let readings = self.0.observe((now, wall(ahead)), &view, &watched, heard)?;
            let time = ClusterTime::of(wall(ahead), now, Some(&readings));
            Some(time.earliest.0 / 1000 - START - second)
        }
    }

    #[test]
    fn a_node_that_starts_expires_nothing_until_a_peer_answers() {
        let mut bench = Bench::new(&[NodeState::Up, NodeState::Down]);
        assert_eq!(bench.round(0, 40 * DAY, &[]), None);
        assert_eq!(bench.round(1, 40 * DAY, &[(2, true)]), Some(0));
        assert_eq!(Bench::new(&[NodeState::Down]).round(0, DAY, &[]), None);
    }

    #[test]
    fn the_last_peers_clock_outlasts_the_peer() {
        let mut bench = Bench::new(&[NodeState::Up]);
        assert_eq!(bench.round(0, 40 * DAY, &[(2, true)]), Some(0));
        assert_eq!(bench.round(3, 40 * DAY, &[]), Some(0));
        bench.1[0] = NodeState::Down;
        assert_eq!(bench.round(600, 40 * DAY, &[]), Some(0));
    }

    #[test]
    fn a_single_node_follows_small_steps_and_doubts_a_large_one_for_a_day() {
        let mut bench = Bench::new(&[]);
        assert_eq!(bench.round(0, 0, &[]), Some(0));
        assert_eq!(bench.round(1, 40 * DAY, &[]), Some(0));
        assert_eq!(bench.round(21, 0, &[]), Some(0));
        assert_eq!(bench.round(22, 30, &[]), Some(30));
        assert_eq!(bench.round(DAY, 40 * DAY, &[]), Some(30));
        assert_eq!(bench.round(DAY + 22, 40 * DAY, &[]), Some(40 * DAY));
    }

    #[test]
    fn beside_older_releases_a_node_goes_on_as_a_single_one() {
        let mut bench = Bench::new(&[NodeState::Up, NodeState::Up]);
        let old = [(2, false), (3, false)];
        assert_eq!(bench.round(0, 0, &old), Some(0));
        assert_eq!(bench.round(1, 40 * DAY, &old), Some(0));
    }
}
