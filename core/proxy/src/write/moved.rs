//! Writes a blob that compaction has put together, and has the shard move rows to it.
//!
//! Invariant: a move that is cancelled or cannot end soon is made void, so that it does not hold the
//! low-water mark.

use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, Scheme};
use hedgerow_protocol::{BlobHeader, MovedRange, UnitRecord, Version};

use super::BlobWriter;
use super::attempt::{Attempt, Ended, Rounds};
use super::map_update::MapUpdate;
use crate::blob::Frame;
use crate::container::Container;
use crate::dedup::moved_chunks;
use crate::error::IoError;
use crate::pacing::{Setback, StepOutcome};

/// A relocation that has not ended by then is made void: nobody waits for it, and while it is open it
/// keeps the low-water mark down.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A new blob put together from pieces of others, under no name yet.
pub(crate) struct Packed {
    pub(crate) units: Vec<UnitRecord>,
    pub(crate) payload: Bytes,
    pub(crate) moved: Vec<MovedRange>,
    /// The plain bytes of each unit.
    pub(crate) plain: Vec<Bytes>,
    /// Set if it is to be erasure-coded.
    pub(crate) scheme: Option<Scheme>,
}

/// The same blocks with neighbours joined: every read looks through the ranges of open commits.
fn joined(mut ranges: Vec<Range<u32>>) -> Vec<Range<u32>> {
    ranges.dedup_by(|next, kept| {
        let touches = next.start == kept.end;
        if touches {
            kept.end = next.end;
        }
        touches
    });
    ranges
}

impl BlobWriter {
    /// Stores the new blob, unless it is empty, and proposes `change`, under one name. Returns that
    /// name, or why nothing moved.
    pub(crate) async fn move_to_new(
        &self,
        container: &Container,
        mut packed: Packed,
        mut change: MapUpdate,
    ) -> Result<Result<BlobName, StepOutcome>, IoError> {
        let plain = std::mem::take(&mut packed.plain);
        let key = self.dedup.as_ref().and(self.keys.fingerprint_key());
        let chunks = key.map_or(Vec::new(), |key| moved_chunks(key, &packed.moved, &plain));
        drop(plain);
        let Some((sequence, operation)) = self.pacing.open_move(container).await? else {
            return Ok(Err(StepOutcome::Failed(Setback::Write)));
        };
        let name = BlobName {
            container: packed
                .scheme
                .map_or(container.id, |it| container.id.companion(it)),
            writer: self.lease.writer(),
            sequence,
        };
        if self.keys.is_sealing() && !active(Mutant::MoveNotSealed) {
            let encoded = (packed.units, packed.payload);
            (packed.units, packed.payload) = self.keys.seal(&self.env, name, encoded);
            change.set_digests(&packed.units);
        }
        let frame = packed.moved.first().copied().map(|first| Frame {
            header: BlobHeader {
                name,
                layer: self.layer_of(&change),
                first_block: first.first_block,
                version: Version {
                    writer: self.lease.writer(),
                    sequence,
                },
                units: packed.units,
                key: self.keys.key_id(),
                moved: packed.moved,
            },
            payload: packed.payload,
        });
        // What the cache knows of these ranges is dropped, and nothing older fills them.
        let tokens: Vec<_> = container.with(|state| {
            let ranges = joined(change.ranges()).into_iter();
            ranges
                .map(|range| state.cache.begin_commit(range))
                .collect()
        });
        let attempt = Attempt {
            container,
            operation: &operation,
            change,
            sequence,
            frame,
        };
        let ended = self.run_or_void(&attempt).await;
        container.with(|state| {
            for token in tokens {
                state.cache.end_commit(token, Vec::new());
            }
            if ended.is_ok() {
                state.sequences.settle(sequence);
            }
        });
        if let (Ok(None), Some(frame)) = (&ended, &attempt.frame)
            && let Some(blob) = self.new_blob(&frame.header, chunks)
        {
            blob.committed();
        }
        self.pacing.close_move(&operation);
        Ok(ended?.map_or(Ok(name), Err))
    }

    /// Drives a move to its end. When it is cancelled or overdue, the calls in flight are not waited
    /// for: the shard's answer to VOID decides.
    async fn run_or_void(&self, attempt: &Attempt<'_>) -> Result<Option<StepOutcome>, IoError> {
        let otherwise = {
            let cancelled = pin!(attempt.operation.cancelled());
            let racing = pin!(self.resume_attempt(attempt, Rounds::default()));
            let raced = self.env.timeout(MOVE_TIMEOUT, select(cancelled, racing));
            match raced.await {
                Ok(Either::Right((ended, _))) => {
                    let is_applied = matches!(ended?.0, Ended::Applied);
                    return Ok((!is_applied).then_some(StepOutcome::Failed(Setback::Write)));
                }
                Ok(Either::Left(_)) => StepOutcome::Yielded,
                Err(_) => StepOutcome::Failed(Setback::Write),
            }
        };
        attempt.operation.cancel();
        let is_applied = matches!(
            self.resume_attempt(attempt, Rounds::default()).await?.0,
            Ended::Applied
        );
        Ok((!is_applied).then_some(otherwise))
    }
}
