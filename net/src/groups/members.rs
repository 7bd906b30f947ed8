//! Questions on the membership of a group, and to single replicas.

use std::time::Duration;

use hedgerow_env::GroupId;
use hedgerow_protocol::{GroupBody, GroupMember, GroupReply, GroupRequest, MemberId, decode};

use super::{Encoded, GroupClient, GroupError};
use crate::{CallOptions, Peer};

impl GroupClient {
    /// The voters and learners of `group`. Linearizable.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn members(
        &self,
        group: GroupId,
        timeout: Duration,
    ) -> Result<Vec<MemberId>, GroupError> {
        match self.ask(group, GroupBody::Members, timeout).await? {
            GroupReply::Members(members) => Ok(members),
            _ => Err(GroupError::Unexpected { group }),
        }
    }

    /// The round-trip time from `member` to a majority of its group, if it knows and answers.
    pub async fn quorum_latency(
        &self,
        group: GroupId,
        member: &GroupMember,
        timeout: Duration,
    ) -> Option<Duration> {
        let (peer, body) = (self.peer_of(member), GroupBody::QuorumLatency);
        match self.ask_replica(group, &peer, body, timeout).await? {
            GroupReply::QuorumLatency { microseconds } => microseconds.map(Duration::from_micros),
            _ => None,
        }
    }

    /// Whether `member` answers, and is not about to compact its state.
    pub async fn can_lead(&self, group: GroupId, member: &GroupMember, timeout: Duration) -> bool {
        let (peer, body) = (self.peer_of(member), GroupBody::QuorumLatency);
        let reply = self.ask_replica(group, &peer, body, timeout).await;
        matches!(reply, Some(GroupReply::QuorumLatency { .. }))
    }

    pub(super) fn peer_of(&self, member: &GroupMember) -> Peer {
        let newest = self.directory.address_of(member.node);
        let address = newest.unwrap_or_else(|| member.address.clone());
        Peer::new(address, member.node)
    }

    /// Asks one replica, once, on the control lane.
    pub(super) async fn ask_replica(
        &self,
        group: GroupId,
        peer: &Peer,
        body: GroupBody,
        timeout: Duration,
    ) -> Option<GroupReply> {
        let request = Encoded::new(&GroupRequest { group, body });
        let call = self.call_member(peer, &request, CallOptions::urgent(timeout));
        decode(&call.await.ok()?.head).ok()
    }
}
