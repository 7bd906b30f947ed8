//! A round of a write whose blob may use the stores' reserves: a drain that full stores have refused, or
//! the replay of a log that has lost its own quorum.

use std::ops::ControlFlow;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hedgerow_net::Message;
use hedgerow_protocol::{BlobToStore, HBlockReply, HBlockRequest, Placement, encode};

use super::BlobWriter;
use super::attempt::Attempt;
use super::store::Round;
use crate::blob::Frame;
use crate::error::IoError;
use crate::timeouts::STORE_TIMEOUT;
use crate::transport::{AckOutcome, AckTracker};

impl BlobWriter {
    /// Sends the frame to every writable member, and returns at a quorum or when all have answered.
    pub(super) async fn store_in_reserve(
        &self,
        (attempt, frame): (&Attempt<'_>, &Frame),
        placement: &Placement,
        tracker: &mut AckTracker,
    ) -> Result<ControlFlow<Round>, IoError> {
        let send = |(store, peer)| async move {
            let blob = BlobToStore::new(
                frame.header.clone(),
                self.lease.generation(),
                placement.epoch,
            );
            let request = encode(&HBlockRequest::StoreInReserve { store, blob });
            let message = Message::new(request, frame.payload.clone());
            (
                store,
                self.transport
                    .ask_hblock(&peer, message, STORE_TIMEOUT)
                    .await,
            )
        };
        let members = self.transport.members_to_ask(placement, attempt.sequence);
        let mut answers = FuturesUnordered::from_iter(members.into_iter().map(send));
        while let Some((store, reply)) = answers.next().await {
            let heard = match reply {
                Some(HBlockReply::Stored) => tracker.hear_stored(store),
                Some(HBlockReply::Refused(refusal)) => tracker.hear_refusal(&refusal),
                _ => AckOutcome::More,
            };
            let next = self.act_on(attempt, heard)?;
            if next.is_break() {
                return Ok(next);
            }
        }
        if attempt.operation.excuses_removed {
            let state = self.groups.directory().view().state;
            let stores = placement.writable().map(|member| member.store);
            let (removed, left): (Vec<_>, Vec<_>) =
                stores.partition(|it| state.is_removed_store(*it));
            // The shard then knows the blob as one that was written before those stores were lost.
            if !left.is_empty() && left.iter().all(|it| tracker.acknowledged().contains(it)) {
                let heard = removed.into_iter().map(|store| tracker.hear_stored(store));
                return self.act_on(attempt, heard.fold(AckOutcome::More, |_, last| last));
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}
