//! Decides which nodes are down, failed or suspect, from the watchers' reports.
//!
//! Invariants: at most one verdict a node and round, since each is conditional on the node's row;
//! silence from before a node joined or was marked up does not count; the leader's own node is up;
//! at most a third of the nodes that are up become suspect or get a suspect store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hedgerow_env::{Instant, NodeId, StoreId};
use hedgerow_protocol::{
    ClusterView, Liveness, NodeRecord, NodeState, NodeStatus, Verdict, VerdictChange, WatchReport,
};

use super::ballot::Ballot;
use super::stopwatch::{Stopwatch, milliseconds};
use crate::placement::WatchRing;
use crate::root::verdicts::History;

/// Watchers repeat a report every second, so it outlasts two that are lost.
const REPORT_LIFE: Duration = Duration::from_millis(3_500);
/// A new leader takes the lack of a report for agreement only after this long.
const LISTEN_FIRST: Duration = Duration::from_millis(2_500);
/// One node in so many may be suspect: avoiding more would overload the rest.
const SUSPECT_SHARE: usize = 3;

/// The root's state as of one log index.
pub(super) struct Observed {
    pub(super) view: ClusterView,
    pub(super) histories: BTreeMap<NodeId, History>,
}

/// What one leader remembers during its term.
pub(super) struct Judge {
    own: NodeId,
    down_after: Duration,
    began: Instant,
    /// With the indices of the topology and state that it was made from.
    ring: Option<((u64, u64), WatchRing)>,
    reports: BTreeMap<NodeId, (Instant, WatchReport)>,
    nodes: BTreeMap<NodeId, Tracked>,
}

/// What the leader remembers of one node.
struct Tracked {
    start: u64,
    /// When it joined or was last seen recorded as down; `None` if that was before this term.
    up_since: Option<Instant>,
    silence: Option<Stopwatch>,
    /// With the log index at which the maintenance began.
    maintenance: Option<(u64, Stopwatch)>,
}

/// What all decisions of one round share.
struct Round<'a> {
    now: Instant,
    view: &'a ClusterView,
    ballot: Ballot<'a>,
    own: NodeId,
    down_after: Duration,
    /// Nodes that are up, and are suspect or have a suspect store.
    suspects: BTreeSet<NodeId>,
    suspects_max: usize,
}

impl Judge {
    pub(super) fn new(own: NodeId, down_after: Duration, now: Instant) -> Self {
        Self {
            own,
            down_after,
            began: now,
            ring: None,
            reports: BTreeMap::new(),
            nodes: BTreeMap::new(),
        }
    }

    /// Takes in a report that arrived at `at`.
    pub(super) fn hear(&mut self, at: Instant, report: WatchReport) {
        self.reports.insert(report.from, (at, report));
    }

    /// The verdicts of this round.
    pub(super) fn judge(&mut self, now: Instant, observed: &Observed) -> Vec<Verdict> {
        let view = &observed.view;
        self.track(now, observed);
        let reports = &mut self.reports;
        reports.retain(|_, (at, _)| now.since(*at) < REPORT_LIFE);
        let indices = (view.topology.index, view.state.index);
        self.ring.take_if(|(known, _)| *known != indices);
        let make_ring = || (indices, WatchRing::new(view));
        let (_, ring) = self.ring.get_or_insert_with(make_ring);
        let findings = reports.iter();
        let findings = findings.map(|(from, (_, report))| (*from, report.findings.as_slice()));
        let down_after_ms = milliseconds(self.down_after);
        let records = view.topology.nodes.iter();
        let up = records.filter(|record| view.liveness_of(record) == Liveness::Up);
        let suspects = up.clone().filter(|record| has_suspect(view, record));
        let mut round = Round {
            now,
            view,
            ballot: Ballot::new(ring, findings.collect(), self.own, down_after_ms),
            own: self.own,
            down_after: self.down_after,
            suspects: suspects.map(|record| record.node).collect(),
            suspects_max: up.count() / SUSPECT_SHARE,
        };
        let has_listened = now.since(self.began) >= LISTEN_FIRST;
        let mut verdicts = Vec::new();
        for record in &view.topology.nodes {
            let tracked = self.nodes.get_mut(&record.node).expect("tracked above");
            let seen = status_of(view, record.node);
            let decided = has_listened.then(|| round.decide(record, &seen, tracked));
            if let Some(change) = decided.flatten().or_else(|| tracked.save(now)) {
                verdicts.push(Verdict {
                    seen,
                    seen_state: record.state,
                    seen_start: tracked.start,
                    change,
                });
            }
        }
        verdicts
    }

    /// Starts and stops the timers of each node as its rows say.
    fn track(&mut self, now: Instant, Observed { view, histories }: &Observed) {
        let is_first = self.ring.is_none();
        self.nodes.retain(|node, _| histories.contains_key(node));
        for record in &view.topology.nodes {
            let History { start, timers } = histories[&record.node];
            let new = || Tracked {
                start,
                up_since: (!is_first).then_some(now),
                silence: None,
                maintenance: None,
            };
            let tracked = self.nodes.entry(record.node).or_insert_with(new);
            if tracked.start != start {
                *tracked = new();
            }
            if view.liveness_of(record) != Liveness::Up {
                tracked.up_since = Some(now);
            }
            let status = view.state.node(record.node);
            let is_counted = status.is_some_and(|status| status.unreachable && !status.failed);
            let resumed = Stopwatch::resume(timers.silent_ms, now);
            tracked.silence = is_counted.then(|| tracked.silence.unwrap_or(resumed));
            let maintenance = status.and_then(|status| status.maintenance.as_ref());
            tracked.maintenance = maintenance.map(|one| match tracked.maintenance {
                Some(running) if running.0 == one.began => running,
                _ if timers.maintenance_began == one.began => {
                    (one.began, Stopwatch::resume(timers.maintenance_ms, now))
                }
                _ => (one.began, Stopwatch::resume(0, now)),
            });
        }
    }
}

impl Tracked {
    fn silent_ms(&self, now: Instant) -> Option<u64> {
        self.silence.map(|watch| watch.elapsed_ms(now))
    }

    fn maintenance_ms(&self, now: Instant) -> Option<u64> {
        self.maintenance.map(|(_, watch)| watch.elapsed_ms(now))
    }

    /// Saves both timers when either is due.
    fn save(&mut self, now: Instant) -> Option<VerdictChange> {
        let maintenance = self.maintenance.as_mut().map(|(_, watch)| watch);
        let mut is_due = false;
        for watch in self.silence.iter_mut().chain(maintenance) {
            is_due |= watch.take_save(now);
        }
        is_due.then(|| VerdictChange::Elapsed {
            silent_ms: self.silent_ms(now).unwrap_or(0),
            maintenance_ms: self.maintenance_ms(now).unwrap_or(0),
        })
    }
}

impl Round<'_> {
    fn decide(
        &mut self,
        record: &NodeRecord,
        status: &NodeStatus,
        tracked: &Tracked,
    ) -> Option<VerdictChange> {
        let change = match self.view.liveness_of(record) {
            Liveness::Up => self
                .fall_silent(record, tracked)
                .or_else(|| self.suspect(record, status)),
            _ => self.stay_down(record, status, tracked),
        };
        change.or_else(|| {
            let duration_ms = status.maintenance.as_ref()?.duration_ms;
            let is_over = tracked.maintenance_ms(self.now)? >= duration_ms;
            is_over.then_some(VerdictChange::MaintenanceOver)
        })
    }

    /// Marks a node down that is recorded as up.
    fn fall_silent(&self, record: &NodeRecord, tracked: &Tracked) -> Option<VerdictChange> {
        let up_for = tracked.up_since.map(|since| self.now.since(since));
        let up_for = up_for.unwrap_or(Duration::MAX);
        if record.node == self.own || up_for < self.down_after {
            return None;
        }
        let silent_ms = self.ballot.silence(record.node)?.min(milliseconds(up_for));
        Some(VerdictChange::Down { silent_ms })
    }

    /// Marks a node up or failed that is recorded as down.
    fn stay_down(
        &self,
        record: &NodeRecord,
        status: &NodeStatus,
        tracked: &Tracked,
    ) -> Option<VerdictChange> {
        if record.node == self.own || self.ballot.answers(record.node) {
            return Some(VerdictChange::Up);
        }
        let silent_ms = tracked.silent_ms(self.now);
        if !status.unreachable || record.state == NodeState::Up {
            // Record and status disagree: it was marked below level 3, was replaced, or its drain
            // was cancelled.
            let silent_ms = silent_ms.unwrap_or(milliseconds(self.down_after));
            return Some(VerdictChange::Down { silent_ms });
        }
        let settings = &self.view.state.settings;
        let is_due = silent_ms? >= settings.settings.rebuild_after_ms;
        (is_due && status.maintenance.is_none()).then_some(VerdictChange::Failed {
            settings_revision: settings.revision,
        })
    }

    /// Sets or clears one suspicion of the node or its stores.
    fn suspect(&mut self, record: &NodeRecord, status: &NodeStatus) -> Option<VerdictChange> {
        let node = record.node;
        let has_room = self.suspects.contains(&node) || self.suspects.len() < self.suspects_max;
        let stores = record.stores.iter();
        let stores = stores.map(|one| (Some(one.store), is_suspect(self.view, one.store)));
        let mut subjects = std::iter::once((None, status.suspect.is_some())).chain(stores);
        let (store, reason) = subjects.find_map(|(store, is_suspect)| {
            let reason = self.ballot.suspicion(node, store, is_suspect)?;
            (is_suspect || has_room).then_some((store, reason))
        })?;
        self.suspects.insert(node);
        Some(VerdictChange::Suspect { store, reason })
    }
}

fn status_of(view: &ClusterView, node: NodeId) -> NodeStatus {
    view.state.node(node).cloned().unwrap_or(NodeStatus {
        node,
        ..NodeStatus::default()
    })
}

fn is_suspect(view: &ClusterView, store: StoreId) -> bool {
    let row = view.state.store(store);
    row.is_some_and(|row| row.suspect.is_some())
}

fn has_suspect(view: &ClusterView, record: &NodeRecord) -> bool {
    let row = view.state.node(record.node);
    row.is_some_and(|row| row.suspect.is_some())
        || record.stores.iter().any(|one| is_suspect(view, one.store))
}
