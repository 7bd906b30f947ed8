//! Feature levels: which level each node supports, and raising the cluster's.
//!
//! Does not: decide whether the level may be raised. The node checks every node again.

use hedgerow_protocol::{AdminReply, AdminRequest, LevelReport, NodeState, NotReady};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, ErrorCode, node_id};

/// The highest feature level that a node's build supports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct NodeLevel {
    /// Its id, in hexadecimal.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its state.
    #[schema(value_type = crate::schema::NodeState)]
    pub state: NodeState,
    /// `None` when it did not answer.
    pub feature_level: Option<u16>,
}

/// The feature levels of a cluster and its nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct FeatureLevels {
    /// The level that the cluster has committed to.
    pub feature_level: u16,
    /// The highest level that any node supports.
    pub newest_level: u16,
    /// The nodes.
    pub nodes: Vec<NodeLevel>,
    /// The nodes that hold up the upgrade: they are older, or did not answer.
    pub waiting_for: Vec<String>,
    #[serde(skip)]
    report: LevelReport,
}

impl FeatureLevels {
    /// Whether no node supports a higher level than the cluster's.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.feature_level >= self.newest_level
    }

    /// Checks that [`AdminClient::finalise`] would find every node ready for the newest level.
    ///
    /// # Errors
    /// [`ErrorCode::NeedsUpgrade`] naming the nodes that are older, else [`ErrorCode::Unavailable`]
    /// naming those that did not answer.
    pub fn check_ready(&self, ignore_down: bool) -> Result<(), AdminError> {
        let checked = self.report.check_ready(self.newest_level, ignore_down);
        checked.map_err(|error| match error {
            NotReady::Older(text) => AdminError::new(ErrorCode::NeedsUpgrade, text),
            NotReady::Silent(text) => AdminError::new(ErrorCode::Unavailable, text),
        })
    }

    fn of(reply: AdminReply) -> Result<Self, AdminError> {
        match reply {
            AdminReply::LevelReport(report) => Ok(report.into()),
            other => Err(AdminError::unexpected(&other)),
        }
    }
}

impl From<LevelReport> for FeatureLevels {
    fn from(report: LevelReport) -> Self {
        let supported = report.nodes.iter().filter_map(|node| node.level);
        let newest_level = supported.fold(report.committed, u16::max);
        let behind = report
            .nodes
            .iter()
            .filter(|node| report.committed < newest_level && node.level != Some(newest_level));
        let waiting_for = behind.map(|node| node.name.clone()).collect();
        let nodes = report.nodes.iter().map(|node| NodeLevel {
            id: node_id(node.node),
            name: node.name.clone(),
            state: node.state,
            feature_level: node.level,
        });
        Self {
            feature_level: report.committed,
            newest_level,
            nodes: nodes.collect(),
            waiting_for,
            report,
        }
    }
}

impl AdminClient {
    /// The feature levels of the cluster and its nodes.
    ///
    /// # Errors
    /// [`ErrorCode::NeedsUpgrade`] when only old nodes could be asked, or no answer.
    pub async fn feature_levels(&self) -> Result<FeatureLevels, AdminError> {
        FeatureLevels::of(self.call(AdminRequest::ReportLevels).await?)
    }

    /// Commits the cluster to `level`. Builds that do not support it can no longer run in the
    /// cluster. Idempotent: a retry completes one that was interrupted. With `ignore_down`, nodes that
    /// are marked down are not waited for; they must be upgraded before they start again.
    ///
    /// # Errors
    /// [`ErrorCode::NeedsUpgrade`] when a node is older,
    /// [`ErrorCode::Unavailable`] when a node is silent, or no answer.
    pub async fn finalise(
        &self,
        level: u16,
        ignore_down: bool,
    ) -> Result<FeatureLevels, AdminError> {
        FeatureLevels::of(
            self.call(AdminRequest::Finalise { level, ignore_down })
                .await?,
        )
    }
}
