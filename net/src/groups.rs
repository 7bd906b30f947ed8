//! Finding a group's leader and asking it: the one client of Pages that every role uses.
//!
//! [`GroupClient`] walks the members of a group, as the [`Directory`] knows them, follows leader hints
//! and repeats until its deadline. Everything that it sends bears repetition: commands are named by
//! nonce, sequence, epoch or generation.
//!
//! Invariant: [`GroupError::Unknown`] is answered when any attempt may have had an effect whose
//! result was not seen; [`GroupError::Unavailable`] only when no attempt was ever accepted.
//! Does not: decide what an outcome means, or cache answers.

mod cluster;
mod directory_update;
mod disks;
mod failover;
mod hints;
mod levels;
mod members;
mod name;
mod relay;

pub use self::disks::DiskListUpdate;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Backoff, BoxFuture, Env, GroupId, Instant, NodeId};
use hedgerow_protocol::{
    GroupBody, GroupMember, GroupReply, GroupRequest, LEVEL_SAFE_DEFAULTS, MemberId, ROOT_GROUP,
    RootAnswer, RootCommand, RootOutcome, RootQuery, RootRefusal, RootReply, RootRequest,
    ShardCommand, ShardOutcome, ShardReply, ShardRequest, decode,
};

use crate::{CallError, CallOptions, Directory, Lane, Peer, RefusalCode, Rpc};
use failover::Inquiries;
use levels::Encoded;
pub use levels::FinaliseError;
pub use name::GroupName;

/// One attempt waits at most this long, so that a silent leader costs one attempt and not the call.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1500);
/// Pause after a round in which nobody led: about as long as a leadership transfer takes.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// From a pause of this length on the table is refreshed, too: the group may have moved.
const REFRESH_FROM: Duration = Duration::from_millis(40);
/// The pause doubles up to this.
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(400);

/// How a question to a group ended without an answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// Some attempt may have had an effect: ask again, or ask what became of it.
    #[error("outcome unknown in {}: {reason}", GroupName(*group))]
    Unknown {
        /// The group.
        group: GroupId,
        /// The last reason seen.
        reason: String,
    },
    /// Nothing was accepted before the deadline: try again later.
    #[error("{} is unavailable: {reason}", GroupName(*group))]
    Unavailable {
        /// The group.
        group: GroupId,
        /// The last reason seen.
        reason: String,
    },
    /// The answer does not fit the question: a peer of another version, or a bug.
    #[error("{} gave an unexpected answer", GroupName(*group))]
    Unexpected {
        /// The group.
        group: GroupId,
    },
}

/// Asks groups.
#[derive(Clone)]
pub struct GroupClient {
    env: Env,
    rpc: Rpc,
    directory: Arc<Directory>,
    /// Held while somebody asks for a newer table. Counts the nodes that were asked.
    refreshing: Arc<tokio::sync::Mutex<u64>>,
    inquiries: Arc<Inquiries>,
}

/// Renewals of leases go ahead of bulk data: a lease that lapses because a slow link is busy with
/// writes would send every read to its shard, over the same link. Watchers' reports do, too.
fn lane_of(body: &GroupBody) -> Lane {
    match body {
        GroupBody::Root(RootRequest::Propose(commands))
            if commands
                .iter()
                .all(|command| matches!(command, RootCommand::Renew(_))) =>
        {
            Lane::Control
        }
        GroupBody::Watched(_) => Lane::Control,
        _ => Lane::Data,
    }
}

/// What one attempt told.
enum Attempt {
    Answered(GroupReply),
    /// Go to this member next.
    Redirected(GroupMember),
    /// Not accepted here.
    Refused(String),
    /// May have had an effect.
    Unknown(String),
    /// Abandoned, because this member on another node was found to lead. May have had an effect.
    Overtaken(GroupMember),
}

impl GroupClient {
    /// A client that shares `directory` with the rest of the process.
    #[must_use]
    pub fn new(env: Env, rpc: Rpc, directory: Arc<Directory>) -> Self {
        Self {
            env,
            rpc,
            directory,
            refreshing: Arc::default(),
            inquiries: Arc::default(),
        }
    }

    /// The connections through which it asks.
    #[must_use]
    pub const fn rpc(&self) -> &Rpc {
        &self.rpc
    }

    /// The shared directory.
    #[must_use]
    pub fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// Asks the root.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn root(
        &self,
        request: RootRequest,
        timeout: Duration,
    ) -> Result<RootReply, GroupError> {
        match self
            .ask(ROOT_GROUP, GroupBody::Root(request), timeout)
            .await?
        {
            GroupReply::Root(reply) => Ok(reply),
            _ => Err(GroupError::Unexpected { group: ROOT_GROUP }),
        }
    }

    /// Proposes one command to the root.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn root_command(
        &self,
        command: RootCommand,
        timeout: Duration,
    ) -> Result<RootOutcome, GroupError> {
        let needed = command.level();
        match self
            .root(RootRequest::Propose(vec![command]), timeout)
            .await?
        {
            // The answer to the fallback: the leader runs 1.0.0, which lacks the command.
            RootReply::Answer(RootAnswer::Cluster(_)) if needed >= LEVEL_SAFE_DEFAULTS => {
                let committed = LEVEL_SAFE_DEFAULTS - 1;
                Ok(RootOutcome::Refused(RootRefusal::FeatureLevel {
                    needed,
                    committed,
                }))
            }
            RootReply::Outcomes(mut outcomes) if outcomes.len() == 1 => Ok(outcomes.remove(0)),
            _ => Err(GroupError::Unexpected { group: ROOT_GROUP }),
        }
    }

    /// Asks the root a linearizable question.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn root_query(
        &self,
        query: RootQuery,
        timeout: Duration,
    ) -> Result<RootAnswer, GroupError> {
        match self.root(RootRequest::Query(query), timeout).await? {
            RootReply::Answer(answer) => Ok(answer),
            RootReply::Outcomes(_) => Err(GroupError::Unexpected { group: ROOT_GROUP }),
        }
    }

    /// Asks a shard.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn shard(
        &self,
        group: GroupId,
        request: ShardRequest,
        timeout: Duration,
    ) -> Result<ShardReply, GroupError> {
        match self.ask(group, GroupBody::Shard(request), timeout).await? {
            GroupReply::Shard(reply) => Ok(reply),
            _ => Err(GroupError::Unexpected { group }),
        }
    }

    /// Proposes commands to a shard; one outcome for each.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn shard_commands(
        &self,
        group: GroupId,
        commands: Vec<ShardCommand>,
        timeout: Duration,
    ) -> Result<Vec<ShardOutcome>, GroupError> {
        let count = commands.len();
        match self
            .shard(group, ShardRequest::Propose(commands), timeout)
            .await?
        {
            ShardReply::Outcomes(outcomes) if outcomes.len() == count => Ok(outcomes),
            _ => Err(GroupError::Unexpected { group }),
        }
    }

    /// Tells a group that the number of one of its members is retired. True once the group counts
    /// it as a member no more.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn retired(
        &self,
        group: GroupId,
        member: MemberId,
        timeout: Duration,
    ) -> Result<bool, GroupError> {
        match self.ask(group, GroupBody::Retired(member), timeout).await? {
            GroupReply::Retired { is_gone } => Ok(is_gone),
            _ => Err(GroupError::Unexpected { group }),
        }
    }

    #[inline(never)]
    fn ask(
        &self,
        group: GroupId,
        body: GroupBody,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<GroupReply, GroupError>> {
        Box::pin(async move {
            let lane = lane_of(&body);
            let request = Encoded::new(&GroupRequest { group, body });
            let deadline = self.env.now() + timeout;
            let mut may_have_happened = false;
            let mut reason = String::from("no member of the group is known");
            let mut pauses = Backoff::new(RETRY_PAUSE, RETRY_PAUSE_MAX);
            // Once only, so that a wrong report cannot keep a request from a leader that is merely slow.
            let mut may_abandon = true;
            loop {
                let mut next: Vec<Peer> = self.directory.candidates(group, self.env.now());
                next.reverse();
                // Leader hints may point round in circles; a round ends after a few.
                let mut hops = next.len() + 3;
                while let Some(peer) = next.pop() {
                    if self.env.now() >= deadline || hops == 0 {
                        break;
                    }
                    hops -= 1;
                    let to = (group, &peer);
                    let direct = self.attempt(to, lane, &request, deadline);
                    let attempt = match self.watched(group, peer.node, may_abandon, direct).await {
                        Attempt::Redirected(leader)
                            if self.directory.is_silent(leader.node, self.env.now())
                                && !active(Mutant::UnreachedLeaderAwaited) =>
                        {
                            self.inquire(group, leader.node);
                            let relayed =
                                self.attempt_through(&peer, &leader, &request.head, deadline);
                            self.watched(group, Some(leader.node), may_abandon, relayed)
                                .await
                        }
                        attempt => attempt,
                    };
                    match attempt {
                        Attempt::Answered(reply) => return Ok(reply),
                        Attempt::Redirected(member) => {
                            next.push(self.peer_of(&member));
                            self.directory.set_leader(group, Some(member));
                        }
                        Attempt::Overtaken(member) => {
                            (may_have_happened, may_abandon) = (true, false);
                            reason = "the leader changed".into();
                            next.push(self.peer_of(&member));
                        }
                        Attempt::Refused(text) => reason = text,
                        Attempt::Unknown(text) => {
                            may_have_happened = true;
                            reason = text;
                            self.directory.forget_leader(group, peer.node);
                        }
                    }
                }
                let may_have_moved = pauses.peek() >= REFRESH_FROM;
                let pause = pauses.next_jittered(self.env.random("group-backoff").bits());
                if self.env.now() + pause >= deadline {
                    return Err(if may_have_happened {
                        GroupError::Unknown { group, reason }
                    } else {
                        GroupError::Unavailable { group, reason }
                    });
                }
                let backoff = async {
                    self.env.sleep(pause).await;
                    if may_have_moved {
                        self.refresh(deadline).await;
                    }
                };
                self.unless_leader_found(group, backoff).await;
            }
        })
    }

    async fn attempt(
        &self,
        (group, peer): (GroupId, &Peer),
        lane: Lane,
        request: &Encoded,
        deadline: Instant,
    ) -> Attempt {
        let limit = deadline.since(self.env.now()).min(ATTEMPT_TIMEOUT);
        let options = CallOptions {
            lane,
            ..CallOptions::within(limit)
        };
        let result = self.call_member(peer, request, options).await;
        let is_silent = matches!(
            result,
            Err(CallError::Unknown { .. } | CallError::Unreachable { .. })
        );
        self.note_answer(peer.node, !is_silent);
        match result {
            Ok(message) => {
                let attempt = Self::judged(peer.node, &message.head);
                if matches!(attempt, Attempt::Answered(_)) {
                    self.remember_leader(group, peer);
                }
                attempt
            }
            Err(CallError::Unknown { reason, .. }) => Attempt::Unknown(reason),
            Err(CallError::Refused(refusal)) if refusal.code == RefusalCode::Internal => {
                Attempt::Unknown(refusal.text)
            }
            Err(error) => Attempt::Refused(error.to_string()),
        }
    }

    /// What `node` told by its reply.
    fn judged(node: Option<NodeId>, reply: &[u8]) -> Attempt {
        match decode::<GroupReply>(reply) {
            Ok(GroupReply::NotLeader {
                leader: Some(leader),
            }) if Some(leader.node) != node => Attempt::Redirected(leader),
            Ok(GroupReply::NotLeader { .. }) => Attempt::Refused("no leader is known".into()),
            Ok(GroupReply::NoSuchGroup { .. }) => Attempt::Refused("no replica there".into()),
            Ok(GroupReply::Busy { reason }) => Attempt::Refused(reason),
            Ok(GroupReply::Unknown { reason }) => Attempt::Unknown(reason),
            Ok(reply) => Attempt::Answered(reply),
            Err(error) => Attempt::Unknown(error.to_string()),
        }
    }

    /// Whoever answered leads, or did a moment ago.
    fn remember_leader(&self, group: GroupId, peer: &Peer) {
        if let Some(node) = peer.node {
            self.directory.set_leading(group, node);
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::ProxySession;

    use super::*;

    #[test]
    fn renewals_of_leases_alone_go_ahead_of_bulk_data() {
        let session = ProxySession {
            node: NodeId(1),
            incarnation: 2,
        };
        let renewal = RootRequest::Propose(vec![RootCommand::Renew(session)]);
        assert_eq!(lane_of(&GroupBody::Root(renewal)), Lane::Control);
        assert_eq!(
            lane_of(&GroupBody::Shard(ShardRequest::Statistics)),
            Lane::Data
        );
    }
}
