//! The maintenance and removal of a node, and waiting for its drain.
//!
//! Does not: decide what is safe. The node that is asked does, and the root checks it again.

use std::time::Duration;

use hedgerow_protocol::{AdminReply, AdminRequest, NodeReport, NodeState};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, ErrorCode, node_id};

/// The root's leader looks at a drain this often.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A wait for a drain outlasts an election, or the restart of the node that it asks.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Where a node is in its life.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct NodeLifecycle {
    /// Its id, in hexadecimal.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its RPC address; `None` once it is removed.
    pub address: Option<String>,
    /// Whether it can be used; `None` once it is removed.
    #[schema(value_type = Option<crate::schema::NodeState>)]
    pub state: Option<NodeState>,
    /// Why it is in that state; for a draining node, what is left.
    pub reason: String,
    /// It holds neither data nor metadata, and can be removed.
    pub drained: bool,
    /// The whole duration of its maintenance, if it is in one.
    pub maintenance_ms: Option<u64>,
    /// The planned end of its maintenance (RFC 3339). A change of the root's leader can delay the
    /// end. Null for a maintenance that began below feature level 25.
    pub maintenance_ends_at: Option<String>,
    /// It was removed from the cluster.
    pub removed: bool,
    /// When a node that is down last answered (RFC 3339), to within a minute; `None` if it is up,
    /// or if that was not recorded.
    pub last_contact: Option<String>,
}

impl From<NodeReport> for NodeLifecycle {
    fn from(report: NodeReport) -> Self {
        let last_contact = crate::last_known::last_contact(&report);
        let (status, record) = (report.status, report.record);
        Self {
            last_contact: last_contact.map(|time| time.to_string()),
            id: node_id(status.node),
            name: report.name,
            address: record.as_ref().map(|record| record.address.clone()),
            state: record.as_ref().map(|record| record.state),
            drained: status.drained,
            maintenance_ends_at: crate::last_known::maintenance_end(&status),
            maintenance_ms: status.maintenance.map(|one| one.duration_ms),
            removed: record.is_none(),
            reason: record.map(|record| record.reason).unwrap_or_default(),
        }
    }
}

impl AdminClient {
    async fn call_for_node(&self, request: AdminRequest) -> Result<NodeLifecycle, AdminError> {
        match self.call(request).await? {
            AdminReply::Node(report) => Ok((*report).into()),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    /// The node of this name or id, also if it was removed.
    ///
    /// # Errors
    /// [`ErrorCode::NotFound`], the name is ambiguous, or no answer.
    pub async fn node(&self, node: &str) -> Result<NodeLifecycle, AdminError> {
        let node = node.to_owned();
        self.call_for_node(AdminRequest::ReportNode { node }).await
    }

    /// Holds the rebuild of a node off for `duration`, counted from now; `None` ends that.
    ///
    /// # Errors
    /// [`ErrorCode::Invalid`] if stopping the node would lose a quorum or the last live copy,
    /// unless `force` is set; otherwise as [`AdminClient::node`].
    pub async fn set_maintenance(
        &self,
        node: &str,
        duration: Option<Duration>,
        force: bool,
    ) -> Result<NodeLifecycle, AdminError> {
        let in_ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let request = AdminRequest::SetMaintenance {
            node: node.to_owned(),
            duration_ms: duration.map(in_ms),
            force,
        };
        self.call_for_node(request).await
    }

    /// Checks that [`AdminClient::remove_node`] would succeed now, and changes nothing.
    ///
    /// # Errors
    /// As [`AdminClient::remove_node`].
    pub async fn check_removal(&self, node: &str) -> Result<NodeLifecycle, AdminError> {
        let (node, check_only) = (node.to_owned(), true);
        self.call_for_node(AdminRequest::RemoveNode { node, check_only })
            .await
    }

    /// Removes a drained or dead node for ever. Idempotent.
    ///
    /// # Errors
    /// [`ErrorCode::Invalid`] if the node is up and not drained, or holds a last copy, or a quorum
    /// needs it; otherwise as [`AdminClient::node`].
    pub async fn remove_node(&self, node: &str) -> Result<NodeLifecycle, AdminError> {
        let (node, check_only) = (node.to_owned(), false);
        self.call_for_node(AdminRequest::RemoveNode { node, check_only })
            .await
    }

    /// Waits until a node is drained, and calls `on_progress` with each new reason.
    ///
    /// # Errors
    /// The drain was undone, or no node answered for a minute. The drain goes on in that case.
    pub async fn wait_until_drained(
        &self,
        node: &str,
        mut on_progress: impl FnMut(&str),
    ) -> Result<NodeLifecycle, AdminError> {
        let is_transient = |code| matches!(code, ErrorCode::Unavailable | ErrorCode::Unreachable);
        let (mut heard, mut reason) = (self.env.now(), String::new());
        loop {
            match self.node(node).await {
                Ok(now) if now.drained => return Ok(now),
                Ok(now) if now.state == Some(NodeState::Draining) => {
                    heard = self.env.now();
                    if now.reason != reason {
                        reason = now.reason;
                        on_progress(&reason);
                    }
                }
                Ok(now) => {
                    let why = match now.removed {
                        true => "was removed",
                        false => "is no longer draining",
                    };
                    let text = format!("{} {why}", now.name);
                    return Err(AdminError::new(ErrorCode::Refused, text));
                }
                Err(error) => {
                    if !is_transient(error.code) || self.env.now().since(heard) >= SILENCE_MAX {
                        return Err(error);
                    }
                }
            }
            self.env.sleep(POLL_INTERVAL).await;
        }
    }
}
