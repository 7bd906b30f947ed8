//! Feature levels: which level each node supports, whom the next would refuse, raising the
//! cluster's, and the reminder to do so.
//!
//! Does not: decide whether the level may be raised. The node checks every node again.

use hedgerow_protocol::{
    AdminReply, AdminRequest, FEATURE_LEVEL, LEVEL_SAFE_DEFAULTS, LevelReport, NodeRefusals,
    NodeState, NotReady, OLDEST_SERVING_LEVEL,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{
    AdminClient, AdminError, Alert, AlertKind, ClusterStatus, ErrorCode, Node, Severity, node_id,
};

/// A rolling upgrade that has lasted this long has been interrupted.
const ROLL_SECONDS_MAX: u64 = 86_400;

/// The alert for a cluster whose nodes support a higher feature level than it has. A rolling
/// upgrade that is under way raises none.
pub(crate) fn unfinished(status: &ClusterStatus) -> Option<Alert> {
    let nodes = status.nodes.iter().filter(|it| it.replaced_by.is_none());
    let hosts = nodes.clone().filter_map(|node| node.host.as_ref());
    let (level, newest) = (
        status.feature_level,
        hosts.clone().map(|host| host.feature_level).max()?,
    );
    let is_behind = |node: &&Node| (node.host.as_ref()).is_none_or(|it| it.feature_level < newest);
    let behind = Vec::from_iter(nodes.filter(is_behind).map(|node| node.name.as_str()));
    let mut upgraded = hosts.filter(|host| host.feature_level == newest);
    let is_rolling = !behind.is_empty() && upgraded.all(|it| it.uptime_seconds < ROLL_SECONDS_MAX);
    if newest <= level || is_rolling {
        return None;
    }
    let first = match behind.is_empty() {
        true => String::new(),
        false => format!("start the new release on {}, and ", behind.join(", ")),
    };
    let message = format!(
        "the upgrade is not finished, so the cluster stays at feature level {level}, without the \
         features and safeguards of level {newest}: {first}run `hedgerow cluster upgrade`"
    );
    let kind = AlertKind::UpgradeUnfinished;
    Some(Alert::new(kind, Severity::Warning, "", message))
}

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

/// A host that uses a disk or share now, and that the newest feature level would refuse.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct RefusedHost {
    /// Its initiator name, host NQN or address.
    pub host: String,
    /// The name of the disk or share.
    pub disk: String,
    /// `iscsi`, `nvme`, `nbd` or `nfs`.
    pub protocol: String,
    /// The node that it is connected to.
    pub node: String,
    /// Why it would be refused, and what prevents that.
    pub reason: String,
}

/// The feature levels of a cluster and its nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct FeatureLevels {
    /// The level that the cluster has committed to.
    pub feature_level: u16,
    /// The highest level that any node supports; at most 24 while the cluster is below 24.
    pub newest_level: u16,
    /// The nodes.
    pub nodes: Vec<NodeLevel>,
    /// The nodes that hold up the upgrade: they are older, or did not answer.
    pub waiting_for: Vec<String>,
    /// The connected hosts that `newest_level` would refuse, at most 256 of each node.
    pub refused_hosts: Vec<RefusedHost>,
    /// The nodes whose hosts `refused_hosts` lacks: they are older, or did not answer.
    pub unchecked_nodes: Vec<String>,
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
        self.check_level(self.newest_level, ignore_down)
    }

    /// Checks that the cluster has this build's level, or that every node supports that level.
    /// [`Self::is_current`] also holds for a cluster in which no node has been upgraded.
    ///
    /// # Errors
    /// As [`Self::check_ready`].
    pub fn check_release(&self, ignore_down: bool) -> Result<(), AdminError> {
        if self.feature_level >= FEATURE_LEVEL {
            return Ok(());
        }
        self.check_level(FEATURE_LEVEL, ignore_down)
    }

    /// Whether the node with this id supports this build's level. `None` if it did not answer.
    #[must_use]
    pub fn is_upgraded(&self, id: &str) -> Option<bool> {
        let node = self.nodes.iter().find(|node| node.id == id)?;
        Some(node.feature_level? >= FEATURE_LEVEL)
    }

    fn check_level(&self, level: u16, ignore_down: bool) -> Result<(), AdminError> {
        let checked = self.report.check_ready(level, ignore_down);
        checked.map_err(|error| match error {
            NotReady::Older(text) => AdminError::new(ErrorCode::NeedsUpgrade, text),
            NotReady::Silent(text) => AdminError::new(ErrorCode::Unavailable, text),
        })
    }

    /// Checks that the nodes can be upgraded one at a time. Below level 24 the first node with this
    /// build would migrate the cluster, which cannot be undone.
    ///
    /// # Errors
    /// [`ErrorCode::NeedsUpgrade`].
    pub fn check_rolling(&self) -> Result<(), AdminError> {
        if self.feature_level >= OLDEST_SERVING_LEVEL {
            return Ok(());
        }
        let text = format!(
            "the cluster is at feature level {}, and a rolling upgrade needs \
             {OLDEST_SERVING_LEVEL}: first run `hedgerow cluster upgrade` with the command line \
             of 1.0.0",
            self.feature_level
        );
        Err(AdminError::new(ErrorCode::NeedsUpgrade, text))
    }

    /// Checks that the newest level would refuse no connected host. Only the levels from
    /// [`AdminClient::check_upgrade`] know of hosts.
    ///
    /// # Errors
    /// [`ErrorCode::InUse`] naming the first such host, else [`ErrorCode::Unavailable`] naming the
    /// nodes that have told their level but not their hosts.
    pub fn check_hosts(&self) -> Result<(), AdminError> {
        const OVERRIDE: &str = "you can upgrade all the same, and cut hosts off (CLI: \
             --cut-off-hosts) (REST: cut_off_hosts)";
        if let [first, others @ ..] = &self.refused_hosts[..] {
            let more = match others.len() {
                0 => String::new(),
                count => {
                    format!(" and {count} more, which `hedgerow cluster upgrade --check` lists")
                }
            };
            let text = format!(
                "feature level {} would refuse host {} of {}{more}: {}; {OVERRIDE}",
                self.newest_level, first.host, first.disk, first.reason
            );
            return Err(AdminError::new(ErrorCode::InUse, text));
        }
        let is_unchecked = |node: &&NodeLevel| {
            node.feature_level.is_some() && self.unchecked_nodes.contains(&node.name)
        };
        let silent = Vec::from_iter(self.nodes.iter().filter(is_unchecked).map(|it| &*it.name));
        if silent.is_empty() {
            return Ok(());
        }
        let text = format!(
            "no list of hosts from {}: try again; {OVERRIDE}",
            silent.join(", ")
        );
        Err(AdminError::new(ErrorCode::Unavailable, text))
    }

    pub(crate) fn add_refusals(&mut self, reports: Vec<NodeRefusals>) {
        for NodeRefusals { node, hosts } in reports {
            let Some(hosts) = hosts else {
                self.unchecked_nodes.push(node);
                continue;
            };
            let hosts = hosts.into_iter().map(|it| RefusedHost {
                host: it.host,
                disk: it.disk,
                protocol: it.protocol,
                node: node.clone(),
                reason: it.reason,
            });
            self.refused_hosts.extend(hosts);
        }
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
        let mut newest_level = supported.fold(report.committed, u16::max);
        if report.committed < OLDEST_SERVING_LEVEL {
            // No host is connected yet, so none could be checked against a higher level.
            newest_level = newest_level.min(OLDEST_SERVING_LEVEL);
        }
        let behind = report
            .nodes
            .iter()
            .filter(|node| report.committed < newest_level && node.level < Some(newest_level));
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
            refused_hosts: Vec::new(),
            unchecked_nodes: Vec::new(),
            report,
        }
    }
}

impl AdminClient {
    /// The feature levels of the cluster and its nodes.
    ///
    /// # Errors
    /// No answer.
    pub async fn feature_levels(&self) -> Result<FeatureLevels, AdminError> {
        FeatureLevels::of(self.call(AdminRequest::ReportLevels).await?)
    }

    /// As [`AdminClient::feature_levels`], with the hosts that the newest level would refuse.
    ///
    /// # Errors
    /// As [`AdminClient::feature_levels`].
    pub async fn check_upgrade(&self) -> Result<FeatureLevels, AdminError> {
        let mut levels = self.feature_levels().await?;
        if !(levels.feature_level + 1..=levels.newest_level).contains(&LEVEL_SAFE_DEFAULTS) {
            return Ok(levels);
        }
        match self.call(AdminRequest::ReportRefusedHosts).await {
            Ok(AdminReply::RefusedHosts(reports)) => levels.add_refusals(reports),
            Ok(other) => return Err(AdminError::unexpected(&other)),
            Err(error) if error.code == ErrorCode::NeedsUpgrade => {
                levels.unchecked_nodes = levels.nodes.iter().map(|it| it.name.clone()).collect();
            }
            Err(error) => return Err(error),
        }
        Ok(levels)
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
