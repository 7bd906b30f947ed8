//! [`Hosts`]: the nodes of a cluster as hosts of Raft replicas. Pure.
//!
//! Does not: know any group ([`super::replica_plan`] does).

use std::collections::BTreeMap;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{GroupId, NodeId, StoreId};
use hedgerow_protocol::{ClusterView, GroupMember, Liveness, NodeRecord, NodeState, Roles};

use super::replicas_wanted;

/// One node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Host {
    /// The system store, which holds the replicas.
    pub(crate) store: Option<StoreId>,
    site: usize,
    pub(crate) rack: usize,
    /// It keeps its replicas: it has the role and a working system store, and is neither draining
    /// nor failed. It may be down.
    pub(crate) stays: bool,
    pub(crate) is_up: bool,
    /// It is suspect or in maintenance.
    pub(crate) is_unwell: bool,
    is_full: bool,
}

impl Host {
    /// Whether it may be given replicas and leaders for the sake of balance.
    pub(crate) fn is_fit(&self) -> bool {
        self.stays && self.is_up && !self.is_unwell && !self.is_full
    }
}

/// How unevenly replicas lie over data centres, then over racks: the number of pairs that share one.
pub(crate) type Crowding = (usize, usize);

/// Every node of one view of the cluster.
#[derive(Debug)]
pub(crate) struct Hosts {
    view: ClusterView,
    hosts: BTreeMap<NodeId, Host>,
    /// The size of a group by the nodes that stay.
    size: usize,
    /// Nodes with the role that have not been replaced, whether they stay or not.
    listed: usize,
    most: usize,
}

impl Hosts {
    /// The hosts of `view`, for groups of at most `most` voters.
    pub(crate) fn new(view: ClusterView, most: usize) -> Self {
        let (mut sites, mut racks) = (BTreeMap::new(), BTreeMap::new());
        let mut hosts = BTreeMap::new();
        let mut listed = 0;
        for record in &view.topology.nodes {
            let (site, rack) = (&record.location.data_centre, &record.location.rack);
            let next = hosts.len();
            let domains = (
                *sites.entry(site).or_insert(next),
                *racks.entry((site, rack)).or_insert(next),
            );
            hosts.insert(record.node, host(&view, record, domains));
            let status = view.state.node(record.node);
            let is_replaced = status.is_some_and(|status| status.replaced_by.is_some());
            listed += usize::from(record.roles.contains(Roles::PAGES) && !is_replaced);
        }
        Self {
            size: group_size(&hosts, most),
            view,
            hosts,
            listed,
            most,
        }
    }

    pub(crate) fn view(&self) -> &ClusterView {
        &self.view
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<&Host> {
        self.hosts.get(&node)
    }

    pub(crate) fn is_fit(&self, node: NodeId) -> bool {
        self.get(node).is_some_and(Host::is_fit)
    }

    /// The nodes that are up and stay, and on which `members` have no replica.
    pub(crate) fn spare(&self, members: &[GroupMember]) -> Vec<NodeId> {
        let is_taken = |node: NodeId| members.iter().any(|member| member.node == node);
        let hosts = self.hosts.iter();
        let spare = hosts.filter(|(node, host)| host.stays && host.is_up && !is_taken(**node));
        spare.map(|(node, _)| *node).collect()
    }

    /// Whether `member` may remain in its group. One on a node newer than the view may.
    pub(crate) fn stays(&self, member: &GroupMember) -> bool {
        match self.get(member.node) {
            Some(host) => host.stays && host.store == Some(member.member.store),
            None => self.view.node_liveness(member.node) == Liveness::Unknown,
        }
    }

    /// The number of voters that a group which has `voters` should have. A group of three never
    /// shrinks: it waits for a spare node. Two voters are a group of three that lost one, unless the
    /// cluster is too small for that; then its only voter is being replaced.
    pub(crate) fn wanted(&self, voters: usize) -> usize {
        let was_three = voters >= 3 || (voters == 2 && self.listed >= 3);
        let least = if was_three { self.most.min(3) } else { 1 };
        self.size.max(least)
    }

    pub(crate) fn crowding(&self, nodes: &[NodeId]) -> Crowding {
        let with_earlier = (0..nodes.len()).map(|at| self.crowding_of(nodes[at], &nodes[..at]));
        with_earlier.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
    }

    /// How many of `others` share the data centre, and the rack, of `node`.
    pub(crate) fn crowding_of(&self, node: NodeId, others: &[NodeId]) -> Crowding {
        let Some(own) = self.get(node) else {
            return (0, 0);
        };
        let others = others.iter().filter(|other| **other != node);
        let others = others.filter_map(|other| self.get(*other));
        others.fold((0, 0), |(sites, racks), other| {
            (
                sites + usize::from(other.site == own.site),
                racks + usize::from(other.rack == own.rack),
            )
        })
    }

    /// Whether `members` are in more than one data centre.
    pub(crate) fn span_sites(&self, members: &[GroupMember]) -> bool {
        let mut hosts = members.iter().filter_map(|member| self.get(member.node));
        let first = hosts.next().map(|host| host.site);
        hosts.any(|host| Some(host.site) != first)
    }
}

fn host(view: &ClusterView, record: &NodeRecord, (site, rack): (usize, usize)) -> Host {
    let system = record.stores.iter().find(|store| store.system);
    let store = system.map(|store| store.store);
    let store_status = store.and_then(|store| view.state.store(store));
    let status = view.state.node(record.node);
    let liveness = view.liveness_of(record);
    let is_failed = liveness == Liveness::Failed && !active(Mutant::DeadVoterKept);
    let has_store = store.is_some() && store_status.is_none_or(|row| row.failure.is_none());
    Host {
        store,
        site,
        rack,
        stays: record.roles.contains(Roles::PAGES)
            && has_store
            && record.state != NodeState::Draining
            && !is_failed,
        is_up: liveness == Liveness::Up,
        is_unwell: status.is_some_and(|row| row.suspect.is_some() || row.maintenance.is_some())
            || store_status.is_some_and(|row| row.suspect.is_some()),
        is_full: store_status.is_some_and(|row| row.used_percent >= 100),
    }
}

/// Five voters where there are nodes for them, unless that would put a majority into one of three
/// data centres or racks and three voters would not.
fn group_size(hosts: &BTreeMap<NodeId, Host>, most: usize) -> usize {
    let staying = || hosts.values().filter(|host| host.stays);
    let counts = |domain: fn(&Host) -> usize| {
        let mut counts = BTreeMap::<usize, usize>::new();
        for host in staying() {
            *counts.entry(domain(host)).or_default() += 1;
        }
        counts
    };
    let size = replicas_wanted(staying().count(), most);
    let sites = counts(|host| host.site);
    let domains = match sites.len() {
        1 => counts(|host| host.rack),
        _ => sites,
    };
    let room: usize = domains.values().map(|count| (*count).min(size / 2)).sum();
    match domains.len() >= 3 && room < size {
        true => size.min(3),
        false => size,
    }
}

/// Breaks ties between nodes, differently for each group.
pub(crate) fn tie_break(group: GroupId, node: NodeId) -> u64 {
    let mut key = [0_u8; 12];
    key[..4].copy_from_slice(&group.0.to_le_bytes());
    key[4..].copy_from_slice(&node.0.to_le_bytes());
    xxhash_rust::xxh3::xxh3_64(&key)
}
