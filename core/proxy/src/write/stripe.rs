//! Writes a blob as fragments, one to each member of a companion.
//!
//! Invariant: a stripe has one round, and is void unless every member acknowledges it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hedgerow_env::{ContainerId, Phase, event};
use hedgerow_net::{Message, Peer};
use hedgerow_protocol::{HBlockRefusal, HBlockReply, HBlockRequest, IoStage, WriteTarget, encode};

use super::BlobWriter;
use super::attempt::{Attempt, Ended, Rounds, Stored};
use super::contents::Contents;
use crate::container::Container;
use crate::error::IoError;
use crate::operation::Operation;
use crate::transport::Shortfall;

/// The slowest member is waited for this long, which is within a loan's time.
const STRIPE_TIMEOUT: Duration = Duration::from_secs(2);

impl BlobWriter {
    /// Writes a client's `data` to `companion`. After false nothing was written, and nothing will be.
    pub(crate) async fn write_coded(
        &self,
        (container, companion): (&Container, ContainerId),
        (range, data): (Range<u32>, &Bytes),
        operation: &Operation,
    ) -> Result<bool, IoError> {
        self.fences.ensure_fenced(container).await?;
        if self
            .placer
            .ingest_placement(container, companion)
            .await
            .is_none()
        {
            return Ok(false);
        }
        let contents = Contents {
            ranges: vec![range],
            data: Some(self.encode_for(companion.scheme(), data)),
        };
        let named = self
            .name_contents_in((container, companion), contents, operation)
            .await?;
        let is_applied = self.finish(named).await? == Ended::Applied;
        if !operation.is_cancelled() {
            container.with(|state| state.ingest.note(self.env.now(), is_applied));
        }
        Ok(is_applied)
    }

    /// The one round of a coded attempt. A second could meet a member at another position.
    pub(super) async fn store_stripe(
        &self,
        attempt: &Attempt<'_>,
        rounds: &mut Rounds,
    ) -> Result<Stored, IoError> {
        const FAILED: Stored = Stored::NotYet(Shortfall::Other);
        let placement = self
            .placer
            .usable_companion(attempt.container, attempt.target());
        let (true, Some(placement), Some(frame)) = (
            std::mem::take(&mut rounds.is_first),
            placement,
            &attempt.frame,
        ) else {
            return Ok(FAILED);
        };
        let _phase = self.env.phase(Phase::Store);
        let _wait = attempt.operation.trace.wait(IoStage::Replication, || None);
        let fragments = hedgerow_erasure::encode(&frame.header, &frame.payload);
        let (generation, epoch) = (self.lease.generation(), placement.epoch);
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
                    self.transport
                        .ask_hblock(&peer, message, STRIPE_TIMEOUT)
                        .await,
                )
            }
        };
        let mut answers =
            FuturesUnordered::from_iter(self.transport.targets(&placement).into_iter().map(send));
        let mut acknowledged = BTreeSet::new();
        while let Some((store, reply)) = answers.next().await {
            if reply != Some(HBlockReply::Stored) {
                if let Some(HBlockReply::Refused(
                    why @ HBlockRefusal::StaleGeneration { current },
                )) = &reply
                {
                    self.lease.overtaken(*current, &why.to_string())?;
                }
                let name = frame.header.name;
                event!(self.env, Debug, "proxy", "{name} at {store}: {reply:?}");
                return Ok(FAILED);
            }
            acknowledged.insert(store);
        }
        Ok(Stored::Enough(epoch, acknowledged))
    }
}
