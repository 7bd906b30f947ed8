//! A client's change of one container: its name, its blob, and what the metacache and compaction
//! learn of it.
//!
//! Invariants: a new sequence for the same client write is taken only after the shard answered *void*;
//! a write is answered before its commit only if it is staged, and is never voided after that.
//! Does not: talk to members or shards (`write` does).

use std::collections::BTreeSet;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, StoreId};
use hedgerow_protocol::{
    BlobHeader, CommitExtent, CommitTarget, IoStage, ManifestChunk, MapTarget, MovedRange,
    UnitRecord, Version,
};

use crate::attachment::container::Container;
use crate::attachment::disk::{Attachment, IoError};
use crate::attachment::inflight::Operation;
use crate::compaction::pacer::Changed;
use crate::dedup::{Mixed, NewBlob};
use crate::metacache::{CommitToken, KnownExtent};
use crate::pieces::Piece;
use crate::write::batch::Batch;
use crate::write::map_update::{MapUpdate, extents_of};
use crate::write::{Attempt, Ended, Frame, Rounds};

/// Units, and their stored bytes in order.
pub(crate) type Encoded = (Vec<UnitRecord>, Bytes);

/// The data of a blob, before it is named and sealed.
#[derive(Clone)]
pub(crate) struct Payload {
    pub(crate) encoded: Encoded,
    /// For its manifest; empty unless the disk deduplicates.
    pub(crate) chunks: Vec<ManifestChunk>,
}

/// A piece that is ready to be written, under as many names as it takes.
pub(crate) enum Prepared {
    Zeros,
    Data(Payload),
    Mixed(Box<Mixed>),
}

/// What is written under one name.
#[derive(Clone)]
pub(crate) struct Contents {
    /// Ascending. If there are several, each is one unit.
    pub(crate) ranges: Vec<Range<u32>>,
    /// `None`: zeros.
    pub(crate) data: Option<Payload>,
}

impl Attachment {
    /// Writes one piece (`None`: zeros); returns when it is applied, staged or logged.
    pub(crate) async fn write_piece(
        self: &Arc<Self>,
        piece: &Piece,
        data: Option<Bytes>,
        operation: &Arc<Operation>,
    ) -> Result<(), IoError> {
        if data.is_some() {
            self.wait_for_compaction(operation).await;
        }
        let container = self.container(piece.index);
        if let Some(data) = &data {
            self.heat.note_write(container.id);
            if (self
                .log
                .write(self, (&container, piece), data, &operation.trace))
            .await?
            {
                return Ok(());
            }
        }
        self.log.before_bypass(self, piece, operation).await?;
        let range = piece.first_block..piece.first_block + piece.blocks;
        let prepared = match (data, self.dedup.get()) {
            (None, _) => Prepared::Zeros,
            (Some(data), None) => Prepared::Data(self.encode(&data)),
            (Some(data), Some(dedup)) => {
                Box::pin(self.find_duplicates(dedup, range.clone(), data, operation)).await
            }
        };
        let tuning = self.env.tuning();
        loop {
            let ended = match &prepared {
                Prepared::Data(data) if tuning.batch_writes || tuning.parallel_commits => {
                    self.write_in_batch(&container, range.clone(), data.clone(), operation)
                        .await?
                }
                Prepared::Mixed(mixed) => {
                    Box::pin(self.write_mixed(&container, mixed, operation)).await?
                }
                whole => {
                    let data = match whole {
                        Prepared::Data(data) => Some(data.clone()),
                        _ => None,
                    };
                    let ranges = vec![range.clone()];
                    let contents = Contents { ranges, data };
                    // Boxed, so that the future of a batched write stays small.
                    Box::pin(self.write_contents(&container, contents, operation, None)).await?
                }
            };
            match ended {
                Ended::Applied
                    if operation.is_cancelled() && active(Mutant::AppliedTakenForCancelled) =>
                {
                    return Err(IoError::Cancelled);
                }
                Ended::Applied => return Ok(()),
                Ended::Void | Ended::NoSpace if operation.is_cancelled() => {
                    return Err(IoError::Cancelled);
                }
                Ended::NoSpace => return Err(IoError::NoRoom { in_part: false }),
                Ended::Void => {}
            }
        }
    }

    /// Whether the cluster is known to be at the feature level that has grains.
    pub(crate) fn has_grains(&self) -> bool {
        self.groups.directory().view().state.feature_level >= hedgerow_protocol::LEVEL_GRAINS
    }

    pub(crate) fn format(&self) -> crate::unit::Format {
        crate::unit::Format {
            compression: self.policy().compression,
            grains: self.has_grains(),
        }
    }

    pub(crate) fn encode(&self, plain: &Bytes) -> Payload {
        Payload {
            encoded: self.keys.encode(plain, self.format()),
            chunks: Vec::new(),
        }
    }

    /// Fences `container`, and takes a name in it that the caller must drive to its end.
    pub(crate) async fn take_name(
        &self,
        container: &Container,
        operation: &Operation,
    ) -> Result<BlobName, IoError> {
        let (trace, fence) = (&operation.trace, pin!(self.ensure_fenced(container)));
        self.at_shard(trace, IoStage::Placement, container, fence)
            .await?;
        let sequence = self.take_sequence(container, operation).await?;
        Ok(BlobName {
            container: container.id,
            writer: self.writer(),
            sequence,
        })
    }

    /// Takes a name for `contents` and drives it to its end. `batch` is answered early if it can be.
    pub(crate) async fn write_contents(
        &self,
        container: &Container,
        Contents { ranges, data }: Contents,
        operation: &Operation,
        batch: Option<&mut Batch<'_>>,
    ) -> Result<Ended, IoError> {
        let name = self.take_name(container, operation).await?;
        let zeroes_beside = data.is_none() && active(Mutant::ZeroLeavesCache);
        let tokens: Vec<CommitToken> = container.with(|state| {
            let concerned = |range: &Range<u32>| if zeroes_beside { 0..0 } else { range.clone() };
            let (cache, sequences) = (&mut state.cache, &state.sequences);
            let begin = |range| cache.begin_write(concerned(range), name.sequence, sequences);
            ranges.iter().map(begin).collect()
        });
        let (encoded, chunks) = data.map(|data| (data.encoded, data.chunks)).unzip();
        // Takes over after an early reply: nobody can cancel it, and it waits for space for ever.
        let after_reply = Operation::default();
        let mut attempt = Attempt {
            container,
            operation,
            change: MapUpdate::Write(ranges[0].start..ranges[ranges.len() - 1].end),
            sequence: name.sequence,
            frame: encoded.map(|encoded| self.frame(name, &ranges, encoded)),
        };
        let blob = attempt.frame.as_ref().zip(chunks);
        let blob = blob.and_then(|(frame, chunks)| self.new_blob(&frame.header, chunks));
        let (mut rounds, mut early) = (Rounds::default(), None);
        if let Some(batch) = batch {
            let quorum = self.store_first(&attempt, &mut rounds).await;
            batch.release_next();
            early = quorum.and_then(|quorum| self.allow_early_reply(&attempt, &ranges, quorum));
            if early.is_some() {
                after_reply.set_space_timeout(Duration::MAX);
                attempt.operation = &after_reply;
                rounds.commit_may_wait = true;
                blob.iter().for_each(NewBlob::acknowledged);
                batch.answer_early();
            }
        }
        let ended = self.resume_attempt(&attempt, rounds).await;
        let known = match &ended {
            Ok((Ended::Applied, acknowledged)) if !zeroes_beside && self.caches_map() => {
                self.known(&attempt, acknowledged)
            }
            _ => Vec::new(),
        };
        let ended = ended.map(|(ended, _)| ended);
        self.conclude(&attempt, &ranges, tokens, known, &ended);
        if let (Some(blob), Ok(Ended::Applied)) = (blob, &ended) {
            blob.committed();
        }
        if let Some(early) = early {
            early.end(&ended);
        }
        ended
    }

    /// Tells the metacache, the sequences and compaction how an attempt ended.
    fn conclude(
        &self,
        attempt: &Attempt<'_>,
        ranges: &[Range<u32>],
        tokens: Vec<CommitToken>,
        known: Vec<KnownExtent>,
        ended: &Result<Ended, IoError>,
    ) {
        let mut known = known.into_iter().peekable();
        attempt.container.with(|state| {
            for (range, token) in ranges.iter().zip(tokens) {
                let own = std::iter::from_fn(|| known.next_if(|one| one.first_block < range.end));
                state.cache.end_commit(token, own.collect());
            }
            if ended.is_ok() {
                state.sequences.settle(attempt.sequence);
            }
        });
        if *ended == Ok(Ended::Applied) {
            let blocks: u32 = ranges.iter().map(|range| range.end - range.start).sum();
            let bytes = u64::from(blocks) * BLOCK_UNIT_BYTES;
            let changed = match &attempt.frame {
                Some(frame) if is_in_whole_grains(frame, ranges) => Changed::WrittenInGrains(bytes),
                Some(_) => Changed::Written(bytes),
                None => Changed::Discarded(bytes),
            };
            let index = attempt.container.id.index;
            self.compaction.note(index, attempt.sequence, changed);
        }
    }

    pub(crate) fn frame(&self, name: BlobName, ranges: &[Range<u32>], data: Encoded) -> Frame {
        let (writer, sequence) = (name.writer, name.sequence);
        let version = Version { writer, sequence };
        let shares_unit = || active(Mutant::BatchSharesFirstUnit);
        let placed = |(unit, range): (u16, &Range<u32>)| MovedRange {
            first_block: range.start,
            blocks: range.end - range.start,
            unit: if shares_unit() { 0 } else { unit },
            unit_offset_blocks: 0,
            version,
        };
        let (units, payload) = self.keys.seal(&self.env, name, data);
        let header = BlobHeader {
            name,
            layer: self.layer(),
            first_block: ranges[0].start,
            version,
            units,
            key: self.keys.key_id(),
            moved: match ranges {
                [_] => Vec::new(),
                _ => (0..).zip(ranges).map(placed).collect(),
            },
        };
        Frame { header, payload }
    }

    /// What the metacache may know after the commit.
    fn known(&self, attempt: &Attempt<'_>, acknowledged: &BTreeSet<StoreId>) -> Vec<KnownExtent> {
        let version = Version {
            writer: self.writer(),
            sequence: attempt.sequence,
        };
        let missing = attempt.container.missing(acknowledged);
        // After a void that turned out applied the acknowledging members are not known.
        if attempt.frame.is_some() && acknowledged.is_empty() {
            return Vec::new();
        }
        let MapUpdate::Write(range) = &attempt.change else {
            return Vec::new();
        };
        let known = |extent: &CommitExtent| KnownExtent {
            first_block: extent.first_block,
            blocks: extent.blocks,
            target: match (extent.target, &attempt.frame) {
                (
                    CommitTarget::Data {
                        unit,
                        unit_offset_blocks,
                        digest,
                    },
                    Some(frame),
                ) => {
                    let blob = frame.header.name;
                    MapTarget::Data {
                        blob,
                        unit,
                        unit_offset_blocks,
                        digest,
                    }
                }
                _ => MapTarget::Hole,
            },
            version: Some(version),
            missing: missing.clone(),
        };
        extents_of(range, attempt.frame.as_ref())
            .iter()
            .map(known)
            .collect()
    }
}

/// Whether `frame` is uncompressed grains, each of which covers one of the disk's.
fn is_in_whole_grains(frame: &Frame, ranges: &[Range<u32>]) -> bool {
    let is_aligned = |block: u32| block.is_multiple_of(hedgerow_protocol::GRAIN_BLOCKS);
    let mut encodings = frame.header.units.iter().map(|unit| unit.encoding);
    encodings.all(|it| matches!(it, hedgerow_protocol::UnitEncoding::Grains { .. }))
        && (ranges.iter()).all(|range| is_aligned(range.start) && is_aligned(range.end))
}
