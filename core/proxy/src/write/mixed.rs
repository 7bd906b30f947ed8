//! A write of a deduplicating disk. One without duplicates goes the usual way, in a batch.
//! Any other is *mixed*: it takes a name, pins its sources, stores the rest and commits all at once.
//!
//! Invariants: a mixed write is answered only after its commit, and recovery never takes its blob
//! for a write, since that holds only a part; its frame is fixed before it is first sent.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, Sequence, StoreId};
use hedgerow_protocol::{
    BlobHeader, Commit, CommitExtent, CommitTarget, DedupCommand, MOVED_MAX, MapTarget, MovedRange,
    Reference, ReferenceCommit, ShardCommand, Version,
};

use super::BlobWriter;
use super::attempt::{Attempt, Ended, Rounds};
use super::contents::{BlobData, Prepared, concatenate};
use super::map_update::MapUpdate;
use crate::blob::Frame;
use crate::container::{Container, KnownExtent};
use crate::dedup::{Dedup, ExtentSource, Layout, LayoutExtent, Mixed, Searched, learn_located};
use crate::error::IoError;
use crate::operation::Operation;
use crate::pacing::Changed;

/// What a mixed write does to the map.
pub(crate) struct MixedCommit {
    pub(super) range: Range<u32>,
    /// Its own data, and its holes.
    pub(super) extents: Vec<CommitExtent>,
    pub(super) references: Vec<Reference>,
}

impl MixedCommit {
    fn of(range: Range<u32>, layout: &Layout, frame: Option<&Frame>) -> Self {
        let (mut extents, mut references) = (Vec::new(), Vec::new());
        for extent in &layout.extents {
            let (first_block, blocks) = (extent.first_block, extent.blocks);
            let unit_offset_blocks = extent.unit_offset_blocks;
            let own = |target| CommitExtent {
                first_block,
                blocks,
                target,
            };
            match target_of(extent, frame) {
                MapTarget::Hole => extents.push(own(CommitTarget::Hole)),
                MapTarget::Data { unit, digest, .. } if extent.place == ExtentSource::Own(unit) => {
                    extents.push(own(CommitTarget::Data {
                        unit,
                        unit_offset_blocks,
                        digest,
                    }));
                }
                MapTarget::Data {
                    blob, unit, digest, ..
                } => references.push(Reference {
                    first_block,
                    blocks,
                    blob,
                    unit,
                    unit_offset_blocks,
                    digest,
                }),
            }
        }
        Self {
            range,
            extents,
            references,
        }
    }

    /// The shard's command, from the `commit` of its extents.
    pub(crate) fn command(&self, commit: Commit) -> ShardCommand {
        if self.references.is_empty() {
            return ShardCommand::Commit(commit);
        }
        let references = self.references.clone();
        let commit = ReferenceCommit { commit, references };
        ShardCommand::Dedup(DedupCommand::Commit(Box::new(commit)))
    }
}

fn target_of(extent: &LayoutExtent, frame: Option<&Frame>) -> MapTarget {
    let (blob, unit, digest) = match extent.place {
        ExtentSource::Hole => return MapTarget::Hole,
        ExtentSource::Earlier(blob, unit, digest) => (blob, unit, digest),
        ExtentSource::Own(unit) => {
            let header = &frame.expect("own data is in a blob").header;
            (header.name, unit, header.units[usize::from(unit)].digest)
        }
    };
    MapTarget::Data {
        blob,
        unit,
        unit_offset_blocks: extent.unit_offset_blocks,
        digest,
    }
}

fn version_of(name: BlobName) -> Version {
    Version {
        writer: name.writer,
        sequence: name.sequence,
    }
}

impl BlobWriter {
    /// Whether [`Self::deduplicate`] may be called.
    pub(crate) fn is_deduplicating(&self) -> bool {
        self.dedup.is_some()
    }

    /// Whether deduplication may turn some of `data`, which is written to `range`, into holes.
    pub(crate) fn may_leave_holes(&self, range: &Range<u32>, data: &[u8]) -> bool {
        (self.dedup.as_ref()).is_some_and(|dedup| dedup.may_leave_holes(range, data))
    }

    pub(super) fn dedup(&self) -> &Arc<Dedup> {
        self.dedup
            .as_ref()
            .expect("only a deduplicating disk has mixed writes")
    }

    /// Looks for the duplicates of `data`, which is written to `range`. Encodes it if it has none.
    pub(crate) async fn deduplicate(
        &self,
        range: Range<u32>,
        data: Bytes,
        operation: &Operation,
    ) -> Prepared {
        let key = self.keys.fingerprint_key();
        let key = key.expect("a deduplicating disk is attached with its ring");
        let (head_bytes, chunks) = match self
            .dedup()
            .find_duplicates(key, (range, &data), operation)
            .await
        {
            Searched::Unique { head_bytes, chunks } => (head_bytes, chunks),
            Searched::Mixed(mixed) => return Prepared::Mixed(mixed),
        };
        let parts = [data.slice(..head_bytes), data.slice(head_bytes..)];
        let parts = parts.iter().filter(|part| !part.is_empty());
        let whole = concatenate(parts.map(|part| self.encode(part)).collect());
        Prepared::Data(BlobData { chunks, ..whole })
    }

    /// Takes a name for `mixed` and drives it to its end.
    pub(crate) async fn write_mixed(
        &self,
        container: &Container,
        mixed: &Mixed,
        operation: &Operation,
    ) -> Result<Ended, IoError> {
        let name = self.take_name(container, operation).await?;
        let range = mixed.range();
        // Before the wait for pins: a later write that ends meanwhile stands in the map, so this
        // one must not be cached.
        let token = container.with(|state| {
            (state.cache).begin_write(range.clone(), name.sequence, &state.sequences)
        });
        let (layout, located) = self.dedup().pin_sources(name, mixed, operation).await;
        let frame = self.mixed_frame(name, &layout, mixed.own_bytes(&layout));
        let commit = MixedCommit::of(range.clone(), &layout, frame.as_ref());
        let attempt = Attempt {
            container,
            operation,
            change: MapUpdate::Mixed(Box::new(commit)),
            sequence: name.sequence,
            frame,
        };
        let ended = self.resume_attempt(&attempt, Rounds::default()).await;
        let mut known = match &ended {
            Ok((Ended::Applied, acknowledged)) => known(&attempt, name, &layout, acknowledged),
            _ => Vec::new(),
        };
        learn_located(container, &mut known, located);
        container.with(|state| {
            state.cache.end_commit(token, known);
            if ended.is_ok() {
                state.sequences.settle(name.sequence);
            }
        });
        let ended = ended?.0;
        if ended == Ended::Applied {
            // Only its stored bytes are debt.
            let (stored, saved) = self.dedup().count_applied(&layout);
            for changed in [Changed::Written(stored), Changed::Discarded(saved)] {
                self.pacing
                    .note_commit(name.container.index, name.sequence, changed);
            }
            let header = attempt.frame.as_ref().map(|frame| &frame.header);
            if let Some(blob) = header.and_then(|header| self.new_blob(header, layout.chunks)) {
                blob.committed();
            }
        }
        Ok(ended)
    }

    /// The blob of a mixed write, if it has any `plain` bytes of its own.
    fn mixed_frame(&self, name: BlobName, layout: &Layout, plain: Bytes) -> Option<Frame> {
        if plain.is_empty() {
            return None;
        }
        let BlobData { encoded, .. } = self.encode(&plain);
        let (units, payload) = self.keys.seal(&self.env, name, encoded);
        // Ranges whose version is not the header's make recovery pass the blob over.
        let version = match active(Mutant::PartialBlobRecovered) {
            true => version_of(name),
            false => Version {
                writer: name.writer,
                sequence: Sequence(0),
            },
        };
        let placed = |extent: &LayoutExtent| match extent.place {
            ExtentSource::Own(unit) => Some(MovedRange {
                first_block: extent.first_block,
                blocks: extent.blocks,
                unit,
                unit_offset_blocks: extent.unit_offset_blocks,
                version,
            }),
            ExtentSource::Hole | ExtentSource::Earlier(..) => None,
        };
        let moved = layout.extents.iter().filter_map(placed);
        let moved: Vec<_> = moved.take(MOVED_MAX).collect();
        let header = BlobHeader {
            name,
            layer: self.lease.layer(),
            first_block: moved[0].first_block,
            version: version_of(name),
            units,
            key: self.keys.key_id(),
            moved,
        };
        Some(Frame { header, payload })
    }
}

/// What the metacache may know after the commit.
fn known(
    attempt: &Attempt<'_>,
    name: BlobName,
    layout: &Layout,
    acknowledged: &BTreeSet<StoreId>,
) -> Vec<KnownExtent> {
    // After a void that turned out applied the acknowledging members are not known.
    if attempt.frame.is_some() && acknowledged.is_empty() {
        return Vec::new();
    }
    let missing = attempt.container.missing(acknowledged);
    let known = |extent: &LayoutExtent| KnownExtent {
        first_block: extent.first_block,
        blocks: extent.blocks,
        target: target_of(extent, attempt.frame.as_ref()),
        version: Some(version_of(name)),
        missing: (missing.clone()).filter(|_| matches!(extent.place, ExtentSource::Own(_))),
    };
    layout.extents.iter().map(known).collect()
}
