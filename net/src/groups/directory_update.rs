//! Questions to a node as such, and what is new of table and topology.
//!
//! Invariant: a request goes out only over a connection of the protocol version that brought it, or of a
//! newer one. That is checked on the connection that takes the request.
//! Does not: repeat a question.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Instant, event};
use hedgerow_protocol::{NodeReply, NodeRequest, SERVICE_NODE, decode, encode};

use super::GroupClient;
use crate::{CallError, CallOptions, Message, Peer, RefusalCode, ServiceId};

/// A node that is asked for its table answers from memory.
const TABLE_TIMEOUT: Duration = Duration::from_millis(500);
/// Nodes asked in one refresh; the next one continues with others. Every client refreshes during an
/// election, and asking all nodes would cost the square of their number.
const REFRESH_PEERS: usize = 8;

impl GroupClient {
    /// Asks acquaintances for a newer table and topology until one has news. Who comes while somebody
    /// else asks waits for what that finds: all who miss a leader come at once.
    pub async fn refresh(&self, deadline: Instant) {
        self.refresh_boxed(deadline).await
    }

    #[inline(never)]
    fn refresh_boxed(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Ok(mut next) = self.refreshing.try_lock() else {
                let limit = deadline.since(self.env.now());
                drop(self.env.timeout(limit, self.refreshing.lock()).await);
                return;
            };
            let mut peers = self.directory.acquaintances();
            if peers.len() > REFRESH_PEERS {
                // The node's id makes different nodes begin with different peers.
                let first = self.rpc.identity().node.0.wrapping_add(*next) % peers.len() as u64;
                peers.rotate_left(usize::try_from(first).expect("below the length"));
                peers.truncate(REFRESH_PEERS);
            }
            for peer in peers {
                let now = self.env.now();
                if now >= deadline {
                    return;
                }
                *next += 1;
                let limit = deadline.since(now).min(TABLE_TIMEOUT);
                if self.refresh_from(&peer, limit).await {
                    return;
                }
            }
        })
    }

    /// As [`GroupClient::refresh`], for at most `limit`.
    pub async fn refresh_within(&self, limit: Duration) {
        self.refresh(self.env.now() + limit).await;
    }

    /// Asks the acquaintance whose `turn` it is. Unlike [`GroupClient::refresh`], repeated calls reach
    /// all of them however many do not answer.
    pub async fn refresh_in_turn(&self, turn: usize) {
        let peers = self.directory.acquaintances();
        if let Some(position) = turn.checked_rem(peers.len()) {
            self.refresh_from(&peers[position], TABLE_TIMEOUT).await;
        }
    }

    /// Asks one node for a newer table and topology. True when it had a newer table.
    pub async fn refresh_from(&self, peer: &Peer, limit: Duration) -> bool {
        self.try_refresh_from(peer, limit).await == Some(true)
    }

    /// As [`GroupClient::refresh_from`]; `None` when the node did not answer.
    pub async fn try_refresh_from(&self, peer: &Peer, limit: Duration) -> Option<bool> {
        self.try_refresh_from_boxed(peer, limit).await
    }

    #[inline(never)]
    fn try_refresh_from_boxed<'a>(
        &'a self,
        peer: &'a Peer,
        limit: Duration,
    ) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move {
            let known = self.directory.view();
            let request = NodeRequest::Updates {
                table: self.directory.epoch(),
                topology: known.topology.index,
                state: known.state.index,
            };
            let NodeReply::Updates {
                table,
                topology,
                state,
            } = self.ask_node(peer, &request, limit).await.ok()?
            else {
                return None;
            };
            if let Some(state) = state {
                self.directory.learn_state(*state);
            }
            if let Some(topology) = topology {
                self.directory.learn_topology(topology);
            }
            Some(table.is_some_and(|table| self.directory.learn_table(table)))
        })
    }

    /// Asks a node as such; `None` when no answer was seen in time.
    pub async fn node_request(
        &self,
        peer: &Peer,
        request: &NodeRequest,
        limit: Duration,
    ) -> Option<NodeReply> {
        self.ask_node(peer, request, limit).await.ok()
    }

    #[inline(never)]
    pub(super) fn ask_node<'a>(
        &'a self,
        peer: &'a Peer,
        request: &'a NodeRequest,
        limit: Duration,
    ) -> BoxFuture<'a, Result<NodeReply, CallError>> {
        Box::pin(async move {
            let message = Message::new(encode(request), Bytes::new());
            let options = CallOptions {
                least_version: request.since_version(),
                ..CallOptions::urgent(limit)
            };
            let reply = self
                .rpc
                .call_with(peer, ServiceId(SERVICE_NODE), message, options)
                .await;
            if let Err(CallError::Refused(refusal)) = &reply
                && refusal.code == RefusalCode::Malformed
            {
                // It agreed to a version, and so to everything that this version has.
                event!(
                    self.env,
                    Error,
                    "net",
                    "broken invariant: {} cannot read {request:?}: {}",
                    peer.address,
                    refusal.text
                );
            }
            decode::<NodeReply>(&reply?.head).map_err(|error| CallError::Unknown {
                address: peer.address.clone(),
                reason: error.to_string(),
            })
        })
    }
}
