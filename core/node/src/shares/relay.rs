//! [`Relay`]: sends a gateway's requests to the holders of their shares.
//!
//! Invariants: a remembered holder is only a hint, and is forgotten at its first failure. Once a request
//! has been given up, every later one carries a fence above it. One share takes at most half of the
//! slots to its holder.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::metrics::Counter;
use hedgerow_env::{Env, NodeId, VirtualDiskId};
use hedgerow_namespace::files::{FileError, FormerGateway, Forwarded, RemoteHolder};
use hedgerow_net::{CallError, CallOptions, Directory, Message, Peer, RefusalCode, ServiceId};
use hedgerow_protocol::{
    Liveness, SERVICE_SHARES, ShareForward, ShareForwardReply, decode, encode,
};
use hedgerow_proxy::Proxy;
use tokio::sync::Semaphore;

use super::unavailable;
use crate::forwarding::Forwarding;

/// Longer than a holder takes. A dead one is noticed sooner, by its connection's keep-alive.
const CALL_TIMEOUT: Duration = Duration::from_secs(45);
/// A holder answers a probe from memory.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// An attach takes a few requests to the root and the shards.
const TAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a request waits for a slot.
const SLOT_TIMEOUT: Duration = Duration::from_secs(15);
/// Holders that are remembered. Finding one again takes one question to the root.
const HINTS_MAX: usize = 16_384;

pub(super) struct Relay {
    env: Env,
    directory: Arc<Directory>,
    forwarding: Arc<Forwarding>,
    /// Each holder, with the slots of its share.
    hints: Mutex<BTreeMap<VirtualDiskId, (RemoteHolder, Arc<Semaphore>)>>,
    fence: AtomicU64,
    forwarded: Counter,
}

/// Raises the fence when it is dropped, unless the request's outcome is known.
struct Pending<'a> {
    relay: &'a Relay,
    is_known: bool,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if !self.is_known {
            (self.relay.fence).fetch_max(self.relay.forwarding.nonce(), SeqCst);
        }
    }
}

impl Relay {
    pub(super) fn new(proxy: &Proxy, forwarding: &Arc<Forwarding>) -> Arc<Self> {
        Arc::new(Self {
            env: proxy.env().clone(),
            directory: Arc::clone(proxy.groups().directory()),
            forwarding: Arc::clone(forwarding),
            hints: Mutex::default(),
            fence: AtomicU64::new(forwarding.nonce()),
            forwarded: proxy.env().metrics().counter(
                "hedgerow_share_forwarded_requests_total",
                "Requests that this node has passed on to the holders of their shares.",
                &[],
            ),
        })
    }

    pub(super) fn feature_level(&self) -> u16 {
        self.directory.view().state.feature_level
    }

    fn hints(&self) -> MutexGuard<'_, BTreeMap<VirtualDiskId, (RemoteHolder, Arc<Semaphore>)>> {
        self.hints.lock().expect("no panic under this lock")
    }

    pub(super) fn hint(&self, share: VirtualDiskId) -> Option<RemoteHolder> {
        self.hints().get(&share).map(|(holder, _)| *holder)
    }

    /// The share's attachment at `node`, if that serves it to clients.
    pub(super) async fn probe(&self, node: NodeId, share: VirtualDiskId) -> Option<RemoteHolder> {
        let probe = (ShareForward::Probe(share), PROBE_TIMEOUT);
        self.ask_to_serve(node, share, probe).await
    }

    /// The share's attachment at `node`, which attaches it for this node's clients if it has room.
    pub(super) async fn hand_to(&self, node: NodeId, share: VirtualDiskId) -> Option<RemoteHolder> {
        let take = (ShareForward::Take(share), TAKE_TIMEOUT);
        self.ask_to_serve(node, share, take).await
    }

    async fn ask_to_serve(
        &self,
        node: NodeId,
        share: VirtualDiskId,
        (request, timeout): (ShareForward, Duration),
    ) -> Option<RemoteHolder> {
        let (ShareForwardReply::Serves(attachment), _) =
            self.call(node, &request, Bytes::new(), timeout).await
        else {
            return None;
        };
        let holder = RemoteHolder {
            share,
            node,
            attachment,
        };
        let mut hints = self.hints();
        if hints.len() >= HINTS_MAX {
            hints.pop_first();
        }
        let slots = Semaphore::new(self.share_slots() as usize);
        hints.insert(share, (holder, Arc::new(slots)));
        Some(holder)
    }

    /// What has become of the node `former`, for a `client` that now calls through `present`.
    pub(super) async fn fate_of(
        &self,
        former: NodeId,
        present: NodeId,
        client: IpAddr,
    ) -> FormerGateway {
        let view = self.directory.view();
        let name_of = |node| {
            let removed = || view.state.removed_node(node).map(|row| &row.name);
            view.record(node)
                .map(|record| &record.name)
                .or_else(removed)
        };
        match view.node_liveness(former) {
            // It is a pair, whose address moves to a node that is up.
            Liveness::Unknown => FormerGateway::InUse,
            Liveness::Up => {
                let question = ShareForward::HasServed(client.to_string());
                // A node that has just died is still listed as up.
                match self
                    .call(former, &question, Bytes::new(), PROBE_TIMEOUT)
                    .await
                    .0
                {
                    ShareForwardReply::HasServed(false) | ShareForwardReply::Unavailable(_) => {
                        FormerGateway::Left
                    }
                    _ => FormerGateway::InUse,
                }
            }
            _ if name_of(former) == name_of(present) => FormerGateway::Replaced,
            _ => FormerGateway::Left,
        }
    }

    fn share_slots(&self) -> u32 {
        self.forwarding.pool_slots(false).div_ceil(2)
    }

    /// `is_limited`: the share has QoS limits.
    pub(super) async fn forward(
        &self,
        (holder, is_limited): (RemoteHolder, bool),
        request: Forwarded,
    ) -> Result<Forwarded, FileError> {
        let hint = self.hints().get(&holder.share).cloned();
        let (_, own) = (hint.filter(|(known, _)| *known == holder))
            .ok_or_else(|| unavailable("the share's holder has changed"))?;
        let (pool, taken) = (self.forwarding).pool(holder.node, is_limited, request.payload.len());
        let turns = async {
            let own = own.acquire_many(taken.min(self.share_slots())).await;
            (own, pool.acquire_many(taken).await)
        };
        let turns = self.env.timeout(SLOT_TIMEOUT, turns).await;
        let _slots = turns.map_err(|_| unavailable("the share's holder is busy"))?;
        let head = ShareForward::Request {
            disk: holder.share,
            attachment: holder.attachment,
            fence: self.fence.load(SeqCst),
            nonce: self.forwarding.nonce(),
            head: request.head,
        };
        self.forwarded.increment();
        let mut pending = Pending {
            relay: self,
            is_known: false,
        };
        let result = match self
            .call(holder.node, &head, request.payload, CALL_TIMEOUT)
            .await
        {
            (ShareForwardReply::Served(head), payload) => Ok(Forwarded { head, payload }),
            (ShareForwardReply::Unavailable(reason), _) => Err(unavailable(reason)),
            _ => Err(FileError::Unknown),
        };
        pending.is_known = !matches!(result, Err(FileError::Unknown));
        drop(pending);
        if result.is_err() {
            self.hints().retain(|_, (known, _)| *known != holder);
        }
        result
    }

    async fn call(
        &self,
        node: NodeId,
        request: &ShareForward,
        payload: Bytes,
        timeout: Duration,
    ) -> (ShareForwardReply, Bytes) {
        let not_run = |why: &dyn std::fmt::Display| {
            let node = self.directory.node_name(node);
            ShareForwardReply::Unavailable(format!("the share's holder, {node}: {why}"))
        };
        let Some(address) = self.directory.address_of(node) else {
            return (not_run(&"it is not known"), Bytes::new());
        };
        let options = CallOptions {
            least_version: request.since_version(),
            ..CallOptions::within(timeout)
        };
        let message = Message::new(encode(request), payload);
        let (peer, service) = (Peer::new(address, node), ServiceId(SERVICE_SHARES));
        let reply = match (self
            .forwarding
            .rpc
            .call_with(&peer, service, message, options))
        .await
        {
            Ok(message) => {
                let reply = decode(&message.head).unwrap_or(ShareForwardReply::Unknown);
                return (reply, message.payload);
            }
            Err(CallError::Refused(refusal)) if refusal.code == RefusalCode::NotHere => {
                not_run(&refusal)
            }
            Err(
                error @ (CallError::Unreachable { .. }
                | CallError::Older { .. }
                | CallError::Foreign { .. }),
            ) => not_run(&error),
            Err(_) => ShareForwardReply::Unknown,
        };
        (reply, Bytes::new())
    }
}
