//! Containers stand where their disk's policy wants them (*Placement rules* in docs/protocol/pages.md): one member a node,
//! on stores of the policy's residence before others, and in less used racks, or data centres and then racks, before
//! more used ones, so that they span as many as there can be. Under the default rule no rack has more copies of a new
//! container than its part of its data centre's capacity, rounded up.
//!
//! Asked when all is quiet and every node runs. An operator makes a disk of the plan's policy; in some runs he then has a
//! node drain that holds some of it, and whoever takes its place is judged beside those who stay. What there is to
//! choose from is taken from the world and from the nodes themselves, and not from what the root says of them.
//!
//! Does not ask for
//! - the domains of containers whose members were replaced while faults struck; the oracle `replication` does;
//! - containers that change more often while the node drains than that takes. The leader of a shard may hear of the drain
//!   late and take the node back; whoever had come in its place then leaves, and is not named again at once;
//! - room: stores are chosen by their capacity, and none is full here.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{ContainerId, NodeId, StoreId};
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskRecord, LEVEL_SAFE_DEFAULTS, Liveness, Location, NodeRecord,
    NodeState, Placement, PlacementMember, PlacementRule, Policy, Residence, Roles, Topology,
};

use super::census::Census;
use super::disks::disks;
use super::new_disk::{self, NewDisk, eventually};
use super::sites::Sites;
use crate::failure::Failure;
use crate::plan::LastDisk;
use crate::view::ReadOnlyCluster;
use crate::view::asking::on_node;
use crate::world::World;

const ORACLE: &str = "placement";
/// Of the disk of this question: members that were chosen at random would fit in one of them, and hardly in all.
const CONTAINERS: u64 = 8;
/// Changes of a placement by which a member is replaced: it rests, and it leaves.
const CHANGES: u64 = 2;

/// A node that can take copies.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Host {
    place: Location,
    stores: BTreeMap<StoreId, Residence>,
}

type Hosts = BTreeMap<NodeId, Host>;
type Placements = BTreeMap<ContainerId, Placement>;

/// Checks where the containers of `last` are placed.
///
/// # Errors
/// A member stands where another one would suit the policy better, or a node does not know the others as they are.
pub async fn check(
    world: &World,
    cluster: &ReadOnlyCluster,
    last: Option<&LastDisk>,
) -> Result<(), Failure> {
    let Some(last) = last else {
        return Ok(());
    };
    let hosts = known_hosts(world, cluster).await?;
    let all = u8::try_from(hosts.len()).unwrap_or(u8::MAX);
    let policy = Policy {
        replication_factor: last.policy.replication_factor.min(all),
        ..last.policy.clone()
    };
    let new = NewDisk {
        oracle: ORACLE,
        containers: CONTAINERS,
        policy,
    };
    let racked = topology_with_rack_preference(cluster);
    let disk = new.make(world, cluster).await?;
    let placed = new_disk::placements(cluster, &disk, ORACLE).await?;
    let admitted = within(&hosts, &Sites::of(cluster, ORACLE).await);
    judge_all(&disk.policy, &admitted, &placed, &Placements::new())?;
    if let Some(topology) = racked {
        for (container, placement) in placed.iter().filter(|(_, it)| it.epoch.0 == 1) {
            judge_racks(&disk.policy, &topology, placement)
                .map_err(|wrong| misplaced(*container, &disk.policy, placement, &wrong))?;
        }
    }
    if !last.drains {
        return Ok(());
    }
    // A node may drain when the others are enough for the copies of every disk.
    for other in disks(world, cluster).await? {
        let admitted = within(&hosts, &Sites::of(cluster, &other.name).await);
        if admitted.len() <= usize::from(other.policy.replication_factor) {
            return Ok(());
        }
    }
    replace(world, cluster, &disk, admitted, &placed).await
}

fn within(hosts: &Hosts, sites: &Sites) -> Hosts {
    let mut admitted = hosts.clone();
    admitted.retain(|_, host| sites.admit(&host.place.data_centre));
    admitted
}

/// Has a node drain that holds some of `disk`, and judges who takes its place.
async fn replace(
    world: &World,
    cluster: &ReadOnlyCluster,
    disk: &DiskRecord,
    mut hosts: Hosts,
    placed: &Placements,
) -> Result<(), Failure> {
    let mut members = placed.values().flat_map(Placement::writable);
    let node = members.next().expect("every container was written to").node;
    if cluster.plan().has_erasure() {
        // The others must also be enough for every scheme.
        let mut census = eventually(world, ORACLE, async || Census::take(cluster).await).await?;
        census.hosts.retain(|host| host.node != node);
        if !census.cramped_families(&census.hosts).is_empty() {
            return Ok(());
        }
    }
    set_draining(world, cluster, node, true).await?;
    hosts.remove(&node);
    let replaced = placements_without(world, cluster, disk, node).await?;
    judge_all(&disk.policy, &hosts, &replaced, placed)?;
    set_draining(world, cluster, node, false).await
}

/// The nodes that run, once each of them knows them all as they are, and nobody else as up: members are chosen by what the
/// leader of a shard knows.
async fn known_hosts(world: &World, cluster: &ReadOnlyCluster) -> Result<Hosts, Failure> {
    eventually(world, ORACLE, async || {
        let nodes = cluster.nodes();
        let host = |(index, node): &(_, hedgerow_node::Node)| {
            let (spec, stores) = (world.spec(*index), node.stores());
            let stores = stores.iter();
            let host = Host {
                place: Location {
                    data_centre: spec.dc,
                    rack: spec.rack,
                },
                stores: stores
                    .map(|store| (store.id(), cluster.residence(*index, store)))
                    .collect(),
            };
            (node.id(), host)
        };
        let keeps = |index| cluster.plan().roles(index).contains(Roles::HBLOCK);
        let hosts = nodes.iter().filter(|(index, _)| keeps(*index));
        let hosts: Hosts = hosts.map(host).collect();
        for (index, node) in &nodes {
            let view = node.groups().directory().view();
            let mut stores = hosts.values().flat_map(|host| host.stores.keys().copied());
            let is_avoided =
                |store| view.is_suspect(store) || view.store_liveness(store) != Liveness::Up;
            if let Some(store) = stores.find(|store| is_avoided(*store)) {
                return Err(format!(
                    "node {index} still treats the healthy store {store} as suspect or down"
                ));
            }
            let known = known_to(&view.topology);
            if known != hosts {
                let name = |id: NodeId| {
                    let known = nodes.iter().find(|(_, node)| node.id() == id);
                    known.map_or_else(|| id.to_string(), |(index, _)| index.to_string())
                };
                let wrong = differences(&known, &hosts, name);
                let what = "still has an outdated topology";
                return Err(format!("node {index} {what}: {wrong}"));
            }
        }
        Ok(hosts)
    })
    .await
}

/// In what the nodes that somebody knows differ from those that are there.
fn differences(known: &Hosts, present: &Hosts, name: impl Fn(NodeId) -> String) -> String {
    let nodes: BTreeSet<NodeId> = known.keys().chain(present.keys()).copied().collect();
    let different = nodes.into_iter().filter_map(|node| {
        let both = (known.get(&node), present.get(&node));
        let what = match both {
            (known, present) if known == present => return None,
            (Some(known), Some(present)) => format!("is listed as {known:?}, but is {present:?}"),
            (Some(_), None) => "is listed, but does not run".to_owned(),
            (None, _) => "runs, but is not listed".to_owned(),
        };
        Some(format!("{} {what}", name(node)))
    });
    different.collect::<Vec<_>>().join("; ")
}

fn known_to(topology: &Topology) -> Hosts {
    let nodes = topology.nodes.iter();
    let present = nodes.filter(|node| node.state == NodeState::Up && node.keeps_data());
    let host = |node: &NodeRecord| {
        let stores = node.stores.iter();
        let host = Host {
            place: node.location.clone(),
            stores: stores.map(|store| (store.store, store.residence)).collect(),
        };
        (node.node, host)
    };
    present.map(host).collect()
}

async fn set_draining(
    world: &World,
    cluster: &ReadOnlyCluster,
    node: NodeId,
    draining: bool,
) -> Result<(), Failure> {
    eventually(world, ORACLE, async || {
        let nodes = cluster.nodes();
        let (_, asked) = nodes.first().ok_or("no node runs")?;
        let request = AdminRequest::SetDraining {
            node: format!("{:016x}", node.0),
            draining,
        };
        let desk = asked.clone();
        crate::sent::note_admin(&request);
        match on_node(world, asked, async move { desk.admin(request).await }).await {
            Some(AdminReply::Done) => Ok(()),
            reply => Err(format!(
                "the request to set draining={draining} on node {node} was answered with \
                 {reply:?}"
            )),
        }
    })
    .await
}

/// The placements of `disk` once `node` takes no new blobs of it.
async fn placements_without(
    world: &World,
    cluster: &ReadOnlyCluster,
    disk: &DiskRecord,
    node: NodeId,
) -> Result<Placements, Failure> {
    eventually(world, ORACLE, async || {
        let placements = new_disk::placements(cluster, disk, ORACLE).await;
        let placements = placements.map_err(|failure| failure.text)?;
        let has_node = |placement: &Placement| placement.writable().any(|one| one.node == node);
        match placements.values().any(has_node) {
            true => Err(format!(
                "node {node} is draining, but no other node has replaced it in a placement"
            )),
            false => Ok(placements),
        }
    })
    .await
}

/// Judges the members that were not there `before`.
fn judge_all(
    policy: &Policy,
    hosts: &Hosts,
    placements: &Placements,
    before: &Placements,
) -> Result<(), Failure> {
    for (container, placement) in placements {
        let before = before.get(container);
        if before.is_some_and(|before| placement.epoch.0 > before.epoch.0 + CHANGES) {
            continue;
        }
        judge(policy, hosts, placement, before)
            .map_err(|wrong| misplaced(*container, policy, placement, &wrong))?;
    }
    Ok(())
}

fn misplaced(container: ContainerId, policy: &Policy, placement: &Placement, why: &str) -> Failure {
    let rule = (policy.placement, policy.residence);
    let text = format!(
        "container {container} is placed against its policy {rule:?}: {why}\n  {}",
        super::place::placement(placement)
    );
    Failure::correctness(ORACLE, text)
}

/// The topology, if every node knows that the default rule prefers different racks.
fn topology_with_rack_preference(cluster: &ReadOnlyCluster) -> Option<Topology> {
    let nodes = cluster.nodes();
    let views = Vec::from_iter(
        nodes
            .iter()
            .map(|(_, node)| node.groups().directory().view()),
    );
    let is_known = (views.iter()).all(|view| view.state.feature_level >= LEVEL_SAFE_DEFAULTS);
    let view = views.first().filter(|_| is_known)?;
    Some(Topology::clone(&view.topology))
}

/// Judges a new container of the default rule. It skips a data centre where one node's part would be more than
/// one copy, since the other nodes then get more than their part.
fn judge_racks(policy: &Policy, topology: &Topology, placement: &Placement) -> Result<(), String> {
    if policy.placement != PlacementRule::Agnostic {
        return Ok(());
    }
    let gibibytes = |node: &NodeRecord| -> u64 {
        let stores = node.stores.iter();
        let fitting = stores.filter(|it| it.residence == policy.residence && !it.is_draining());
        fitting.map(|it| (it.capacity_bytes >> 30).max(1)).sum()
    };
    let sum = |nodes: &[&NodeRecord]| {
        let holds = |node: &NodeRecord| placement.writable().any(|it| it.node == node.node);
        let copies: u64 = nodes.iter().map(|node| u64::from(holds(node))).sum();
        (copies, nodes.iter().copied().map(gibibytes).sum::<u64>())
    };
    let mut nodes = Vec::from_iter(&topology.nodes);
    nodes.retain(|node| node.state == NodeState::Up && node.keeps_data() && gibibytes(node) > 0);
    for place in nodes.iter().map(|node| &node.location) {
        let mut near = nodes.clone();
        near.retain(|node| node.location.data_centre == place.data_centre);
        let (copies, capacity) = sum(&near);
        if near.iter().any(|node| gibibytes(node) * copies > capacity) {
            continue;
        }
        near.retain(|node| node.location == *place);
        let (in_rack, rack_capacity) = sum(&near);
        if in_rack > (copies * rack_capacity).div_ceil(capacity) {
            return Err(format!(
                "{place:?} has {in_rack} of its data centre's {copies} copies, but only \
                 {rack_capacity} of its {capacity} GiB"
            ));
        }
    }
    Ok(())
}

fn judge(
    policy: &Policy,
    hosts: &Hosts,
    placement: &Placement,
    before: Option<&Placement>,
) -> Result<(), String> {
    let mut members: Vec<(&PlacementMember, &Host)> = Vec::new();
    for member in placement.writable() {
        let host = hosts.get(&member.node);
        let host = host.filter(|host| host.stores.contains_key(&member.store));
        let host = host.ok_or_else(|| {
            format!(
                "its member {} is not a store that may take copies",
                member.store
            )
        })?;
        members.push((member, host));
    }
    let nodes: BTreeSet<NodeId> = members.iter().map(|(member, _)| member.node).collect();
    let copies = usize::from(policy.replication_factor);
    if (members.len(), nodes.len()) != (copies, copies) {
        let (members, nodes) = (members.len(), nodes.len());
        let text =
            format!("it has {members} members on {nodes} nodes, but should have {copies} copies");
        return Err(text);
    }
    // One that rests has a copy, too.
    let has_none = |node: &NodeId| placement.members.iter().all(|member| member.node != *node);
    let free: Vec<_> = hosts.iter().filter(|(node, _)| has_none(node)).collect();
    for (member, host) in &members {
        if before.is_some_and(|before| before.has(member.store)) {
            continue;
        }
        let others = members.iter().filter(|(other, _)| other != member);
        let others: Vec<&Location> = others.map(|(_, host)| &host.place).collect();
        let rank = |host: &Host, kind: Residence| {
            let is_unwanted = kind != policy.residence;
            (is_unwanted, usage(policy.placement, &host.place, &others))
        };
        let own = rank(host, host.stores[&member.store]);
        for (node, other) in free.iter().copied().chain([(&member.node, *host)]) {
            if other.stores.values().any(|kind| rank(other, *kind) < own) {
                let text = format!(
                    "node {node} ({other:?}) fits the policy better than the member {member:?} \
                     ({host:?})"
                );
                return Err(text);
            }
        }
    }
    Ok(())
}

/// How many copies the domains of a place have already, the widest one first.
fn usage(rule: PlacementRule, place: &Location, copies: &[&Location]) -> [usize; 2] {
    let count = |same: &dyn Fn(&Location) -> bool| copies.iter().filter(|copy| same(copy)).count();
    let in_rack = count(&|copy| copy == place);
    match rule {
        PlacementRule::Agnostic => [0, 0],
        PlacementRule::RackAware => [in_rack, 0],
        PlacementRule::DataCentreAware => [
            count(&|copy| copy.data_centre == place.data_centre),
            in_rack,
        ],
    }
}

#[cfg(test)]
mod tests;
