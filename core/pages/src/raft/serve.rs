//! The Raft service: hands each message to the replica that it names.
//!
//! Invariants: a message for another member than the one that runs here is refused, so that neither
//! a wiped store nor a later replica of the group ever speaks for an earlier one.
//! Does not: decide anything about Raft.

use std::sync::Weak;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, Instant, Phase};
use hedgerow_net::{Caller, Message, Refusal, RefusalCode, Service};
use hedgerow_protocol::{decode, encode};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::{SnapshotResponse, VoteResponse};
use openraft::storage::Snapshot;

use super::host::HostState;
use super::replica::Replica;
use crate::log::machine::SnapshotData;
use crate::raft_types::{LogId, RaftMessage, RaftReply, RaftRequest, SnapshotMeta, Types, Vote};
use crate::store::staging::StagingError;

/// The service of one node.
pub(crate) struct RaftService(pub(crate) Weak<HostState>);

impl Service for RaftService {
    fn call(
        &self,
        _caller: Caller,
        request: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let host = self.0.clone();
        Box::pin(async move {
            let message = decode::<RaftMessage>(&request.head)
                .map_err(|error| Refusal::new(RefusalCode::Malformed, error.to_string()))?;
            let host = host
                .upgrade()
                .ok_or_else(|| Refusal::new(RefusalCode::Stopping, "the node stops"))?;
            let (group, to) = (message.group, message.to);
            let replica = host.running(group).ok_or_else(|| {
                Refusal::new(RefusalCode::NotHere, format!("no replica of {group} here"))
            })?;
            if replica.me.member != to && !active(Mutant::MessageForFormerReplica) {
                let text = format!("{group} is {} here, not {to}", replica.me.member);
                return Err(Refusal::new(RefusalCode::NotMember, text));
            }
            drop(host);
            let reply = answer(&replica, message.request).await?;
            Ok(Message::new(encode(&reply), Bytes::new()))
        })
    }
}

fn stopped(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(RefusalCode::Stopping, error.to_string())
}

async fn answer(replica: &Replica, request: RaftRequest) -> Result<RaftReply, Refusal> {
    // Without waking the replica: a quiet follower's time-out has passed, and it would campaign.
    if matches!(request, RaftRequest::PreVote(_))
        && let Some(refusal) = replica.refuse_pre_vote().await
    {
        return Ok(RaftReply::Vote(refusal));
    }
    let raft = &replica.raft;
    replica.quiet.stir(raft);
    Ok(match request {
        RaftRequest::Append(request) => {
            if request.vote >= replica.vote() {
                replica.failover.heard(replica.env.now());
            }
            RaftReply::Append(raft.append_entries(request).await.map_err(stopped)?.into())
        }
        RaftRequest::Vote(candidacy) => {
            let request = candidacy.into_request(replica.vote());
            voted(replica, raft.vote(request).await.map_err(stopped)?)
        }
        RaftRequest::PreVote(candidacy) => {
            let request = candidacy.into_request(replica.vote());
            voted(replica, raft.pre_vote(request).await.map_err(stopped)?)
        }
        RaftRequest::TransferLeader(request) => {
            let outcome = raft.handle_transfer_leader(request).await;
            RaftReply::Transferred(outcome.map_err(stopped)?)
        }
        RaftRequest::SnapshotBegin { snapshot } => {
            let staging = replica.state.staging.clone();
            let begun = replica
                .state
                .blocking(move |store| staging.begin(store, snapshot))
                .await;
            staged(begun.map(RaftReply::SnapshotHeld))?
        }
        RaftRequest::SnapshotChunk {
            snapshot,
            after,
            pairs,
        } => {
            let staging = replica.state.staging.clone();
            let added = replica
                .state
                .blocking(move |store| staging.add(store, snapshot, after.as_deref(), &pairs))
                .await;
            staged(added.map(RaftReply::SnapshotHeld))?
        }
        RaftRequest::SnapshotEnd { vote, meta, length } => {
            end_snapshot(replica, vote, *meta, length).await?
        }
    })
}

fn voted(replica: &Replica, response: VoteResponse<Types>) -> RaftReply {
    if response.vote_granted {
        replica.failover.yielded(replica.env.now());
    }
    RaftReply::Vote(response)
}

fn staged(outcome: Result<RaftReply, StagingError>) -> Result<RaftReply, Refusal> {
    match outcome {
        Ok(reply) => Ok(reply),
        Err(StagingError::Busy) => Ok(RaftReply::SnapshotBusy),
        Err(StagingError::OutOfStep) => Ok(RaftReply::SnapshotOutOfStep),
        Err(StagingError::State(error)) => {
            Err(Refusal::new(RefusalCode::Damaged, error.to_string()))
        }
    }
}

async fn end_snapshot(
    replica: &Replica,
    vote: Vote,
    meta: SnapshotMeta,
    length: u64,
) -> Result<RaftReply, Refusal> {
    let _phase = replica.state.env.phase(Phase::SnapshotInstall);
    let Some(snapshot): Option<LogId> = meta.last_log_id else {
        return Err(Refusal::new(
            RefusalCode::Malformed,
            "a snapshot of nothing",
        ));
    };
    // The end came again, for the first answer was lost; or the log brought all of it meanwhile.
    if replica.state.store.applied().log_id >= Some(snapshot) {
        let durable = replica.state.ensure_durable(snapshot).await;
        durable.map_err(stopped)?;
        let vote = replica.raft.metrics().borrow_watched().vote;
        return Ok(RaftReply::SnapshotEnded(SnapshotResponse::new(vote)));
    }
    if active(Mutant::SnapshotOnlyAcknowledged) {
        return Ok(RaftReply::SnapshotEnded(SnapshotResponse::new(vote)));
    }
    let staging = replica.state.staging.clone();
    let sealed = replica
        .state
        .blocking(move |store| staging.seal(store, snapshot, length))
        .await;
    let staged_snapshot = match sealed {
        Ok(staged) => SnapshotData::Staged(staged),
        Err(error) => return staged(Err(error)),
    };
    let snapshot = Snapshot {
        meta,
        snapshot: staged_snapshot,
    };
    let installed = replica.raft.install_full_snapshot(vote, snapshot).await;
    Ok(RaftReply::SnapshotEnded(installed.map_err(stopped)?))
}
