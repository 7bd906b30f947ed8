//! Finds a node that has a proxy and a key service, for work that needs unwrapped keys.

use std::time::Duration;

use hedgerow_env::{BoxFuture, Env, KeyError};
use hedgerow_net::{GroupClient, Peer};
use hedgerow_protocol::{KeyedReply, KeyedRequest, Liveness, NodeReply, NodeRequest, Roles};

use super::rings::RingError;
use crate::error::CompactError;

/// Asks the proxies that are up, from a random one on, until one with a key service replies.
pub async fn ask_proxies(
    env: &Env,
    groups: &GroupClient,
    request: KeyedRequest,
    timeout: Duration,
) -> KeyedReply {
    ask_proxies_boxed(env, groups, request, timeout).await
}

#[inline(never)]
fn ask_proxies_boxed<'a>(
    env: &'a Env,
    groups: &'a GroupClient,
    request: KeyedRequest,
    timeout: Duration,
) -> BoxFuture<'a, KeyedReply> {
    Box::pin(async move {
        let deadline = env.now() + timeout;
        let (topology, view) = (groups.directory().topology(), groups.directory().view());
        let mut proxies: Vec<_> = (topology.nodes.iter())
            .filter(|node| {
                node.roles.contains(Roles::PROXY) && view.liveness_of(node) == Liveness::Up
            })
            .collect();
        if proxies.is_empty() {
            return KeyedReply::TryAgain(
                "this needs a node with the role proxy, and none is up".into(),
            );
        }
        let first = env.random("keyed-proxy").index(proxies.len());
        proxies.rotate_left(first);
        let request = NodeRequest::Keyed(request);
        let mut failure = KeyedReply::NoKey(KeyError::NotConfigured);
        for node in proxies {
            let peer = Peer::new(node.address.clone(), node.node);
            let left = deadline.since(env.now());
            match groups.node_request(&peer, &request, left).await {
                Some(NodeReply::Keyed(KeyedReply::NoKey(KeyError::NotConfigured))) => {}
                Some(NodeReply::Keyed(reply)) => return reply,
                _ => failure = KeyedReply::TryAgain(format!("proxy {} did not answer", node.name)),
            }
            if env.now() >= deadline {
                break;
            }
        }
        failure
    })
}

impl From<RingError> for KeyedReply {
    fn from(error: RingError) -> Self {
        match error {
            RingError::Key(error) => Self::NoKey(error),
            other => Self::TryAgain(other.to_string()),
        }
    }
}

impl From<CompactError> for KeyedReply {
    fn from(error: CompactError) -> Self {
        match error {
            CompactError::NoKey(error) => Self::NoKey(error),
            other => Self::TryAgain(other.to_string()),
        }
    }
}
