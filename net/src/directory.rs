//! What a process believes of the cluster's shape: the shard table, the topology, leaders.
//!
//! Invariants: a table or topology is replaced by a newer one only; nothing's safety depends on how
//! new it is, since whoever is called says who it is.
//! Does not: ask anybody ([`GroupClient`](crate::GroupClient) does).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use hedgerow_env::{ContainerId, GroupId, Instant, MapEpoch, NodeId, StoreId};
use hedgerow_protocol::{
    ClusterState, ClusterView, GroupMember, GroupRecord, ShardTable, Topology,
};

use crate::Peer;

/// What this process believes of the cluster's shape; refreshed by whoever learns better.
#[derive(Default)]
pub struct Directory {
    state: Mutex<DirectoryState>,
}

#[derive(Default)]
struct DirectoryState {
    table: ShardTable,
    /// With the addresses that nodes told in the place of the root's.
    topology: Arc<Topology>,
    cluster: Arc<ClusterState>,
    told: BTreeMap<NodeId, Told>,
    /// Addresses to ask while the table is empty (`seeds` of the configuration).
    seeds: Vec<String>,
    /// A shard that a split makes, until the table shows it.
    coming: Option<GroupRecord>,
    /// The last known leader of each group.
    leaders: BTreeMap<GroupId, GroupMember>,
    /// Nodes that gave no answer, and until when they are asked last, and through others.
    silent: BTreeMap<NodeId, Instant>,
}

/// Where a node says that it listens.
#[derive(Debug)]
struct Told {
    address: String,
    /// What the root said at that time, or first after it: as long as it says nothing else, the node knows better.
    then: Option<String>,
}

impl DirectoryState {
    fn is_removed(&self, node: NodeId) -> bool {
        self.cluster.removed_node(node).is_some()
    }

    fn address_of(&self, node: NodeId) -> Option<String> {
        let mut records = self.topology.nodes.iter();
        let known = records.find(|record| record.node == node);
        let told = || Some(self.told.get(&node)?.address.clone());
        known.map(|record| record.address.clone()).or_else(told)
    }
}

impl Directory {
    /// A directory that knows only where to ask first.
    #[must_use]
    pub fn new(seeds: Vec<String>) -> Self {
        Self {
            state: Mutex::new(DirectoryState {
                seeds,
                ..DirectoryState::default()
            }),
        }
    }

    fn with<T>(&self, act: impl FnOnce(&mut DirectoryState) -> T) -> T {
        act(&mut self.state.lock().expect("no panic under this lock"))
    }

    /// The shard table as last seen.
    #[must_use]
    pub fn table(&self) -> ShardTable {
        self.with(|state| state.table.clone())
    }

    /// The epoch of the table as last seen.
    #[must_use]
    pub fn epoch(&self) -> MapEpoch {
        self.with(|state| state.table.epoch)
    }

    /// The table, if newer than this epoch.
    #[must_use]
    pub fn newer_table(&self, known: MapEpoch) -> Option<ShardTable> {
        self.with(|state| (state.table.epoch > known).then(|| state.table.clone()))
    }

    /// Remembers a table unless a newer one is known. True when it was news.
    pub fn learn_table(&self, table: ShardTable) -> bool {
        self.with(|state| {
            let news = table.epoch > state.table.epoch;
            if news {
                state.table = table;
            }
            news
        })
    }

    /// Remembers the root's first members, until a table is known.
    pub fn bootstrap_root(&self, root: GroupRecord) {
        self.with(|state| {
            if state.table.epoch == MapEpoch(0) {
                state.table.root = root;
            }
        });
    }

    /// Remembers where a shard is that the table does not show yet, in place of an earlier one.
    pub fn expect_shard(&self, record: GroupRecord) {
        self.with(|state| state.coming = Some(record));
    }

    /// The topology as last seen.
    #[must_use]
    pub fn topology(&self) -> Arc<Topology> {
        self.with(|state| Arc::clone(&state.topology))
    }

    /// The topology, if newer than this log index of the root.
    #[must_use]
    pub fn newer_topology(&self, known: u64) -> Option<Topology> {
        let topology = self.topology();
        (topology.index > known).then(|| (*topology).clone())
    }

    /// Remembers a topology unless a newer one is known. True when it was news. Where a node has told
    /// another address since the root learned the one that it has, that stands.
    pub fn learn_topology(&self, mut topology: Topology) -> bool {
        self.with(|state| {
            let news = topology.index > state.topology.index;
            if news {
                let DirectoryState { told, .. } = state;
                for record in &mut topology.nodes {
                    let Some(one) = told.get_mut(&record.node) else {
                        continue;
                    };
                    let then = one.then.get_or_insert_with(|| record.address.clone());
                    if *then == record.address {
                        record.address.clone_from(&one.address);
                    } else {
                        told.remove(&record.node);
                    }
                }
                state.topology = Arc::new(topology);
            }
            news
        })
    }

    /// The topology and the cluster's state as last seen. Either may be the newer one.
    #[must_use]
    pub fn view(&self) -> ClusterView {
        self.with(|state| ClusterView {
            topology: Arc::clone(&state.topology),
            state: Arc::clone(&state.cluster),
        })
    }

    /// The cluster's state, if newer than this log index of the root.
    #[must_use]
    pub fn newer_state(&self, known: u64) -> Option<Box<ClusterState>> {
        let state = self.view().state;
        (state.index > known).then(|| Box::new((*state).clone()))
    }

    /// Remembers the cluster's state unless a newer one is known.
    pub fn learn_state(&self, cluster: ClusterState) {
        self.with(|state| {
            if cluster.index > state.cluster.index {
                state.cluster = Arc::new(cluster);
            }
        });
    }

    /// Remembers that `node` said in a handshake that it listens at `address`. The root learns it from
    /// the node, too, but not while its members cannot find one another: then this is all they have. So it
    /// counts before any topology is known, as after a loss of power everywhere.
    pub fn told(&self, node: NodeId, address: &str) {
        self.with(|state| {
            let mut nodes = state.topology.nodes.iter();
            let known = nodes.position(|record| record.node == node);
            let then = match known {
                // What others hold is copied only for news: every handshake comes here.
                Some(at) if state.topology.nodes[at].address == address => return,
                Some(at) => {
                    let record = &mut Arc::make_mut(&mut state.topology).nodes[at];
                    Some(std::mem::replace(&mut record.address, address.to_owned()))
                }
                None => None,
            };
            let told = state.told.entry(node).or_insert_with(|| Told {
                address: String::new(),
                then,
            });
            address.clone_into(&mut told.address);
        });
    }

    /// The shard of a container, once the table is known.
    #[must_use]
    pub fn shard_of(&self, container: ContainerId) -> Option<GroupId> {
        self.with(|state| {
            let record = state.table.shard_of(container.family, container.index);
            record.map(|record| record.group)
        })
    }

    /// The shards, once the table is known.
    #[must_use]
    pub fn shards(&self) -> Vec<GroupId> {
        self.with(|state| {
            let shards = state.table.distinct().into_iter();
            shards.map(|record| record.group).collect()
        })
    }

    /// Where `node` listens, by the newest knowledge.
    #[must_use]
    pub fn address_of(&self, node: NodeId) -> Option<String> {
        self.with(|state| state.address_of(node))
    }

    /// The name of `node` for a message, or its id if the topology lacks the node.
    #[must_use]
    pub fn node_name(&self, node: NodeId) -> String {
        let topology = self.topology();
        let record = topology.nodes.iter().find(|record| record.node == node);
        record.map_or_else(|| node.to_string(), |record| record.name.clone())
    }

    /// The peer that has `store`.
    #[must_use]
    pub fn peer_of_store(&self, store: StoreId) -> Option<Peer> {
        let topology = self.topology();
        let record = topology.node_of(store)?;
        Some(Peer::new(record.address.clone(), record.node))
    }

    /// Addresses of nodes to ask for the table, in a fixed order.
    pub(crate) fn acquaintances(&self) -> Vec<Peer> {
        self.with(|state| {
            let known = state.topology.nodes.iter();
            let mut peers: Vec<Peer> = known
                .map(|record| Peer::new(record.address.clone(), record.node))
                .collect();
            // The nodes that called this one may be all that is left of what it knew.
            for (node, told) in &state.told {
                let is_listed = peers.iter().any(|peer| peer.node == Some(*node));
                if !is_listed && !told.address.is_empty() && !state.is_removed(*node) {
                    peers.push(Peer::new(told.address.clone(), *node));
                }
            }
            for seed in &state.seeds {
                if !peers.iter().any(|peer| peer.address == *seed) {
                    peers.push(Peer::anyone_at(seed.clone()));
                }
            }
            peers
        })
    }

    /// Remembers that `node` gave no answer to this process, or that it did.
    pub(crate) fn note_silence(&self, node: NodeId, until: Option<Instant>) {
        self.with(|state| match until {
            Some(until) => drop(state.silent.insert(node, until)),
            None => drop(state.silent.remove(&node)),
        });
    }

    /// Whether `node` gave no answer a short time ago.
    pub(crate) fn is_silent(&self, node: NodeId, now: Instant) -> bool {
        self.with(|state| state.silent.get(&node).is_some_and(|until| now < *until))
    }

    /// Members of `group` to try, the likely leader first, those that give no answer last.
    pub(crate) fn candidates(&self, group: GroupId, now: Instant) -> Vec<Peer> {
        self.with(|state| {
            let coming = state.coming.iter();
            let known = state
                .table
                .group(group)
                .or_else(|| coming.into_iter().find(|record| record.group == group));
            let mut members: Vec<GroupMember> = known
                .map(|record| record.members.clone())
                .unwrap_or_default();
            if let Some(leader) = state.leaders.get(&group) {
                members.retain(|member| member.node != leader.node);
                members.insert(0, leader.clone());
            }
            let silent = &state.silent;
            members
                .sort_by_key(|member| silent.get(&member.node).is_some_and(|until| now < *until));
            members
                .into_iter()
                .map(|member| {
                    let newest = state.address_of(member.node);
                    Peer::new(newest.unwrap_or(member.address), member.node)
                })
                .collect()
        })
    }

    /// Remembers that `node` leads a group that it is a member of.
    pub(crate) fn set_leading(&self, group: GroupId, node: NodeId) {
        self.with(|state| {
            let members = state
                .table
                .group(group)
                .map(|record| record.members.as_slice());
            let member = members
                .unwrap_or_default()
                .iter()
                .find(|member| member.node == node);
            if let Some(member) = member.cloned() {
                state.leaders.insert(group, member);
            }
        });
    }

    pub(crate) fn set_leader(&self, group: GroupId, leader: Option<GroupMember>) {
        self.with(|state| match leader {
            Some(leader) => {
                state.leaders.insert(group, leader);
            }
            None => {
                state.leaders.remove(&group);
            }
        });
    }

    /// Forgets the leader of `group` if it is on `node`: another request may have found a new one.
    pub(crate) fn forget_leader(&self, group: GroupId, node: Option<NodeId>) {
        self.with(|state| {
            if state.leaders.get(&group).map(|leader| leader.node) == node {
                state.leaders.remove(&group);
            }
        });
    }

    /// The last known leader of a group, for status pages; a guess.
    #[must_use]
    pub fn leader_of(&self, group: GroupId) -> Option<GroupMember> {
        self.with(|state| state.leaders.get(&group).cloned())
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::{Location, NodeRecord, NodeState, Roles};

    use super::*;

    const A: NodeId = NodeId(1);

    fn topology(index: u64, address: &str) -> Topology {
        Topology {
            index,
            nodes: vec![NodeRecord {
                node: A,
                name: "a".into(),
                address: address.into(),
                roles: Roles::default(),
                location: Location::default(),
                stores: Vec::new(),
                state: NodeState::Up,
                reason: String::new(),
            }],
        }
    }

    #[test]
    fn what_a_node_tells_stands_until_the_root_says_something_new() {
        let directory = Directory::new(Vec::new());
        assert_eq!(directory.address_of(A), None, "nobody knows that node");
        directory.learn_topology(topology(1, "a:1"));
        directory.told(A, "a:2");
        assert_eq!(directory.address_of(A).as_deref(), Some("a:2"));
        // The root has not heard of it yet.
        directory.learn_topology(topology(2, "a:1"));
        assert_eq!(directory.address_of(A).as_deref(), Some("a:2"));
        directory.told(A, "a:3");
        directory.learn_topology(topology(3, "a:1"));
        assert_eq!(directory.address_of(A).as_deref(), Some("a:3"));
        directory.learn_topology(topology(4, "a:4"));
        assert_eq!(directory.address_of(A).as_deref(), Some("a:4"));
        // It has moved there: what it told before is over.
        directory.learn_topology(topology(5, "a:1"));
        assert_eq!(directory.address_of(A).as_deref(), Some("a:1"));
    }

    #[test]
    fn what_a_node_tells_counts_before_the_root_is_found() {
        let directory = Directory::new(Vec::new());
        directory.told(A, "a:2");
        assert_eq!(directory.address_of(A).as_deref(), Some("a:2"));
        directory.learn_topology(topology(1, "a:1"));
        assert_eq!(directory.address_of(A).as_deref(), Some("a:2"));
        directory.learn_topology(topology(2, "a:3"));
        assert_eq!(directory.address_of(A).as_deref(), Some("a:3"));
    }
}
