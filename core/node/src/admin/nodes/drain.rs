//! An operator's decision that a node is to drain, or to drain no more.
//!
//! Invariant: the command names the topology that was seen, so a delayed copy of it undoes no later
//! decision.

use hedgerow_protocol::{
    AdminReply, ClusterView, Drain, NodeState, RootCommand, RootOutcome, RootRefusal,
};

use super::Nodes;
use crate::admin::cluster::{naming, unexpected};
use crate::control::AdminError;

/// What a drain waits for until the root's leader has surveyed the node.
const FIRST_REASON: &str = "waiting for the shards to report what it holds";

impl Nodes {
    /// Answers `SetDraining`.
    pub(in crate::admin) async fn set_draining(
        &self,
        named: &str,
        draining: bool,
    ) -> Result<AdminReply, AdminError> {
        let view = self.view_after_rejoin(named).await?;
        match self
            .cluster
            .command(decide(&view, named, draining)?)
            .await?
        {
            RootOutcome::Done => Ok(AdminReply::Done),
            // The operator may have asked another node for the opposite since, so this is not retried.
            RootOutcome::Refused(refusal @ RootRefusal::NodesChanged { .. }) => {
                Err(AdminError::TryAgain(refusal.to_string()))
            }
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        }
    }
}

/// The command for the root. There is one even if the node is as wanted: it voids an earlier
/// request for the opposite that may still be in flight.
fn decide(view: &ClusterView, named: &str, draining: bool) -> Result<RootCommand, AdminError> {
    let node = naming::member(view, named)?;
    let reason = match (node.state, draining) {
        // It says how far it is.
        (NodeState::Draining, true) => node.reason.clone(),
        (NodeState::Up, true) => FIRST_REASON.to_owned(),
        (NodeState::Up | NodeState::Draining, false) => String::new(),
        (NodeState::Down, _) => {
            return Err(AdminError::invalid(format!(
                "{} is down: start it first, or, if it is gone for good, remove it with `hedgerow \
                 cluster remove {named}`",
                node.name
            )));
        }
    };
    Ok(RootCommand::Drain(Drain {
        node: node.node,
        seen: view.topology.index,
        draining,
        reason,
    }))
}
