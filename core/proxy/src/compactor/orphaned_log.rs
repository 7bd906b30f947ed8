//! The write log of a detached disk, whose holder has died. Only a holder can replay it, so the
//! compactor has some proxy attach the disk for a moment.
//!
//! Invariant: a disk whose log cannot be sealed stays detached, so that it can still be deleted.

use hedgerow_env::ContainerId;
use hedgerow_net::Peer;
use hedgerow_protocol::{
    HolderAction, HolderReply, HolderRequest, Liveness, NodeReply, NodeRequest, Roles,
};

use super::{Compacted, Compactor, DetachedDisk, STEP_TIMEOUT};
use crate::error::{CompactError, interrupted};

/// `detached` is the compactor's, and needs no keys.
pub(super) async fn replay(
    compactor: &Compactor,
    detached: &DetachedDisk,
    log: ContainerId,
) -> Result<Compacted, CompactError> {
    if compactor.is_fenced_or_sealed(detached, log, false).await? {
        return Ok(Compacted::Done);
    }
    let (directory, disk) = (compactor.groups.directory(), detached.lease.record());
    let (topology, view) = (directory.topology(), directory.view());
    let request = NodeRequest::Holder(HolderRequest {
        disk: disk.disk,
        name: disk.name.clone(),
        action: HolderAction::Prepare,
    });
    let mut failure = "no node with the role proxy is up".to_owned();
    for node in &topology.nodes {
        if !node.roles.contains(Roles::PROXY) || view.liveness_of(node) != Liveness::Up {
            continue;
        }
        let peer = Peer::new(node.address.clone(), node.node);
        failure = match compactor
            .groups
            .node_request(&peer, &request, STEP_TIMEOUT)
            .await
        {
            Some(NodeReply::Holder(HolderReply::Done | HolderReply::Gone)) => {
                return Ok(Compacted::Done);
            }
            Some(NodeReply::Holder(HolderReply::HeldBy(_))) => return Ok(Compacted::InUse),
            Some(NodeReply::Holder(
                HolderReply::Refused(reason) | HolderReply::TryAgain(reason),
            )) => reason,
            _ => format!("{} did not answer", node.name),
        };
    }
    Err(interrupted(format!(
        "its write log is not replayed yet: {failure}"
    )))
}
