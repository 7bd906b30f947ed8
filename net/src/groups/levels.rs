//! Feature levels from the asking side: reading and finalising them, and asking a leader that may
//! run 1.0.0.
//!
//! Invariant: a request goes only to a node that can decode it. An older node gets a *fallback*
//! instead, which it either redirects or, as the leader, answers. Such an answer proves that the
//! group is below the request's level, since that build stops at any level that it does not know.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use hedgerow_env::{BoxFuture, ClusterId, GroupId, StoreId};
use hedgerow_protocol::{
    GroupBody, GroupMember, GroupRequest, NodeRecord, NodeReply, NodeRequest,
    OLDEST_PROTOCOL_VERSION, ROOT_GROUP, RootAnswer, RootCommand, RootOutcome, RootQuery,
    RootReply, RootRequest, SERVICE_GROUP, ShardCommand, ShardOutcome, ShardRequest, encode,
};

use super::{GroupClient, GroupError};
use crate::{CallError, CallOptions, Message, Peer, ServiceId};

/// A node tells its level from memory.
const LEVEL_TIMEOUT: Duration = Duration::from_millis(700);

/// A request to a group, encoded once for all attempts.
pub(super) struct Encoded {
    pub(super) head: Bytes,
    /// For a request that 1.0.0 does not know: the version that brought it, and the fallback.
    fallback: Option<(u16, Bytes)>,
}

impl Encoded {
    pub(super) fn new(request: &GroupRequest) -> Self {
        let version = request.body.since_version();
        let fallback = (version > OLDEST_PROTOCOL_VERSION).then(|| {
            let (group, body) = (request.group, fallback(&request.body));
            (version, encode(&GroupRequest { group, body }))
        });
        Self {
            head: encode(request),
            fallback,
        }
    }

    /// A request that this build cannot decode, to be relayed as it is.
    pub(super) fn opaque(head: Bytes) -> Self {
        Self {
            head,
            fallback: None,
        }
    }
}

/// A request that 1.0.0 knows, and that changes nothing.
fn fallback(body: &GroupBody) -> GroupBody {
    match body {
        GroupBody::Root(_) => GroupBody::Root(RootRequest::Query(RootQuery::Cluster)),
        _ => GroupBody::Shard(ShardRequest::Names {
            store: StoreId(0),
            names: Vec::new(),
        }),
    }
}

/// Why a level was not committed everywhere. Groups that have it keep it; a retry is idempotent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FinaliseError {
    /// Retry.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// Upgrade the group's leader, or wait for the end of a split.
    #[error("{} refused the level: {reason}", super::GroupName(*group))]
    Refused {
        /// The group.
        group: GroupId,
        /// Its refusal.
        reason: String,
    },
}

impl GroupClient {
    /// Sends `request` to one member, or its fallback if the member is too old for it.
    pub(super) async fn call_member(
        &self,
        peer: &Peer,
        request: &Encoded,
        options: CallOptions,
    ) -> Result<Message, CallError> {
        let call = |head: &Bytes, least_version| {
            let message = Message::new(head.clone(), Bytes::new());
            let options = CallOptions {
                least_version,
                ..options
            };
            self.rpc
                .call_with(peer, ServiceId(SERVICE_GROUP), message, options)
        };
        let Some((version, fallback)) = &request.fallback else {
            return call(&request.head, 0).await;
        };
        match call(&request.head, *version).await {
            Err(CallError::Older { .. }) => call(fallback, 0).await,
            result => result,
        }
    }

    /// The cluster's feature level: the one that the root has committed.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn feature_level(&self, timeout: Duration) -> Result<u16, GroupError> {
        match self.root_query(RootQuery::FeatureLevel, timeout).await? {
            RootAnswer::FeatureLevel(level) => Ok(level),
            _ => Err(GroupError::Unexpected { group: ROOT_GROUP }),
        }
    }

    /// The highest feature level that a node's build knows; `None` if it does not answer in time.
    pub async fn node_level(&self, peer: &Peer, timeout: Duration) -> Option<u16> {
        match self
            .ask_node(peer, &NodeRequest::FeatureLevel, timeout)
            .await
        {
            Ok(NodeReply::FeatureLevel(level)) => Some(level),
            _ => None,
        }
    }

    /// Initialises the root of a new cluster, at the highest level that all `seeds` know. The first
    /// of them is the caller. One that does not answer holds nothing up: if it is older, it is refused
    /// until it is upgraded.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn initialise_root(
        &self,
        cluster: ClusterId,
        seeds: &[NodeRecord],
        members: &[GroupMember],
        timeout: Duration,
    ) -> Result<RootOutcome, GroupError> {
        let asked = seeds.iter().map(|seed| async move {
            let peer = Peer::new(seed.address.clone(), seed.node);
            self.node_level(&peer, timeout.min(LEVEL_TIMEOUT)).await
        });
        let levels = join_all(asked).await;
        let Some(Some(own)) = levels.first() else {
            let (group, reason) = (ROOT_GROUP, "the first seed does not answer".into());
            return Err(GroupError::Unavailable { group, reason });
        };
        let feature_level = *levels.iter().flatten().fold(own, Ord::min);
        // One log entry, so that no disk is created below the level.
        let commands = vec![
            RootCommand::Initialise {
                cluster,
                nodes: seeds.to_vec(),
                members: members.to_vec(),
            },
            RootCommand::Finalise { feature_level },
        ];
        match self.root(RootRequest::Propose(commands), timeout).await? {
            RootReply::Outcomes(mut outcomes) if outcomes.len() == 2 => Ok(outcomes.remove(0)),
            _ => Err(GroupError::Unexpected { group: ROOT_GROUP }),
        }
    }

    /// Commits `feature_level` in every shard and then in the root; `timeout` applies to each step.
    /// The caller has made sure that every node knows the level: one that does not will stop.
    ///
    /// # Errors
    /// [`FinaliseError`].
    pub async fn finalise(
        &self,
        feature_level: u16,
        timeout: Duration,
    ) -> Result<(), FinaliseError> {
        self.finalise_boxed(feature_level, timeout).await
    }

    #[inline(never)]
    fn finalise_boxed(
        &self,
        feature_level: u16,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<(), FinaliseError>> {
        Box::pin(async move {
            let RootAnswer::Table(table) = self.root_query(RootQuery::Table, timeout).await? else {
                return Err(GroupError::Unexpected { group: ROOT_GROUP }.into());
            };
            self.directory.learn_table(table.clone());
            let refused = |group, reason: String| FinaliseError::Refused { group, reason };
            let groups: Vec<GroupId> = table.distinct().iter().map(|shard| shard.group).collect();
            let shards = groups.into_iter().map(|group| async move {
                let command = vec![ShardCommand::Finalise { feature_level }];
                match self.shard_commands(group, command, timeout).await?.pop() {
                    Some(ShardOutcome::Done) => Ok(()),
                    Some(ShardOutcome::Refused(refusal)) => {
                        Err(refused(group, refusal.to_string()))
                    }
                    _ => Err(GroupError::Unexpected { group }.into()),
                }
            });
            try_join_all(shards).await?;
            let command = RootCommand::Finalise { feature_level };
            match self.root_command(command, timeout).await? {
                RootOutcome::Done => Ok(()),
                RootOutcome::Refused(refusal) => Err(refused(ROOT_GROUP, refusal.to_string())),
                _ => Err(GroupError::Unexpected { group: ROOT_GROUP }.into()),
            }
        })
    }
}
