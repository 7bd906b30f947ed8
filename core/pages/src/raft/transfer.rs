//! Brings a follower up to date whose next entry the leader has purged: from the archive if that reaches back
//! far enough, and else by a snapshot.
//!
//! Invariants: openraft is told of success only when the follower durably has the snapshot's last entry, by
//! either way; a snapshot goes in chunks, each answered with the key up to which pairs are held, so that a
//! transfer goes on where it broke.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Phase, event};
use hedgerow_net::CallOptions;
use hedgerow_protocol::{decode, encode};
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::network::RPCTypes;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse};

use super::network::{Client, unexpected};
use crate::log::archive::is_large;
use crate::log::machine::{SnapshotData, TypedSnapshot, bytes_of};
use crate::log::spool::Piece;
use crate::raft_types::{
    Appended, LogId, RaftReply, RaftRequest, SnapshotMeta, SpooledPairs, Types, Vote,
};
use crate::state::Pair;
use crate::store::chunks::pairs_after;
use crate::store::state_store::StateView;

/// For one chunk: the receiver writes it to its state.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(5);
/// For the last step: the receiver makes the whole snapshot durable. It is asked again and again
/// meanwhile, for an answer may be lost.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait while the receiver installs a snapshot.
const BUSY_PAUSE: Duration = Duration::from_millis(500);
/// A transfer goes on where it broke, unless it has not advanced for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Times that a transfer begins again before the replica is given up as unreachable for now.
const TRANSFER_ATTEMPTS: usize = 5;

type Failure = RPCError<Types>;

/// A snapshot that is being sent.
struct Sending {
    id: LogId,
    vote: Vote,
    meta: SnapshotMeta,
    source: Source,
    length: Option<u64>,
}

/// Where the pairs of a snapshot are read.
enum Source {
    /// The state's file reuses no page while this lives.
    View(Arc<StateView>),
    /// Chunks, each with its last key.
    Spooled(Vec<(Vec<u8>, Piece)>),
}

/// How one pass over a snapshot ended.
enum Pass {
    Done(SnapshotResponse<Types>),
    Again,
}

fn local(error: impl std::fmt::Display) -> Failure {
    RPCError::Network(NetworkError::from_string(error.to_string()))
}

impl Client {
    pub(super) async fn catch_up(
        &self,
        vote: Vote,
        snapshot: TypedSnapshot,
    ) -> Result<SnapshotResponse<Types>, Failure> {
        let _phase = self.network.env.phase(Phase::SnapshotSend);
        let SnapshotData::View(view) = snapshot.snapshot else {
            return Err(local("a received snapshot is installed, not sent"));
        };
        let id = snapshot.meta.last_log_id;
        let id = id.ok_or_else(|| local("a snapshot of nothing is never sent"))?;
        let (archive, member) = (&self.network.archive, self.target.member);
        let mut view = Some(view);
        if let Some(from) = archive.position(member)
            && let Some(response) = self.replay(vote, (from, id), || drop(view.take())).await?
        {
            archive.trim().await;
            return Ok(response);
        }
        let view: Arc<StateView> = view
            .ok_or_else(|| local("the archive has lost entries"))?
            .into();
        archive.begin(member, id);
        let sending = Sending {
            id,
            vote,
            meta: snapshot.meta,
            length: None,
            source: Source::View(view),
        };
        let sent = self.send_snapshot(sending).await;
        if sent.is_err() && archive.sent_bytes(member) == 0 {
            archive.abandon(member);
        }
        sent
    }

    /// Sends the entries after `from`, up to `to`, and calls `on_progress` when some were taken. `None` if they
    /// are gone, or the follower lacks `from`.
    async fn replay(
        &self,
        vote: Vote,
        (mut from, to): (LogId, LogId),
        mut on_progress: impl FnMut(),
    ) -> Result<Option<SnapshotResponse<Types>>, Failure> {
        let (archive, member) = (&self.network.archive, self.target.member);
        loop {
            let mut entries = Vec::new();
            if from < to {
                match archive.entries(from.index + 1, to.index).await {
                    Ok(found) => entries = found,
                    Err(_) => return Ok(None),
                }
            }
            let last = entries.last().map_or(from, |entry| entry.log_id);
            let bytes = entries.iter().map(bytes_of).sum();
            let request = RaftRequest::Append(AppendEntriesRequest {
                vote,
                prev_log_id: Some(from),
                entries,
                leader_commit: Some(last.min(to)),
            });
            match self.chunk_call(request, CHUNK_TIMEOUT).await? {
                RaftReply::Append(Appended::Success) => from = last,
                RaftReply::Append(Appended::HigherVote(higher)) => {
                    return Ok(Some(SnapshotResponse::new(higher)));
                }
                RaftReply::Append(_) => return Ok(None),
                reply => return Err(unexpected(&reply)),
            }
            archive.advance(member, from, bytes);
            on_progress();
            if from >= to {
                return Ok(Some(SnapshotResponse::new(vote)));
            }
        }
    }

    async fn send_snapshot(
        &self,
        mut sending: Sending,
    ) -> Result<SnapshotResponse<Types>, Failure> {
        let (env, member) = (&self.network.env, self.target.member);
        let (mut refusals, mut advanced) = (0, None);
        while refusals < TRANSFER_ATTEMPTS {
            let before = self.network.archive.sent_bytes(member);
            let passed = self.pass(&mut sending).await;
            if self.network.archive.sent_bytes(member) > before {
                advanced = Some(env.now());
            }
            let may_resume = sending.length.is_some_and(is_large)
                && advanced.is_some_and(|at| env.now().since(at) < STALL_TIMEOUT);
            match passed {
                Ok(Pass::Done(response)) => return Ok(response),
                Ok(Pass::Again) => refusals += 1,
                Err(_) if may_resume => env.sleep(BUSY_PAUSE).await,
                Err(error) => return Err(error),
            }
        }
        let text = format!("{member} refused {TRANSFER_ATTEMPTS} transfers");
        Err(RPCError::Unreachable(Unreachable::from_string(text)))
    }

    /// Sends what the receiver lacks, then the end.
    async fn pass(&self, sending: &mut Sending) -> Result<Pass, Failure> {
        let snapshot = sending.id;
        let begin = RaftRequest::SnapshotBegin { snapshot };
        let mut held = match self.chunk_call(begin, CHUNK_TIMEOUT).await? {
            RaftReply::SnapshotHeld(held) => held,
            reply => return self.step_again(&reply).await,
        };
        // Counting reads every row, so it waits until the follower has answered.
        if let (None, Source::View(view)) = (sending.length, &sending.source) {
            let view = Arc::clone(view);
            let length = (self.network.env).blocking("pages-snapshot", move || view.length());
            sending.length = Some(length.await.map_err(local)?);
        }
        let length = sending.length.expect("it is counted before it is spooled");
        if matches!(sending.source, Source::View(_)) && is_large(length) {
            match self.spooled(&sending.source).await {
                Ok(spooled) => sending.source = spooled,
                Err(error) => {
                    let (env, group) = (&self.network.env, self.network.group);
                    event!(env, Info, "raft", "{group}: spooling a snapshot: {error}");
                }
            }
        }
        loop {
            let pairs = self.next_pairs(&sending.source, held.clone()).await;
            let pairs = pairs.map_err(local)?;
            if pairs.is_empty() {
                break;
            }
            let bytes = pairs.iter().map(|(key, value)| key.len() + value.len());
            let bytes = bytes.sum();
            let chunk = RaftRequest::SnapshotChunk {
                snapshot,
                after: held.clone(),
                pairs,
            };
            held = match self.chunk_call(chunk, CHUNK_TIMEOUT).await? {
                RaftReply::SnapshotHeld(now) if now > held => now,
                reply => return self.step_again(&reply).await,
            };
            (self.network.archive).advance(self.target.member, snapshot, bytes);
        }
        self.end(sending).await
    }

    /// Copies `source` to a spool, at the speed of the local disk.
    async fn spooled(&self, source: &Source) -> io::Result<Source> {
        let mut spool = self.network.spool(&self.target.member.to_string());
        let (mut chunks, mut after) = (Vec::new(), None);
        loop {
            let pairs = self.next_pairs(source, after).await?;
            let Some((last, _)) = pairs.last().cloned() else {
                return Ok(Source::Spooled(chunks));
            };
            after = Some(last.clone());
            let pairs = pairs.into_iter();
            let pairs = pairs.map(|(key, value)| (key.into(), value.into()));
            let piece = spool.append(encode(&SpooledPairs(pairs.collect()))).await?;
            chunks.push((last, piece));
        }
    }

    /// Says that all was sent, until the receiver says that it has installed it.
    async fn end(&self, sending: &Sending) -> Result<Pass, Failure> {
        let env = &self.network.env;
        let give_up = env.now() + INSTALL_TIMEOUT;
        loop {
            let end = RaftRequest::SnapshotEnd {
                vote: sending.vote,
                meta: Box::new(sending.meta.clone()),
                length: sending.length.expect("a pass has counted it"),
            };
            let reply = self.chunk_call(end, CHUNK_TIMEOUT).await;
            let may_go_on = env.now() < give_up;
            match reply {
                Ok(RaftReply::SnapshotEnded(response)) => return Ok(Pass::Done(response)),
                Ok(RaftReply::SnapshotBusy) | Err(RPCError::Network(_) | RPCError::Timeout(_))
                    if may_go_on =>
                {
                    env.sleep(BUSY_PAUSE).await;
                }
                Ok(reply) => return self.step_again(&reply).await,
                Err(error) => return Err(error),
            }
        }
    }

    async fn step_again(&self, reply: &RaftReply) -> Result<Pass, Failure> {
        match reply {
            RaftReply::SnapshotBusy => {
                self.network.env.sleep(BUSY_PAUSE).await;
                Ok(Pass::Again)
            }
            RaftReply::SnapshotOutOfStep | RaftReply::SnapshotHeld(_) => Ok(Pass::Again),
            reply => Err(unexpected(reply)),
        }
    }

    async fn chunk_call(
        &self,
        request: RaftRequest,
        timeout: Duration,
    ) -> Result<RaftReply, Failure> {
        let options = CallOptions::within(timeout);
        self.within(RPCTypes::InstallSnapshot, request, options)
            .await
    }

    /// The chunk of pairs after `held`.
    async fn next_pairs(&self, source: &Source, held: Option<Vec<u8>>) -> io::Result<Vec<Pair>> {
        let chunks = match source {
            Source::Spooled(chunks) => chunks,
            Source::View(view) => {
                let view = Arc::clone(view);
                let read = move || pairs_after(&view.reading, held);
                let pairs = self.network.env.blocking("pages-snapshot", read).await;
                return pairs.map_err(io::Error::other);
            }
        };
        let is_held = |key: &[u8]| Some(key) <= held.as_deref();
        let Some((_, piece)) = chunks.get(chunks.partition_point(|(last, _)| is_held(last))) else {
            return Ok(Vec::new());
        };
        let SpooledPairs(pairs) = decode(&piece.read().await?).map_err(io::Error::other)?;
        let pairs = pairs.iter().filter(|(key, _)| !is_held(key));
        let pairs = pairs.map(|(key, value)| (key.to_vec(), value.to_vec()));
        Ok(pairs.collect())
    }
}
