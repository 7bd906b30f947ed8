//! Writes a blob as fragments, one to each member of a companion.
//!
//! Invariants: a stripe has one round, and is void unless every member acknowledges it; it goes only to
//! members that are spread as the policy promises; a client never waits for a member that is known to be down.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Backoff, ContainerId, Instant, Knob, Phase, event};
use hedgerow_net::{Message, Peer};
use hedgerow_protocol::{
    BUCKET_ADDRESS_BYTES, CodingQuery, DiskState, HBlockRefusal, HBlockReply, HBlockRequest,
    IoStage, Liveness, Placement, PlacementRule, ShardReply, ShardRequest, WriteTarget, encode,
};

use super::ack_tracker::Shortfall;
use super::contents::Contents;
use super::{Attempt, Ended, PLACE_TIMEOUT, Rounds, Stored};
use crate::attachment::container::Container;
use crate::attachment::disk::{Attachment, IoError};
use crate::attachment::inflight::Operation;

/// A bucket's write of this size is coded as it arrives. Smaller ones are packed when they are cold.
const CODED_WRITE_BYTES: u64 = 256 << 10;
/// The slowest member is waited for this long, which is within a loan's time.
const STRIPE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a container gets copies after a stripe has failed, so that a hanging member delays few writes.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// Whether a container's writes are coded as they arrive.
#[derive(Debug, Default)]
pub(crate) struct Ingest {
    not_before: Instant,
    failures: u32,
}

impl Ingest {
    /// A stripe has ended. Those that fail side by side count once.
    pub(crate) fn note(&mut self, now: Instant, is_applied: bool) {
        if is_applied {
            self.failures = 0;
        } else if now >= self.not_before {
            self.not_before = now + RETRY.pause_after(self.failures);
            self.failures = self.failures.saturating_add(1);
        }
    }
}

/// The placement of `companion` as it is known, if a stripe can go to it.
fn usable(
    attachment: &Attachment,
    container: &Container,
    companion: ContainerId,
) -> Option<Placement> {
    let (placement, scheme) = (container.placement_of(companion)?, companion.scheme()?);
    let view = attachment.groups.directory().view();
    let up = placement
        .writable()
        .filter(|it| view.store_liveness(it.store) == Liveness::Up);
    let nodes = Vec::from_iter(up.map(|member| member.node));
    // A deleted disk's rule no longer counts. The shard places and checks its companions by the
    // rules of its clones.
    let is_deleted = attachment.record.state == DiskState::Deleting;
    let rule = match is_deleted && !active(Mutant::DeletedRuleBlocksCoding) {
        true => PlacementRule::Agnostic,
        false => attachment.policy().placement,
    };
    let domains = super::domains::domains(&view, rule, &nodes);
    let most = domains
        .iter()
        .map(|one| domains.iter().filter(|it| *it == one).count())
        .max()?;
    let is_spread = most <= scheme.parity().into() || most == nodes.len();
    (nodes.len() == usize::from(scheme.width()) && is_spread).then_some(placement)
}

/// Asks the shard for the placement of `companion`; `None` unless a stripe can go to it. For one that
/// `takes_new_data` the shard checks the policy, and places it if need be.
pub(crate) async fn place(
    attachment: &Attachment,
    (container, companion): (&Container, ContainerId),
    takes_new_data: bool,
) -> Option<Placement> {
    let request = match takes_new_data {
        true => ShardRequest::EnsurePlaced {
            container: companion,
            generation: attachment.generation(),
            policy: attachment.policy(),
        },
        false => ShardRequest::Coding(CodingQuery::Placement(companion)),
    };
    match attachment
        .groups
        .shard(attachment.group_of(container)?, request, PLACE_TIMEOUT)
        .await
        .ok()?
    {
        ShardReply::Placed { placement } => {
            attachment.know_members(&placement).await;
            container.learn(companion, placement);
        }
        ShardReply::Refused(refusal) => {
            event!(attachment.env, Debug, "proxy", "{companion}: {refusal}");
            attachment.follow(&refusal).await;
            return None;
        }
        _ => return None,
    }
    usable(attachment, container, companion)
}

/// The companion in which a client's write of `bytes` is to be coded as it arrives.
pub(crate) fn ingest_target(
    attachment: &Attachment,
    container: &Container,
    bytes: u64,
) -> Option<ContainerId> {
    let is_large = bytes >= Knob::CodedWriteBytes.of(CODED_WRITE_BYTES);
    (is_large && attachment.record.size_bytes == BUCKET_ADDRESS_BYTES).then_some(())?;
    let (companion, now) = (
        container.id.companion(attachment.scheme()?),
        attachment.env.now(),
    );
    container
        .with(|state| now >= state.ingest.not_before)
        .then_some(companion)
}

/// The placement for such a write. After a failure, or while a member is in maintenance, the shard is asked
/// again.
pub(crate) async fn ingest_placement(
    attachment: &Attachment,
    container: &Container,
    companion: ContainerId,
) -> Option<Placement> {
    let is_trusted = container.with(|state| state.ingest.failures == 0);
    let has_maintenance = |placement: &Placement| {
        let state = attachment.groups.directory().view().state;
        let mut nodes = placement.writable().filter_map(|it| state.node(it.node));
        nodes.any(|status| status.maintenance.is_some())
    };
    let placement = match usable(attachment, container, companion) {
        Some(known) if is_trusted && !has_maintenance(&known) => Some(known),
        _ => place(attachment, (container, companion), true).await,
    };
    if placement.is_none() {
        container.with(|state| state.ingest.note(attachment.env.now(), false));
    }
    placement
}

/// Writes a client's `data` to `companion`. After false nothing was written, and nothing will be.
pub(crate) async fn ingest(
    attachment: &Attachment,
    (container, companion): (&Container, ContainerId),
    (range, data): (Range<u32>, &Bytes),
    operation: &Operation,
) -> Result<bool, IoError> {
    attachment.ensure_fenced(container).await?;
    if ingest_placement(attachment, container, companion)
        .await
        .is_none()
    {
        return Ok(false);
    }
    let contents = Contents {
        ranges: vec![range],
        data: Some(attachment.encode_for(companion.scheme(), data)),
    };
    let named = attachment
        .name_contents_in((container, companion), contents, operation)
        .await?;
    let is_applied = attachment.finish(named, Rounds::default()).await? == Ended::Applied;
    if !operation.is_cancelled() {
        container.with(|state| state.ingest.note(attachment.env.now(), is_applied));
    }
    Ok(is_applied)
}

/// The one round of a coded attempt. A second could meet a member at another position.
pub(super) async fn store(
    attachment: &Attachment,
    attempt: &Attempt<'_>,
    rounds: &mut Rounds,
) -> Result<Stored, IoError> {
    const FAILED: Stored = Stored::NotYet(Shortfall::Other);
    let placement = usable(attachment, attempt.container, attempt.target());
    let (true, Some(placement), Some(frame)) = (
        std::mem::take(&mut rounds.is_first),
        placement,
        &attempt.frame,
    ) else {
        return Ok(FAILED);
    };
    let _phase = attachment.env.phase(Phase::Store);
    let _wait = attempt.operation.trace.wait(IoStage::Replication, || None);
    let fragments = hedgerow_erasure::encode(&frame.header, &frame.payload);
    let (generation, epoch) = (attachment.generation(), placement.epoch);
    let send = |WriteTarget { member, address }| {
        let (store, peer) = (member.store, Peer::new(address, member.node));
        let position = placement.position_of(store).expect("a target is a member");
        let (header, payload) = fragments[usize::from(position)].clone();
        let request = HBlockRequest::Store {
            store,
            header,
            generation,
            epoch,
        };
        let message = Message::new(encode(&request), payload);
        async move {
            (
                store,
                attachment.ask_hblock(&peer, message, STRIPE_TIMEOUT).await,
            )
        }
    };
    let mut answers =
        FuturesUnordered::from_iter(attachment.targets(&placement).into_iter().map(send));
    let mut acknowledged = BTreeSet::new();
    while let Some((store, reply)) = answers.next().await {
        if reply != Some(HBlockReply::Stored) {
            if let Some(HBlockReply::Refused(why @ HBlockRefusal::StaleGeneration { current })) =
                &reply
            {
                attachment.overtaken(*current, &why.to_string())?;
            }
            let name = frame.header.name;
            event!(
                attachment.env,
                Debug,
                "proxy",
                "{name} at {store}: {reply:?}"
            );
            return Ok(FAILED);
        }
        acknowledged.insert(store);
    }
    Ok(Stored::Enough(epoch, acknowledged))
}
