//! Collects the nodes' lists of drives.
//!
//! Invariant: a node that gives no list is reported with the reason and its last known drives, and
//! never left out.

use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_net::Peer;
use hedgerow_protocol::{
    AdminReply, ClusterView, Liveness, NodeDrives, NodeRecord, NodeReply, NodeRequest,
};

use super::Nodes;
use crate::admin::cluster::{GROUP_TIMEOUT, naming};
use crate::control::AdminError;

/// A node answers from memory, so this only has to cover a new connection.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

impl Nodes {
    /// Answers `ReportDrives`.
    pub(in crate::admin) async fn report_drives(
        &self,
        node: Option<String>,
    ) -> Result<AdminReply, AdminError> {
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        let is_current = |record: &&NodeRecord| {
            let status = view.state.node(record.node);
            status.is_none_or(|status| status.replaced_by.is_none())
        };
        let mut records = match node {
            Some(node) => vec![naming::member(&view, &node)?],
            None => view.topology.nodes.iter().filter(is_current).collect(),
        };
        records.sort_by(|a, b| a.name.cmp(&b.name));
        let asked = Vec::from_iter(records.iter().map(|record| self.drives_of(&view, record)));
        Ok(AdminReply::Drives(join_all(asked).await))
    }

    async fn drives_of(&self, view: &ClusterView, record: &NodeRecord) -> NodeDrives {
        let mut problem = "the node is down";
        if view.liveness_of(record) == Liveness::Up {
            let peer = Peer::new(record.address.clone(), record.node);
            let asked = (self.groups).node_request(&peer, &NodeRequest::Drives, REPORT_TIMEOUT);
            if let Some(NodeReply::Drives(report)) = asked.await {
                return *report;
            }
            problem = "the node does not answer";
        }
        let mut report = NodeDrives::default();
        report.node.clone_from(&record.name);
        report.drives = self.last_known_drives(record.node).await;
        report.problem = Some(match report.drives.is_empty() {
            true => problem.into(),
            false => format!("{problem}; these are the drives that it last reported"),
        });
        report
    }
}
