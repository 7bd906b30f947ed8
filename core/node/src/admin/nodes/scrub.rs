//! An operator's scrub: passes the request on to the nodes that store data or metadata, and gathers their reports.
//!
//! Invariant: every such node is in the answer, with a reason if it did not report. Only a node that
//! another has replaced is left out: its stores will not come back.
//! Does not: keep anything in memory, so that a client can follow a scrub through any node.

use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_net::Peer;
use hedgerow_protocol::{
    AdminReply, ClusterView, Extensions, Liveness, NodeRecord, NodeReply, NodeRequest, NodeScrub,
    RefusalKind, Roles, ScrubAction, ScrubAnswer,
};

use super::Nodes;
use crate::admin::cluster::member;
use crate::control::AdminError;

/// Longer than for a status: a node that misses the start is not checked.
const SCRUB_TIMEOUT: Duration = Duration::from_secs(2);

impl Nodes {
    /// Answers `Scrub`.
    pub(in crate::admin) async fn scrub(
        &self,
        action: ScrubAction,
        named: Option<&str>,
    ) -> Result<AdminReply, AdminError> {
        // The root knows of a node that has just joined; a client that polls need not load it.
        let topology = match action {
            ScrubAction::Start { .. } => self.cluster.topology().await?.into(),
            ScrubAction::Follow { .. } | ScrubAction::Latest => self.cluster.known_topology().await,
        };
        if topology.nodes.is_empty() {
            return Err(AdminError::TryAgain("no node is known here yet".into()));
        }
        let view = ClusterView {
            topology,
            ..self.groups.directory().view()
        };
        let nodes = chosen(&view, named)?.into_iter();
        let mut reports = join_all(nodes.map(|node| self.scrub_node(&view, node, action))).await;
        self.keep_results(&view, action, &mut reports).await;
        reports.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(AdminReply::Scrub(reports))
    }

    pub(super) async fn scrub_node(
        &self,
        view: &ClusterView,
        node: &NodeRecord,
        action: ScrubAction,
    ) -> NodeScrub {
        let peer = Peer::new(node.address.clone(), node.node);
        let request = NodeRequest::Scrub(action);
        let answer = match self
            .groups
            .node_request(&peer, &request, SCRUB_TIMEOUT)
            .await
        {
            Some(NodeReply::Scrub(pools)) => ScrubAnswer::Pools(pools),
            None if view.liveness_of(node) != Liveness::Up => ScrubAnswer::Down,
            _ => ScrubAnswer::Silent,
        };
        NodeScrub {
            node: node.node,
            name: node.name.clone(),
            answer,
            extensions: Extensions::default(),
        }
    }
}

/// The node that is named, or every node that stores data or metadata.
fn chosen<'a>(
    view: &'a ClusterView,
    named: Option<&str>,
) -> Result<Vec<&'a NodeRecord>, AdminError> {
    let stores_data =
        |node: &NodeRecord| node.roles.contains(Roles::HBLOCK) || node.roles.contains(Roles::PAGES);
    let Some(named) = named else {
        let is_replaced = |node: &NodeRecord| {
            let status = view.state.node(node.node);
            status.is_some_and(|status| status.replaced_by.is_some())
        };
        let wanted = |node: &&NodeRecord| stores_data(node) && !is_replaced(node);
        return Ok(view.topology.nodes.iter().filter(wanted).collect());
    };
    let node = member(view, named)?;
    if !stores_data(node) {
        let text = format!(
            "{} stores no data: it lacks the roles hblock and pages",
            node.name
        );
        return Err(AdminError::Refused(RefusalKind::INVALID, text));
    }
    Ok(vec![node])
}
