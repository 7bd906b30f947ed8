//! Gets a secrets key from this node's key service, or else from another node; and answers those.
//!
//! Invariants: a key is held only if it has the check value that the root stores; a node that is
//! asked for a key asks no third one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use hedgerow_env::{BoxFuture, Instant, KeyError, Secret};
use hedgerow_net::{GroupError, Peer};
use hedgerow_protocol::{
    Liveness, NodeRecord, NodeReply, NodeRequest, ROOT_GROUP, Roles, RootAnswer, RootQuery,
    SecretsKey, SecretsKeyReply, SecretsKeyRequest,
};

use super::SecretKeys;
use super::stored::{ROOT_TIMEOUT, context};
use crate::cipher::rings::{RingError, check_value};

/// A failure is repeated for this long, so that waiting requests share one attempt.
const KEEP_FAILURE: Duration = Duration::from_secs(1);
/// For another node's answer, which may take one call to its key service.
const PEER_TIMEOUT: Duration = Duration::from_secs(4);
/// Drawing the first key takes several such calls.
const CREATE_TIMEOUT: Duration = Duration::from_secs(8);
/// Nodes that are asked at once, so that a few silent ones delay nothing.
const PEERS_AT_ONCE: usize = 8;

/// Lets one attempt run at a time, and keeps the last failure for each key, with its expiry.
pub(super) type Attempts = tokio::sync::Mutex<BTreeMap<u32, (Instant, RingError)>>;

type Got = Result<Arc<Secret>, RingError>;

/// The key that a reply carries, if any, or its failure.
fn outcome(reply: SecretsKeyReply) -> Result<Option<Secret>, RingError> {
    match reply {
        SecretsKeyReply::Done => Ok(None),
        SecretsKeyReply::Key(key) => Ok(Some(Secret::new(key.0))),
        SecretsKeyReply::NoKey(error) => Err(error.into()),
        SecretsKeyReply::TryAgain(reason) => Err(RingError::Refused(reason)),
    }
}

impl SecretKeys {
    /// The key `number`, from wherever it can be had.
    pub(super) fn get(&self, number: u32) -> BoxFuture<'_, Got> {
        let attempt = Box::pin(async move {
            let own = match self.get_at_service(number).await {
                Err(RingError::Key(error)) => error,
                other => return other,
            };
            let theirs = match self.get_at_peers(number).await {
                Err(error) => error,
                got => return got,
            };
            Err(match (own, theirs) {
                (KeyError::NotConfigured, RingError::Key(KeyError::NotConfigured)) => {
                    let text = "this node has no [kms], and no proxy node that has one answers";
                    KeyError::Unavailable(text.into()).into()
                }
                (KeyError::NotConfigured, theirs) => theirs,
                (own, _) => own.into(),
            })
        });
        Box::pin(self.attempt(&self.0.anywhere, number, attempt))
    }

    async fn attempt(&self, attempts: &Attempts, number: u32, get: BoxFuture<'_, Got>) -> Got {
        if let Some(key) = self.held(number) {
            return Ok(key);
        }
        let mut failures = attempts.lock().await;
        if let Some(key) = self.held(number) {
            return Ok(key);
        }
        failures.retain(|_, (until, _)| self.0.env.now() < *until);
        if let Some((_, error)) = failures.get(&number) {
            return Err(error.clone());
        }
        let got = get.await;
        match &got {
            Ok(key) => {
                self.state().held.insert(number, Arc::clone(key));
            }
            Err(error) => {
                failures.insert(number, (self.0.env.now() + KEEP_FAILURE, error.clone()));
            }
        }
        got
    }

    async fn get_at_service(&self, number: u32) -> Got {
        let attempt = Box::pin(async move { self.unwrap_at_service(number).await.map(Arc::new) });
        self.attempt(&self.0.at_service, number, attempt).await
    }

    async fn unwrap_at_service(&self, number: u32) -> Result<Secret, RingError> {
        self.0.env.key_service()?;
        let (record, _) = self.record(number).await?;
        let context = context(number);
        Ok(self.0.rings.unwrap_for(&context, &record.keys).await?)
    }

    async fn get_at_peers(&self, number: u32) -> Got {
        let (record, _) = self.record(number).await?;
        match self.first_peer(SecretsKeyRequest::Get(number)).await? {
            (_, Some(key)) if check_value(&key) == record.keys.check => Ok(Arc::new(key)),
            (node, _) => Err(KeyError::WrongKey(format!("{} sent another key", node.name)).into()),
        }
    }

    /// Has some node with a key service draw the first key. False if no such node answers.
    pub(super) async fn create_anywhere(&self) -> Result<bool, RingError> {
        if self.0.env.key_service().is_ok() {
            return self.create().await.map(|()| true);
        }
        let node = match self.first_peer(SecretsKeyRequest::Probe).await {
            Err(RingError::Key(KeyError::NotConfigured)) => return Ok(false),
            found => found?.0,
        };
        let asking = self.ask(&node, SecretsKeyRequest::Create, CREATE_TIMEOUT);
        let silent = || RingError::Refused(format!("proxy {} did not answer", node.name));
        outcome(asking.await.ok_or_else(silent)?).map(|_| true)
    }

    /// The first proxy node at which `request` succeeds. If none that answers has a key service, the
    /// error is [`KeyError::NotConfigured`].
    async fn first_peer(
        &self,
        request: SecretsKeyRequest,
    ) -> Result<(NodeRecord, Option<Secret>), RingError> {
        // A node that has just started knows no topology yet.
        let asking = self.0.groups.root_query(RootQuery::Topology, ROOT_TIMEOUT);
        let RootAnswer::Topology(topology) = asking.await? else {
            return Err(GroupError::Unexpected { group: ROOT_GROUP }.into());
        };
        let (mut nodes, view) = (topology.nodes, self.0.groups.directory().view());
        nodes.retain(|node| {
            let is_down = matches!(view.liveness_of(node), Liveness::Down | Liveness::Failed);
            node.roles.contains(Roles::PROXY) && !is_down
        });
        let request = &request;
        let ask = |node: NodeRecord| async move {
            let reply = self.ask(&node, request.clone(), PEER_TIMEOUT).await;
            (node, reply.map(outcome))
        };
        let mut replies = stream::iter(nodes).map(ask).buffer_unordered(PEERS_AT_ONCE);
        let mut failure = KeyError::NotConfigured.into();
        while let Some((node, reply)) = replies.next().await {
            match reply {
                Some(Ok(key)) => return Ok((node, key)),
                None | Some(Err(RingError::Key(KeyError::NotConfigured))) => {}
                Some(Err(error)) => failure = error,
            }
        }
        Err(failure)
    }

    /// The reply of `node`; `None` if it gives none within `timeout`.
    #[inline(never)]
    pub fn ask<'a>(
        &'a self,
        node: &NodeRecord,
        request: SecretsKeyRequest,
        timeout: Duration,
    ) -> BoxFuture<'a, Option<SecretsKeyReply>> {
        let peer = Peer::new(node.address.clone(), node.node);
        Box::pin(async move {
            let request = NodeRequest::SecretsKey(request);
            match self.0.groups.node_request(&peer, &request, timeout).await {
                Some(NodeReply::SecretsKey(reply)) => Some(reply),
                _ => None,
            }
        })
    }

    /// Answers another node. The future may be dropped at any point.
    #[inline(never)]
    pub fn answer(&self, request: SecretsKeyRequest) -> BoxFuture<'_, SecretsKeyReply> {
        Box::pin(async move {
            match self.work(request).await {
                Ok(reply) => reply,
                Err(RingError::Key(error)) => SecretsKeyReply::NoKey(error),
                Err(other) => SecretsKeyReply::TryAgain(other.to_string()),
            }
        })
    }

    async fn work(&self, request: SecretsKeyRequest) -> Result<SecretsKeyReply, RingError> {
        match request {
            SecretsKeyRequest::Probe => self.0.env.key_service().map(|_| ())?,
            SecretsKeyRequest::Create => self.create().await?,
            SecretsKeyRequest::Rewrap(number) => self.rewrap(number).await?,
            SecretsKeyRequest::Get(number) => {
                let key = self.get_at_service(number).await?;
                return Ok(SecretsKeyReply::Key(SecretsKey(key.expose().to_vec())));
            }
            SecretsKeyRequest::Check(numbers) => {
                for number in numbers {
                    if self.0.env.key_service().is_ok() {
                        self.unwrap_at_service(number).await?;
                    } else {
                        self.get_in_time(number).await?;
                    }
                }
            }
        }
        Ok(SecretsKeyReply::Done)
    }
}
