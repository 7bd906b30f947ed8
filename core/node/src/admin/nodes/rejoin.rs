//! Waits for a node that has just started, so that a command for it is not refused.
//!
//! Invariant: an operator is told to start a node only if that node does not answer. The root
//! marks a node as up some time after it has begun to answer.

use std::time::Duration;

use hedgerow_net::Peer;
use hedgerow_protocol::{ClusterView, Liveness, NodeRequest};

use super::Nodes;
use crate::admin::cluster::{GROUP_TIMEOUT, naming};
use crate::control::AdminError;

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than the pause between two attempts to connect, during which a probe fails at once.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(3);
const REJOIN_POLL: Duration = Duration::from_millis(200);

impl Nodes {
    /// A view of the cluster in which the node is up, unless it does not answer.
    pub(super) async fn view_after_rejoin(&self, named: &str) -> Result<ClusterView, AdminError> {
        let deadline = self.env.now() + REJOIN_TIMEOUT;
        loop {
            let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
            let record = naming::member(&view, named)?;
            if view.liveness_of(record) == Liveness::Up {
                return Ok(view);
            }
            if self.env.now() < deadline {
                self.env.sleep(REJOIN_POLL).await;
                continue;
            }
            let peer = Peer::new(record.address.clone(), record.node);
            let probe = (self.groups).node_request(&peer, &NodeRequest::Describe, PROBE_TIMEOUT);
            if probe.await.is_none() {
                return Ok(view);
            }
            let text = format!("{} runs, but has not rejoined the cluster yet", record.name);
            return Err(AdminError::TryAgain(text));
        }
    }
}
