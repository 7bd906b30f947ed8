//! The RPC service through which other nodes reach the shares that this one serves to clients.
//!
//! Invariants: a request runs at most once, under the attachment that it names, and to its end. One
//! that its sender has given up never runs after a later one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, Env, Instant, NodeId};
use hedgerow_namespace::files::{FileError, Forwarded, ForwardedService};
use hedgerow_net::{Caller, Message, Refusal, RefusalCode, Service};
use hedgerow_protocol::{ShareForward, ShareForwardReply, decode, encode};
use tokio::sync::Notify;

use super::holder::Holder;
use super::listing::Listing;
use crate::forwarding::Nonces;

#[derive(Default)]
struct State {
    nonces: Nonces,
    /// Of each sender: its fence, and its requests that run.
    senders: BTreeMap<NodeId, (u64, BTreeSet<u64>)>,
}

/// The forwarded requests of one attachment.
#[derive(Default)]
pub(super) struct Senders {
    state: Mutex<State>,
    ended: Notify,
}

/// A request that runs.
struct Running(Arc<Senders>, NodeId, u64);

impl Drop for Running {
    fn drop(&mut self) {
        let Self(senders, node, nonce) = self;
        if let Some((_, running)) = senders.state().senders.get_mut(node) {
            running.remove(nonce);
        }
        senders.ended.notify_waiters();
    }
}

impl Senders {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    /// Waits until the sender's requests below `fence` have ended.
    async fn begin(
        self: &Arc<Self>,
        node: NodeId,
        (nonce, fence): (u64, u64),
    ) -> Result<Running, ShareForwardReply> {
        if !self.state().nonces.admit(node, nonce) {
            return Err(ShareForwardReply::Unknown);
        }
        loop {
            let ended = self.ended.notified();
            {
                let mut state = self.state();
                let (highest, running) = state.senders.entry(node).or_default();
                *highest = fence.max(*highest);
                if nonce < *highest && !active(Mutant::AbandonedForwardRuns) {
                    return Err(refusal("a later request has overtaken it"));
                }
                if running.first().is_none_or(|first| *first >= fence) {
                    running.insert(nonce);
                    return Ok(Running(Arc::clone(self), node, nonce));
                }
            }
            ended.await;
        }
    }
}

fn refusal(reason: &str) -> ShareForwardReply {
    ShareForwardReply::Unavailable(reason.into())
}

#[derive(Clone)]
pub(super) struct ShareEndpoint {
    pub(super) env: Env,
    pub(super) holder: Weak<Holder>,
    pub(super) listing: Weak<Listing>,
    pub(super) gateway: Weak<dyn ForwardedService>,
}

impl ShareEndpoint {
    async fn answer(
        self,
        sender: NodeId,
        request: ShareForward,
        payload: Bytes,
    ) -> Result<(ShareForwardReply, Bytes), ShareForwardReply> {
        let not_here = || refusal("it does not serve the share");
        let (holder, gateway) =
            (self.holder.upgrade().zip(self.gateway.upgrade())).ok_or_else(not_here)?;
        match request {
            ShareForward::Probe(disk) => {
                let holding = holder.held.get(disk).filter(|it| it.is_serving_clients());
                let files = holding
                    .and_then(|it| it.for_client())
                    .ok_or_else(not_here)?;
                Ok((ShareForwardReply::Serves(files.attachment()), Bytes::new()))
            }
            ShareForward::Take(disk) => {
                let listing = self.listing.upgrade().ok_or_else(not_here)?;
                let known = listing.known(disk).await.ok();
                let known = known.filter(|it| it.is_exported).ok_or_else(not_here)?;
                let files = holder.take(disk, &known.share.name).await;
                let attachment = files.ok_or_else(not_here)?.attachment();
                Ok((ShareForwardReply::Serves(attachment), Bytes::new()))
            }
            ShareForward::Request {
                disk,
                attachment,
                nonce,
                fence,
                head,
            } => {
                let holding = holder.held.get(disk).ok_or_else(not_here)?;
                let running = holding.senders.begin(sender, (nonce, fence)).await?;
                let files = holding.for_client();
                let files =
                    (files.filter(|it| it.attachment() == attachment)).ok_or_else(not_here)?;
                let serving = async move {
                    let _running = running;
                    gateway.serve(files, Forwarded { head, payload }).await
                };
                match self.env.to_the_end("share-forwarded", serving).await {
                    Ok(reply) => Ok((ShareForwardReply::Served(reply.head), reply.payload)),
                    Err(FileError::Unavailable(reason)) => Err(refusal(&reason)),
                    Err(_) => Err(ShareForwardReply::Unknown),
                }
            }
            ShareForward::HasServed(client) => {
                let has_served = client.parse().ok().is_none_or(|it| gateway.has_served(it));
                Ok((ShareForwardReply::HasServed(has_served), Bytes::new()))
            }
            _ => Err(not_here()),
        }
    }
}

impl Service for ShareEndpoint {
    fn call(
        &self,
        caller: Caller,
        message: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let this = self.clone();
        Box::pin(async move {
            let malformed = |error: hedgerow_protocol::CodecError| {
                Refusal::new(RefusalCode::Malformed, error.to_string())
            };
            let request = decode(&message.head).map_err(malformed)?;
            let answer = this.answer(caller.node, request, message.payload).await;
            let (reply, payload) = answer.unwrap_or_else(|reply| (reply, Bytes::new()));
            Ok(Message::new(encode(&reply), payload))
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_request_that_was_given_up_ends_before_a_later_one_or_does_not_run() {
        let (senders, node) = (Arc::<Senders>::default(), NodeId(1));
        let begin = |node, nonce, fence| senders.begin(node, (nonce, fence));
        let given_up = begin(node, 1, 0).now_or_never().unwrap().ok().unwrap();
        let mut later = Box::pin(begin(node, 4, 3));
        assert!((&mut later).now_or_never().is_none());
        assert!(begin(NodeId(2), 9, 8).now_or_never().unwrap().is_ok());
        drop(given_up);
        assert!(later.now_or_never().unwrap().is_ok());
        let refused = |nonce| begin(node, nonce, 0).now_or_never().unwrap().err();
        assert!(matches!(
            refused(2),
            Some(ShareForwardReply::Unavailable(_))
        ));
        assert_eq!(refused(4), Some(ShareForwardReply::Unknown));
    }
}
