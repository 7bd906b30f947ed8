//! Reports the feature levels of the nodes, and raises the cluster's.
//!
//! Invariant: a level is proposed only after every node that the root lists has reported it, except
//! nodes that are down and that the operator chose to ignore. A migration ends at
//! [`OLDEST_SERVING_LEVEL`], whatever level is requested.

use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_net::{FinaliseError, GroupError, Peer};
use hedgerow_protocol::{
    AdminReply, Extensions, LevelReport, NodeLevel, NodeRecord, NodeRefusals, NodeReply,
    NodeRequest, NotReady, OLDEST_SERVING_LEVEL, RefusalKind, Roles,
};

use super::Nodes;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::AdminError;

/// Longer than for a status: one slow node holds up the whole upgrade.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(2);

impl Nodes {
    pub(crate) async fn levels(&self) -> Result<LevelReport, AdminError> {
        let committed = self.groups.feature_level(GROUP_TIMEOUT).await?;
        let nodes = self.cluster.topology().await?.nodes;
        let ask = |node: NodeRecord| async move {
            let peer = Peer::new(node.address, node.node);
            NodeLevel {
                node: node.node,
                name: node.name,
                state: node.state,
                level: self.groups.node_level(&peer, LEVEL_TIMEOUT).await,
                extensions: Extensions::default(),
            }
        };
        Ok(LevelReport {
            committed,
            nodes: join_all(nodes.into_iter().map(ask)).await,
            extensions: Extensions::default(),
        })
    }

    /// Answers `ReportRefusedHosts`.
    pub(in crate::admin) async fn refused_hosts(&self) -> Result<AdminReply, AdminError> {
        let mut nodes = self.cluster.topology().await?.nodes;
        nodes.retain(|node| node.roles.contains(Roles::PROXY));
        let ask = |node: NodeRecord| async move {
            let (peer, request) = (
                Peer::new(node.address, node.node),
                NodeRequest::RefusedHosts,
            );
            let reply = self.groups.node_request(&peer, &request, LEVEL_TIMEOUT);
            let hosts = match reply.await {
                Some(NodeReply::RefusedHosts(hosts)) => Some(hosts),
                _ => None,
            };
            NodeRefusals {
                node: node.name,
                hosts,
            }
        };
        let reports = join_all(nodes.into_iter().map(ask)).await;
        Ok(AdminReply::RefusedHosts(reports))
    }

    pub(in crate::admin) async fn finalise(
        &self,
        level: u16,
        ignore_down: bool,
    ) -> Result<AdminReply, AdminError> {
        let mut report = self.levels().await?;
        let level = match report.committed < OLDEST_SERVING_LEVEL {
            true => level.min(OLDEST_SERVING_LEVEL),
            false => level,
        };
        if report.committed < level {
            report.check_ready(level, ignore_down).map_err(not_ready)?;
            let finalised = self.groups.finalise(level, GROUP_TIMEOUT).await;
            finalised.map_err(interrupted)?;
            report.committed = level;
        }
        Ok(AdminReply::LevelReport(report))
    }
}

fn not_ready(error: NotReady) -> AdminError {
    match error {
        NotReady::Older(text) => AdminError::Refused(RefusalKind::NEEDS_UPGRADE, text),
        NotReady::Silent(text) => AdminError::TryAgain(text),
    }
}

/// Some shards may have committed the level, so this is never a refusal.
fn interrupted(error: FinaliseError) -> AdminError {
    let text = format!(
        "{error}; the upgrade may have begun: downgrade no node, and run `hedgerow cluster \
         upgrade` again"
    );
    match error {
        FinaliseError::Group(GroupError::Unknown { .. }) => AdminError::Unknown(text),
        _ => AdminError::TryAgain(text),
    }
}
