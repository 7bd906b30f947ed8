//! Asking a group's leader through another member, where the two nodes do not reach each other and both reach others.
//!
//! A leader who reaches a majority leads on, whoever else does not reach him; without this a client on such a node
//! would wait for as long as the link is cut.
//!
//! Invariant: a request is passed on once: whoever is asked to asks the leader himself, and nobody else.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Instant, NodeId};
use hedgerow_protocol::{GroupMember, GroupRequest, NodeReply, NodeRequest, decode};

use super::{Attempt, Encoded, GroupClient};
use crate::{CallError, CallOptions, Peer, RefusalCode};

/// A node that gave no answer is asked through others for so long, and then once more by itself.
const SILENCE: Duration = Duration::from_secs(10);
/// The leader has this long to answer whoever passes a request on: less than an attempt may take.
const PASSING_TIMEOUT: Duration = Duration::from_millis(1_200);

impl GroupClient {
    /// Notes whether a node gave an answer, whatever it was.
    pub(super) fn note_answer(&self, node: Option<NodeId>, answered: bool) {
        let Some(node) = node else { return };
        let until = (!answered).then(|| self.env.now() + SILENCE);
        self.directory.note_silence(node, until);
    }

    /// Asks `leader` through `member`.
    pub(super) async fn attempt_through(
        &self,
        member: &Peer,
        leader: &GroupMember,
        head: &Bytes,
        deadline: Instant,
    ) -> Attempt {
        let request = NodeRequest::Relay {
            to: leader.clone(),
            request: head.to_vec(),
        };
        let limit = deadline.since(self.env.now()).min(super::ATTEMPT_TIMEOUT);
        match self.ask_node(member, &request, limit).await {
            Ok(NodeReply::Relayed(reply)) => Self::judged(Some(leader.node), &reply),
            Ok(NodeReply::NotRelayed {
                reason,
                may_have_happened: false,
            }) => Attempt::Refused(reason),
            Ok(NodeReply::NotRelayed { reason, .. }) => Attempt::Unknown(reason),
            Ok(_) => Attempt::Refused("not passed on".into()),
            Err(CallError::Unknown { reason, .. }) => Attempt::Unknown(reason),
            Err(error) => Attempt::Refused(error.to_string()),
        }
    }

    /// Passes on what another node asks of the leader `to`.
    pub async fn pass_on(&self, to: &GroupMember, request: Vec<u8>) -> NodeReply {
        let address = self.directory.address_of(to.node);
        let peer = Peer::new(address.unwrap_or_else(|| to.address.clone()), to.node);
        let request = match decode::<GroupRequest>(&request) {
            Ok(request) => Encoded::new(&request),
            Err(_) => Encoded::opaque(request.into()),
        };
        let asked = self.call_member(&peer, &request, CallOptions::within(PASSING_TIMEOUT));
        let error = match asked.await {
            Ok(reply) => return NodeReply::Relayed(reply.head.to_vec()),
            Err(error) => error,
        };
        let may_have_happened = match &error {
            CallError::Unknown { .. } => true,
            CallError::Refused(refusal) => refusal.code == RefusalCode::Internal,
            _ => false,
        };
        NodeReply::NotRelayed {
            reason: error.to_string(),
            may_have_happened,
        }
    }
}
