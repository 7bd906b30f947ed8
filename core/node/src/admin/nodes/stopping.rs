//! Whether a node can stop: the answer for a maintenance, for health, and for a disk's warnings.
//!
//! Does not: decide (`hedgerow_pages::root::stop_check` does). It gathers what the check needs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::NodeId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_pages::placement::{is_redundant, is_spread};
use hedgerow_pages::root::absence::{self, stop_refusal};
use hedgerow_pages::root::stop_check::{StopCheck, StopObstacle};
use hedgerow_protocol::{
    ClusterView, DiskEntry, DiskRecord, HealthReport, Liveness, NodeRecord, NodeRequest,
    PlacementRule, ReplicationReport, Topology,
};

use super::Nodes;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::AdminError;

/// How long a maintenance waits for another node to become ready. An election or a reconnection
/// takes less, and should not make the command fail.
const READY_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between two surveys of the nodes during that wait.
const READY_POLL: Duration = Duration::from_millis(500);

impl Nodes {
    /// Checks that the node of `record`, which is up, can stop now without stopping any disk.
    pub(super) async fn check_stop(
        &self,
        view: &ClusterView,
        record: &NodeRecord,
    ) -> Result<(), AdminError> {
        self.check_holdings(view, record, true).await
    }

    /// Checks again after a maintenance was granted. A shard may have placed data on the node between
    /// its first report and the grant, but not after a report by a view that has the grant.
    pub(super) async fn confirm_stop(&self, node: NodeId) -> Result<(), AdminError> {
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        match view.record(node) {
            Some(record) if view.liveness_of(record) == Liveness::Up => {
                self.check_holdings(&view, record, false).await
            }
            _ => Ok(()),
        }
    }

    async fn check_holdings(
        &self,
        view: &ClusterView,
        record: &NodeRecord,
        asks_nodes: bool,
    ) -> Result<(), AdminError> {
        let (table, split) = self.cluster.table_and_split().await?;
        let groups = absence::groups(&table, split.as_ref());
        let entries = self.lookup.entries_with_trash().await?;
        let stop_check = StopCheck::new(view, &groups, &entries);
        let check = |reports: &[ReplicationReport]| {
            // Every obstacle refuses, so it does not matter here which disks are redundant.
            let obstacle = stop_check.obstacle(record, reports, &BTreeSet::new());
            obstacle.map_or(Ok(()), |obstacle| {
                Err(AdminError::invalid(stop_refusal(record, &obstacle.reason)))
            })
        };
        // First what needs no shard to answer.
        check(&[])?;
        if asks_nodes {
            self.check_others_ready(view, record).await?;
        }
        check(&self.complete_reports(view, &table, split.as_ref()).await?)
    }

    /// Checks that every other node answers, and has no condition for which health says to stop no node.
    async fn check_others_ready(
        &self,
        view: &ClusterView,
        record: &NodeRecord,
    ) -> Result<(), AdminError> {
        let deadline = self.env.now() + READY_TIMEOUT;
        loop {
            let conditions = self.surveyor.conditions(view).await;
            if let Some(other) = conditions.narrow_path_beside(&record.name) {
                let reason = format!("large packets to {other} are lost. Correct its MTU");
                return Err(AdminError::invalid(stop_refusal(record, &reason)));
            }
            let other = match conditions.unready_beside(&record.name) {
                Some(unready) => Some(unready),
                None => self.silent_beside(view, record.node).await,
            };
            let Some(other) = other else {
                return Ok(());
            };
            if self.env.now() >= deadline {
                let reason = format!(
                    "{other} cannot stand in for it yet. Wait until {other} answers and has caught up"
                );
                return Err(AdminError::TryAgain(stop_refusal(record, &reason)));
            }
            self.env.sleep(READY_POLL).await;
        }
    }

    /// The name of another node that the check counts on, and that does not answer. The root takes
    /// seconds to mark a dead node as down. Nodes of every release answer this request.
    async fn silent_beside<'a>(&self, view: &'a ClusterView, node: NodeId) -> Option<&'a str> {
        if active(Mutant::SilentNodeCounted) || active(Mutant::LostReplicaCalledReady) {
            return None;
        }
        let (request, mut others, mut asked) = (NodeRequest::Health, Vec::new(), Vec::new());
        for other in &view.topology.nodes {
            let status = view.state.node(other.node);
            if other.node != node
                && view.liveness_of(other) == Liveness::Up
                && status.is_none_or(|status| status.maintenance.is_none())
            {
                others.push(other.name.as_str());
                asked.push(self.cluster.ask_node(other, &request));
            }
        }
        let replies = join_all(asked).await;
        replies
            .iter()
            .position(Option::is_none)
            .map(|at| others[at])
    }

    /// Adds to `health` the nodes that [`Self::check_stop`] would refuse.
    pub(in crate::admin) async fn add_stop_warning(
        &self,
        view: &ClusterView,
        disks: &[DiskRecord],
        health: &mut HealthReport,
    ) -> Result<(), AdminError> {
        // Nobody expects a cluster of one node to serve without it.
        if view.topology.nodes.len() < 2 {
            return Ok(());
        }
        // An agnostic disk has no option that the check reads.
        let is_agnostic = |disk: &DiskRecord| disk.policy.placement == PlacementRule::Agnostic;
        let entries = match disks.iter().all(is_agnostic) {
            true => Vec::from_iter(disks.iter().cloned().map(DiskEntry::from)),
            false => self.lookup.entries_with_trash().await?,
        };
        // A deleted disk has the copies that its clones ask for, which may be fewer than its own.
        let live = disks.iter().filter(|disk| disk.is_kept());
        let redundant = live.filter(|disk| is_redundant(&disk.policy));
        let redundant = redundant.map(|disk| disk.disk).collect();
        let table = self.groups.directory().table();
        let groups = absence::groups(&table, None);
        let check = StopCheck::new(view, &groups, &entries);
        let reports = std::slice::from_ref(&health.replication);
        let obstacle = |record: &NodeRecord| check.obstacle(record, reports, &redundant);
        if let Some((text, is_fault)) = warning(view, obstacle) {
            health.set_stop_warning(&text, is_fault);
        }
        Ok(())
    }
}

/// Names a node that the writes of this disk alone would wait for.
pub(in crate::admin) fn stop_warning(
    entry: &DiskEntry,
    topology: &Arc<Topology>,
) -> Option<String> {
    if !is_spread(&entry.record.policy) {
        return None;
    }
    let view = ClusterView {
        topology: Arc::clone(topology),
        state: Arc::default(),
    };
    let check = StopCheck::new(&view, &[], std::slice::from_ref(entry));
    let fault = |record: &NodeRecord| {
        let obstacle = check.obstacle(record, &[], &BTreeSet::new());
        obstacle.filter(|obstacle| obstacle.is_fault)
    };
    warning(&view, fault).map(|(text, _)| text)
}

/// One sentence on all nodes that are up and have an `obstacle`, and whether some has a fault. It
/// gives the reason of the first such node, or else of the first node.
fn warning(
    view: &ClusterView,
    obstacle: impl Fn(&NodeRecord) -> Option<StopObstacle>,
) -> Option<(String, bool)> {
    let up = (view.topology.nodes.iter()).filter(|node| view.liveness_of(node) == Liveness::Up);
    let mut needed = Vec::from_iter(up.filter_map(|node| Some((&node.name, obstacle(node)?))));
    needed.sort_by_key(|(name, obstacle)| (!obstacle.is_fault, *name));
    let ((name, first), others) = needed.split_first()?;
    let mut text = format!("node {name} cannot stop now: {}", first.reason);
    if !others.is_empty() {
        let names = Vec::from_iter(others.iter().map(|(name, _)| (*name).clone()));
        text.push_str(&format!(". Nor can {}", absence::listed(&names)));
    }
    Some((text, first.is_fault))
}
