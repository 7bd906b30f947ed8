//! Hands work that needs unwrapped keys to a node that has a proxy and a key service.
//!
//! Invariant: work that was handed over is not handed on.

use std::time::Duration;

use hedgerow_env::{BoxFuture, ContainerId, Env, KeyError, VirtualDiskId};
use hedgerow_net::{GroupClient, Peer};
use hedgerow_protocol::{
    CodingCursor, CodingJob, CodingTurn, FlattenStep, KeyedReply, KeyedRequest, Liveness,
    NodeReply, NodeRequest, Roles,
};

use super::RingError;
use crate::Proxy;
use crate::compaction::compactor::{CompactError, Compacted, Compactor, interrupted};

/// A proxy works this long on one request, which is enough for the slowest step.
const TURN: Duration = Duration::from_secs(20);
/// Its reply is waited for this long.
const REPLY_TIMEOUT: Duration = Duration::from_secs(25);
/// Turns for one container before the others get theirs.
const TURNS_MAX: usize = 4;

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

impl Proxy {
    /// Answers another node's request for work with keys. The future may be dropped at any point.
    pub async fn answer_keyed(&self, request: KeyedRequest) -> KeyedReply {
        self.answer_keyed_boxed(request).await
    }

    #[inline(never)]
    fn answer_keyed_boxed(&self, request: KeyedRequest) -> BoxFuture<'_, KeyedReply> {
        Box::pin(async move {
            if let Err(error) = self.env().key_service() {
                return KeyedReply::NoKey(error);
            }
            let work = Box::pin(self.work_keyed(request));
            match self.env().timeout(TURN, work).await {
                Ok(reply) => reply.unwrap_or_else(|failure| failure),
                Err(_) => KeyedReply::NotYet,
            }
        })
    }

    async fn work_keyed(&self, request: KeyedRequest) -> Result<KeyedReply, KeyedReply> {
        Ok(match request {
            KeyedRequest::Code(job, from) => {
                KeyedReply::Coded(self.compactor().code_here(job, from).await?)
            }
            KeyedRequest::Check => self.check_keys().await?,
            KeyedRequest::Prepare(disk) => self.prepare_keys(disk).await?,
            // An earlier turn may have ended with the container fenced.
            KeyedRequest::Compact(container) => {
                match self.compactor().compact_here(container, true).await? {
                    Compacted::Done => KeyedReply::Done,
                    Compacted::InUse => KeyedReply::InUse,
                }
            }
            KeyedRequest::Flatten {
                container,
                first_block,
            } => {
                let step = self
                    .compactor()
                    .flatten_here(container, first_block)
                    .await?;
                step.map_or(KeyedReply::InUse, KeyedReply::Flattened)
            }
        })
    }

    async fn check_keys(&self) -> Result<KeyedReply, RingError> {
        let rings = self.key_rings();
        rings.check(&rings.master().await?).await?;
        Ok(KeyedReply::Done)
    }

    async fn prepare_keys(&self, disk: VirtualDiskId) -> Result<KeyedReply, RingError> {
        self.key_rings().keys_of(disk).await?;
        Ok(KeyedReply::Done)
    }
}

fn failure(reply: KeyedReply) -> CompactError {
    match reply {
        KeyedReply::NoKey(error) => CompactError::NoKey(error),
        KeyedReply::TryAgain(reason) => interrupted(reason),
        KeyedReply::InUse => interrupted("the disk was attached"),
        KeyedReply::NotYet => interrupted("a proxy's turn ended before its work"),
        other => interrupted(format!("a proxy answered {other:?}")),
    }
}

impl Compactor {
    async fn delegate(&self, request: KeyedRequest) -> KeyedReply {
        ask_proxies(&self.env, &self.groups, request, REPLY_TIMEOUT).await
    }

    /// Has a proxy compact a container of an encrypted disk.
    pub(crate) async fn compact_elsewhere(
        &self,
        container: ContainerId,
    ) -> Result<Compacted, CompactError> {
        for _ in 0..TURNS_MAX {
            match self.delegate(KeyedRequest::Compact(container)).await {
                KeyedReply::Done => return Ok(Compacted::Done),
                KeyedReply::InUse => return Ok(Compacted::InUse),
                KeyedReply::NotYet => {}
                other => return Err(failure(other)),
            }
        }
        Err(failure(KeyedReply::NotYet))
    }

    /// Has a proxy take a turn at coding an encrypted disk.
    pub(crate) async fn code_elsewhere(
        &self,
        job: CodingJob,
        from: CodingCursor,
    ) -> Result<CodingTurn, CompactError> {
        match self.delegate(KeyedRequest::Code(job, from)).await {
            KeyedReply::Coded(turn) => Ok(turn),
            other => Err(failure(other)),
        }
    }

    /// Has a proxy take some steps of flattening an encrypted clone.
    pub(crate) async fn flatten_elsewhere(
        &self,
        container: ContainerId,
        first_block: u32,
    ) -> Result<FlattenStep, CompactError> {
        let request = KeyedRequest::Flatten {
            container,
            first_block,
        };
        match self.delegate(request).await {
            KeyedReply::Flattened(step) => Ok(step),
            other => Err(failure(other)),
        }
    }
}
