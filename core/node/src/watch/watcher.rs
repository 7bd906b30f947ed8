//! What a watcher makes of its heartbeats: the findings that differ from the recorded state.
//!
//! Invariant: silence is reported from half of the time-out on. Both ends of a broken link have
//! then reported before the leader counts either report, which shows it that both are alive.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{Instant, NodeId};
use hedgerow_pages::placement::WatchRing;
use hedgerow_protocol::{ClusterView, Finding, Liveness, NodeRecord, Vitals, WatchReport};

use super::PERIOD;
use super::slowness::{Sample, Slowness};

/// One round adds at most this much silence: a watcher that was paused itself has not listened.
const ROUND_MAX: Duration = PERIOD.saturating_mul(2);

/// A heartbeat that was answered.
pub(super) struct Answer {
    pub(super) round_trip: Duration,
    pub(super) vitals: Vitals,
}

/// One watched node.
#[derive(Default)]
struct Watched {
    /// Its place in the topology's list of nodes.
    position: usize,
    silence: Duration,
    has_answered: bool,
}

pub(super) struct Watcher {
    own: NodeId,
    down_after: Duration,
    /// The indices of the topology and state from which `watched` was computed.
    indices: (u64, u64),
    watched: BTreeMap<NodeId, Watched>,
    /// This node's place in the topology, while it is recorded as up. Otherwise nobody counts its
    /// findings, and its heartbeats only fetch updates.
    position: Option<usize>,
    slowness: Slowness,
    last_round: Option<Instant>,
    has_reported: bool,
}

impl Watcher {
    pub(super) fn new(own: NodeId, down_after: Duration) -> Self {
        Self {
            own,
            down_after,
            indices: (0, 0),
            watched: BTreeMap::new(),
            position: None,
            slowness: Slowness::default(),
            last_round: None,
            has_reported: false,
        }
    }

    /// The nodes that get a heartbeat in this round.
    pub(super) fn peers<'a>(&mut self, view: &'a ClusterView) -> Vec<&'a NodeRecord> {
        let records = &view.topology.nodes;
        let indices = (view.topology.index, view.state.index);
        if self.indices != indices {
            self.indices = indices;
            let own = records.iter().position(|record| record.node == self.own);
            self.position = own.filter(|own| view.liveness_of(&records[*own]) == Liveness::Up);
            let ring = WatchRing::new(view);
            let peers = match self.position {
                Some(_) => ring.watched_by(self.own),
                None => ring.watchers(self.own),
            };
            let mut before = std::mem::take(&mut self.watched);
            for (position, record) in records.iter().enumerate() {
                if peers.contains(&record.node) {
                    let known = before.remove(&record.node).unwrap_or_default();
                    let watched = Watched { position, ..known };
                    self.watched.insert(record.node, watched);
                }
            }
        }
        let watched = self.watched.values();
        watched.map(|one| &records[one.position]).collect()
    }

    /// The watched nodes that have not answered for half of the time-out.
    pub(super) fn silent(&self) -> Vec<NodeId> {
        let silent = (self.watched.iter()).filter(|(_, one)| one.silence >= self.down_after / 2);
        silent.map(|(node, _)| *node).collect()
    }

    /// Takes in the answers of the [`Watcher::peers`] of `view`, and returns the report to send.
    /// When the last difference ends, one empty report withdraws it.
    pub(super) fn observe(
        &mut self,
        now: Instant,
        view: &ClusterView,
        answers: &[Answer],
        own: &Vitals,
    ) -> Option<WatchReport> {
        let last = self.last_round.replace(now);
        let passed = last.map_or(Duration::ZERO, |last| now.since(last).min(ROUND_MAX));
        let (mut findings, mut samples) = (Vec::new(), Vec::new());
        for (node, watched) in &mut self.watched {
            let record = &view.topology.nodes[watched.position];
            let is_up = view.liveness_of(record) == Liveness::Up;
            if let Some(answer) = answers.iter().find(|one| one.vitals.node == *node) {
                (watched.silence, watched.has_answered) = (Duration::ZERO, true);
                if is_up {
                    samples.push(Sample::of_node(record, answer.round_trip));
                    samples.extend(Sample::of_stores(record, &answer.vitals));
                } else {
                    findings.push((*node, Finding::Answers));
                }
                continue;
            }
            watched.silence += passed;
            if is_up && (watched.silence >= self.down_after / 2 || !watched.has_answered) {
                let silent = Finding::Silent {
                    for_ms: u64::try_from(watched.silence.as_millis()).unwrap_or(u64::MAX),
                    from_start: !watched.has_answered,
                };
                findings.push((*node, silent));
            }
        }
        let records = &view.topology.nodes;
        samples.extend(Sample::of_stores(&records[self.position?], own));
        let watched = self.watched.values().map(|one| &records[one.position]);
        let up = watched.filter(|record| view.liveness_of(record) == Liveness::Up);
        findings.extend(self.slowness.observe(&view.state, up, &samples));
        let had_reported = std::mem::replace(&mut self.has_reported, !findings.is_empty());
        (had_reported || self.has_reported).then_some(WatchReport {
            from: self.own,
            findings,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hedgerow_protocol::{NodeState, Topology};

    use super::*;
    use crate::watch::testing::record;

    /// Node 1's findings at `second`, when node 2 answers and node 3 is in `state`.
    fn round(
        watcher: &mut Watcher,
        second: u64,
        state: NodeState,
        answers: bool,
    ) -> Option<Vec<Finding>> {
        let nodes = vec![record(1), record(2), NodeRecord { state, ..record(3) }];
        let index = second + 1;
        let view = ClusterView {
            topology: Arc::new(Topology { index, nodes }),
            state: Arc::default(),
        };
        let mut peers = watcher.peers(&view);
        assert_eq!(peers.len(), 2);
        peers.retain(|record| answers || record.node == NodeId(2));
        let answer = |record: &NodeRecord| Answer {
            round_trip: Duration::from_millis(1),
            vitals: Vitals {
                node: record.node,
                ..Vitals::default()
            },
        };
        let answers: Vec<_> = peers.into_iter().map(answer).collect();
        let now = Instant::from_nanoseconds(second * 1_000_000_000);
        let report = watcher.observe(now, &view, &answers, &Vitals::default())?;
        assert!(report.findings.iter().all(|(node, _)| *node == NodeId(3)));
        Some(report.findings.into_iter().map(|(_, one)| one).collect())
    }

    fn silent(for_ms: u64, from_start: bool) -> Option<Vec<Finding>> {
        Some(vec![Finding::Silent { for_ms, from_start }])
    }

    #[test]
    fn only_what_differs_from_the_record_is_reported() {
        let watcher = &mut Watcher::new(NodeId(1), Duration::from_secs(5));
        let (up, down) = (NodeState::Up, NodeState::Down);
        assert_eq!(round(watcher, 0, up, false), silent(0, true));
        assert_eq!(round(watcher, 1, up, true), Some(vec![]));
        assert_eq!(round(watcher, 2, up, false), None);
        assert_eq!(round(watcher, 3, up, false), None);
        assert_eq!(round(watcher, 4, up, false), silent(3000, false));
        assert_eq!(round(watcher, 5, down, false), Some(vec![]));
        assert_eq!(round(watcher, 6, down, false), None);
        assert_eq!(round(watcher, 7, down, true), Some(vec![Finding::Answers]));
    }

    #[test]
    fn a_pause_of_the_watcher_is_not_silence_of_its_peers() {
        let watcher = &mut Watcher::new(NodeId(1), Duration::from_secs(5));
        assert_eq!(round(watcher, 0, NodeState::Up, true), None);
        assert_eq!(round(watcher, 600, NodeState::Up, false), None);
    }
}
