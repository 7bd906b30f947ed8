//! Replacement, spread and balance on a model of a cluster whose leaders each decide alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{GroupId, NodeId, Random, ReplicaNumber, StoreId};
use hedgerow_protocol::{
    ClusterState, ClusterView, GroupMember, GroupRecord, Location, Maintenance, MemberId,
    NodeRecord, NodeState, NodeStatus, Residence, Roles, ShardTable, StoreRecord, Topology,
};

use super::Situation;
use crate::Leadership;
use crate::drivers::growth::{self, Step};
use crate::placement::hosts::Hosts;
use crate::placement::replica_plan::{ReplicaPlan, load_of};

/// A leader's table lags behind the root's by up to this many changes.
const LAG_MAX: usize = 4;

struct Model {
    topology: Topology,
    statuses: BTreeMap<NodeId, NodeStatus>,
    groups: Vec<Leadership>,
    /// Every table that the root has had.
    tables: Vec<ShardTable>,
    /// The plan for each table, while the nodes do not change.
    plans: Vec<ReplicaPlan>,
    /// The table that each leader has.
    seen: Vec<usize>,
    /// Nodes whose replicas do not catch up, though they count as up.
    lagging: BTreeSet<NodeId>,
    numbers: u32,
    random: Random,
    /// The steps of group 0, by node.
    transcript: Vec<String>,
    added: usize,
}

impl Model {
    /// One node for each letter of `sites`, and `groups` groups on the first `voters` nodes.
    fn new(sites: &str, groups: u32, voters: u64) -> Self {
        let mut model = Self {
            topology: Topology::default(),
            statuses: BTreeMap::new(),
            groups: Vec::new(),
            tables: Vec::new(),
            plans: Vec::new(),
            seen: Vec::new(),
            lagging: BTreeSet::new(),
            numbers: 0,
            random: Random::from_seed(1),
            transcript: Vec::new(),
            added: 0,
        };
        model.join(sites);
        let mut table = ShardTable::default();
        for group in (0..groups).map(GroupId) {
            let members: Vec<_> = (1..=voters).map(|id| model.member(NodeId(id))).collect();
            model.groups.push(Leadership {
                leader: Some(members[0].clone()),
                is_leader: true,
                voters: members.iter().map(|one| one.member).collect(),
                members: members.clone(),
                ..Leadership::default()
            });
            model.seen.push(0);
            match group.0 {
                0 => table.root = GroupRecord { group, members },
                _ => table.shards.push(GroupRecord { group, members }),
            }
        }
        model.tables.push(table);
        model
    }

    fn join(&mut self, sites: &str) {
        for site in sites.chars() {
            let id = self.topology.nodes.len() as u64 + 1;
            self.topology.nodes.push(NodeRecord {
                node: NodeId(id),
                name: format!("node{id}"),
                address: format!("node{id}:1"),
                roles: Roles::ALL,
                location: Location {
                    data_centre: site.into(),
                    rack: String::new(),
                },
                stores: vec![StoreRecord {
                    store: StoreId(id),
                    capacity_bytes: 1 << 40,
                    residence: Residence::Hdd,
                    system: true,
                }],
                state: NodeState::Up,
                reason: String::new(),
            });
        }
    }

    fn member(&mut self, node: NodeId) -> GroupMember {
        self.numbers += 1;
        growth::member(
            &self.topology,
            node,
            StoreId(node.0),
            ReplicaNumber(self.numbers),
        )
    }

    fn node(&mut self, id: u64) -> &mut NodeRecord {
        &mut self.topology.nodes[usize::try_from(id).unwrap() - 1]
    }

    fn status(&mut self, id: u64) -> &mut NodeStatus {
        let node = NodeId(id);
        self.statuses.entry(node).or_insert_with(|| NodeStatus {
            node,
            ..NodeStatus::default()
        })
    }

    fn fail(&mut self, id: u64) {
        self.node(id).state = NodeState::Down;
        self.status(id).failed = true;
    }

    fn plan(&self, table: &ShardTable) -> ReplicaPlan {
        let view = ClusterView {
            topology: Arc::new(self.topology.clone()),
            state: Arc::new(ClusterState {
                nodes: self.statuses.values().cloned().collect(),
                ..ClusterState::default()
            }),
        };
        ReplicaPlan::new(Hosts::new(view, 5), table)
    }

    fn in_sync(&self, group: usize) -> BTreeSet<MemberId> {
        let answers = |one: &&GroupMember| {
            let record = self.topology.node_of(one.member.store);
            record.is_some_and(|record| record.state != NodeState::Down)
                && !self.lagging.contains(&one.node)
        };
        let members = self.groups[group].members.iter();
        members.filter(answers).map(|one| one.member).collect()
    }

    fn ask<T>(&self, group: usize, question: impl FnOnce(&Situation<'_>) -> T) -> T {
        let table = &self.tables[self.seen[group]];
        let kept = self.plans.get(self.seen[group]);
        let fresh = kept.is_none().then(|| self.plan(table));
        question(&Situation {
            group: GroupId(u32::try_from(group).unwrap()),
            leadership: &self.groups[group],
            retired: &BTreeSet::new(),
            in_sync: &self.in_sync(group),
            avoided: &BTreeSet::new(),
            table,
            plan: kept.or(fresh.as_ref()).unwrap(),
        })
    }

    fn lead(&mut self, group: usize, to: MemberId) {
        let leadership = &mut self.groups[group];
        leadership.leader = leadership.members.iter().find(|m| m.member == to).cloned();
    }

    /// Takes one step of a group, and returns whether there was one.
    fn step(&mut self, group: usize) -> bool {
        let text = match self.ask(group, |situation| situation.next_step()) {
            Step::Rest => return false,
            Step::Add(node, _) => {
                let new = self.member(node);
                self.groups[group].members.push(new);
                self.added += 1;
                format!("add {}", node.0)
            }
            Step::Promote(voters) | Step::Finish(voters) | Step::Remove(voters) => {
                let leadership = &mut self.groups[group];
                leadership
                    .members
                    .retain(|one| voters.contains(&one.member));
                leadership.voters = voters;
                let leader = leadership.leader.as_ref().unwrap();
                assert!(
                    leadership.members.contains(leader),
                    "the leader was removed"
                );
                assert!(self.groups[group].is_majority(&self.in_sync(group)));
                format!("voters {:?}", self.voters(group))
            }
            Step::RemoveLearner(learner) => {
                self.groups[group].members.retain(|m| m.member != learner);
                format!("drop {}", learner.store.0)
            }
            Step::Transfer(to) => {
                self.lead(group, to);
                "transfer".to_owned()
            }
            Step::Record(record) => {
                let mut table = self.tables.last().unwrap().clone();
                match group {
                    0 => table.root = record,
                    _ => table.shards[group - 1] = record,
                }
                self.seen[group] = self.tables.len();
                self.tables.push(table);
                "record".to_owned()
            }
        };
        if group == 0 {
            self.transcript.push(text);
        }
        true
    }

    /// Runs leaders in random order, on stale tables, until none has a step on the newest table.
    fn settle(&mut self) -> String {
        for _ in 0..2_000 {
            let mut moved = false;
            for _ in 0..self.groups.len() {
                let group = self.random.index(self.groups.len());
                let lag = self.random.index(LAG_MAX + 1);
                let stale = (self.tables.len() - 1).saturating_sub(lag);
                self.seen[group] = self.seen[group].max(stale);
                while let Some(table) = self.tables.get(self.plans.len()) {
                    self.plans.push(self.plan(table));
                }
                moved |= self.step(group);
            }
            if !moved {
                self.seen.fill(self.tables.len() - 1);
                let rests =
                    |group| self.ask(group, |situation| situation.next_step()) == Step::Rest;
                if (0..self.groups.len()).all(rests) {
                    self.plans.clear();
                    return std::mem::take(&mut self.transcript).join("; ");
                }
            }
        }
        panic!("the groups do not come to rest");
    }

    fn voters(&self, group: usize) -> Vec<u64> {
        let voters = self.groups[group].voters.iter();
        let nodes: BTreeSet<u64> = voters.map(|voter| voter.store.0).collect();
        nodes.into_iter().collect()
    }

    /// The number of voters in each site, ascending.
    fn spread(&self, group: usize) -> Vec<usize> {
        let mut sites = BTreeMap::<&str, usize>::new();
        for voter in &self.groups[group].voters {
            let record = self.topology.node_of(voter.store).unwrap();
            *sites.entry(&record.location.data_centre).or_default() += 1;
        }
        let mut counts: Vec<usize> = sites.into_values().collect();
        counts.sort_unstable();
        counts
    }
}

#[test]
fn a_failed_voter_is_replaced_in_one_change() {
    let mut model = Model::new("aaa", 1, 3);
    model.fail(3);
    assert_eq!(model.settle(), "", "there is no spare node");
    model.join("a");
    assert_eq!(model.settle(), "add 4; voters [1, 2, 4]; record");
}

#[test]
fn a_voter_that_is_only_down_is_waited_for() {
    let mut model = Model::new("aaaa", 3, 3);
    model.node(3).state = NodeState::Down;
    model.settle();
    assert_eq!(model.added, 0, "nor does its group move for balance");
}

#[test]
fn a_voter_whose_system_store_is_gone_is_replaced() {
    let mut model = Model::new("aaaa", 1, 3);
    model.node(2).stores[0].store = StoreId(99);
    model.settle();
    assert_eq!(model.voters(0), [1, 3, 4]);
}

#[test]
fn a_draining_leader_hands_over_before_it_is_removed() {
    let mut model = Model::new("aaa", 1, 3);
    model.node(1).state = NodeState::Draining;
    assert_eq!(model.settle(), "", "the group does not shrink");
    model.join("a");
    assert_eq!(
        model.settle(),
        "add 4; voters [1, 2, 3, 4]; record; transfer; voters [2, 3, 4]; record"
    );
}

#[test]
fn the_only_voter_of_a_small_cluster_moves_for_a_drain_and_not_for_balance() {
    let mut model = Model::new("aa", 5, 1);
    model.settle();
    assert_eq!(model.added, 0);
    model.node(1).state = NodeState::Draining;
    model.settle();
    assert!((0..5).all(|group| model.voters(group) == [2]));
}

#[test]
fn a_learner_is_promoted_only_in_sync_and_dropped_when_it_dies() {
    let mut model = Model::new("aaaa", 1, 3);
    model.fail(3);
    model.lagging.insert(NodeId(4));
    assert_eq!(model.settle(), "add 4");
    model.node(4).state = NodeState::Down;
    assert_eq!(model.settle(), "drop 4");
}

#[test]
fn a_node_in_maintenance_gains_no_vote_that_raises_the_quorum() {
    // With node 3 dead, four voters would have no majority once node 4 stops.
    let mut model = Model::new("aaaa", 1, 3);
    model.fail(3);
    model.status(4).maintenance = Some(Maintenance::default());
    assert_eq!(model.settle(), "");
    model.status(4).maintenance = None;
    assert_eq!(model.settle(), "add 4; voters [1, 2, 4]; record");
}

#[test]
fn a_node_in_maintenance_becomes_the_third_voter() {
    // As after it has retired a damaged replica at its restart.
    let mut model = Model::new("aaa", 1, 2);
    model.status(3).maintenance = Some(Maintenance::default());
    model.settle();
    assert_eq!(model.voters(0), [1, 2, 3]);
}

#[test]
fn a_group_that_shrinks_keeps_the_voters_that_are_not_in_maintenance() {
    for stopping in 1..=4 {
        let mut model = Model::new("aaaaa", 1, 5);
        model.status(stopping).maintenance = Some(Maintenance::default());
        model.node(5).state = NodeState::Draining;
        model.settle();
        let others = Vec::from_iter((1..=4).filter(|node| *node != stopping));
        assert_eq!(model.voters(0), others);
    }
}

#[test]
fn a_live_draining_voter_stays_while_another_is_missing() {
    let mut model = Model::new("aaaa", 1, 3);
    model.node(2).state = NodeState::Draining;
    model.lagging.insert(NodeId(3));
    assert_eq!(model.settle(), "add 4; voters [1, 2, 3, 4]; record");
    model.lagging.clear();
    assert_eq!(model.settle(), "voters [1, 3, 4]; record");
}

#[test]
fn nothing_changes_without_a_majority() {
    let mut model = Model::new("aaaaa", 1, 3);
    model.fail(2);
    model.fail(3);
    assert_eq!(model.settle(), "");
}

#[test]
fn groups_grow_to_five_and_shrink_to_three_and_never_rest_at_four() {
    let mut model = Model::new("aaaaa", 5, 3);
    let sizes = |model: &Model| -> BTreeSet<usize> {
        model.groups.iter().map(|one| one.voters.len()).collect()
    };
    model.node(5).state = NodeState::Down;
    model.settle();
    assert_eq!(sizes(&model), [3].into());
    model.node(5).state = NodeState::Up;
    model.settle();
    assert_eq!(sizes(&model), [5].into());
    model.node(1).state = NodeState::Draining;
    model.settle();
    assert_eq!(sizes(&model), [3].into());
    model.node(2).state = NodeState::Draining;
    model.settle();
    assert!((0..5).all(|group| model.voters(group) == [3, 4, 5]));
}

#[test]
fn no_site_of_three_holds_a_majority() {
    for (sites, expected) in [
        ("aaabbbccc", vec![1, 2, 2]),
        ("aaaaabbc", vec![1, 2, 2]),
        ("aaabc", vec![1, 1, 1]),
        ("aabc", vec![1, 1, 1]),
    ] {
        let mut model = Model::new(sites, 5, 3);
        model.settle();
        assert!(
            (0..5).all(|group| model.spread(group) == expected),
            "{sites}"
        );
    }
}

#[test]
fn replicas_even_out_over_new_nodes_with_few_extra_moves() {
    for seed in [0, 1, 4, 7] {
        let mut model = Model::new("aaaaa", 17, 5);
        model.random = Random::from_seed(seed);
        model.join(&"a".repeat(1 + usize::try_from(seed).unwrap()));
        model.settle();
        let load = load_of(model.tables.last().unwrap());
        assert_eq!(load.len(), model.topology.nodes.len());
        let (least, most) = (load.values().min(), load.values().max());
        assert!(most.unwrap() - least.unwrap() <= 1, "seed {seed}: {load:?}");
        let needed: usize = load.range(NodeId(6)..).map(|(_, count)| count).sum();
        let added = model.added;
        assert!(
            added <= needed + needed / 4,
            "seed {seed}: {added} for {needed}"
        );
    }
}

#[test]
fn leaders_even_out_with_one_transfer_each() {
    let mut model = Model::new("aaa", 13, 3);
    let mut counts = BTreeMap::<NodeId, usize>::new();
    assert_eq!(model.ask(0, |root| root.better_leader(None)), None);
    for group in 1..13 {
        if let Some(to) = model.ask(group, |shard| shard.better_leader(None)) {
            model.lead(group, to);
        }
        assert_eq!(model.ask(group, |shard| shard.better_leader(None)), None);
        let leader = model.groups[group].leader.as_ref().unwrap();
        *counts.entry(leader.node).or_default() += 1;
    }
    assert_eq!(counts.into_values().collect::<Vec<_>>(), [4, 4, 4]);
}

#[test]
fn a_leader_leaves_an_unwell_node_for_a_fit_one_only() {
    let mut model = Model::new("aaa", 1, 3);
    let relief = |model: &Model| model.ask(0, |root| root.relief()).map(|to| to.store.0);
    assert_eq!(relief(&model), None);
    model.status(1).maintenance = Some(Maintenance::default());
    model.status(2).suspect = Some("slow".into());
    assert_eq!(relief(&model), Some(3));
    model.node(3).state = NodeState::Draining;
    assert_eq!(relief(&model), None);
}

#[test]
fn no_shard_is_led_from_a_distant_site() {
    let mut model = Model::new("abc", 7, 3);
    let latencies = [(1, 80), (2, 4), (3, 4)];
    let latencies = latencies.map(|(id, ms)| (NodeId(id), Duration::from_millis(ms)));
    let latencies = BTreeMap::from(latencies);
    for group in 1..7 {
        let better = |model: &Model| model.ask(group, |one| one.better_leader(Some(&latencies)));
        model.lead(group, better(&model).expect("node 1 leads, and is far"));
        assert_eq!(better(&model), None);
    }
}
