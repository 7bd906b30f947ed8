//! A write of a deduplicating disk. One without duplicates goes the usual way, in a batch and staged.
//! Any other is *mixed*: it takes a name, pins its sources, stores the rest and commits all at once.
//!
//! Invariants: a mixed write is answered only after its commit, and recovery never takes its blob
//! for a write, since that holds only a part; its frame is fixed before it is first sent.

use std::collections::BTreeSet;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::select;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, Sequence, StoreId};
use hedgerow_protocol::{
    BlobHeader, Commit, CommitExtent, CommitTarget, DedupCommand, IoStage, Located, MOVED_MAX,
    MapTarget, MovedRange, Reference, ReferenceCommit, ShardCommand, Version,
};

use super::Dedup;
use super::chunks::{Chunks, bytes_of};
use super::layout::{Extent, Layout, Place};
use super::locate::learn;
use super::matches::Matches;
use super::pin::Pins;
use crate::attachment::container::Container;
use crate::attachment::disk::{Attachment, IoError};
use crate::attachment::inflight::Operation;
use crate::compaction::pacer::Changed;
use crate::metacache::KnownExtent;
use crate::write::contents::{Payload, Prepared, concatenate};
use crate::write::map_update::MapUpdate;
use crate::write::{Attempt, Ended, Frame, Rounds};

/// A write of which some chunks need not be stored.
pub(crate) struct Mixed {
    dedup: Arc<Dedup>,
    data: Bytes,
    matches: Matches,
}

/// What a mixed write does to the map.
pub(crate) struct MixedCommit {
    pub(crate) range: Range<u32>,
    /// Its own data, and its holes.
    pub(crate) extents: Vec<CommitExtent>,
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
                MapTarget::Data { unit, digest, .. } if extent.place == Place::Own(unit) => {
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

fn target_of(extent: &Extent, frame: Option<&Frame>) -> MapTarget {
    let (blob, unit, digest) = match extent.place {
        Place::Hole => return MapTarget::Hole,
        Place::Earlier(blob, unit, digest) => (blob, unit, digest),
        Place::Own(unit) => {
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

fn bytes(blocks: u32) -> u64 {
    u64::from(blocks) * BLOCK_UNIT_BYTES
}

impl Attachment {
    /// Fingerprints `data`, which is written to `range`, and looks for its duplicates.
    pub(crate) async fn find_duplicates(
        &self,
        dedup: &Arc<Dedup>,
        range: Range<u32>,
        data: Bytes,
        operation: &Operation,
    ) -> Prepared {
        let key = self.keys.fingerprint_key();
        let key = key.expect("a deduplicating disk is attached with its ring");
        let mut matches = Matches::new(Chunks::of(key, range, &data, dedup.hole_bytes));
        let (hooks, is_probe) = dedup.search(&mut matches);
        if !hooks.is_empty() {
            let _wait = operation.trace.wait(IoStage::Lookup, || None);
            let look_up = dedup.look_up(&mut matches, hooks, is_probe);
            self.unless_ended(operation, look_up).await;
        }
        if matches.saves() {
            return Prepared::Mixed(Box::new(Mixed {
                dedup: Arc::clone(dedup),
                data,
                matches,
            }));
        }
        dedup.pool.counters.stored_bytes.add(data.len() as u64);
        let head = bytes_of(matches.chunks.short_unit_blocks());
        let parts = [data.slice(..head), data.slice(head..)];
        let parts = parts.iter().filter(|part| !part.is_empty());
        let mut payload = concatenate(parts.map(|part| self.encode(part)).collect());
        payload.chunks = matches.chunks.stored_whole();
        Prepared::Data(payload)
    }

    /// Runs `work` until it ends, `operation` is cancelled or the attachment is lost.
    async fn unless_ended(&self, operation: &Operation, work: impl Future<Output = ()>) {
        let (cancelled, lost) = (pin!(operation.cancelled()), pin!(self.state.wait_lost()));
        select(select(cancelled, lost), pin!(work)).await;
    }

    /// Takes a name for `mixed` and drives it to its end.
    pub(crate) async fn write_mixed(
        &self,
        container: &Container,
        mixed: &Mixed,
        operation: &Operation,
    ) -> Result<Ended, IoError> {
        let name = self.take_name(container, operation).await?;
        let range = mixed.matches.chunks.range.clone();
        // Before the wait for pins: a later write that ends meanwhile stands in the map, so this
        // one must not be cached.
        let token = container.with(|state| {
            (state.cache).begin_write(range.clone(), name.sequence, &state.sequences)
        });
        let (layout, located) = self.pin_sources(name, mixed, operation).await;
        let frame = self.mixed_frame(name, &layout, layout.gather(range.start, &mixed.data));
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
        learn(container, &mut known, located);
        container.with(|state| {
            state.cache.end_commit(token, known);
            if ended.is_ok() {
                state.sequences.settle(name.sequence);
            }
        });
        let ended = ended?.0;
        if ended == Ended::Applied {
            self.account(&mixed.dedup, name, &layout);
            let header = attempt.frame.as_ref().map(|frame| &frame.header);
            if let Some(blob) = header.and_then(|header| self.new_blob(header, layout.chunks)) {
                blob.committed();
            }
        }
        Ok(ended)
    }

    /// Lays the write out around the sources that could be pinned, and returns where those are.
    async fn pin_sources(
        &self,
        by: BlobName,
        mixed: &Mixed,
        operation: &Operation,
    ) -> (Layout, Located) {
        let _wait = operation.trace.wait(IoStage::Commit, || None);
        let mut matches = mixed.matches.clone();
        let mut pins = Pins {
            by,
            copies: self.policy().replication_factor,
            granted: std::collections::BTreeMap::new(),
            located: Located::default(),
        };
        let pinning = mixed.dedup.pin(&mut matches, &mut pins);
        self.unless_ended(operation, pinning).await;
        matches.keep_granted(&pins.granted);
        (Layout::of(&matches), pins.located)
    }

    /// The blob of a mixed write, if it has any `plain` bytes of its own.
    fn mixed_frame(&self, name: BlobName, layout: &Layout, plain: Bytes) -> Option<Frame> {
        if plain.is_empty() {
            return None;
        }
        let Payload { encoded, .. } = self.encode(&plain);
        let (units, payload) = self.keys.seal(&self.env, name, encoded);
        // Ranges whose version is not the header's make recovery pass the blob over.
        let version = match active(Mutant::PartialBlobRecovered) {
            true => version_of(name),
            false => Version {
                writer: name.writer,
                sequence: Sequence(0),
            },
        };
        let placed = |extent: &Extent| match extent.place {
            Place::Own(unit) => Some(MovedRange {
                first_block: extent.first_block,
                blocks: extent.blocks,
                unit,
                unit_offset_blocks: extent.unit_offset_blocks,
                version,
            }),
            Place::Hole | Place::Earlier(..) => None,
        };
        let moved = layout.extents.iter().filter_map(placed);
        let moved: Vec<_> = moved.take(MOVED_MAX).collect();
        let header = BlobHeader {
            name,
            layer: self.layer(),
            first_block: moved[0].first_block,
            version: version_of(name),
            units,
            key: self.keys.key_id(),
            moved,
        };
        Some(Frame { header, payload })
    }

    /// Tells the counters and compaction of an applied write. Only its stored bytes are debt.
    fn account(&self, dedup: &Dedup, name: BlobName, layout: &Layout) {
        let (mut own, mut referenced, mut zero) = (0, 0, 0);
        for extent in &layout.extents {
            *match extent.place {
                Place::Own(_) => &mut own,
                Place::Earlier(..) => &mut referenced,
                Place::Hole => &mut zero,
            } += bytes(extent.blocks);
        }
        let (counters, stored) = (&dedup.pool.counters, bytes(layout.stored_blocks()));
        counters.stored_bytes.add(stored);
        counters.repeated_bytes.add(own - stored);
        counters.referenced_bytes.add(referenced);
        counters.zero_bytes.add(zero);
        let saved = own - stored + referenced + zero;
        for changed in [Changed::Written(stored), Changed::Discarded(saved)] {
            let index = name.container.index;
            self.compaction.note(index, name.sequence, changed);
        }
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
    let known = |extent: &Extent| KnownExtent {
        first_block: extent.first_block,
        blocks: extent.blocks,
        target: target_of(extent, attempt.frame.as_ref()),
        version: Some(version_of(name)),
        missing: (missing.clone()).filter(|_| matches!(extent.place, Place::Own(_))),
    };
    layout.extents.iter().map(known).collect()
}
