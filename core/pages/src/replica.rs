//! One replica of a Raft group, as services and drivers see it: no openraft type appears here.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, GroupId};
use hedgerow_protocol::{GroupMember, MemberId};

use crate::state::{StateError, View};

/// Who leads a group, as this replica knows it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The term.
    pub term: u64,
    /// The leader, if known.
    pub leader: Option<GroupMember>,
    /// Whether this replica is it.
    pub is_leader: bool,
    /// Voters and learners at present.
    pub members: Vec<GroupMember>,
    /// The voters among them.
    pub voters: Vec<MemberId>,
    /// While a change of the voters is under way: those that it leads to. Until then a majority of the former ones has to
    /// agree, too.
    pub changes_to: Option<Vec<MemberId>>,
}

impl Leadership {
    /// Whether `members` include a majority of the voters.
    pub(crate) fn is_majority(&self, members: &BTreeSet<MemberId>) -> bool {
        let voters = self.voters.iter();
        voters.filter(|voter| members.contains(voter)).count() * 2 > self.voters.len()
    }
}

/// How far another member is, as its leader knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Follower {
    /// The member.
    pub member: MemberId,
    /// The last log entry that it has acknowledged in this term.
    pub matched: u64,
    /// Whether the leader has purged the entries that follow.
    pub needs_snapshot: bool,
    /// What it has taken of its latest snapshot, and of the purged entries after that.
    pub sent_bytes: u64,
}

/// An applied proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposed {
    /// Its log index.
    pub index: u64,
    /// The machine's encoded outcomes.
    pub outcomes: Bytes,
}

/// Why a proposal or a read was not answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Not proposed: ask the leader.
    #[error("not the leader; {leader:?} may be")]
    NotLeader {
        /// The leader, if known.
        leader: Option<GroupMember>,
    },
    /// It may or may not be applied: ask again.
    #[error("outcome unknown: {reason}")]
    Unknown {
        /// Why.
        reason: String,
    },
    /// Not proposed: this replica has stopped.
    #[error("replica stopped: {reason}")]
    Stopped {
        /// Why.
        reason: String,
    },
}

/// A job that reads the state; it is given the view and the log index that the view reflects.
pub type ReadJob = Box<dyn FnOnce(Result<&dyn View, StateError>, u64) + Send>;

/// One replica of a group.
pub trait GroupReplica: Send + Sync {
    /// The group.
    fn group(&self) -> GroupId;
    /// This replica's own identity.
    fn member(&self) -> MemberId;
    /// Who leads.
    fn leadership(&self) -> Leadership;
    /// Completes when [`GroupReplica::leadership`] differs from `known` (or soon after).
    fn leadership_changed(&self, known: Leadership) -> BoxFuture<'static, ()>;
    /// Proposes an encoded batch and awaits its application here.
    fn propose(&self, batch: Bytes) -> BoxFuture<'static, Result<Proposed, ProposeError>>;
    /// Waits until the local state holds everything acknowledged before this call (read index).
    fn linearize(&self) -> BoxFuture<'static, Result<(), ProposeError>>;
    /// The index of the last entry applied here, without a look at the state: what is read
    /// afterwards reflects it or a later one. While it stands, so does every answer.
    fn applied_index(&self) -> u64;
    /// The index of the last entry that it knows to be committed.
    fn commit_index(&self) -> u64 {
        self.applied_index()
    }
    /// The other members, if this replica leads.
    fn followers(&self) -> Vec<Follower> {
        Vec::new()
    }
    /// For people: its role, term and logs, and how far the others are if it leads.
    fn describe(&self) -> String;
    /// Runs a job on a consistent view of the local state, away from the async threads.
    fn read(&self, job: ReadJob) -> BoxFuture<'static, ()>;
    /// Adds learners and makes `voters` the voters (joint consensus). It does not wait for a learner
    /// to catch up: see [`GroupReplica::in_sync`].
    fn change_voters(
        &self,
        add: Vec<GroupMember>,
        voters: Vec<MemberId>,
    ) -> BoxFuture<'static, Result<(), ProposeError>>;
    /// Takes out a member that is no voter, which no change of the voters does.
    fn remove_learner(&self, learner: MemberId) -> BoxFuture<'static, Result<(), ProposeError>>;
    /// Those of `members` that, within `limit`, acknowledge this leader and all of its present log.
    /// Empty if this replica does not lead. Wakes a quiescent group.
    fn in_sync(
        &self,
        members: BTreeSet<MemberId>,
        _limit: Duration,
    ) -> BoxFuture<'static, BTreeSet<MemberId>> {
        Box::pin(async { members })
    }
    /// Starts a leadership transfer to the voter `to`, which should be in sync. This replica takes
    /// no further proposal in its term.
    fn transfer_leadership(&self, _to: MemberId) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
    /// A client gets no answer from the leader. Probes it and, if it is gone, campaigns; returns when
    /// the leader has answered, another is elected, or the campaign has failed.
    fn check_leader(&self) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
    /// The round-trip time from this replica to a majority of the voters, if it has been measured.
    fn quorum_latency(&self) -> Option<Duration> {
        None
    }
}
