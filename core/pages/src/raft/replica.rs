//! [`GroupReplica`] over openraft: one replica that runs.
//!
//! Invariants: an outcome that was not seen is unknown, never refused; reads see one transaction.
//! Does not: time out: callers have deadlines.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::metrics::Counter;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{AbortOnDrop, BoxFuture, Env, GroupId, Phase, with_current_env};
use hedgerow_protocol::{GroupMember, MemberId};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{
    ClientWriteError, ForwardToLeader, InitializeError, LinearizableReadError, RaftError,
};
use openraft::{ChangeMembers, ReadPolicy, ServerState};

use super::failover::Failover;
use super::network::Network;
use super::quiesce::Quiescence;
use crate::log::archive::Owner;
use crate::log::machine::{StateHandle, TypedRaft};
use crate::log::spool::Spool;
use crate::log::steps::Promotion;
use crate::log::storage::Log;
use crate::raft_types::{Batch, LogId, Types, Vote, term_of};
use crate::replica::{Follower, GroupReplica, Leadership, ProposeError, Proposed, ReadJob};

/// A running replica.
pub(crate) struct Replica {
    pub(crate) env: Env,
    pub(crate) group: GroupId,
    pub(crate) me: GroupMember,
    pub(crate) raft: TypedRaft,
    pub(crate) state: StateHandle,
    pub(crate) log: Arc<Log>,
    pub(crate) network: Network,
    pub(crate) failover: Failover,
    pub(crate) quiet: Quiescence,
    pub(crate) proposals: Counter,
    pub(crate) _tasks: [AbortOnDrop; 3],
}

fn not_leader(forward: ForwardToLeader<Types>) -> ProposeError {
    ProposeError::NotLeader {
        leader: forward.leader_node,
    }
}

fn unknown(reason: impl std::fmt::Display) -> ProposeError {
    ProposeError::Unknown {
        reason: reason.to_string(),
    }
}

fn write_error(error: RaftError<Types, ClientWriteError<Types>>) -> ProposeError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => not_leader(forward),
        // Discarded here; another leader may have committed it. The rest concerns members.
        other => unknown(other),
    }
}

impl Replica {
    /// Why it has stopped, if it has.
    pub(crate) fn stopped(&self) -> Option<String> {
        let metrics = self.raft.metrics();
        let state = metrics.borrow_watched().running_state.clone();
        state.err().map(|fatal| fatal.to_string())
    }

    /// Makes `members` the voters of a group that has none; harmless when it has. Whether the group has begun
    /// here: openraft begins no log where somebody was voted for.
    pub(crate) async fn initialise(
        &self,
        members: BTreeMap<MemberId, GroupMember>,
    ) -> Result<bool, ProposeError> {
        match self.raft.initialize(members).await {
            Ok(()) => Ok(true),
            Err(RaftError::APIError(InitializeError::NotAllowed(found))) => {
                Ok(found.last_log_id.is_some())
            }
            Err(error) => Err(unknown(error)),
        }
    }

    async fn propose_batch(&self, batch: Bytes) -> Result<Proposed, ProposeError> {
        if let Some(reason) = self.stopped() {
            return Err(ProposeError::Stopped { reason });
        }
        self.quiet.stir(&self.raft);
        self.proposals.increment();
        let written = self
            .raft
            .client_write(Batch(batch))
            .await
            .map_err(write_error)?;
        Ok(Proposed {
            index: written.log_id.index,
            outcomes: written.data.0,
        })
    }

    async fn read_index(&self) -> Result<(), ProposeError> {
        if let Some(reason) = self.stopped() {
            return Err(ProposeError::Stopped { reason });
        }
        if active(Mutant::ReadIndexSkipped) {
            return Ok(());
        }
        self.quiet.stir(&self.raft);
        match self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(not_leader(forward))
            }
            Err(error) => Err(unknown(error)),
        }
    }

    /// Wakes the replica. A new leader waits for the first entry of its term to commit, because openraft
    /// refuses a membership change before that.
    async fn prepare_membership_change(&self) -> Result<(), ProposeError> {
        self.quiet.stir(&self.raft);
        let has_committed = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.local_committed.as_ref().map(term_of) == Some(metrics.current_term)
        };
        if !has_committed {
            self.read_index().await?;
        }
        Ok(())
    }

    async fn set_voters(
        &self,
        add: Vec<GroupMember>,
        voters: BTreeSet<MemberId>,
    ) -> Result<(), ProposeError> {
        let _phase = self.env.phase(Phase::Membership);
        self.prepare_membership_change().await?;
        for member in add {
            // Returns at the learner's first acknowledgement, or after half a second.
            let added = self.raft.add_learner(member.member, member, true).await;
            added.map_err(write_error)?;
        }
        self.leave_promotions(&voters);
        // Not retained: a member that votes no more leaves the group.
        let changed = self.raft.change_membership(voters, false).await;
        changed.map(drop).map_err(write_error)
    }

    /// Tells the simulator's oracles which learners are among the next `voters`.
    fn leave_promotions(&self, voters: &BTreeSet<MemberId>) {
        let metrics = self.raft.server_metrics();
        let stored = metrics.borrow_watched().membership_config.clone();
        let index = stored.log_id().as_ref().map_or(0, |id| id.index);
        let learners = stored.membership().non_write_voter_ids();
        for learner in learners.filter(|learner| voters.contains(learner)) {
            Promotion::leave(&self.env, self.group, learner, index);
        }
    }
}

impl Owner for Replica {
    fn log(&self) -> &Log {
        &self.log
    }

    fn state(&self) -> &StateHandle {
        &self.state
    }

    fn matched(&self) -> BTreeMap<MemberId, Option<LogId>> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let all = metrics.replication.iter().flatten();
        let others = all.filter(|(member, _)| **member != self.me.member);
        others.map(|(member, id)| (*member, *id)).collect()
    }

    fn spool(&self) -> Spool {
        self.network.spool("log")
    }
}

/// A handle that services and drivers hold.
#[derive(Clone)]
pub(crate) struct ReplicaHandle(pub(crate) Arc<Replica>);

impl ReplicaHandle {
    /// openraft finds its node in the task; whoever polls this may be no task of the node.
    fn inside<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> BoxFuture<'static, T> {
        with_current_env(self.0.env.clone(), Box::pin(future))
    }
}

impl GroupReplica for ReplicaHandle {
    fn group(&self) -> GroupId {
        self.0.group
    }

    fn member(&self) -> MemberId {
        self.0.me.member
    }

    fn leadership(&self) -> Leadership {
        let runs = self.0.stopped().is_none();
        let metrics = self.0.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let vote = &metrics.vote;
        let is_known = |leader: &MemberId| runs && leads_under(vote, *leader, self.0.me.member);
        let leader = metrics.current_leader.filter(is_known);
        Leadership {
            term: vote.leader_id.term,
            leader: leader.and_then(|leader| membership.get_node(&leader).cloned()),
            is_leader: leader == Some(self.0.me.member) && metrics.state == ServerState::Leader,
            members: membership
                .nodes()
                .map(|(_, member)| member.clone())
                .collect(),
            voters: membership.voter_ids().collect(),
            changes_to: match membership.get_joint_config().as_slice() {
                [_, .., last] => Some(last.iter().copied().collect()),
                _ => None,
            },
        }
    }

    fn leadership_changed(&self, known: Leadership) -> BoxFuture<'static, ()> {
        let replica = self.clone();
        Box::pin(async move {
            let mut metrics = replica.0.raft.server_metrics();
            loop {
                // Seen before it is compared, so that no change falls between.
                drop(metrics.borrow_and_update());
                if replica.leadership() != known {
                    return;
                }
                if metrics.changed().await.is_err() && replica.leadership() == known {
                    break;
                }
            }
            // It has stopped for good: nothing will ever change, and nothing may keep it alive.
            drop((replica, metrics));
            std::future::pending().await
        })
    }

    fn propose(&self, batch: Bytes) -> BoxFuture<'static, Result<Proposed, ProposeError>> {
        let replica = Arc::clone(&self.0);
        self.inside(async move { replica.propose_batch(batch).await })
    }

    fn linearize(&self) -> BoxFuture<'static, Result<(), ProposeError>> {
        let replica = Arc::clone(&self.0);
        self.inside(async move { replica.read_index().await })
    }

    fn applied_index(&self) -> u64 {
        self.0.state.store.applied_index()
    }

    fn commit_index(&self) -> u64 {
        let metrics = self.0.raft.metrics();
        let committed = metrics.borrow_watched().local_committed;
        committed.map_or(0, |id| id.index)
    }

    fn followers(&self) -> Vec<Follower> {
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        let others = metrics.replication.iter().flatten();
        let others = others.filter(|(member, _)| **member != self.0.me.member);
        let followers = others.map(|(member, matched)| Follower {
            member: *member,
            matched: index(*matched),
            needs_snapshot: index(*matched) < index(metrics.purged),
            sent_bytes: self.0.state.archive.sent_bytes(*member),
        });
        followers.collect()
    }

    fn describe(&self) -> String {
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        let mut text = format!(
            "{:?} of term {}, log {}..={}, applied {}",
            metrics.state,
            metrics.current_term,
            index(metrics.purged),
            metrics.last_log_index.unwrap_or(0),
            self.applied_index(),
        );
        for (member, matched) in metrics.replication.iter().flatten() {
            text.push_str(&format!("; {member} matches {}", index(*matched)));
        }
        if let Err(stopped) = &metrics.running_state {
            text.push_str(&format!("; stopped: {stopped}"));
        }
        text
    }

    fn read(&self, job: ReadJob) -> BoxFuture<'static, ()> {
        let state = self.0.state.clone();
        Box::pin(async move {
            state.blocking(|store| store.look(job)).await;
        })
    }

    fn change_voters(
        &self,
        add: Vec<GroupMember>,
        voters: Vec<MemberId>,
    ) -> BoxFuture<'static, Result<(), ProposeError>> {
        let replica = Arc::clone(&self.0);
        let voters = voters.into_iter().collect();
        self.inside(async move { replica.set_voters(add, voters).await })
    }

    fn remove_learner(&self, learner: MemberId) -> BoxFuture<'static, Result<(), ProposeError>> {
        let replica = Arc::clone(&self.0);
        self.inside(async move {
            let _phase = replica.env.phase(Phase::Membership);
            replica.prepare_membership_change().await?;
            let change = ChangeMembers::RemoveNodes([learner].into());
            let changed = replica.raft.change_membership(change, false).await;
            changed.map(drop).map_err(write_error)
        })
    }

    fn in_sync(
        &self,
        members: BTreeSet<MemberId>,
        limit: Duration,
    ) -> BoxFuture<'static, BTreeSet<MemberId>> {
        let replica = Arc::clone(&self.0);
        self.inside(async move { replica.in_sync(&members, limit).await })
    }

    fn transfer_leadership(&self, to: MemberId) -> BoxFuture<'static, ()> {
        let replica = Arc::clone(&self.0);
        self.inside(async move { replica.transfer_leadership(to).await })
    }

    fn check_leader(&self) -> BoxFuture<'static, ()> {
        let replica = Arc::clone(&self.0);
        self.inside(async move { replica.check_leader().await })
    }

    fn quorum_latency(&self) -> Option<Duration> {
        self.0.quorum_latency()
    }
}

/// Whether `leader`, of whom the replica `me` has heard last, leads in the term of its durable `vote`, which may lag behind.
/// Nobody leads before its vote for itself is durable.
fn leads_under(vote: &Vote, leader: MemberId, me: MemberId) -> bool {
    vote.leader_id.voted_for == leader && (vote.committed || leader == me)
}

#[cfg(test)]
mod tests {
    use hedgerow_env::StoreId;

    use super::*;

    #[test]
    fn a_new_leader_is_not_named_under_the_term_before() {
        let [me, former, new] = [1, 2, 3].map(|store| MemberId {
            store: StoreId(store),
            ..MemberId::default()
        });
        assert!(!leads_under(&Vote::new_committed(1, former), new, me));
        assert!(
            !leads_under(&Vote::new(1, new), new, me),
            "it may have lost"
        );
        assert!(leads_under(&Vote::new_committed(2, new), new, me));
        assert!(leads_under(&Vote::new(2, me), me, me));
    }
}
