//! New contents for ranges of one container: their name, their blob, and what the metacache and
//! compaction learn of them.
//!
//! Invariant: a name that was taken is driven to its end.
//! Does not: talk to members or shards (`attempt` does).

use std::collections::BTreeSet;
use std::ops::Range;
use std::pin::pin;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, ContainerId, Scheme, StoreId, aligned_buffer};
use hedgerow_protocol::{
    BUCKET_ADDRESS_BYTES, BlobHeader, CommitExtent, CommitTarget, IoStage, ManifestChunk,
    MapTarget, MovedRange, UnitRecord, Version,
};

use super::BlobWriter;
use super::attempt::{Attempt, Ended, Rounds};
use super::map_update::{MapUpdate, extents_of};
use crate::blob::{Encoded, Frame};
use crate::container::{CommitToken, Container, KnownExtent};
use crate::dedup::{Mixed, NewBlob};
use crate::error::IoError;
use crate::operation::Operation;
use crate::pacing::Changed;
use crate::unit::Format;

/// The data of a blob, before it is named and sealed.
#[derive(Clone)]
pub(crate) struct BlobData {
    pub(crate) encoded: Encoded,
    /// For its manifest; empty unless the disk deduplicates.
    pub(crate) chunks: Vec<ManifestChunk>,
}

/// A piece that is ready to be written, under as many names as it takes.
pub(crate) enum Prepared {
    Zeros,
    Data(BlobData),
    Mixed(Box<Mixed>),
}

/// What is written under one name.
#[derive(Clone)]
pub(crate) struct Contents {
    /// Ascending. If there are several, each is one unit.
    pub(crate) ranges: Vec<Range<u32>>,
    /// `None`: zeros.
    pub(crate) data: Option<BlobData>,
}

/// Contents that have a name, and so have to be driven to their end.
pub(crate) struct NamedWrite<'a> {
    attempt: Attempt<'a>,
    rounds: Rounds,
    ranges: Vec<Range<u32>>,
    /// Set if the disk deduplicates.
    blob: Option<NewBlob>,
    tokens: Vec<CommitToken>,
}

impl NamedWrite<'_> {
    /// No client waits for it, so its commit may wait for others to share a log entry.
    pub(crate) fn let_commit_wait(&mut self) {
        self.rounds.commit_may_wait = true;
    }
}

impl Contents {
    /// Panics unless the ranges ascend, and the data has their length.
    fn assert_valid(&self) {
        let (ranges, mut end) = (&self.ranges, 0);
        for range in ranges {
            assert!(
                end <= range.start && range.start < range.end,
                "{ranges:?} ascend"
            );
            end = range.end;
        }
        if let Some(data) = &self.data {
            let blocks: usize = ranges.iter().map(Range::len).sum();
            let units = data.encoded.0.iter();
            let bytes: u64 = units.map(|unit| u64::from(unit.logical_bytes)).sum();
            assert_eq!(
                bytes,
                blocks as u64 * BLOCK_UNIT_BYTES,
                "the data fills {ranges:?}"
            );
        }
    }
}

impl BlobWriter {
    pub(crate) fn format(&self) -> Format {
        let policy = self.lease.policy();
        // Whole units compress better, and an object dies whole unless others share parts of it.
        let keeps_units =
            self.lease.record().size_bytes == BUCKET_ADDRESS_BYTES && !policy.deduplication;
        Format {
            compression: policy.compression,
            codec: self.lease.codec(),
            grains: true,
            compresses_grains: !keeps_units,
            scheme: None,
        }
    }

    pub(crate) fn encode(&self, plain: &Bytes) -> BlobData {
        self.encode_for(None, plain)
    }

    /// The same in a `format` that was asked for once, for many small writes.
    pub(crate) fn encode_as(&self, format: Format, plain: &Bytes) -> BlobData {
        BlobData {
            encoded: self.keys.encode(plain, format),
            chunks: Vec::new(),
        }
    }

    /// The same for a blob that is coded with `scheme`.
    pub(super) fn encode_for(&self, scheme: Option<Scheme>, plain: &Bytes) -> BlobData {
        let format = self.format();
        self.encode_as(Format { scheme, ..format }, plain)
    }

    /// Fences `container`, and takes a name in it that the caller must drive to its end.
    pub(super) async fn take_name(
        &self,
        container: &Container,
        operation: &Operation,
    ) -> Result<BlobName, IoError> {
        let (trace, fence) = (&operation.trace, pin!(self.fences.ensure_fenced(container)));
        self.lease
            .at_shard(trace, IoStage::Placement, container, fence)
            .await?;
        let sequence = self.lease.take_sequence(container, operation).await?;
        Ok(BlobName {
            container: container.id,
            writer: self.lease.writer(),
            sequence,
        })
    }

    /// Takes a name for `contents` and drives it to its end.
    pub(crate) async fn write_contents(
        &self,
        container: &Container,
        contents: Contents,
        operation: &Operation,
    ) -> Result<Ended, IoError> {
        let named = self.name_contents(container, contents, operation).await?;
        self.finish(named).await
    }

    /// Takes a name for `contents`, and builds its blob. The caller must pass it to [`Self::finish`].
    pub(crate) async fn name_contents<'a>(
        &self,
        container: &'a Container,
        contents: Contents,
        operation: &'a Operation,
    ) -> Result<NamedWrite<'a>, IoError> {
        self.name_contents_in((container, container.id), contents, operation)
            .await
    }

    /// The same with a name in `target`: the container, or a companion of it.
    pub(super) async fn name_contents_in<'a>(
        &self,
        (container, target): (&'a Container, ContainerId),
        contents: Contents,
        operation: &'a Operation,
    ) -> Result<NamedWrite<'a>, IoError> {
        contents.assert_valid();
        let Contents { ranges, data } = contents;
        let mut name = self.take_name(container, operation).await?;
        name.container = target;
        let zeroes_beside = data.is_none() && active(Mutant::ZeroLeavesCache);
        let tokens: Vec<CommitToken> = container.with(|state| {
            let concerned = |range: &Range<u32>| if zeroes_beside { 0..0 } else { range.clone() };
            let (cache, sequences) = (&mut state.cache, &state.sequences);
            let begin = |range| cache.begin_write(concerned(range), name.sequence, sequences);
            ranges.iter().map(begin).collect()
        });
        let (encoded, chunks) = data.map(|data| (data.encoded, data.chunks)).unzip();
        let attempt = Attempt {
            container,
            operation,
            change: MapUpdate::Write(ranges[0].start..ranges[ranges.len() - 1].end),
            sequence: name.sequence,
            frame: encoded.map(|encoded| self.frame(name, &ranges, encoded)),
        };
        let blob = attempt.frame.as_ref().zip(chunks);
        let blob = blob.and_then(|(frame, chunks)| self.new_blob(&frame.header, chunks));
        Ok(NamedWrite {
            attempt,
            rounds: Rounds::default(),
            ranges,
            blob,
            tokens,
        })
    }

    /// Takes the first round of storing the blob of `named`. [`Self::finish`] goes on from its result.
    pub(crate) async fn store_first(&self, named: &mut NamedWrite<'_>) {
        self.store_round(&named.attempt, &mut named.rounds).await;
    }

    /// Stores and commits `named`.
    pub(crate) async fn finish(&self, named: NamedWrite<'_>) -> Result<Ended, IoError> {
        let attempt = &named.attempt;
        let ended = self.resume_attempt(attempt, named.rounds).await;
        let zeroes_beside = attempt.frame.is_none() && active(Mutant::ZeroLeavesCache);
        let known = match &ended {
            Ok((Ended::Applied, acknowledged)) if !zeroes_beside && self.lease.caches_map() => {
                self.known(attempt, acknowledged)
            }
            _ => Vec::new(),
        };
        let ended = ended.map(|(ended, _)| ended);
        self.conclude(attempt, &named.ranges, named.tokens, known, &ended);
        if let (Some(blob), Ok(Ended::Applied)) = (named.blob, &ended) {
            blob.committed();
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
        let mut known = &known[..];
        attempt.container.with(|state| {
            for (range, token) in ranges.iter().zip(tokens) {
                let count = known.iter().take_while(|it| it.first_block < range.end);
                let own;
                (own, known) = known.split_at(count.count());
                state.cache.end_commit_with(token, own);
            }
            if ended.is_ok() {
                state.sequences.settle(attempt.sequence);
            }
        });
        if *ended == Ok(Ended::Applied) {
            let blocks: u32 = ranges.iter().map(|range| range.end - range.start).sum();
            let bytes = u64::from(blocks) * BLOCK_UNIT_BYTES;
            let changed = match &attempt.frame {
                Some(frame) if is_in_whole_grains(frame, ranges, self.format()) => {
                    Changed::WrittenInGrains(bytes)
                }
                Some(_) => Changed::Written(bytes),
                None => Changed::Discarded(bytes),
            };
            let index = attempt.container.id.index;
            self.pacing.note_commit(index, attempt.sequence, changed);
        }
    }

    /// `None` unless the disk deduplicates and the blob has `chunks`.
    pub(super) fn new_blob(
        &self,
        header: &BlobHeader,
        chunks: Vec<ManifestChunk>,
    ) -> Option<NewBlob> {
        self.dedup.as_ref()?.new_blob(header, chunks)
    }

    /// Seals `data` as the blob `name`, which holds `ranges`.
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
            layer: self.lease.layer(),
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
            writer: self.lease.writer(),
            sequence: attempt.sequence,
        };
        let missing = attempt
            .container
            .missing(acknowledged)
            .filter(|_| !attempt.is_coded());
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

/// The units of `parts` in one payload. A single part is not copied.
pub(crate) fn concatenate(mut parts: Vec<BlobData>) -> BlobData {
    if parts.len() == 1 {
        return parts.remove(0);
    }
    let (mut units, mut chunks) = (Vec::with_capacity(parts.len()), Vec::new());
    let mut stored = aligned_buffer(parts.iter().map(|part| part.encoded.1.len()).sum());
    for part in parts {
        let before = u16::try_from(units.len()).expect("a blob has few units");
        chunks.extend(part.chunks.into_iter().map(|chunk| ManifestChunk {
            unit: before + chunk.unit,
            ..chunk
        }));
        units.extend(part.encoded.0);
        stored.extend_from_slice(&part.encoded.1);
    }
    let encoded = (units, stored.freeze());
    BlobData { encoded, chunks }
}

/// Whether stores can drop each grain of `frame`, and each covers one of the disk's.
fn is_in_whole_grains(frame: &Frame, ranges: &[Range<u32>], format: Format) -> bool {
    let is_aligned = |block: u32| block.is_multiple_of(hedgerow_protocol::GRAIN_BLOCKS);
    // Where the format has whole units, a single grain may overwrite a part of one.
    let is_cut = format.grains && (!format.compression || format.compresses_grains);
    let loses_grains =
        |unit: &UnitRecord| unit.is_in_grains() || is_cut && unit.loses_single_grains();
    frame.header.units.iter().all(loses_grains)
        && (ranges.iter()).all(|range| is_aligned(range.start) && is_aligned(range.end))
}
