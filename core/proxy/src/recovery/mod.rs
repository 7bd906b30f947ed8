//! [`Recovery`] of a dead writer's open range: seal its members, commit what they hold, close it.
//! `seals` decides what the members' answers prove. The blobs of a write log are only read (`write_log`).
//!
//! Invariants: the range is closed only when every write that may have been acknowledged is
//! committed, or no member is left that could have it, which `loss` records first; each step may be repeated, and may race with
//! the writer or with another recovery.

mod audit;
mod loss;
mod seals;
mod write_log;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use hedgerow_env::{BlobName, Env, InPhase, Knob, Phase, PlacementEpoch, Sequence, StoreId, event};
use hedgerow_net::{CallOptions, GroupClient, Message, ServiceId};
use hedgerow_protocol::{
    BlobHeader, Commit, CommitExtent, ConditionCause, HBlockRefusal, HBlockReply, HBlockRequest,
    LOG_INDEX, Liveness, Placement, Quorum, SERVICE_HBLOCK, Seal, SealPage, ShardCommand,
    ShardOutcome, ShardRefusal, StagingCommand, UnitRecord, Unrecovered, decode, encode,
};

pub use self::audit::StagingStep;
pub(crate) use self::audit::leave as leave_step;
use self::seals::{Copies, Seals};
use crate::blob::extents_of_header;
use crate::container::Container;
use crate::error::IoError;
use crate::lease::{DiskLease, Role};
use crate::placement::{Placer, domains_of};
use crate::stalls::Step;
use crate::timeouts::BACKOFF;
use crate::transport::Transport;

/// One request to a member. Clients wait for a failover meanwhile.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);
/// Blobs of one container that are copied at once.
const BLOBS_AT_ONCE: usize = 8;
/// Tries to read, store or commit one blob before the recovery begins anew. A change of placement
/// takes one, and a substitution another.
const TRIES: usize = 4;

/// Why a range is still open.
pub(crate) enum Unfinished {
    /// The attachment is lost.
    Lost,
    /// It has to be tried again, for this reason.
    Waits(String),
}

impl From<IoError> for Unfinished {
    fn from(_: IoError) -> Self {
        Self::Lost
    }
}

/// Why a blob was not read.
enum Unread {
    NoAnswer,
    NoIntactCopy,
    /// It has lost grains, so it is committed already.
    Trimmed,
}

/// Recovers the ranges that former holders of one disk have left open.
pub(crate) struct Recovery {
    transport: Arc<Transport>,
    lease: Arc<DiskLease>,
    placer: Arc<Placer>,
}

/// One try to recover a range.
pub(crate) struct RangeRecovery<'a> {
    env: &'a Env,
    groups: &'a GroupClient,
    transport: &'a Transport,
    lease: &'a DiskLease,
    placer: &'a Placer,
    container: &'a Container,
    unrecovered: &'a Unrecovered,
    /// The first reason why acknowledged writes may be left out.
    loss: OnceLock<String>,
    _phase: InPhase,
}

impl Recovery {
    pub(crate) fn new(
        transport: &Arc<Transport>,
        lease: &Arc<DiskLease>,
        placer: &Arc<Placer>,
    ) -> Self {
        Self {
            transport: Arc::clone(transport),
            lease: Arc::clone(lease),
            placer: Arc::clone(placer),
        }
    }

    /// Tries once to recover a range; true if it is closed. A new fence tells what is left.
    ///
    /// The range of a write log is only sealed, which shows a compactor that a holder could replay it.
    pub(crate) async fn recover(
        &self,
        container: &Container,
        unrecovered: &Unrecovered,
    ) -> Result<bool, IoError> {
        let recovery = self.begin(container, unrecovered);
        // Boxed, since every write's future has room for a fence.
        let writes = Box::pin(recovery.run()).await;
        recovery.end(writes)
    }

    /// Begins a try, for a caller that replays a write log.
    pub(crate) fn begin<'a>(
        &'a self,
        container: &'a Container,
        unrecovered: &'a Unrecovered,
    ) -> RangeRecovery<'a> {
        let env = self.transport.env();
        let _phase = env.phase(Phase::StagedRecovery);
        audit::leave(env, || {
            StagingStep::Refused(container.id, unrecovered.clone())
        });
        RangeRecovery {
            env,
            groups: self.transport.groups(),
            transport: &self.transport,
            lease: &self.lease,
            placer: &self.placer,
            container,
            unrecovered,
            loss: OnceLock::new(),
            _phase,
        }
    }
}

impl RangeRecovery<'_> {
    /// Reports how the try has ended, with the number of its `writes`. True if the range is closed.
    pub(crate) fn end(self, writes: Result<usize, Unfinished>) -> Result<bool, IoError> {
        let (container, writer) = (self.container, self.unrecovered.range.id.writer);
        let id = container.id;
        match writes {
            Ok(writes) => {
                let text = format!("{id}: recovered {writes} staged writes of {writer}");
                event!(self.env, Info, "proxy", "{text}");
                self.lease.note_success(Step::Fence(id.index));
                Ok(true)
            }
            Err(Unfinished::Lost) => Err(IoError::Fenced),
            Err(Unfinished::Waits(reason)) => {
                let text = format!("{id}: cannot recover the staged writes of {writer}: {reason}");
                let detail = format!("{}: {reason}", self.lease.place_of(container));
                self.lease
                    .note_failure(Step::Fence(id.index), ConditionCause::RECOVERY, detail);
                if container.tell_waiting(reason) {
                    event!(self.env, Warn, "proxy", "{text}");
                }
                Ok(false)
            }
        }
    }

    /// Returns the number of writes that it has committed.
    async fn run(&self) -> Result<usize, Unfinished> {
        let (seals, accepts_loss) = self.seal_enough().await?;
        if self.container.id.index == LOG_INDEX {
            assert_eq!(
                self.lease.role(),
                Role::Compactor,
                "only a replay closes the range of a log"
            );
            return Ok(0);
        }
        let (blobs, mut writes) = (Vec::from_iter(seals.blobs()), 0);
        for some in blobs.chunks(Knob::SealPage.of(BLOBS_AT_ONCE)) {
            let recoveries = some.iter().map(|(sequence, copies)| {
                let is_needed = seals.may_be_acknowledged(copies);
                self.recover_blob(*sequence, copies, is_needed, accepts_loss)
            });
            let committed = try_join_all(recoveries).await?;
            writes += committed.into_iter().filter(|done| *done).count();
        }
        self.record_loss().await?;
        let (container, id) = (self.container.id, self.unrecovered.range.id);
        match self
            .propose(StagingCommand::Close { container, id })
            .await?
        {
            ShardOutcome::Done => Ok(writes),
            other => Err(Unfinished::Waits(format!("the shard answered {other:?}"))),
        }
    }

    /// Seals members until their lists have every acknowledged write, or none is left to wait for. Also
    /// returns whether an operator has accepted the loss of a member.
    async fn seal_enough(&self) -> Result<(Seals<'_>, bool), Unfinished> {
        let seals = self.seal_members().await?;
        let state = self.groups.directory().view().state;
        let is_removed = |store| state.is_removed_store(store);
        let accepts_loss = seals.accepts_loss(is_removed);
        if !seals.is_conclusive() {
            let reason = format!("{} cannot say what they hold", self.named(seals.unsealed()));
            if !seals.is_final(is_removed) {
                return Err(Unfinished::Waits(reason));
            }
            self.report_loss(&reason);
        }
        Ok((seals, accepts_loss))
    }

    /// Members that are up are waited for even when fewer would do: one of the others may have lost
    /// a blob without knowing.
    async fn seal_members(&self) -> Result<Seals<'_>, Unfinished> {
        let mut seals = Seals::new(self.unrecovered).map_err(Unfinished::Waits)?;
        let view = self.groups.directory().view();
        let is_up = |store| view.store_liveness(store) == Liveness::Up;
        let sealing = |store| async move { (store, self.seal(store).await) };
        let mut answers: FuturesUnordered<_> = seals.silent().map(sealing).collect();
        let mut awaited: BTreeSet<_> = seals.silent().filter(|store| is_up(*store)).collect();
        while let Some((store, list)) = answers.next().await {
            if let Some(list) = list {
                seals.hear(store, list);
            }
            awaited.remove(&store);
            if awaited.is_empty() && seals.is_conclusive() {
                break;
            }
        }
        Ok(seals)
    }

    /// The whole list of one member. A writer has at most `MARKS_MAX` sequences above its mark.
    async fn seal(&self, store: StoreId) -> Option<SealPage> {
        let range = &self.unrecovered.range;
        let mut list = SealPage {
            next: Some(self.unrecovered.low_water),
            ..SealPage::default()
        };
        while let Some(from) = list.next {
            let request = HBlockRequest::Seal(Seal {
                store,
                container: self.container.id,
                writer: range.id.writer,
                generation: range.generation,
                opened_at: range.opened_at,
                from,
            });
            let (HBlockReply::Sealed(page), _) = self.ask(store, request, Bytes::new()).await?
            else {
                return None;
            };
            list.held.extend(page.held);
            list.damaged.extend(page.damaged);
            list.is_unsure |= page.is_unsure;
            list.next = page.next;
        }
        Some(list)
    }

    /// Whether it was committed. It is left out only if it is not `is_needed`, or else if no copy is
    /// intact and an operator `accepts_loss`.
    async fn recover_blob(
        &self,
        sequence: Sequence,
        copies: &Copies,
        is_needed: bool,
        accepts_loss: bool,
    ) -> Result<bool, Unfinished> {
        let name = BlobName {
            container: self.container.id,
            writer: self.unrecovered.range.id.writer,
            sequence,
        };
        let read = match &copies.header {
            Some(header) => {
                // A relocation is acknowledged to nobody, and what has lost grains is committed.
                let extents = Some(header).filter(|header| !header.is_trimmed());
                let Some(extents) = extents.and_then(extents_of_header) else {
                    return Ok(false);
                };
                let fetched = self.fetch(header, &copies.holders).await;
                fetched.map(|payload| (header, extents, payload))
            }
            None => Err(Unread::NoIntactCopy),
        };
        let reason = match read {
            Ok((header, extents, payload)) => {
                let commit = self.commit_of(header, extents);
                if let Some(is_committed) = self.commit(commit, header, &payload).await? {
                    return Ok(is_committed);
                }
                format!("too few stores can take {name}")
            }
            Err(Unread::Trimmed) => return Ok(false),
            Err(Unread::NoAnswer) => format!("no holder of {name} answers"),
            Err(Unread::NoIntactCopy) => {
                let reason = format!("no copy of {name} is intact");
                if is_needed && accepts_loss {
                    self.report_loss(&reason);
                    return Ok(false);
                }
                reason
            }
        };
        match is_needed {
            true => Err(Unfinished::Waits(reason)),
            false => Ok(false),
        }
    }

    async fn fetch(&self, header: &BlobHeader, holders: &[StoreId]) -> Result<Bytes, Unread> {
        let (mut error, mut backoff) = (Unread::NoIntactCopy, BACKOFF);
        for _ in 0..TRIES {
            for &store in holders {
                let request = HBlockRequest::FetchMany {
                    store,
                    names: vec![header.name],
                    urgent: true,
                };
                match self.ask(store, request, Bytes::new()).await {
                    Some((HBlockReply::Blobs(found), _)) if found == [None] => {}
                    Some((HBlockReply::Blobs(found), _))
                        if found.iter().flatten().any(BlobHeader::is_trimmed) =>
                    {
                        return Err(Unread::Trimmed);
                    }
                    Some((HBlockReply::Blobs(_), payload)) if is_intact(header, &payload) => {
                        return Ok(payload);
                    }
                    _ => error = Unread::NoAnswer,
                }
            }
            self.lease.pause(&mut backoff, None).await;
        }
        Err(error)
    }

    /// Without epoch and acknowledgements. It leaves the low-water mark where it is.
    fn commit_of(&self, header: &BlobHeader, extents: Vec<CommitExtent>) -> Commit {
        Commit {
            container: self.container.id,
            layer: header.layer,
            generation: self.unrecovered.range.generation,
            epoch: PlacementEpoch(0),
            writer: header.name.writer,
            sequence: header.name.sequence,
            low_water: Sequence(0),
            extents,
            acknowledged: Vec::new(),
            stored_bytes: header.committed_size(),
        }
    }

    /// Stores a blob on a quorum and commits it. False if its writer has voided it meanwhile, and
    /// `None` if it got no quorum.
    async fn commit(
        &self,
        mut commit: Commit,
        header: &BlobHeader,
        payload: &Bytes,
    ) -> Result<Option<bool>, Unfinished> {
        let container = self.container;
        let (number, mut backoff) = (self.unrecovered.range.id.number, BACKOFF);
        for _ in 0..TRIES {
            let placement = self.placer.ensure_placed(container).await?;
            let placement = placement.ok_or_else(no_answer)?;
            let Some(acknowledged) = self.store(&placement, header, payload).await? else {
                self.lease.pause(&mut backoff, None).await;
                continue;
            };
            assert!(
                acknowledged.len() >= placement.write_quorum.into(),
                "a recovered blob is on a quorum"
            );
            (commit.epoch, commit.acknowledged) = (placement.epoch, Vec::from_iter(acknowledged));
            let commit = Box::new(commit.clone());
            match self
                .propose(StagingCommand::Recover { number, commit })
                .await?
            {
                ShardOutcome::Committed { .. } => {
                    audit::leave(self.env, || StagingStep::Committed(header.name));
                    return Ok(Some(true));
                }
                ShardOutcome::Refused(ShardRefusal::StaleEpoch { current }) => {
                    self.placer.know_members(&current).await;
                    container.learn(container.id, current);
                }
                ShardOutcome::Refused(ShardRefusal::Void) => return Ok(Some(false)),
                other => return Err(Unfinished::Waits(format!("the shard answered {other:?}"))),
            }
        }
        Ok(None)
    }

    /// The members that hold the blob, if they are a quorum. Else it asks for substitutes.
    async fn store(
        &self,
        placement: &Placement,
        header: &BlobHeader,
        payload: &Bytes,
    ) -> Result<Option<BTreeSet<StoreId>>, Unfinished> {
        let container = self.container;
        let members = placement.writable().map(|one| (one.store, one.node));
        let (stores, nodes): (Vec<_>, Vec<_>) = members.unzip();
        let view = self.groups.directory().view();
        let domains = domains_of(&view, self.lease.policy().placement, &nodes);
        let quorum = Quorum::new(&stores, &domains, placement.write_quorum);
        let quorum = quorum.map_err(Unfinished::Waits)?;
        let storing = |store| async move {
            let request = HBlockRequest::Store {
                store,
                header: header.clone(),
                generation: self.lease.generation(),
                epoch: placement.epoch,
            };
            let answer = self.ask(store, request.clone(), payload.clone()).await;
            let is_full = matches!(
                answer,
                Some((HBlockReply::Refused(HBlockRefusal::NoRoom { .. }), _))
            );
            // A store opens its reserve to the blobs of a writer that it was sealed against.
            match is_full && Box::pin(self.seal(store)).await.is_some() {
                true => (store, self.ask(store, request, payload.clone()).await),
                false => (store, answer),
            }
        };
        let mut answers: FuturesUnordered<_> = stores.into_iter().map(storing).collect();
        let mut acknowledged = BTreeSet::new();
        while let Some((store, answer)) = answers.next().await {
            match answer.map(|(reply, _)| reply) {
                Some(HBlockReply::Stored) => drop(acknowledged.insert(store)),
                Some(HBlockReply::Refused(refusal @ HBlockRefusal::StaleGeneration { .. })) => {
                    self.lease.lose_fenced(&refusal.to_string());
                    return Err(Unfinished::Lost);
                }
                Some(HBlockReply::Refused(
                    HBlockRefusal::StaleEpoch { .. } | HBlockRefusal::Collected,
                )) => {
                    container.forget_placement();
                    return Ok(None);
                }
                _ => {}
            }
            if quorum.is_met(|store| acknowledged.contains(&store)) {
                return Ok(Some(acknowledged));
            }
        }
        self.placer
            .substitute(container, placement, &acknowledged)
            .await;
        Ok(None)
    }

    async fn propose(&self, command: StagingCommand) -> Result<ShardOutcome, Unfinished> {
        let group = self.lease.group_of(self.container).ok_or_else(no_answer)?;
        let command = ShardCommand::Staging(command);
        let outcome = self.transport.propose(group, command).await;
        outcome.map_err(|_| no_answer())
    }

    async fn ask(
        &self,
        store: StoreId,
        request: HBlockRequest,
        payload: Bytes,
    ) -> Option<(HBlockReply, Bytes)> {
        let peer = self.groups.directory().peer_of_store(store)?;
        let options = CallOptions::within(MEMBER_TIMEOUT);
        let (service, message) = (
            ServiceId(SERVICE_HBLOCK),
            Message::new(encode(&request), payload),
        );
        let reply = self
            .transport
            .rpc()
            .call_with(&peer, service, message, options);
        let reply = reply.await.ok()?;
        Some((decode(&reply.head).ok()?, reply.payload))
    }

    fn named(&self, stores: impl Iterator<Item = StoreId>) -> String {
        let view = self.groups.directory().view();
        let name = |store| match view.topology.node_of(store) {
            Some(node) => format!("a pool of {}", node.name),
            None => "a pool that has left the cluster".to_owned(),
        };
        stores.map(name).collect::<Vec<_>>().join(", ")
    }
}

fn no_answer() -> Unfinished {
    Unfinished::Waits("the shard does not answer".to_owned())
}

/// Whether `payload` is the units of `header`.
fn is_intact(header: &BlobHeader, mut payload: &[u8]) -> bool {
    let is_next = |unit: &UnitRecord| {
        let stored = payload.split_off(..unit.stored_bytes as usize);
        stored.is_some_and(|stored| unit.digest_of(stored) == unit.digest)
    };
    header.units.iter().all(is_next) && payload.is_empty()
}
