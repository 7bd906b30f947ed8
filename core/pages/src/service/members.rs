//! Requests about a group itself, which do not touch its state machine.

use std::time::Duration;

use hedgerow_env::NodeId;
use hedgerow_protocol::{GroupBody, GroupReply};

use crate::replica::GroupReplica;

/// The voters have this long to confirm the membership: less than a client's attempt.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// The reply to `body`, if it is such a request.
pub(super) async fn answer(replica: &dyn GroupReplica, body: &GroupBody) -> Option<GroupReply> {
    Some(match body {
        GroupBody::Members => members(replica).await,
        GroupBody::FindLeader { silent } => find_leader(replica, *silent).await,
        GroupBody::QuorumLatency => {
            let latency = replica.quorum_latency();
            let microseconds = latency.and_then(|latency| latency.as_micros().try_into().ok());
            GroupReply::QuorumLatency { microseconds }
        }
        _ => return None,
    })
}

/// The leader, once it is known whether the one on the `silent` node lives. The caller's deadline
/// bounds the wait for an election.
async fn find_leader(replica: &dyn GroupReplica, silent: NodeId) -> GroupReply {
    if replica
        .leadership()
        .leader
        .is_some_and(|leader| leader.node == silent)
    {
        replica.check_leader().await;
    }
    loop {
        let leadership = replica.leadership();
        if leadership.leader.is_some() {
            let leader = leadership.leader;
            return GroupReply::NotLeader { leader };
        }
        replica.leadership_changed(leadership).await;
    }
}

/// A replica deletes itself on this answer. So a majority must confirm that this replica leads, and
/// hold the entry that made the membership.
async fn members(replica: &dyn GroupReplica) -> GroupReply {
    let leadership = replica.leadership();
    if !leadership.is_leader {
        let leader = leadership.leader;
        return GroupReply::NotLeader { leader };
    }
    let voters = leadership.voters.iter().copied().collect();
    let in_sync = replica.in_sync(voters, CONFIRM_TIMEOUT).await;
    let is_stable = leadership.changes_to.is_none() && replica.leadership() == leadership;
    if !is_stable || !leadership.is_majority(&in_sync) {
        let reason = "the membership is not confirmed".to_owned();
        return GroupReply::Busy { reason };
    }
    GroupReply::Members(leadership.members.iter().map(|one| one.member).collect())
}
