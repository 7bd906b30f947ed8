//! Stores one blob on a quorum of its container's members.
//!
//! Invariants: a retry resends the identical frame under the same name; an acknowledgement counts only
//! under the epoch in which it was given. After a change of placement, members that had the blob are
//! asked for it by name, without the bytes.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hedgerow_env::{Phase, PlacementEpoch, StoreId, event};
use hedgerow_net::{Message, Peer};
use hedgerow_protocol::{
    HBlockRefusal, HBlockRequest, IoStage, Placement, Quorum, WriteTarget, encode,
};

use super::BlobWriter;
use super::attempt::{Attempt, Rounds, Stored};
use super::fan_out::Outstanding;
use crate::blob::Frame;
use crate::error::IoError;
use crate::stalls::Step;
use crate::timeouts::STORE_TIMEOUT;
use crate::transport::{AckOutcome, AckTracker, Shortfall};

/// Members are given this long to say whether they hold a name: they answer from their index.
pub(super) const HELD_TIMEOUT: Duration = Duration::from_millis(300);

/// Missing W for this long, a substitute is asked for.
const SUBSTITUTE_AFTER: Duration = Duration::from_millis(300);

/// How a round of asking members ended.
pub(super) enum Round {
    /// Enough of them hold the blob.
    Stored,
    /// Begin anew after a pause.
    Again,
}

impl BlobWriter {
    /// Stores the blob on a quorum.
    pub(super) async fn store(
        &self,
        attempt: &Attempt<'_>,
        rounds: &mut Rounds,
    ) -> Result<Stored, IoError> {
        if attempt.is_coded() {
            return Box::pin(self.store_stripe(attempt, rounds)).await;
        }
        let stored = self.try_store(attempt, rounds).await?;
        let container = attempt.container;
        match &stored {
            Stored::NotYet(lack) => self.lease.note_shortfall(container, *lack),
            // Zeros need neither room nor a quorum.
            Stored::Enough(..) if attempt.frame.is_none() => {}
            Stored::Enough(..) => self.lease.note_success(Step::Store(container.id.index)),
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
        let placing = pin!(self.placer.ensure_placed(container));
        let placed = self
            .lease
            .at_shard(trace, IoStage::Placement, container, placing);
        let Some(placement) = placed.await? else {
            return Ok(NOT_YET);
        };
        let targets = self.transport.targets(&placement);
        let domains = self.placer.target_domains(&targets);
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
                assert!(
                    acknowledged.len() >= placement.write_quorum.into(),
                    "a blob is committed only once a quorum has stored it"
                );
                return Ok(Stored::Enough(placement.epoch, acknowledged.clone()));
            }
            ControlFlow::Break(Round::Again) => return Ok(NOT_YET),
            ControlFlow::Continue(()) => {}
        }
        if self.env.now().since(began) >= SUBSTITUTE_AFTER
            || rounds.backoff.peek() > SUBSTITUTE_AFTER
        {
            let _wait = trace.backoff();
            self.placer
                .substitute(container, &placement, acknowledged)
                .await;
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
            return Box::pin(self.store_in_reserve((attempt, frame), placement, tracker)).await;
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
                generation: self.lease.generation(),
                epoch: placement.epoch,
                targets: targets.to_vec(),
                write_quorum: placement.write_quorum,
                domains: domains.to_vec(),
            };
            let mut coordinators = self.transport.members_to_ask(placement, attempt.sequence);
            if self.env.now().since(began) >= STORE_TIMEOUT {
                // It would wait for the same members again.
                coordinators
                    .retain(|(_, peer)| peer.node != Some(self.transport.rpc().identity().node));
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
            (
                store,
                self.transport
                    .ask_hblock(&peer, message, HELD_TIMEOUT)
                    .await,
            )
        };
        let members = self.transport.members_to_ask(placement, attempt.sequence);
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
            let reply = self
                .transport
                .ask_hblock(&peer, message, STORE_TIMEOUT)
                .await;
            wait.blame(|waited| {
                self.transport
                    .slowest_member(peer.node?, waited, placement, reply.as_ref()?)
            });
            drop(wait);
            let next = self.act_on(attempt, tracker.hear(reply.as_ref()))?;
            if next.is_break() {
                return Ok(next);
            }
            if self.lease.is_lost() || attempt.operation.is_cancelled() {
                return Ok(ControlFlow::Break(Round::Again));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// What a member's answer means for the round.
    pub(super) fn act_on(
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
                self.lease.overtaken(current, &refusal.to_string())?;
                Ok(ControlFlow::Break(Round::Again))
            }
            AckOutcome::Fenced(refusal) => {
                self.lease.lose_fenced(&refusal.to_string());
                Err(IoError::Fenced)
            }
            AckOutcome::Broken(refusal) => {
                let text = format!("{}: {refusal}", attempt.sequence);
                event!(self.env, Error, "proxy", "broken invariant: {text}");
                self.lease.lose(&text);
                Err(IoError::Fenced)
            }
        }
    }
}
