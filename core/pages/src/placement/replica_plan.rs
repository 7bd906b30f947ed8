//! [`ReplicaPlan`]: where the groups of a cluster get their next replicas, and who should lead them.
//! Pure.
//!
//! Every leader computes the plan for all groups from the shard table and acts on its own group's
//! part. So leaders that decide alone do not all pick the same node.
//!
//! Invariants: a move lowers its group's crowding, or keeps it and evens out two nodes' replica
//! counts, so moves come to an end; no node takes part in two moves of one plan; nothing moves for
//! balance while a repair is possible.
//! Does not: see learners, which the table does not list.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{GroupId, NodeId};
use hedgerow_protocol::{GroupMember, GroupRecord, ShardTable};

use super::hosts::{Hosts, tie_break};

/// Replicas or leaders by node.
pub(crate) type Load = BTreeMap<NodeId, usize>;

fn count(load: &Load, node: NodeId) -> usize {
    load.get(&node).copied().unwrap_or(0)
}

/// How many replicas each node holds, by the table.
pub(crate) fn load_of(table: &ShardTable) -> Load {
    let mut load = Load::new();
    for member in groups_of(table).iter().flat_map(|group| &group.members) {
        *load.entry(member.node).or_default() += 1;
    }
    load
}

fn groups_of(table: &ShardTable) -> Vec<&GroupRecord> {
    let root = std::iter::once(&table.root);
    root.chain(table.distinct()).collect()
}

/// The plan for one table and one view of the cluster.
#[derive(Debug)]
pub(crate) struct ReplicaPlan {
    pub(crate) hosts: Hosts,
    pub(crate) load: Load,
    /// The next node of each group that has too few voters that stay.
    pub(crate) repairs: BTreeMap<GroupId, NodeId>,
    /// The node to which a complete group should move a replica.
    pub(crate) moves: BTreeMap<GroupId, NodeId>,
    /// The node that should lead each shard.
    pub(crate) leaders: BTreeMap<GroupId, NodeId>,
}

impl ReplicaPlan {
    pub(crate) fn new(hosts: Hosts, table: &ShardTable) -> Self {
        let (groups, load) = (groups_of(table), load_of(table));
        let repairs = plan_repairs(&hosts, &groups, load.clone());
        let moves = match repairs.is_empty() {
            true => plan_moves(&hosts, &groups, &load),
            false => BTreeMap::new(),
        };
        Self {
            leaders: plan_leaders(&hosts, &groups[1..]),
            hosts,
            load,
            repairs,
            moves,
        }
    }
}

/// The nodes of those `members` that stay.
pub(crate) fn staying_nodes(hosts: &Hosts, members: &[GroupMember]) -> Vec<NodeId> {
    let staying = members.iter().filter(|member| hosts.stays(member));
    staying.map(|member| member.node).collect()
}

/// The nodes of `spare` that a group with these `voters` should add next, in order: none if it has
/// enough that stay, or if it could only grow to an even number, which tolerates no more failures.
pub(crate) fn additions(
    hosts: &Hosts,
    (group, voters): (GroupId, &[GroupMember]),
    mut spare: Vec<NodeId>,
    load: &Load,
) -> Vec<NodeId> {
    let mut nodes = staying_nodes(hosts, voters);
    let had = nodes.len();
    if had == voters.len() && had % 2 == 1 && spare.len() < 2 {
        return Vec::new();
    }
    while nodes.len() < hosts.wanted(voters.len()) {
        let best = spare.iter().copied().min_by_key(|node| {
            let (sites, racks) = hosts.crowding_of(*node, &nodes);
            let is_unfit = !hosts.is_fit(*node);
            (
                sites,
                is_unfit,
                racks,
                count(load, *node),
                tie_break(group, *node),
            )
        });
        let Some(best) = best else { break };
        spare.retain(|node| *node != best);
        nodes.push(best);
    }
    nodes.split_off(had)
}

/// Orders the voters on `nodes` by how much is gained when one is removed: the greatest goes first.
pub(crate) fn removal_gain(
    hosts: &Hosts,
    (group, nodes): (GroupId, &[NodeId]),
    node: NodeId,
    load: &Load,
) -> impl Ord + use<> {
    let crowding = hosts.crowding_of(node, nodes);
    (crowding, count(load, node), tie_break(group, node))
}

fn plan_repairs(
    hosts: &Hosts,
    groups: &[&GroupRecord],
    mut load: Load,
) -> BTreeMap<GroupId, NodeId> {
    let mut repairs = BTreeMap::new();
    for record in groups {
        let members = &record.members[..];
        if staying_nodes(hosts, members).len() >= hosts.wanted(members.len()) {
            continue;
        }
        for node in additions(hosts, (record.group, members), hosts.spare(members), &load) {
            repairs.entry(record.group).or_insert(node);
            *load.entry(node).or_default() += 1;
        }
    }
    repairs
}

fn plan_moves(hosts: &Hosts, groups: &[&GroupRecord], load: &Load) -> BTreeMap<GroupId, NodeId> {
    let size = |record: &GroupRecord| {
        record
            .members
            .len()
            .cmp(&hosts.wanted(record.members.len()))
    };
    // A group in the middle of a move has one voter too many, and the counts of its nodes are about
    // to change.
    let moving = groups.iter().filter(|record| size(record).is_gt());
    let moving = moving.flat_map(|record| &record.members);
    let mut busy: BTreeSet<NodeId> = moving.map(|member| member.node).collect();
    let mut moves = BTreeMap::new();
    // A group of one would stop at two voters, of which it removes neither.
    let may_move = |record: &&&GroupRecord| size(record).is_eq() && record.members.len() >= 3;
    for record in groups.iter().filter(may_move) {
        if let Some((from, to)) = best_move(hosts, record, load, &busy)
            && !busy.contains(&from)
            && !busy.contains(&to)
        {
            busy.extend([from, to]);
            moves.insert(record.group, to);
        }
    }
    moves
}

/// The move that improves a healthy group most: from which node, and to which.
fn best_move(
    hosts: &Hosts,
    record: &GroupRecord,
    load: &Load,
    busy: &BTreeSet<NodeId>,
) -> Option<(NodeId, NodeId)> {
    let nodes = staying_nodes(hosts, &record.members);
    let is_up = |node: &NodeId| hosts.get(*node).is_some_and(|host| host.is_up);
    if nodes.len() < record.members.len() || !nodes.iter().all(is_up) {
        return None;
    }
    // The nodes of a rack crowd a group alike, so only the least loaded one is a candidate.
    let mut racks = BTreeMap::new();
    for node in hosts.spare(&record.members) {
        if let Some(host) = hosts.get(node).filter(|host| host.is_fit()) {
            let tie = tie_break(record.group, node);
            let own = (count(load, node), busy.contains(&node), tie, node);
            let best = racks.entry(host.rack).or_insert(own);
            *best = own.min(*best);
        }
    }
    let improving = racks
        .into_values()
        .filter_map(|(to_load, is_busy, tie, to)| {
            let mut after = nodes.clone();
            after.push(to);
            // The voter that the group will remove once `to` votes.
            let gain = |node: &NodeId| removal_gain(hosts, (record.group, &after), *node, load);
            let from = nodes.iter().copied().max_by_key(gain)?;
            let cost =
                |node, joining| (hosts.crowding_of(node, &after), count(load, node) + joining);
            let improves = cost(to, 1) < cost(from, 0);
            after.retain(|node| *node != from);
            let from_load = Reverse(count(load, from));
            let rank = (hosts.crowding(&after), to_load, is_busy, from_load, tie);
            improves.then_some((rank, from, to))
        });
    improving.min().map(|(_, from, to)| (from, to))
}

/// Starts from a rendezvous hash, so that a change elsewhere moves few leaders, and then evens out.
fn plan_leaders(hosts: &Hosts, shards: &[&GroupRecord]) -> BTreeMap<GroupId, NodeId> {
    let fit = |record: &GroupRecord| {
        let mut nodes = staying_nodes(hosts, &record.members);
        nodes.retain(|node| hosts.is_fit(*node));
        nodes.sort_by_key(|node| tie_break(record.group, *node));
        (!nodes.is_empty()).then_some((record.group, nodes))
    };
    let choices: Vec<(GroupId, Vec<NodeId>)> = shards.iter().filter_map(|one| fit(one)).collect();
    let mut leaders: Vec<NodeId> = choices.iter().map(|(_, nodes)| nodes[0]).collect();
    let mut load = Load::new();
    for leader in &leaders {
        *load.entry(*leader).or_default() += 1;
    }
    // Each change lowers the sum of the squared counts, so this ends.
    let mut changed = true;
    while std::mem::take(&mut changed) {
        for ((_, nodes), leader) in choices.iter().zip(&mut leaders) {
            let least = nodes.iter().copied().min_by_key(|node| count(&load, *node));
            let Some(least) = least.filter(|node| count(&load, *node) + 1 < count(&load, *leader))
            else {
                continue;
            };
            *load.entry(*leader).or_default() -= 1;
            *load.entry(least).or_default() += 1;
            (*leader, changed) = (least, true);
        }
    }
    choices
        .iter()
        .map(|(group, _)| *group)
        .zip(leaders)
        .collect()
}
