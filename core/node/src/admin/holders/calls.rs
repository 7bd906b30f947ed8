//! Finds and asks the proxy that holds a disk, or that is to attach it.
//!
//! Invariant: a request that may have reached a proxy and has no answer is `Unknown`.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{NodeId, VirtualDiskId};
use hedgerow_net::{CallError, CallOptions, Message, Peer, RefusalCode, ServiceId};
use hedgerow_protocol::{
    DiskRecord, HolderAction, HolderReply, HolderRequest, Liveness, NodeReply, NodeRequest, Roles,
    SERVICE_NODE, decode, encode,
};

use super::Holders;
use crate::control::AdminError;

/// A disk that changes hands more often than this during one request is looked up anew.
const REDIRECTS_MAX: usize = 3;
/// A release is one command to the root. A disk is released soon even if the request is lost.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(500);

/// A disk, and the node that is taken to hold it.
#[derive(Debug, Clone)]
pub(in crate::admin) struct HolderRef {
    pub(in crate::admin) disk: VirtualDiskId,
    pub(in crate::admin) name: String,
    pub(in crate::admin) node: NodeId,
}

/// What a failed call says of the request's outcome.
fn unanswered(error: CallError) -> HolderReply {
    match error {
        CallError::Refused(refusal) if refusal.code == RefusalCode::Internal => {
            HolderReply::Unknown(format!("its holder failed: {refusal}"))
        }
        error @ CallError::Unknown { .. } => {
            HolderReply::Unknown(format!("its holder does not answer: {error}"))
        }
        error => HolderReply::TryAgain(format!("its holder does not answer: {error}")),
    }
}

impl Holders {
    /// The node that has `record` attached; else this one, or any that is up, if it has a proxy.
    pub(in crate::admin) async fn holder_of(
        &self,
        record: &DiskRecord,
    ) -> Result<HolderRef, AdminError> {
        let node = match (record.attachments.first(), &self.proxy) {
            (Some(attachment), _) => attachment.session.node,
            (None, Some(proxy)) => proxy.session().node,
            (None, None) => self.any_proxy().await?,
        };
        let (disk, name) = (record.disk, record.name.clone());
        Ok(HolderRef { disk, name, node })
    }

    /// As [`Self::holder_of`], but every node that holds a clustered disk.
    pub(in crate::admin) async fn holders_of(
        &self,
        record: &DiskRecord,
    ) -> Result<Vec<HolderRef>, AdminError> {
        let first = self.holder_of(record).await?;
        let attached = record.attachments.iter().map(|held| held.session.node);
        let nodes: BTreeSet<NodeId> = attached.chain([first.node]).collect();
        let at = |node| HolderRef {
            node,
            ..first.clone()
        };
        Ok(nodes.into_iter().map(at).collect())
    }

    /// At random, so that a retry does not wait for a node that has just died.
    pub(super) async fn any_proxy(&self) -> Result<NodeId, AdminError> {
        let (topology, view) = (
            self.cluster.known_topology().await,
            self.groups.directory().view(),
        );
        let proxies = (topology.nodes.iter()).filter(|node| node.roles.contains(Roles::PROXY));
        let up = proxies.filter(|node| view.liveness_of(node) == Liveness::Up);
        let up: Vec<NodeId> = up.map(|node| node.node).collect();
        if up.is_empty() {
            let text = "this needs a node with the role proxy, and none is up";
            return Err(AdminError::TryAgain(text.into()));
        }
        Ok(up[self.env.random("snapshot-proxy").index(up.len())])
    }

    /// As [`Self::ask_holder`], but follows `HeldBy`. `holder` is left at the node asked last.
    pub(in crate::admin) async fn follow_holder(
        &self,
        holder: &mut HolderRef,
        action: HolderAction,
        timeout: Duration,
    ) -> HolderReply {
        let deadline = self.env.now() + timeout;
        for _ in 0..=REDIRECTS_MAX {
            let left = deadline.since(self.env.now());
            match self.ask_holder(holder, action.clone(), left).await {
                HolderReply::HeldBy(node) if node != holder.node => holder.node = node,
                reply => return reply,
            }
        }
        HolderReply::HeldBy(holder.node)
    }

    pub(in crate::admin) async fn ask_holder(
        &self,
        holder: &HolderRef,
        action: HolderAction,
        timeout: Duration,
    ) -> HolderReply {
        let is_bulk = matches!(
            action,
            HolderAction::Write { .. } | HolderAction::Fill { .. }
        );
        let (disk, name) = (holder.disk, holder.name.clone());
        let request = NodeRequest::Holder(HolderRequest { disk, name, action });
        (self.call_holder(holder.node, &request, is_bulk, timeout)).await
    }

    /// Sends `node` a request that is answered with a [`HolderReply`].
    pub(super) async fn call_holder(
        &self,
        node: NodeId,
        request: &NodeRequest,
        is_bulk: bool,
        timeout: Duration,
    ) -> HolderReply {
        let sent = self.send_to_holder(node, request, is_bulk, timeout).await;
        sent.unwrap_or_else(unanswered)
    }

    async fn send_to_holder(
        &self,
        node: NodeId,
        request: &NodeRequest,
        is_bulk: bool,
        timeout: Duration,
    ) -> Result<HolderReply, CallError> {
        let Some(address) = self.address_of(node).await else {
            return Ok(HolderReply::TryAgain(format!(
                "its holder, {node}, is not known"
            )));
        };
        // A pause must not queue behind bulk data, nor a heartbeat behind an import.
        let options = match is_bulk {
            true => CallOptions::within(timeout),
            false => CallOptions::urgent(timeout),
        };
        let (peer, service) = (Peer::new(address, node), ServiceId(SERVICE_NODE));
        let message = Message::new(encode(request), Bytes::new());
        let reply = self.rpc.call_with(&peer, service, message, options).await?;
        Ok(match decode(&reply.head) {
            Ok(NodeReply::Holder(reply)) => reply,
            Ok(NodeReply::Refused(text)) => HolderReply::TryAgain(text),
            _ => HolderReply::Unknown("unexpected answer of its holder".into()),
        })
    }

    /// Has a disk released now that was attached only for requests such as these.
    pub(in crate::admin) async fn release_at(&self, holder: &HolderRef) {
        self.ask_holder(holder, HolderAction::Release, RELEASE_TIMEOUT)
            .await;
    }

    /// The cached list lacks a node that has just joined.
    async fn address_of(&self, node: NodeId) -> Option<String> {
        if let Some(address) = self.groups.directory().address_of(node) {
            return Some(address);
        }
        let mut nodes = self.cluster.topology().await.ok()?.nodes.into_iter();
        Some(nodes.find(|record| record.node == node)?.address)
    }
}
