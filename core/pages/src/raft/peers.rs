//! What a replica finds out about the other members, and leadership transfer.
//!
//! Does not: decide who should vote or lead (the drivers do).

use std::collections::BTreeSet;
use std::time::Duration;

use hedgerow_protocol::MemberId;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::type_config::TypeConfigExt as _;

use super::replica::Replica;
use crate::raft_types::Types;

/// After a transfer the group is not offered quiescence for this long: several election time-outs.
const TRANSFER_AWAKE: Duration = Duration::from_secs(30);

impl Replica {
    /// See [`GroupReplica::in_sync`](crate::GroupReplica::in_sync). openraft's own wait for a learner
    /// is no substitute: it goes by the lag at which snapshots are sent, which is unlimited here.
    pub(crate) async fn in_sync(
        &self,
        members: &BTreeSet<MemberId>,
        limit: Duration,
    ) -> BTreeSet<MemberId> {
        let (began, deadline) = (Types::now(), self.env.now() + limit);
        let mut watched = self.raft.metrics();
        let (vote, last) = {
            let metrics = watched.borrow_watched();
            (metrics.vote, metrics.last_log_index)
        };
        self.quiet.stir(&self.raft);
        // A replica that has stopped does not lead, which the loop sees.
        drop(self.raft.trigger().heartbeat().await);
        loop {
            let found: BTreeSet<MemberId> = {
                let metrics = watched.borrow_and_update();
                if metrics.state != ServerState::Leader || metrics.vote != vote {
                    return BTreeSet::new();
                }
                let is_in_sync = |member: &&MemberId| {
                    let matched = metrics.replication.as_ref();
                    let matched = matched.and_then(|all| *all.get(*member)?);
                    let heard = metrics.heartbeat.as_ref();
                    let heard = heard.and_then(|all| all.get(*member)?.as_ref());
                    let answers =
                        **member == self.me.member || heard.is_some_and(|at| **at >= began);
                    answers && matched.map(|id| id.index) >= last
                };
                members.iter().filter(is_in_sync).copied().collect()
            };
            if found.len() == members.len() || self.env.now() >= deadline {
                return found;
            }
            if !matches!(
                self.env.deadline(deadline, watched.changed()).await,
                Ok(Ok(()))
            ) {
                return found;
            }
        }
    }

    /// See [`GroupReplica::transfer_leadership`](crate::GroupReplica::transfer_leadership).
    pub(crate) async fn transfer_leadership(&self, to: MemberId) {
        let until = self.env.now() + TRANSFER_AWAKE;
        self.quiet.hold_off(&self.raft, until);
        // A replica that has stopped has nothing to transfer.
        drop(self.raft.trigger().transfer_leader(to).await);
    }

    /// See [`GroupReplica::quorum_latency`](crate::GroupReplica::quorum_latency).
    pub(super) fn quorum_latency(&self) -> Option<Duration> {
        let metrics = self.raft.server_metrics();
        let stored = metrics.borrow_watched().membership_config.clone();
        let membership = stored.membership();
        let latency = |voter: MemberId| match voter == self.me.member {
            true => Some(Duration::ZERO),
            false => self.network.rpc.latency(&membership.get_node(&voter)?.node),
        };
        let mut latencies: Vec<Duration> = membership.voter_ids().filter_map(latency).collect();
        latencies.sort_unstable();
        latencies.get(membership.voter_ids().count() / 2).copied()
    }
}
