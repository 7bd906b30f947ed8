//! Electing a new leader as soon as the old one is known to be gone.
//!
//! openraft alone is slow at this: a follower campaigns after the leader's lease (the maximum election
//! time-out) *plus* an election time-out, and refuses votes during the lease. Its timers remain as the
//! fallback. When a client reports a silent leader, or another voter asks for a pre-vote, the follower
//! probes the leader's node. If the node refuses the connection, or has been silent for the minimum
//! election time-out, the follower drops the lease.
//!
//! Invariants: each voter judges the leader itself and campaigns start with a pre-vote, so a leader
//! that a majority reaches is not deposed; safety does not depend on the lease, because reads use the
//! read index.
//! Does not: send anything while nobody misses the leader.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Instant, event};
use hedgerow_net::{CallError, CallOptions, Message, Peer, ServiceId};
use hedgerow_protocol::{GroupMember, MemberId, QuietOffers, SERVICE_QUIET, encode};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::{TransferLeaderRequest, VoteResponse};

use super::replica::Replica;
use crate::log::machine::TypedRaft;
use crate::raft_types::{Types, Vote};

/// Pause before a broken connection is tried again, to learn whether a new one is refused.
const RECONNECT_PAUSE: Duration = Duration::from_millis(10);
/// Pre-votes for one report; the pause between them doubles.
const CAMPAIGNS: u32 = 3;

/// What a follower knows of its leader's life.
pub(crate) struct Failover {
    /// The minimum election time-out.
    patience: Duration,
    contact: Mutex<Contact>,
    /// Held while a client's report is followed up.
    reported: tokio::sync::Mutex<()>,
}

#[derive(Debug, Clone, Copy)]
struct Contact {
    /// When a leader was last heard.
    heard: Instant,
    /// Whether one has been heard since the start.
    is_led: bool,
    /// The leader of this vote was found gone, and none has been heard since.
    gone: Option<Vote>,
    /// When another voter was last granted a vote or pre-vote.
    yielded: Option<Instant>,
}

impl Failover {
    pub(crate) fn new(patience: Duration, now: Instant) -> Self {
        let contact = Contact {
            heard: now,
            is_led: false,
            gone: None,
            yielded: None,
        };
        Self {
            patience,
            contact: Mutex::new(contact),
            reported: tokio::sync::Mutex::new(()),
        }
    }

    fn contact(&self) -> MutexGuard<'_, Contact> {
        self.contact.lock().expect("no panic under this lock")
    }

    /// The leader sent entries, a heartbeat or an offer to stay quiet. On a leader: all accepted its
    /// offer.
    pub(crate) fn heard(&self, now: Instant) {
        let mut contact = self.contact();
        (contact.heard, contact.is_led, contact.gone) = (now, true, None);
    }

    /// Another voter was granted a vote or pre-vote.
    pub(crate) fn yielded(&self, now: Instant) {
        self.contact().yielded = Some(now);
    }

    /// The least time for a probe, and for a round of votes. The silence alone proves nothing: this
    /// process may be the one that was paused.
    fn round_trip(&self) -> Duration {
        self.patience / 6
    }
}

impl Replica {
    pub(super) fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// The leader that this replica follows, with the vote under which it does.
    fn followed(&self) -> Option<(Vote, GroupMember)> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let (vote, leader) = (metrics.vote, metrics.vote.leader_id.voted_for);
        let membership = metrics.membership_config.membership();
        let follows = vote.committed && leader != self.me.member;
        Some((
            vote,
            membership.get_node(&leader).filter(|_| follows)?.clone(),
        ))
    }

    /// The refusal of a pre-vote, if the leader lives. If it is gone, its lease is dropped.
    ///
    /// In a quiet group every lease has run out, so openraft alone would grant any pre-vote.
    pub(super) async fn refuse_pre_vote(&self) -> Option<VoteResponse<Types>> {
        let patience = self.failover.patience;
        let silence = || self.env.now().since(self.failover.contact().heard);
        // After twice the patience the lease has run out anyway.
        if silence() > patience * 2 || self.drop_lease_if_gone().await {
            return None;
        }
        let vote = self.vote();
        let is_led = vote.committed && self.failover.contact().is_led;
        (is_led && silence() < patience).then(|| VoteResponse::new(vote, None, false))
    }

    /// See [`GroupReplica::check_leader`](crate::GroupReplica::check_leader).
    pub(crate) async fn check_leader(&self) {
        let (before, _alone) = (self.vote(), self.failover.reported.lock().await);
        if self.vote() == before && self.drop_lease_if_gone().await {
            self.quiet.stir(&self.raft);
            self.campaign(before).await;
        }
    }

    /// Returns whether the leader is gone.
    async fn drop_lease_if_gone(&self) -> bool {
        let Some((vote, leader)) = self.followed() else {
            return false;
        };
        let Contact { heard, gone, .. } = *self.failover.contact();
        if gone == Some(vote) {
            return true;
        }
        let least = self.env.now() + self.failover.round_trip();
        let deadline = least.max(heard + self.failover.patience);
        let probed = self.env.deadline(deadline, self.answers(&leader)).await;
        // A timer that fires late shows that this process was starved: the answer may be unread.
        let was_starved = self.env.now() > deadline + self.failover.round_trip() / 2;
        let may_live = probed.unwrap_or(was_starved);
        if may_live || self.failover.contact().heard != heard || self.vote() != vote {
            return false;
        }
        drop_lease(&self.raft, vote).await;
        if self.failover.contact().gone.replace(vote) != Some(vote) {
            let (group, node) = (self.group, leader.node);
            event!(
                self.env,
                Info,
                "raft",
                "{group}: the leader on {node} does not answer"
            );
        }
        true
    }

    /// Whether the node of `leader` answers or refuses connections. Waits while it does neither.
    async fn answers(&self, leader: &GroupMember) -> bool {
        let address = (self.network.addresses)(leader);
        let peer = Peer::new(
            address.unwrap_or_else(|| leader.address.clone()),
            leader.node,
        );
        loop {
            // An empty offer is answered from memory, and wakes no group.
            let probe = Message::new(encode(&QuietOffers(Vec::new())), Bytes::new());
            let options = CallOptions::urgent(self.failover.patience);
            let service = ServiceId(SERVICE_QUIET);
            match self
                .network
                .rpc
                .call_with(&peer, service, probe, options)
                .await
            {
                Err(CallError::Unreachable { .. } | CallError::Foreign { .. }) => return false,
                Err(CallError::Unknown { .. }) => self.env.sleep(RECONNECT_PAUSE).await,
                _ => return true,
            }
        }
    }

    /// Asks for pre-votes until a leader other than that of `gone` is known, a few times at most.
    async fn campaign(&self, gone: Vote) {
        // Voters that find the leader gone at the same moment start one after the other.
        let stagger = self.failover.round_trip() / 4 * self.rank(gone.leader_id.voted_for);
        let mut pause = stagger;
        let mut seen = gone;
        for turn in 0..=CAMPAIGNS {
            let is_elected = |vote: Vote| vote.committed && vote != gone;
            let mut metrics = self.raft.server_metrics();
            let elected = async {
                while !is_elected(metrics.borrow_and_update().vote) {
                    metrics.changed().await.ok()?;
                }
                Some(())
            };
            let ended = self.env.timeout(pause, elected).await.is_ok();
            let (contact, vote) = (*self.failover.contact(), self.vote());
            if ended || contact.gone.is_none() || turn == CAMPAIGNS {
                return;
            }
            pause = self.failover.round_trip() * (1 << turn) + stagger;
            // An election that has just begun, here or elsewhere, is given time to end.
            let has_yielded = contact
                .yielded
                .is_some_and(|at| self.env.now() < at + pause);
            if std::mem::replace(&mut seen, vote) == vote && !has_yielded {
                drop(self.raft.trigger().elect(true).await);
            }
        }
    }

    /// How many voters other than `leader` have a lower id than this one.
    fn rank(&self, leader: MemberId) -> u32 {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let voters = metrics.membership_config.membership().voter_ids();
        voters
            .map(|id| u32::from(id != leader && id < self.me.member))
            .sum()
    }
}

/// Ends the lease of the leader whose committed `vote` this follower has.
pub(super) async fn drop_lease(raft: &TypedRaft, vote: Vote) {
    // openraft has no other way to end a lease: a transfer to another member does only that.
    let release = TransferLeaderRequest::new(vote, vote.leader_id.voted_for, None);
    drop(raft.handle_transfer_leader(release).await);
}
