//! openraft's network over RPC: one client for each replica that a replica talks to.
//!
//! Invariants: every call has a deadline of the node's clock; what was surely not sent is
//! *unreachable*, everything else that failed is a network error or time-out, of which openraft
//! concludes nothing; a message reaches the member that it names or nobody.
//! Does not: retry single calls (openraft does), or look up addresses (the membership has them,
//! and the [`Addresses`] port the newest).

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, ready, select};
use futures_util::stream::{BoxStream, Stream, StreamExt as _};
use hedgerow_env::{BoxFuture, Env, GroupId};
use hedgerow_net::{CallError, CallOptions, Message, Peer, RefusalCode, Rpc, ServiceId};
use hedgerow_protocol::{GroupMember, MemberId, SERVICE_RAFT, decode, encode};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{
    RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};

use crate::log::archive::Archive;
use crate::log::machine::{SnapshotData, TypedSnapshot};
use crate::log::spool::Spool;
use crate::raft_types::{Appended, LogId, RaftMessage, RaftReply, RaftRequest, Types, Vote};

/// Where a member's node listens now; `None` means where its membership entry says.
pub type Addresses = Arc<dyn Fn(&GroupMember) -> Option<String> + Send + Sync>;

/// The answers to a stream of entries.
type Answers<'s> = BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>;

/// Makes the clients of one replica.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) env: Env,
    pub(crate) rpc: Rpc,
    pub(crate) addresses: Addresses,
    pub(crate) append_timeout: Duration,
    pub(crate) group: GroupId,
    pub(crate) member: MemberId,
    pub(crate) archive: Arc<Archive>,
    /// Of the states.
    pub(crate) directory: String,
}

impl Network {
    /// A spool of this replica, which has no other for the same `purpose`.
    pub(crate) fn spool(&self, purpose: &str) -> Spool {
        let owner = format!("{}-{purpose}", self.group);
        Spool::new(&self.env, &self.directory, &owner)
    }
}

/// The client of one replica for another.
pub(crate) struct Client {
    pub(crate) network: Network,
    pub(super) target: GroupMember,
    /// The last entry that the other confirmed in this stream.
    confirmed: Arc<Mutex<Option<LogId>>>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: MemberId, node: &GroupMember) -> Client {
        assert_eq!(
            target, node.member,
            "a membership has a member under another one's id"
        );
        Client {
            network: self.clone(),
            target: node.clone(),
            confirmed: Arc::default(),
        }
    }
}

/// Why a call to another replica gave no reply.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("{0}")]
    Reply(String),
}

impl Failure {
    fn into_rpc_error(self) -> RPCError<Types> {
        match &self {
            // Nobody there, or nobody who knows the group: openraft backs off.
            Self::Call(
                CallError::Unreachable { .. } | CallError::Foreign { .. } | CallError::Older { .. },
            ) => RPCError::Unreachable(Unreachable::new(&self)),
            Self::Call(CallError::Refused(refusal)) if refusal.code != RefusalCode::Overloaded => {
                RPCError::Unreachable(Unreachable::new(&self))
            }
            _ => RPCError::Network(NetworkError::new(&self)),
        }
    }
}

impl Client {
    fn peer(&self) -> Peer {
        let address = (self.network.addresses)(&self.target);
        let address = address.unwrap_or_else(|| self.target.address.clone());
        Peer::new(address, self.target.node)
    }

    async fn call(&self, request: RaftRequest, options: CallOptions) -> Result<RaftReply, Failure> {
        let message = RaftMessage {
            group: self.network.group,
            from: self.network.member,
            to: self.target.member,
            request,
        };
        let request = Message::new(encode(&message), Bytes::new());
        let service = ServiceId(SERVICE_RAFT);
        let rpc = &self.network.rpc;
        let reply = rpc
            .call_with(&self.peer(), service, request, options)
            .await?;
        decode(&reply.head).map_err(|error| Failure::Reply(error.to_string()))
    }

    /// A small, urgent call within openraft's own time limit.
    async fn urgent(
        &self,
        action: RPCTypes,
        request: RaftRequest,
        option: &RPCOption,
    ) -> Result<RaftReply, RPCError<Types>> {
        self.within(action, request, CallOptions::urgent(option.soft_ttl()))
            .await
    }

    pub(crate) async fn within(
        &self,
        action: RPCTypes,
        request: RaftRequest,
        options: CallOptions,
    ) -> Result<RaftReply, RPCError<Types>> {
        let timeout = options.timeout;
        let call = self.call(request, options);
        // RPC keeps the deadline, too; this one holds even where RPC waits for a connection.
        match self.network.env.timeout(timeout, call).await {
            Ok(outcome) => outcome.map_err(Failure::into_rpc_error),
            Err(_) => Err(RPCError::Timeout(Timeout {
                action,
                id: self.network.member,
                target: self.target.member,
                timeout,
            })),
        }
    }
}

/// Whether a message of a stream says only that entries are committed which the other has confirmed. The
/// next entries say that, too, or else the next heartbeat, which has a stream of its own.
fn tells_of_commit_alone(
    request: &AppendEntriesRequest<Types>,
    confirmed: &Mutex<Option<LogId>>,
) -> bool {
    let confirmed = *confirmed.lock().expect("no panic under this lock");
    request.entries.is_empty() && confirmed.is_some() && confirmed == request.prev_log_id
}

pub(super) fn unexpected(reply: &RaftReply) -> RPCError<Types> {
    let failure = Failure::Reply(format!("a reply to another question: {reply:?}"));
    RPCError::Network(NetworkError::new(&failure))
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        // Entries take the data lane, so that they never delay anybody's heartbeats.
        let options = if request.entries.is_empty() {
            CallOptions::urgent(option.soft_ttl())
        } else {
            CallOptions::within(self.network.append_timeout)
        };
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id);
        let request = RaftRequest::Append(request);
        match self
            .within(RPCTypes::AppendEntries, request, options)
            .await?
        {
            RaftReply::Append(response) => {
                let took_all = response == Appended::Success;
                let mut confirmed = self.confirmed.lock().expect("no panic under this lock");
                *confirmed = last.filter(|_| took_all);
                let result = response.into_result(previous, last.or(previous));
                result.ok_or_else(|| unexpected(&RaftReply::Append(response)))
            }
            reply => Err(unexpected(&reply)),
        }
    }

    /// Without what only tells of a commit: that would be every second message, and a look at the log for
    /// each follower.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<Answers<'s>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        self.confirmed = Arc::default();
        let confirmed = Arc::clone(&self.confirmed);
        let input = input.filter(move |request| ready(!tells_of_commit_alone(request, &confirmed)));
        stream_append_sequential(self, input, option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self
            .urgent(RPCTypes::Vote, RaftRequest::Vote(request.into()), &option)
            .await?
        {
            RaftReply::Vote(response) => Ok(response),
            reply => Err(unexpected(&reply)),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self
            .urgent(
                RPCTypes::PreVote,
                RaftRequest::PreVote(request.into()),
                &option,
            )
            .await?
        {
            RaftReply::Vote(response) => Ok(response),
            reply => Err(unexpected(&reply)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<openraft::raft::TransferLeaderResponse<Types>, RPCError<Types>> {
        let request = RaftRequest::TransferLeader(request);
        match self
            .urgent(RPCTypes::TransferLeader, request, &option)
            .await?
        {
            RaftReply::Transferred(response) => Ok(response),
            reply => Err(unexpected(&reply)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: TypedSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sending = std::pin::pin!(self.catch_up(vote, snapshot));
        let cancel = std::pin::pin!(cancel);
        match select(cancel, sending).await {
            Either::Left((closed, _)) => Err(StreamingError::Closed(closed)),
            Either::Right((outcome, _)) => outcome.map_err(StreamingError::from),
        }
    }
}
