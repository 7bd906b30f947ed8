//! Sends one admin request to one node, from outside the cluster.
//!
//! Invariant: a request goes only over a connection whose protocol version knows it.
//! Does not: retry or choose a node. `hedgerow_admin::AdminClient` does both on top of this.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env, NodeId};
use hedgerow_protocol::{AdminReply, AdminRequest, CodecError, SERVICE_ADMIN, decode, encode};

use crate::{
    CallError, CallOptions, Identity, Message, NetError, Peer, RoleSet, Rpc, RpcConfig, ServiceId,
};

/// A node answers sooner, if only to say that it is still working: it waits 5 s for a group, and 8 s
/// for a long operation.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// There was no answer; unless the node was unreachable, the outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// The call failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The answer is of another version, or damaged.
    #[error("the answer: {0}")]
    Answer(#[from] CodecError),
}

/// The RPC of a client that belongs to no cluster.
///
/// # Errors
/// The configuration of connections is out of bounds.
pub fn client(env: Env) -> Result<Rpc, NetError> {
    let identity = Identity {
        cluster: None,
        node: NodeId(env.random("client").bits()),
        stores: Vec::new(),
        roles: RoleSet::CLIENT,
        address: String::new(),
    };
    Rpc::start_client(env, identity, RpcConfig::default())
}

/// Asks one node.
///
/// # Errors
/// See [`AskError`].
pub async fn ask(rpc: &Rpc, address: &str, request: &AdminRequest) -> Result<AdminReply, AskError> {
    send(rpc, address, request, request.since_version()).await
}

/// As [`ask`], and the node refuses with error codes.
///
/// # Errors
/// See [`AskError`].
pub async fn ask_with_codes(
    rpc: &Rpc,
    address: &str,
    request: &AdminRequest,
) -> Result<AdminReply, AskError> {
    let wrapped = request.with_error_codes();
    send(rpc, address, &wrapped, request.since_version()).await
}

#[inline(never)]
fn send<'a>(
    rpc: &'a Rpc,
    address: &'a str,
    request: &'a AdminRequest,
    least_version: u16,
) -> BoxFuture<'a, Result<AdminReply, AskError>> {
    Box::pin(async move {
        let message = Message::new(encode(request), Bytes::new());
        let peer = Peer::anyone_at(address.to_owned());
        let service = ServiceId(SERVICE_ADMIN);
        let options = CallOptions {
            least_version,
            ..CallOptions::within(REQUEST_TIMEOUT)
        };
        let message = rpc.call_with(&peer, service, message, options).await?;
        Ok(decode::<AdminReply>(&message.head)?)
    })
}
