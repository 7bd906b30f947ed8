//! What a rolling restart needs to know: the order of the nodes, when the next may stop, and
//! whether one has restarted. All of it works with nodes of any release.

use std::sync::{Arc, OnceLock};

use hedgerow_env::{NodeId, StoreId};
use hedgerow_net::{PeerObserver, StoreStamp, admin};
use hedgerow_protocol::{AdminRequest, NodeState};

use crate::{AdminClient, Alert, AlertKind, ClusterStatus, Node, Pair, PairRole};

/// The nodes in the order of their restarts: those in no pair, storage nodes first, and then the
/// standby and the active proxy of each pair.
#[must_use]
pub fn roll_order<'a>(nodes: &'a [Node], pairs: &[Pair]) -> Vec<&'a Node> {
    let mut order: Vec<&Node> = nodes.iter().filter(|node| takes_part(node)).collect();
    order.sort_by_cached_key(|node| {
        let place = pairs.iter().enumerate().find_map(|(number, pair)| {
            let member = pair.members.iter().find(|member| member.id == node.id)?;
            Some((number, member.role == PairRole::Active))
        });
        (place, node.roles.contains(&"proxy"), node.name.clone())
    });
    order
}

fn takes_part(node: &Node) -> bool {
    node.replaced_by.is_none()
}

/// Why no node may stop now. Unlike the cluster's health, this ignores what a restart does not make
/// worse, such as a pool that fills up.
#[must_use]
pub fn roll_obstacle(status: &ClusterStatus, pairs: &[Pair]) -> Option<String> {
    let is_absent =
        |node: &&Node| node.state == NodeState::Down || status.silent_nodes.contains(&node.name);
    let disks = status.disk_health.iter().flatten();
    let in_flight_bytes: u64 = disks.map(|disk| disk.copies.in_flight_bytes).sum();
    let is_lag = |alert: &&Alert| alert.kind == AlertKind::ReplicaLagging;
    let is_short = |pair: &&Pair| {
        let has = |role| pair.member(role).is_some();
        let is_stale = pair.members.iter().all(|one| one.role == PairRole::Down);
        pair.members.len() > 1 && !is_stale && !(has(PairRole::Active) && has(PairRole::Standby))
    };
    if let Some(node) = (status.nodes.iter().filter(|node| takes_part(node))).find(is_absent) {
        Some(format!("node {} does not answer", node.name))
    } else if let Some(shard) = status.silent_groups.first() {
        Some(format!("shard {shard} has no leader"))
    } else if let Some(alert) = status.alerts.iter().find(is_lag) {
        Some(format!("a metadata replica on node {} lags", alert.subject))
    } else if let Some(node) = status.catching_up.first() {
        Some(format!("the metadata on node {node} is catching up"))
    } else if status.under_replicated_bytes > in_flight_bytes || status.damaged > 0 {
        Some("some data lacks a copy".into())
    } else {
        let pair = pairs.iter().find(is_short)?;
        Some(format!("pair {} has no standby that is ready", pair.name))
    }
}

/// Keeps the start count that a node shows in its handshake.
#[derive(Default)]
struct StartCount(OnceLock<u64>);

impl PeerObserver for StartCount {
    fn met(&self, _node: NodeId, _address: &str) {}

    fn knowledge(&self, _store: StoreId) -> Option<StoreStamp> {
        None
    }

    fn learned(&self, _node: NodeId, stores: &[StoreStamp]) {
        if let Some(system) = stores.first() {
            self.0.get_or_init(|| system.start_count);
        }
    }

    fn judged(&self, _by: NodeId, _known: &[StoreStamp]) {}
}

impl AdminClient {
    /// How often the node at `address` has started; `None` unless it serves.
    pub async fn start_count(&self, address: &str) -> Option<u64> {
        // A client of its own, since only a new connection has a handshake.
        let rpc = admin::client(self.env.clone()).ok()?;
        let count = Arc::new(StartCount::default());
        rpc.on_peer(Arc::clone(&count) as Arc<dyn PeerObserver>);
        let reply = admin::ask(&rpc, address, &AdminRequest::ShowSplit).await;
        rpc.shutdown().await;
        let serves = matches!(reply, Ok(hedgerow_protocol::AdminReply::Split(_)));
        count.0.get().copied().filter(|_| serves)
    }
}
