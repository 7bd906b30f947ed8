//! The first round of a write: the proxy sends the blob to all members itself, and so hears from each.
//!
//! A write goes on at its quorum. What the other members say by its commit goes into that commit, so that the
//! shard need not list the blob for them.
//!
//! Invariant: an acknowledgement counts only under the epoch of its request.
//! Does not: find out why a quorum is missing. The round through a coordinator that follows does.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::select;
use futures_util::stream::{FuturesUnordered, StreamExt};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, StoreId};
use hedgerow_net::{CallOptions, Message, ServiceId};
use hedgerow_protocol::{
    HBlockRefusal, HBlockReply, HBlockRequest, IoStage, Placement, PlacementMember, SERVICE_HBLOCK,
    decode, encode,
};

use super::BlobWriter;
use super::attempt::Attempt;
use super::store::{HELD_TIMEOUT, Round};
use crate::blob::Frame;
use crate::error::IoError;
use crate::transport::{AckOutcome, AckTracker, Answer};

/// A proxy on a node without a member sends a larger blob only once, to a coordinator.
const REMOTE_BYTES_MAX: usize = 256 << 10;
/// How long the commit of a drain waits for healthy members.
const DRAIN_WAIT: Duration = Duration::from_millis(100);
/// The same for a write whose client waits, and for members in the proxy's site.
const CLIENT_WAIT: Duration = Duration::from_millis(2);
/// A coordinator's forwards have arrived by then, so a member can wait for its append.
const FORWARD_TIME: Duration = Duration::from_millis(10);

/// The answers of one round that have not come yet. `None` says nothing of the store.
#[derive(Default)]
pub(super) struct Outstanding {
    answers: FuturesUnordered<BoxFuture<'static, (StoreId, Option<Answer>)>>,
    /// Those that are healthy, and whether a write whose client waits is to wait for each.
    expected: Vec<(StoreId, bool)>,
}

impl Outstanding {
    async fn next(&mut self) -> Option<(StoreId, Option<Answer>)> {
        let (store, answer) = self.answers.next().await?;
        self.expected.retain(|(other, _)| *other != store);
        Some((store, answer))
    }

    /// Adds to `acknowledged` while `goes_on`, and then what else has come.
    async fn collect(&mut self, acknowledged: &mut BTreeSet<StoreId>, goes_on: fn(&Self) -> bool) {
        loop {
            let next = match goes_on(self) {
                true => self.next().await,
                false => self.next().now_or_never().flatten(),
            };
            let Some((store, answer)) = next else { return };
            if answer == Some(Ok(())) || active(Mutant::LateRefusalCounts) {
                acknowledged.insert(store);
            }
        }
    }
}

impl BlobWriter {
    /// Whether to send `frame` to each member, which must not be much slower than through a coordinator.
    pub(super) fn fans_out(&self, frame: &Frame, placement: &Placement) -> bool {
        let nearest = self.transport.nearest();
        let is_own = |member: &PlacementMember| member.node == nearest.own;
        let is_near = placement.writable().any(is_own)
            || frame.payload.len() <= REMOTE_BYTES_MAX && nearest.has_local_member(placement);
        let healthy = placement.writable().filter(|one| nearest.is_healthy(one));
        self.env.tuning().batch_writes
            && is_near
            && healthy.count() >= placement.write_quorum.into()
    }

    /// Sends the frame to every writable member, and returns at a quorum or when all have answered.
    pub(super) async fn fan_out(
        &self,
        attempt: &Attempt<'_>,
        frame: &Frame,
        placement: &Placement,
        tracker: &mut AckTracker,
        outstanding: &mut Outstanding,
    ) -> Result<ControlFlow<Round>, IoError> {
        let mut wait = attempt.operation.trace.wait(IoStage::Replication, || None);
        *outstanding = self.expect(placement.writable(), |store| {
            let answer =
                (self.transport).send_blob(store, frame, self.lease.generation(), placement.epoch);
            Box::pin(answer.map(move |answer| (store, answer.ok())))
        });
        while let Some((store, answer)) = outstanding.next().await {
            let heard = match answer {
                Some(Ok(())) => {
                    let unheard = outstanding.expected.first();
                    if let Some((other, _)) = unheard.filter(|_| active(Mutant::QuorumOneShort)) {
                        tracker.hear_stored(*other);
                    }
                    tracker.hear_stored(store)
                }
                Some(Err(refusal)) if holds_for_all(&refusal) => tracker.hear_refusal(&refusal),
                _ => AckOutcome::More,
            };
            let mut members = placement.writable();
            wait.blame(|_| members.find(|one| one.store == store).map(|one| one.node));
            let next = self.act_on(attempt, heard)?;
            if next.is_break() {
                return Ok(next);
            }
        }
        Ok(
            match self.lease.is_lost() || attempt.operation.is_cancelled() {
                true => ControlFlow::Break(Round::Again),
                false => ControlFlow::Continue(()),
            },
        )
    }

    /// Asks the members that a coordinator has not waited for by the blob's name, if the commit waits that long.
    pub(super) fn ask_later(
        &self,
        frame: &Frame,
        placement: &Placement,
        acknowledged: &BTreeSet<StoreId>,
    ) -> Outstanding {
        let name = frame.header.name;
        let members = placement.writable();
        let others = members.filter(|one| !acknowledged.contains(&one.store));
        let mut outstanding = self.expect(others, |store| {
            let request = HBlockRequest::Acknowledge {
                store,
                epoch: placement.epoch,
                container: name.container,
                names: vec![(name, frame.header.identity_digest())],
            };
            let (env, rpc) = (self.env.clone(), self.transport.rpc().clone());
            let peer = self.groups.directory().peer_of_store(store);
            let asking = async move {
                env.sleep(FORWARD_TIME).await;
                let message = Message::new(encode(&request), Bytes::new());
                let options = CallOptions::within(HELD_TIMEOUT);
                let reply = rpc.call_with(&peer?, ServiceId(SERVICE_HBLOCK), message, options);
                let reply = decode::<HBlockReply>(&reply.await.ok()?.head);
                (reply.ok()? == HBlockReply::Held(vec![name])).then_some(Ok(()))
            };
            Box::pin(asking.map(move |answer| (store, answer)))
        });
        // No client waits for that.
        (outstanding.expected.iter_mut()).for_each(|(_, is_awaited)| *is_awaited = false);
        outstanding
    }

    pub(super) fn expect<'a>(
        &self,
        members: impl Iterator<Item = &'a PlacementMember>,
        answer: impl Fn(StoreId) -> BoxFuture<'static, (StoreId, Option<Answer>)>,
    ) -> Outstanding {
        let (nearest, mut outstanding) = (self.transport.nearest(), Outstanding::default());
        for member in members {
            outstanding.answers.push(answer(member.store));
            if nearest.is_healthy(member) {
                (outstanding.expected).push((member.store, nearest.is_in_site(member)));
            }
        }
        outstanding
    }

    /// Adds the members that acknowledge in time for the commit. A drain that `may_wait` gives them longer, until
    /// somebody waits for it.
    pub(super) async fn hear_outstanding(
        &self,
        mut outstanding: Outstanding,
        acknowledged: &mut BTreeSet<StoreId>,
        may_wait: bool,
    ) {
        outstanding.collect(acknowledged, |_| false).await;
        if may_wait && !outstanding.expected.is_empty() {
            let all = pin!(outstanding.collect(acknowledged, |own| !own.expected.is_empty()));
            let wanted = pin!(self.inflight.has_waiter());
            drop(self.env.timeout(DRAIN_WAIT, select(all, wanted)).await);
        }
        let expects_near = |own: &Outstanding| own.expected.iter().any(|(_, is_near)| *is_near);
        if expects_near(&outstanding) {
            let near = outstanding.collect(acknowledged, expects_near);
            let _heard_or_late = self.env.timeout(CLIENT_WAIT, near).await;
        }
    }
}

/// Whether one member's refusal says that no number of others can help.
fn holds_for_all(refusal: &HBlockRefusal) -> bool {
    matches!(
        refusal,
        HBlockRefusal::StaleEpoch { .. }
            | HBlockRefusal::StaleGeneration { .. }
            | HBlockRefusal::OtherDigest
            | HBlockRefusal::Collected
    )
}
