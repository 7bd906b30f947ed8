//! The judge and the root's state machine together, with watchers that report as a script says.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{ClusterId, Instant, NodeId, StoreId};
use hedgerow_protocol::{
    ClusterView, Drain, Finding, GroupMember, Liveness, NodeState, OLDEST_SERVING_LEVEL,
    RootCommand, RootOutcome, StoreCondition, StoresReport, Verdict, WatchReport,
};

use super::judge::Judge;
use super::observe;
use crate::MemoryState;
use crate::placement::WatchRing;
use crate::placement::watchers::tests::record;
use crate::root::RootMachine;
use crate::root::verdicts::testing::{set_maintenance, set_rebuild_after};

const LEADER: NodeId = NodeId(0);
const DOWN_AFTER: Duration = Duration::from_secs(5);

struct Cluster {
    state: MemoryState,
    index: u64,
    second: u64,
    judge: Judge,
    /// Whether a watcher gets an answer from a node.
    hears: fn(u64, u64) -> bool,
    /// Whether a node's reports reach the leader.
    reports: fn(u64) -> bool,
    /// Whether a watcher finds a node's store slow.
    finds_slow: fn(u64, u64) -> bool,
    /// Seconds of silence, by watcher and node.
    silences: BTreeMap<(NodeId, NodeId), u64>,
}

impl Cluster {
    fn of(count: u64) -> Self {
        let mut cluster = Self {
            state: MemoryState::default(),
            index: 0,
            second: 0,
            judge: Judge::new(LEADER, DOWN_AFTER, Instant::from_nanoseconds(0)),
            hears: |_, _| true,
            reports: |_| true,
            finds_slow: |_, _| false,
            silences: BTreeMap::new(),
        };
        cluster.run(RootCommand::Initialise {
            cluster: ClusterId(1),
            nodes: (0..count).map(record).collect(),
            members: vec![GroupMember::default()],
        });
        let feature_level = OLDEST_SERVING_LEVEL;
        cluster.run(RootCommand::Finalise { feature_level });
        cluster.seconds(3);
        cluster
    }

    fn run(&mut self, command: RootCommand) {
        self.index += 1;
        let outcomes = RootMachine::apply_commands(&mut self.state, self.index, &[command]);
        assert_eq!(outcomes.unwrap(), [RootOutcome::Done]);
    }

    fn now(&self) -> Instant {
        Instant::from_nanoseconds(self.second * 1_000_000_000)
    }

    fn view(&self) -> ClusterView {
        observe(&self.state).unwrap().view
    }

    fn liveness(&self, node: u64) -> Liveness {
        self.view().node_liveness(NodeId(node))
    }

    fn not_up(&self) -> Vec<u64> {
        let view = self.view();
        let nodes = view.topology.nodes.iter();
        let nodes = nodes.filter(|one| view.liveness_of(one) != Liveness::Up);
        nodes.map(|one| one.node.0).collect()
    }

    fn kill_node_2(&mut self) {
        self.hears = |_, node| node != 2;
        self.reports = |node| node != 2;
    }

    fn change_leader(&mut self) {
        self.judge = Judge::new(LEADER, DOWN_AFTER, self.now());
    }

    fn join(&mut self, node: u64, start: u64) {
        let record = record(node);
        self.run(RootCommand::JoinAtStart { record, start });
    }

    fn drain(&mut self, node: u64, draining: bool) {
        self.run(RootCommand::Drain(Drain {
            node: NodeId(node),
            seen: self.view().topology.index,
            draining,
            reason: String::new(),
        }));
    }

    /// Where `watcher` differs from the record of `node`.
    fn finding(&mut self, view: &ClusterView, watcher: NodeId, node: NodeId) -> Option<Finding> {
        let silence = self.silences.entry((watcher, node)).or_default();
        *silence = match (self.hears)(watcher.0, node.0) {
            true => 0,
            false => *silence + 1,
        };
        let store = StoreId(node.0 * 10);
        let is_slow = (self.finds_slow)(watcher.0, node.0);
        let is_suspect = view.state.store(store).is_some_and(|r| r.suspect.is_some());
        match (view.node_liveness(node), *silence) {
            (Liveness::Up, 3..) => Some(Finding::Silent {
                for_ms: *silence * 1000,
                from_start: false,
            }),
            (Liveness::Up, _) if is_slow != is_suspect => Some(Finding::Speed {
                store: Some(store),
                slow: is_slow.then(|| "slow".into()),
            }),
            (Liveness::Down | Liveness::Failed, 0) => Some(Finding::Answers),
            _ => None,
        }
    }

    /// One second passes; its verdicts are not applied yet.
    fn verdicts(&mut self) -> Vec<Verdict> {
        self.second += 1;
        let observed = observe(&self.state).unwrap();
        let ring = WatchRing::new(&observed.view);
        let mut reports = BTreeMap::<NodeId, Vec<_>>::new();
        for node in observed.view.topology.nodes.iter().map(|one| one.node) {
            for watcher in ring.watchers(node) {
                if let Some(finding) = self.finding(&observed.view, watcher, node) {
                    reports.entry(watcher).or_default().push((node, finding));
                }
            }
        }
        reports.retain(|from, _| (self.reports)(from.0));
        for (from, findings) in reports {
            self.judge.hear(self.now(), WatchReport { from, findings });
        }
        self.judge.judge(self.now(), &observed)
    }

    fn apply(&mut self, verdicts: Vec<Verdict>) {
        for verdict in verdicts {
            self.run(RootCommand::Judge(Box::new(verdict)));
        }
    }

    fn seconds(&mut self, count: u64) {
        for _ in 0..count {
            let verdicts = self.verdicts();
            self.apply(verdicts);
        }
    }
}

#[test]
fn a_silent_node_is_down_then_failed_and_up_when_it_answers() {
    let mut cluster = Cluster::of(3);
    cluster.kill_node_2();
    cluster.seconds(4);
    assert_eq!(cluster.liveness(2), Liveness::Up);
    cluster.seconds(1);
    assert_eq!(cluster.liveness(2), Liveness::Down);
    assert_eq!(cluster.view().topology.nodes[2].reason, "no answer for 5 s");
    cluster.seconds(294);
    assert_eq!(cluster.liveness(2), Liveness::Down);
    cluster.seconds(2);
    assert_eq!(cluster.liveness(2), Liveness::Failed);
    let index = cluster.index;
    assert!(index < 15, "{index} log entries");
    cluster.seconds(1000);
    assert_eq!(cluster.index, index, "a failed node costs no entries");
    cluster.hears = |_, _| true;
    cluster.seconds(1);
    assert_eq!(cluster.view().topology.nodes[2], record(2));
    assert_eq!(cluster.view().state.nodes, []);
}

#[test]
fn a_cut_link_marks_nobody_down() {
    for count in [3, 5, 9, 10, 30] {
        let mut cluster = Cluster::of(count);
        // Node 1 reaches nobody but the leader, and nobody else notices.
        cluster.hears = |watcher, node| watcher != 1 || node == 0;
        cluster.seconds(20);
        assert_eq!(cluster.not_up(), [0_u64; 0], "{count} nodes");
        let mut cluster = Cluster::of(count);
        cluster.hears = |watcher, node| ![(0, 2), (2, 0)].contains(&(watcher, node));
        cluster.seconds(20);
        assert_eq!(cluster.not_up(), [0_u64; 0], "{count} nodes");
    }
}

#[test]
fn the_loss_of_a_site_is_seen_as_fast_as_that_of_a_node() {
    for count in [200, 300] {
        let mut cluster = Cluster::of(count);
        cluster.hears = |_, node| node / 100 != 1;
        cluster.reports = |node| node / 100 != 1;
        cluster.seconds(5);
        assert_eq!(cluster.not_up(), Vec::from_iter(100..200));
    }
}

#[test]
fn nodes_whose_watchers_all_died_get_new_ones() {
    let mut cluster = Cluster::of(30);
    cluster.hears = |_, node| node % 10 == 0;
    cluster.reports = |node| node % 10 == 0;
    cluster.seconds(60);
    assert_eq!(cluster.not_up().len(), 27);
}

#[test]
fn a_shorter_rebuild_after_applies_to_a_node_that_is_down_already() {
    let mut cluster = Cluster::of(3);
    cluster.kill_node_2();
    cluster.seconds(20);
    set_rebuild_after(&mut cluster.state, 10_000);
    let late = cluster.verdicts();
    assert_eq!(late.len(), 1);
    set_rebuild_after(&mut cluster.state, 60_000);
    cluster.apply(late);
    assert_eq!(cluster.liveness(2), Liveness::Down, "the operator decides");
    set_rebuild_after(&mut cluster.state, 10_000);
    cluster.seconds(1);
    assert_eq!(cluster.liveness(2), Liveness::Failed);
}

#[test]
fn changes_of_leader_delay_the_timers_by_a_bounded_factor() {
    let mut cluster = Cluster::of(3);
    set_rebuild_after(&mut cluster.state, 60_000);
    set_maintenance(&mut cluster.state, NodeId(1), 60_000);
    cluster.kill_node_2();
    for term in 1..=13 {
        cluster.seconds(10);
        cluster.change_leader();
        let is_over = cluster.view().state.node(NodeId(1)).is_none();
        let is_failed = cluster.liveness(2) == Liveness::Failed;
        assert!(term >= 6 || !(is_over || is_failed), "too early");
        assert!(term < 13 || (is_over && is_failed), "too late");
    }
}

#[test]
fn maintenance_holds_failure_off_until_it_ends() {
    let mut cluster = Cluster::of(3);
    set_rebuild_after(&mut cluster.state, 10_000);
    set_maintenance(&mut cluster.state, NodeId(2), 60_000);
    cluster.kill_node_2();
    cluster.seconds(60);
    assert_eq!(cluster.liveness(2), Liveness::Down);
    cluster.seconds(2);
    assert_eq!(cluster.liveness(2), Liveness::Failed);
}

#[test]
fn old_silence_does_not_mark_a_node_that_has_joined_again() {
    let mut cluster = Cluster::of(3);
    cluster.kill_node_2();
    cluster.seconds(4);
    let late = cluster.verdicts();
    assert_eq!(late.len(), 1);
    cluster.join(2, 1);
    cluster.apply(late);
    cluster.seconds(5);
    assert_eq!(cluster.liveness(2), Liveness::Up);
    cluster.seconds(1);
    assert_eq!(cluster.liveness(2), Liveness::Down);
    cluster.join(2, 2);
    assert_eq!(cluster.liveness(2), Liveness::Up);
}

#[test]
fn a_draining_node_is_unreachable_and_down_once_the_drain_is_cancelled() {
    let mut cluster = Cluster::of(5);
    cluster.drain(2, true);
    cluster.kill_node_2();
    cluster.seconds(5);
    assert_eq!(cluster.liveness(2), Liveness::Down);
    assert_eq!(cluster.view().topology.nodes[2].state, NodeState::Draining);
    cluster.drain(2, false);
    cluster.seconds(1);
    assert_eq!(cluster.view().topology.nodes[2].state, NodeState::Down);
}

#[test]
fn suspects_need_a_majority_and_are_at_most_a_third() {
    let mut cluster = Cluster::of(6);
    let suspects = |cluster: &Cluster| {
        let view = cluster.view();
        Vec::from_iter((0..6).filter(|id| view.is_suspect(StoreId(id * 10))))
    };
    cluster.finds_slow = |watcher, node| node == 4 && watcher < 2;
    cluster.seconds(5);
    assert_eq!(suspects(&cluster), [0_u64; 0]);
    cluster.finds_slow = |_, node| node >= 2;
    cluster.seconds(5);
    assert_eq!(suspects(&cluster), [2, 3]);
    cluster.finds_slow = |_, _| false;
    cluster.seconds(5);
    assert_eq!(suspects(&cluster), [0_u64; 0]);
}

#[test]
fn only_the_newest_report_on_stores_counts_and_a_missing_store_has_failed() {
    let mut cluster = Cluster::of(3);
    let mut two_pools = record(2);
    let mut second = two_pools.stores[0].clone();
    (second.store, second.system) = (StoreId(21), false);
    two_pools.stores.push(second);
    let (record, start) = (two_pools, 1);
    cluster.run(RootCommand::JoinAtStart { record, start });
    let report = |start, sequence, store, used_percent| {
        RootCommand::ReportStores(StoresReport {
            node: NodeId(2),
            start,
            sequence,
            stores: vec![StoreCondition {
                store: StoreId(store),
                failure: None,
                used_percent,
            }],
        })
    };
    cluster.run(report(1, 2, 21, 40));
    cluster.run(report(1, 1, 21, 30));
    cluster.run(report(1, 3, 10, 50));
    let rows = cluster.view().state.stores.clone();
    assert_eq!((rows.len(), rows[0].used_percent), (1, 40));
    cluster.join(2, 2);
    cluster.run(report(1, 4, 20, 60));
    assert_eq!(cluster.view().state.store(StoreId(20)), None);
    assert_eq!(cluster.view().store_liveness(StoreId(21)), Liveness::Failed);
}
