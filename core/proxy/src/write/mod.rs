//! The write path of one name: store its blob on a quorum, commit it to the map. Clients' writes and
//! relocations go the same way.
//!
//! Invariants: a retry resends the identical frame under the same name; acknowledgements count only under
//! the epoch in which they were given: after a change of placement members that said before that
//! they have the blob are asked by its name, without the bytes; nothing is reported failed that may
//! yet appear: a write for which there is no room is answered so only after the shard called its
//! name void.

pub(crate) mod ack_tracker;
pub(crate) mod commit;
pub(crate) mod contents;
pub(crate) mod domains;
mod fan_out;
pub(crate) mod gather;
pub(crate) mod map_update;
mod reserve;
pub(crate) mod sequences;
mod store_queues;
pub(crate) mod stripe;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Backoff, Phase, PlacementEpoch, Sequence, StoreId, event};
use hedgerow_net::{CallOptions, Message, Peer, ServiceId};
use hedgerow_protocol::{
    AttemptEnd, BlobHeader, HBlockRefusal, HBlockReply, HBlockRequest, IoStage, Placement,
    PlacementMember, Quorum, SERVICE_HBLOCK, ShardCommand, ShardOutcome, ShardRefusal, ShardReply,
    ShardRequest, WriteTarget, decode, encode,
};

use crate::attachment::container::Container;
use crate::attachment::disk::{Attachment, BACKOFF, IoError};
use crate::attachment::inflight::Operation;
use crate::stalls::Step;
use crate::write::ack_tracker::{AckOutcome, AckTracker, Shortfall};
use crate::write::fan_out::Outstanding;
use crate::write::map_update::MapUpdate;

/// One member is given this long to gather W before another is asked to.
const STORE_TIMEOUT: Duration = Duration::from_millis(1000);
/// Members are given this long to say whether they hold a name: they answer from their index.
const HELD_TIMEOUT: Duration = Duration::from_millis(300);
/// Missing W for this long, a substitute is asked for.
const SUBSTITUTE_AFTER: Duration = Duration::from_millis(300);
/// A placement question to the shard.
const PLACE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a write is offered to full stores before it is withdrawn, unless it asks for longer.
/// Space that is being freed comes back within a few seconds (collection every second, compaction
/// behind it).
pub const NO_SPACE_TIMEOUT: Duration = Duration::from_secs(5);
/// The former name of `NO_SPACE_TIMEOUT`.
#[deprecated(note = "renamed to `NO_SPACE_TIMEOUT`")]
pub const ROOM_LIMIT: Duration = NO_SPACE_TIMEOUT;

/// How an attempt under one name ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    Applied,
    Void,
    /// Void, since no stores had room for it.
    NoSpace,
}

impl Ended {
    /// The end of an attempt that was withdrawn for lack of room.
    fn or_no_space(self) -> Self {
        match self {
            Self::Applied => Self::Applied,
            Self::Void | Self::NoSpace => Self::NoSpace,
        }
    }
}

/// What an attempt at storing a blob came to.
enum Stored {
    /// On a quorum, under this epoch.
    Enough(hedgerow_env::PlacementEpoch, BTreeSet<StoreId>),
    /// Try again after a pause.
    NotYet(Shortfall),
}

/// One change of one container under one name.
pub(crate) struct Attempt<'a> {
    pub(crate) container: &'a Container,
    pub(crate) operation: &'a Operation,
    pub(crate) change: MapUpdate,
    pub(crate) sequence: Sequence,
    /// The blob; none for zeros.
    pub(crate) frame: Option<Frame>,
}

impl Attempt<'_> {
    /// The container whose members store its blob.
    pub(crate) fn target(&self) -> hedgerow_env::ContainerId {
        self.frame
            .as_ref()
            .map_or(self.container.id, |it| it.header.name.container)
    }

    pub(crate) fn is_coded(&self) -> bool {
        self.target().scheme().is_some()
    }
}

pub(crate) struct Frame {
    pub(crate) header: BlobHeader,
    pub(crate) payload: Bytes,
}

/// How a round of asking members ended.
enum Round {
    /// Enough of them hold the blob.
    Stored,
    /// Begin anew after a pause.
    Again,
}

/// What an attempt keeps from one round to the next.
pub(crate) struct Rounds {
    backoff: Backoff,
    /// The newest epoch under which a member said that it holds the blob.
    held_under: Option<PlacementEpoch>,
    /// The result of a round that has not been acted on.
    stored: Option<Stored>,
    /// The members that had not answered when that round had its quorum.
    outstanding: Outstanding,
    /// No round has sent the blob yet.
    is_first: bool,
    /// The client has its answer, so the next commit may wait for others to share its log entry.
    pub(crate) commit_may_wait: bool,
}

impl Default for Rounds {
    fn default() -> Self {
        Self {
            backoff: BACKOFF,
            held_under: None,
            stored: None,
            outstanding: Outstanding::default(),
            is_first: true,
            commit_may_wait: false,
        }
    }
}

impl Rounds {
    /// For a blob that somebody else has stored on a quorum.
    pub(crate) fn stored(epoch: PlacementEpoch, acknowledged: BTreeSet<StoreId>) -> Self {
        Self {
            stored: Some(Stored::Enough(epoch, acknowledged)),
            ..Self::default()
        }
    }
}

/// How the answer to a VOID says that `sequence` has ended.
fn end_of(ends: &[(Sequence, AttemptEnd)], sequence: Sequence) -> Option<Ended> {
    match ends.iter().find(|(ended, _)| *ended == sequence)? {
        (_, AttemptEnd::Applied) => Some(Ended::Applied),
        (_, AttemptEnd::Void) => Some(Ended::Void),
    }
}

impl Attachment {
    pub(crate) async fn take_sequence(
        &self,
        container: &Container,
        operation: &Operation,
    ) -> Result<Sequence, IoError> {
        let mut backoff = BACKOFF;
        loop {
            if self.is_lost() {
                return Err(IoError::Fenced);
            }
            if operation.is_cancelled() {
                return Err(IoError::Cancelled);
            }
            if let Some(sequence) = container.with(|state| state.sequences.begin()) {
                return Ok(sequence);
            }
            let _wait = operation.trace.wait(IoStage::Queue, || None);
            self.pause(&mut backoff, Some(operation)).await;
        }
    }

    /// Drives one name to its end: applied, or void.
    pub(crate) async fn run_attempt(
        &self,
        attempt: &Attempt<'_>,
    ) -> Result<(Ended, BTreeSet<StoreId>), IoError> {
        // A move of what is about to be overwritten goes second, so that the shard leaves it out.
        if !attempt.operation.is_cancelled() {
            let (container, trace) = (attempt.container, &attempt.operation.trace);
            for range in attempt.change.ranges() {
                if self
                    .wait_for_commits(container, &range, trace)
                    .await
                    .is_err()
                {
                    break;
                }
            }
        }
        self.resume_attempt(attempt, Rounds::default()).await
    }

    /// The first round of storing the blob, for [`Self::resume_attempt`] to go on from. Returns the
    /// epoch and the members if they are a quorum; each has then checked the generation.
    pub(crate) async fn store_first<'r>(
        &self,
        attempt: &Attempt<'_>,
        rounds: &'r mut Rounds,
    ) -> Option<(PlacementEpoch, &'r BTreeSet<StoreId>)> {
        // After an error the attachment is lost, which the next round sees.
        rounds.stored = self.store(attempt, rounds).await.ok();
        match &rounds.stored {
            Some(Stored::Enough(epoch, acknowledged)) => Some((*epoch, acknowledged)),
            _ => None,
        }
    }

    /// As [`Self::store_first`], for a blob that another proxy commits.
    pub(crate) async fn store_once(
        &self,
        attempt: &Attempt<'_>,
    ) -> Option<(PlacementEpoch, BTreeSet<StoreId>)> {
        let mut rounds = Rounds::default();
        let (epoch, acknowledged) = self.store_first(attempt, &mut rounds).await?;
        let mut acknowledged = acknowledged.clone();
        (self.hear_outstanding(rounds.outstanding, &mut acknowledged, false)).await;
        Some((epoch, acknowledged))
    }

    /// Drives one name from `rounds` to its end.
    pub(crate) async fn resume_attempt(
        &self,
        attempt: &Attempt<'_>,
        rounds: Rounds,
    ) -> Result<(Ended, BTreeSet<StoreId>), IoError> {
        let ended = self.store_and_commit(attempt, rounds).await;
        if matches!(ended, Ok((Ended::Applied, _))) {
            self.cache_written(attempt);
        }
        ended
    }

    /// As [`Self::resume_attempt`], but caches nothing.
    pub(crate) async fn store_and_commit(
        &self,
        attempt: &Attempt<'_>,
        mut rounds: Rounds,
    ) -> Result<(Ended, BTreeSet<StoreId>), IoError> {
        // Whose acknowledgements were of no use, for a mutant.
        let mut former = BTreeSet::new();
        // Since when lack of room is all that is in the way.
        let mut full_since = None;
        let trace = &attempt.operation.trace;
        loop {
            if self.is_lost() {
                return Err(IoError::Fenced);
            }
            if attempt.operation.is_cancelled() && rounds.stored.is_none() {
                if active(Mutant::CancelAnsweredBeforeVoid) {
                    return Ok((Ended::Void, BTreeSet::new()));
                }
                let ended = self.void(attempt).await?;
                return Ok((ended, BTreeSet::new()));
            }
            let stored = match rounds.stored.take() {
                Some(stored) => stored,
                None => self.store(attempt, &mut rounds).await?,
            };
            let (epoch, mut acknowledged) = match stored {
                Stored::Enough(epoch, acknowledged) => (epoch, acknowledged),
                Stored::NotYet(_) if attempt.is_coded() => {
                    return Ok((self.void(attempt).await?, BTreeSet::new()));
                }
                Stored::NotYet(lack) => {
                    let now = self.env.now();
                    full_since = (lack == Shortfall::Room).then(|| full_since.unwrap_or(now));
                    let timeout = attempt.operation.space_timeout();
                    if full_since.is_some_and(|since| now.since(since) >= timeout) {
                        return Ok((self.void(attempt).await?.or_no_space(), BTreeSet::new()));
                    }
                    let _wait = match lack {
                        Shortfall::Room => trace.wait(IoStage::Space, || None),
                        Shortfall::Other => trace.backoff(),
                    };
                    self.pause(&mut rounds.backoff, Some(attempt.operation))
                        .await;
                    continue;
                }
            };
            let may_wait = std::mem::take(&mut rounds.commit_may_wait);
            let outstanding = std::mem::take(&mut rounds.outstanding);
            (self.hear_outstanding(outstanding, &mut acknowledged, may_wait)).await;
            let is_more = former.difference(&acknowledged).next().is_some();
            let counted = match is_more && active(Mutant::StaleAcknowledgementsCount) {
                true => former.union(&acknowledged).copied().collect(),
                false => acknowledged.clone(),
            };
            let low_water = attempt.container.with(|state| state.sequences.low_water());
            let command = self.command_of(attempt, epoch, &counted, low_water);
            let commit = pin!(self.commit(attempt, command, low_water, may_wait));
            match self
                .at_shard(trace, IoStage::Commit, attempt.container, commit)
                .await?
            {
                Some(ended) => return Ok((ended, acknowledged)),
                None if active(Mutant::UnknownTakenForApplied) => {
                    return Ok((Ended::Applied, acknowledged));
                }
                None if active(Mutant::RetryWithoutVoid) => {
                    return Ok((Ended::Void, acknowledged));
                }
                None => former.extend(acknowledged),
            }
            let _wait = trace.backoff();
            self.pause(&mut rounds.backoff, Some(attempt.operation))
                .await;
        }
    }

    /// Stores the blob on a quorum.
    async fn store(&self, attempt: &Attempt<'_>, rounds: &mut Rounds) -> Result<Stored, IoError> {
        if attempt.is_coded() {
            return Box::pin(stripe::store(self, attempt, rounds)).await;
        }
        let stored = self.try_store(attempt, rounds).await?;
        let container = attempt.container;
        match &stored {
            Stored::NotYet(lack) => self.note_shortfall(container, *lack),
            // Zeros need neither room nor a quorum.
            Stored::Enough(..) if attempt.frame.is_none() => {}
            Stored::Enough(..) => self.note_success(Step::Store(container.id.index)),
        }
        Ok(stored)
    }

    async fn try_store(
        &self,
        attempt: &Attempt<'_>,
        rounds: &mut Rounds,
    ) -> Result<Stored, IoError> {
        const NOT_YET: Stored = Stored::NotYet(Shortfall::Other);
        let _phase = self.env.phase(Phase::Store);
        let Some(frame) = &attempt.frame else {
            return Ok(Stored::Enough(PlacementEpoch(0), BTreeSet::new()));
        };
        let began = self.env.now();
        let (trace, container) = (&attempt.operation.trace, attempt.container);
        let placing = pin!(self.ensure_placed(container));
        let placed = self.at_shard(trace, IoStage::Placement, container, placing);
        let Some(placement) = placed.await? else {
            return Ok(NOT_YET);
        };
        let targets = self.targets(&placement);
        let domains = self.domains(&targets);
        let stores: Vec<StoreId> = targets.iter().map(|target| target.member.store).collect();
        let quorum = match Quorum::new(&stores, &domains, placement.write_quorum) {
            Ok(quorum) => quorum,
            Err(reason) => {
                let id = attempt.container.id;
                event!(self.env, Warn, "proxy", "{id}: {reason}");
                attempt.container.forget_placement();
                return Ok(NOT_YET);
            }
        };
        let mut tracker = AckTracker::new(quorum);
        let round = (&placement, &targets[..], &domains[..]);
        let ended = (self.ask_members(attempt, frame, round, rounds, &mut tracker)).await?;
        let acknowledged = tracker.acknowledged();
        if !acknowledged.is_empty() {
            rounds.held_under = Some(placement.epoch);
        }
        match ended {
            ControlFlow::Break(Round::Stored) => {
                return Ok(Stored::Enough(placement.epoch, acknowledged.clone()));
            }
            ControlFlow::Break(Round::Again) => return Ok(NOT_YET),
            ControlFlow::Continue(()) => {}
        }
        if self.env.now().since(began) >= SUBSTITUTE_AFTER
            || rounds.backoff.peek() > SUBSTITUTE_AFTER
        {
            let _wait = trace.backoff();
            self.substitute(container, &placement, acknowledged).await;
        }
        Ok(Stored::NotYet(tracker.lack()))
    }

    /// Tries one way after the other to have a quorum acknowledge the blob.
    async fn ask_members(
        &self,
        attempt: &Attempt<'_>,
        frame: &Frame,
        (placement, targets, domains): (&Placement, &[WriteTarget], &[u16]),
        rounds: &mut Rounds,
        tracker: &mut AckTracker,
    ) -> Result<ControlFlow<Round>, IoError> {
        if attempt.operation.uses_reserve {
            return Box::pin(reserve::store(self, (attempt, frame), placement, tracker)).await;
        }
        let (mut ended, began) = (ControlFlow::Continue(()), self.env.now());
        let mut outstanding = Outstanding::default();
        if std::mem::take(&mut rounds.is_first) && self.fans_out(frame, placement) {
            ended = (self.fan_out(attempt, frame, placement, tracker, &mut outstanding)).await?;
        } else if (rounds.held_under).is_some_and(|epoch| epoch != placement.epoch) {
            ended = Box::pin(self.ask_by_name(attempt, frame, placement, tracker)).await?;
        }
        if ended.is_continue() {
            let request = |store| HBlockRequest::Write {
                store,
                header: frame.header.clone(),
                generation: self.generation(),
                epoch: placement.epoch,
                targets: targets.to_vec(),
                write_quorum: placement.write_quorum,
                domains: domains.to_vec(),
            };
            let mut coordinators = self.members_to_ask(placement, attempt.sequence);
            if self.env.now().since(began) >= STORE_TIMEOUT {
                // It would wait for the same members again.
                coordinators.retain(|(_, peer)| peer.node != Some(self.rpc.identity().node));
            }
            let round = (placement, coordinators);
            ended = Box::pin(self.send_frame(attempt, frame, round, &request, tracker)).await?;
            outstanding = self.ask_later(frame, placement, tracker.acknowledged());
        }
        if matches!(ended, ControlFlow::Break(Round::Stored)) {
            rounds.outstanding = outstanding;
        }
        Ok(ended)
    }

    /// Asks all members at once whether they hold the blob already, by its name.
    async fn ask_by_name(
        &self,
        attempt: &Attempt<'_>,
        frame: &Frame,
        placement: &Placement,
        tracker: &mut AckTracker,
    ) -> Result<ControlFlow<Round>, IoError> {
        let _wait = attempt.operation.trace.wait(IoStage::Replication, || None);
        let name = frame.header.name;
        let asking = |(store, peer): (StoreId, Peer)| async move {
            let request = HBlockRequest::Acknowledge {
                store,
                epoch: placement.epoch,
                container: name.container,
                names: vec![(name, frame.header.identity_digest())],
            };
            let message = Message::new(encode(&request), Bytes::new());
            (store, self.ask_hblock(&peer, message, HELD_TIMEOUT).await)
        };
        let members = self.members_to_ask(placement, attempt.sequence);
        let mut answers: FuturesUnordered<_> = members.into_iter().map(asking).collect();
        while let Some((store, reply)) = answers.next().await {
            let heard = tracker.hear_of(store, name, reply.as_ref());
            let next = self.act_on(attempt, heard)?;
            if next.is_break() {
                return Ok(next);
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Sends the identical frame to one member after the other, until enough hold it.
    async fn send_frame(
        &self,
        attempt: &Attempt<'_>,
        frame: &Frame,
        (placement, coordinators): (&Placement, Vec<(StoreId, Peer)>),
        request: &(dyn Fn(StoreId) -> HBlockRequest + Sync),
        tracker: &mut AckTracker,
    ) -> Result<ControlFlow<Round>, IoError> {
        for (store, peer) in coordinators {
            let message = Message::new(encode(&request(store)), frame.payload.clone());
            let mut wait = attempt
                .operation
                .trace
                .wait(IoStage::Replication, || peer.node);
            let reply = self.ask_hblock(&peer, message, STORE_TIMEOUT).await;
            wait.blame(|waited| {
                self.slowest_member(peer.node?, waited, placement, reply.as_ref()?)
            });
            drop(wait);
            let next = self.act_on(attempt, tracker.hear(reply.as_ref()))?;
            if next.is_break() {
                return Ok(next);
            }
            if self.is_lost() || attempt.operation.is_cancelled() {
                return Ok(ControlFlow::Break(Round::Again));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// What a member's answer means for the round.
    fn act_on(
        &self,
        attempt: &Attempt<'_>,
        heard: AckOutcome,
    ) -> Result<ControlFlow<Round>, IoError> {
        match heard {
            AckOutcome::Enough => Ok(ControlFlow::Break(Round::Stored)),
            AckOutcome::More => Ok(ControlFlow::Continue(())),
            AckOutcome::StaleEpoch => {
                attempt.container.forget_placement();
                Ok(ControlFlow::Break(Round::Again))
            }
            AckOutcome::Fenced(refusal @ HBlockRefusal::StaleGeneration { current }) => {
                self.overtaken(current, &refusal.to_string())?;
                Ok(ControlFlow::Break(Round::Again))
            }
            AckOutcome::Fenced(refusal) => {
                self.lose_fenced(&refusal.to_string());
                Err(IoError::Fenced)
            }
            AckOutcome::Broken(refusal) => {
                let text = format!("{}: {refusal}", attempt.sequence);
                event!(self.env, Error, "proxy", "broken invariant: {text}");
                self.lose(&text);
                Err(IoError::Fenced)
            }
        }
    }

    /// Every writable member, with its address.
    pub(crate) fn targets(&self, placement: &Placement) -> Vec<WriteTarget> {
        let directory = self.groups.directory();
        let target = |member: &PlacementMember| WriteTarget {
            member: *member,
            address: directory.address_of(member.node).unwrap_or_default(),
        };
        placement.writable().map(target).collect()
    }

    async fn ask_hblock(
        &self,
        peer: &Peer,
        message: Message,
        limit: Duration,
    ) -> Option<HBlockReply> {
        let options = CallOptions::within(limit);
        let reply = self
            .rpc
            .call_with(peer, ServiceId(SERVICE_HBLOCK), message, options)
            .await;
        decode::<HBlockReply>(&reply.ok()?.head).ok()
    }

    /// The domain of each target under the disk's placement rule.
    pub(crate) fn domains(&self, targets: &[WriteTarget]) -> Vec<u16> {
        let nodes: Vec<_> = targets.iter().map(|target| target.member.node).collect();
        let view = self.groups.directory().view();
        crate::write::domains::domains(&view, self.policy().placement, &nodes)
    }

    /// Writable members, the best coordinator first.
    fn members_to_ask(&self, placement: &Placement, turn: Sequence) -> Vec<(StoreId, Peer)> {
        let directory = self.groups.directory();
        let with_peer = |member: PlacementMember| {
            let address = directory.address_of(member.node)?;
            Some((member.store, Peer::new(address, member.node)))
        };
        let members = self.nearest().coordinators(placement, turn);
        members.into_iter().filter_map(with_peer).collect()
    }

    /// The placement of the container; made when there is none. None: not now.
    pub(crate) async fn ensure_placed(
        &self,
        container: &Container,
    ) -> Result<Option<Placement>, IoError> {
        if let Some(placement) = container.placement() {
            return Ok(Some(placement));
        }
        let Some(group) = self.group_of(container) else {
            self.refresh_directory().await;
            return Ok(None);
        };
        let request = ShardRequest::EnsurePlaced {
            container: container.id,
            generation: self.generation(),
            policy: self.policy(),
        };
        match self.groups.shard(group, request, PLACE_TIMEOUT).await {
            Ok(ShardReply::Placed { placement }) => {
                container.learn(container.id, placement.clone());
                self.know_members(&placement).await;
                Ok(Some(placement))
            }
            Ok(ShardReply::Refused(refusal)) => {
                self.refused(&refusal)?;
                self.follow(&refusal).await;
                if container.tell_waiting(refusal.to_string()) {
                    event!(self.env, Warn, "proxy", "{}: {refusal}", container.id);
                }
                Ok(None)
            }
            Ok(_) | Err(_) => Ok(None),
        }
    }

    /// Learns the addresses of members that the topology at hand does not have.
    pub(crate) async fn know_members(&self, placement: &Placement) {
        let directory = self.groups.directory();
        if placement
            .members
            .iter()
            .any(|member| directory.address_of(member.node).is_none())
        {
            self.refresh_directory().await;
        }
    }

    pub(crate) async fn substitute(
        &self,
        container: &Container,
        placement: &Placement,
        acknowledged: &BTreeSet<StoreId>,
    ) {
        let Some(group) = self.group_of(container) else {
            return;
        };
        let unavailable: Vec<StoreId> = placement
            .writable()
            .map(|member| member.store)
            .filter(|store| !acknowledged.contains(store))
            .collect();
        let request = ShardRequest::Substitute {
            container: container.id,
            generation: self.generation(),
            policy: self.policy(),
            epoch: placement.epoch,
            unavailable,
        };
        if let Ok(ShardReply::Placed { placement }) =
            self.groups.shard(group, request, PLACE_TIMEOUT).await
        {
            container.learn(container.id, placement.clone());
            self.know_members(&placement).await;
        }
    }

    /// Proposes the map commit. None: the outcome is open, or more acknowledgements are needed.
    async fn commit(
        &self,
        attempt: &Attempt<'_>,
        command: ShardCommand,
        low_water: Sequence,
        may_wait: bool,
    ) -> Result<Option<Ended>, IoError> {
        let _phase = self.env.phase(Phase::Commit);
        let Some(group) = self.group_of(attempt.container) else {
            return Ok(None);
        };
        let outcome = if may_wait {
            let wanted = self.inflight.has_waiter();
            self.committers.propose_later(group, command, wanted).await
        } else {
            self.committers.propose(group, command).await
        };
        self.note_outcome(Step::Commit(attempt.container.id.index), &outcome);
        let refusal = match outcome {
            Ok(ShardOutcome::Committed { .. }) => {
                attempt.container.with(|state| {
                    state.told_low_water = state.told_low_water.max(low_water);
                });
                return Ok(Some(Ended::Applied));
            }
            // The condition of a commit has failed.
            Ok(ShardOutcome::Ended(ends)) => return Ok(end_of(&ends, attempt.sequence)),
            Ok(ShardOutcome::Refused(refusal)) => refusal,
            Ok(_) | Err(_) => return Ok(None),
        };
        self.refused(&refusal)?;
        self.follow(&refusal).await;
        match refusal {
            ShardRefusal::StaleEpoch { current } => {
                attempt.container.learn(attempt.target(), current.clone());
                self.know_members(&current).await;
            }
            ShardRefusal::NotFenced => {
                attempt.container.with(|state| state.fence = None);
                self.ensure_fenced(attempt.container).await?;
            }
            ShardRefusal::NotPlaced => attempt.container.forget_placement(),
            ShardRefusal::Void => return Ok(Some(Ended::Void)),
            ShardRefusal::Collected
            | ShardRefusal::BelowLowWater
            | ShardRefusal::Malformed { .. } => {
                let text = format!("{} {}: {refusal}", attempt.container.id, attempt.sequence);
                event!(self.env, Error, "proxy", "broken invariant: {text}");
                self.lose(&text);
                return Err(IoError::Fenced);
            }
            _ => {}
        }
        Ok(None)
    }

    /// Ends the attempt: the shard says whether it was applied, else it never will be.
    pub(crate) async fn void(&self, attempt: &Attempt<'_>) -> Result<Ended, IoError> {
        let _phase = self.env.phase(Phase::Void);
        let _wait = attempt.operation.trace.wait(IoStage::Commit, || None);
        let mut backoff = BACKOFF;
        loop {
            if self.is_lost() {
                return Err(IoError::Fenced);
            }
            if let Some(group) = self.group_of(attempt.container) {
                let command = ShardCommand::Void {
                    container: attempt.container.id,
                    writer: self.writer(),
                    sequences: vec![attempt.sequence],
                    low_water: attempt.container.with(|state| state.sequences.low_water()),
                };
                let outcome = self.committers.propose(group, command).await;
                self.note_outcome(Step::Commit(attempt.container.id.index), &outcome);
                match outcome {
                    Ok(ShardOutcome::Ended(ends)) => {
                        if let Some(ended) = end_of(&ends, attempt.sequence) {
                            return Ok(ended);
                        }
                    }
                    Ok(ShardOutcome::Refused(refusal)) => {
                        self.refused(&refusal)?;
                        self.follow(&refusal).await;
                    }
                    Ok(_) | Err(_) => {}
                }
            }
            self.pause(&mut backoff, None).await;
        }
    }
}
