//! What the root keeps of the cluster beside the frozen [`Topology`]: settings, and the status of
//! nodes and stores.
//!
//! All of it needs feature level 3. Below that level the state is its default.
//!
//! Invariant: the safety of data never depends on how recent a copy of this state is. It decides
//! only which copies are made, and where.

use std::sync::Arc;

use hedgerow_env::{NodeId, StoreId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Extensions, NodeRecord, NodeState, Topology};

/// What an operator sets for the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// A node that has been down for so long has its copies and replicas made again elsewhere.
    pub rebuild_after_ms: u64,
    /// Most bytes a second that one node moves for background work; `None` for no fixed limit.
    /// Background work yields to clients either way.
    pub background_bytes_per_second: Option<u64>,
    /// Whether containers move to even out the pools.
    pub rebalance: bool,
    /// A shard with more live blobs than this is split; `None` for never.
    pub split_after_blobs: Option<u64>,
    /// Later fields: [`crate::TAG_TIER_SETTINGS`], [`crate::TAG_NO_LOCK_OVERRIDE`].
    pub extensions: Extensions,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            // Outlasts the reboot of a server.
            rebuild_after_ms: 300_000,
            background_bytes_per_second: None,
            rebalance: true,
            split_after_blobs: Some(4_000_000),
            extensions: Extensions::default(),
        }
    }
}

/// The settings as the root stores them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsRow {
    /// Counts the changes, for compare-and-set.
    pub revision: u64,
    /// The settings.
    pub settings: Settings,
}

/// What the root knows of a node beside its [`NodeRecord`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The node.
    pub node: NodeId,
    /// Its watchers do not reach it. Unlike [`NodeState::Down`], this also marks a draining node.
    pub unreachable: bool,
    /// It was down for `rebuild-after`, or was replaced: its copies and replicas are made again
    /// elsewhere. Cleared when it returns.
    pub failed: bool,
    /// The node that took its name and address.
    pub replaced_by: Option<NodeId>,
    /// While this is set the node is not marked failed.
    pub maintenance: Option<Maintenance>,
    /// Why it is read last and gets no new containers.
    pub suspect: Option<String>,
    /// It is draining, and no placement or group names it any more.
    pub drained: bool,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// A planned absence of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    /// The root's log index at which it began; tells one maintenance from the next.
    pub began: u64,
    /// It ends by itself after this long, as the root's leader counts.
    pub duration_ms: u64,
}

/// What the root knows of a store beside its [`StoreRecord`](crate::StoreRecord).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreStatus {
    /// The store.
    pub store: StoreId,
    /// The node that had it last.
    pub node: NodeId,
    /// Why it is out of service: it stopped, or its node started without it.
    pub failure: Option<String>,
    /// Why it is read last and gets no new containers.
    pub suspect: Option<String>,
    /// How full it was at its node's last report; 100 while it refuses writes.
    pub used_percent: u8,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// The tombstone of a node that an operator removed. The node is not in the topology, and neither
/// it nor its stores can join again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedNode {
    /// The node.
    pub node: NodeId,
    /// The name that it had.
    pub name: String,
    /// Its stores, including those that had failed before.
    pub stores: Vec<StoreId>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// The settings and every status row, as of one log index of the root.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    /// The root's log index of the newest change to any of this; 0 below feature level 3.
    pub index: u64,
    /// The root's feature level; 0 in a node that has not learned of level 3.
    pub feature_level: u16,
    /// The root's log index of the newest change to a disk's policy: cached policies from before
    /// it are stale.
    pub policy_index: u64,
    /// The settings.
    pub settings: SettingsRow,
    /// By node id. A node without a row has the default status.
    pub nodes: Vec<NodeStatus>,
    /// By store id. A store without a row has the default status.
    pub stores: Vec<StoreStatus>,
    /// By node id.
    pub removed: Vec<RemovedNode>,
    /// Later fields: [`crate::TAG_HAS_RETAINED`].
    pub extensions: Extensions,
}

impl ClusterState {
    /// The row of `node`, if it has one.
    #[must_use]
    pub fn node(&self, node: NodeId) -> Option<&NodeStatus> {
        let found = self.nodes.binary_search_by_key(&node, |row| row.node);
        found.ok().map(|position| &self.nodes[position])
    }

    /// The row of `store`, if it has one.
    #[must_use]
    pub fn store(&self, store: StoreId) -> Option<&StoreStatus> {
        let found = self.stores.binary_search_by_key(&store, |row| row.store);
        found.ok().map(|position| &self.stores[position])
    }

    /// The tombstone of `node`, if it was removed.
    #[must_use]
    pub fn removed_node(&self, node: NodeId) -> Option<&RemovedNode> {
        self.removed.iter().find(|row| row.node == node)
    }

    /// Whether `store` left the cluster for ever with its node.
    #[must_use]
    pub fn is_removed_store(&self, store: StoreId) -> bool {
        self.removed.iter().any(|row| row.stores.contains(&store))
    }
}

/// Whether a node or store serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Liveness {
    /// It answers. It may be draining or suspect.
    Up,
    /// It does not answer, and is waited for.
    Down,
    /// It is not waited for: failed, replaced or removed.
    Failed,
    /// This copy of the cluster's state does not list it: it is newer than the copy, or vanished
    /// below feature level 3.
    Unknown,
}

/// The topology with the state beside it: the input of every decision on placement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterView {
    /// The nodes.
    pub topology: Arc<Topology>,
    /// Their status, and the settings.
    pub state: Arc<ClusterState>,
}

impl ClusterView {
    /// The record of `node`.
    #[must_use]
    pub fn record(&self, node: NodeId) -> Option<&NodeRecord> {
        self.topology.nodes.iter().find(|known| known.node == node)
    }

    /// Whether `node` serves.
    #[must_use]
    pub fn node_liveness(&self, node: NodeId) -> Liveness {
        match self.record(node) {
            Some(record) => self.liveness_of(record),
            None if self.state.removed_node(node).is_some() => Liveness::Failed,
            None => Liveness::Unknown,
        }
    }

    /// Whether the node of `record` serves.
    #[must_use]
    pub fn liveness_of(&self, record: &NodeRecord) -> Liveness {
        match self.state.node(record.node) {
            Some(status) if status.failed => Liveness::Failed,
            Some(status) if status.unreachable => Liveness::Down,
            _ if record.state == NodeState::Down => Liveness::Down,
            _ => Liveness::Up,
        }
    }

    /// Whether `store` serves.
    #[must_use]
    pub fn store_liveness(&self, store: StoreId) -> Liveness {
        let status = self.state.store(store);
        if status.is_some_and(|status| status.failure.is_some()) {
            return Liveness::Failed;
        }
        match self.topology.node_of(store) {
            Some(record) => self.liveness_of(record),
            None if self.state.is_removed_store(store) => Liveness::Failed,
            None => Liveness::Unknown,
        }
    }

    /// Whether `store` or its node is suspect.
    #[must_use]
    pub fn is_suspect(&self, store: StoreId) -> bool {
        let own = self.state.store(store);
        let node = self.topology.node_of(store);
        let node = node.and_then(|record| self.state.node(record.node));
        own.is_some_and(|row| row.suspect.is_some())
            || node.is_some_and(|row| row.suspect.is_some())
    }
}

envelope! { SettingsRow = 70 v 1, NodeStatus = 71 v 1, StoreStatus = 72 v 1, RemovedNode = 73 v 1 }
