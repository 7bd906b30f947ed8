//! Copies by reference between the disks of one domain: no data is read or stored.
//!
//! Invariant: a piece is committed only if every blob that it refers to is pinned under its name. A
//! blob never changes, so the copy has what the source had at its look-up.
//! A reference to a lost range needs no pin and no domain. A mirror's secondary marks ranges as lost so.
//! Does not: fall back. The caller reads and writes what was declined.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, ContainerId};
use hedgerow_protocol::{
    CommitExtent, CommitTarget, GrainMask, GrainSet, MapTarget, Reference, UNIT_BYTES_MAX,
};

use super::BlobWriter;
use super::attempt::{Attempt, Ended, Rounds};
use super::map_update::MapUpdate;
use super::mixed::MixedCommit;
use crate::container::{Container, KnownExtent};
use crate::error::IoError;
use crate::operation::Operation;
use crate::pacing::Changed;
use crate::pieces::Piece;

/// The map of a range that is copied.
#[derive(Debug)]
pub(crate) struct Original {
    /// Without gaps. Blocks are counted from the start of the range.
    extents: Vec<KnownExtent>,
    /// It is lost as a whole, and has no extents.
    is_loss: bool,
    is_declined: AtomicBool,
}

/// What marks a `piece` of `container` as lost. No reference is longer than a unit.
fn loss_of(container: ContainerId, piece: &Piece) -> MixedCommit {
    let MapTarget::Data { blob, digest, .. } = MapTarget::lost(container) else {
        unreachable!("a lost range is no hole");
    };
    let (range, unit_blocks) = (
        piece.first_block..piece.first_block + piece.blocks,
        UNIT_BYTES_MAX / 512,
    );
    let reference = |first_block: u32| Reference {
        first_block,
        blocks: unit_blocks.min(range.end - first_block),
        blob,
        unit: 0,
        unit_offset_blocks: 0,
        digest,
    };
    let references = (range.clone().step_by(unit_blocks as usize).map(reference)).collect();
    MixedCommit {
        range,
        extents: Vec::new(),
        references,
    }
}

impl Original {
    /// A range with this map.
    pub(crate) fn mapped(extents: Vec<KnownExtent>) -> Arc<Self> {
        Arc::new(Self {
            extents,
            is_loss: false,
            is_declined: AtomicBool::new(false),
        })
    }

    pub(crate) fn is_loss(&self) -> bool {
        self.is_loss
    }

    /// Notes that a piece was not copied.
    pub(crate) fn decline(&self) {
        self.is_declined.store(true, Ordering::SeqCst);
    }

    /// A range of any length whose copy is marked as lost.
    pub(crate) fn lost() -> Arc<Self> {
        Arc::new(Self {
            extents: Vec::new(),
            is_loss: true,
            is_declined: AtomicBool::new(false),
        })
    }

    /// Whether some of it was not copied, once the request has succeeded.
    pub(crate) fn is_declined(&self) -> bool {
        self.is_declined.load(Ordering::SeqCst)
    }

    /// What a `piece` of the copy commits.
    fn commit(&self, piece: &Piece) -> MixedCommit {
        let skipped =
            u32::try_from(piece.offset_bytes / BLOCK_UNIT_BYTES).expect("a copy is short");
        let wanted = skipped..skipped + piece.blocks;
        let (mut extents, mut references) = (Vec::new(), Vec::new());
        let parts = self.extents.iter().filter(|one| one.overlaps(&wanted));
        for part in parts.map(|one| one.clip(&wanted)) {
            let (first_block, blocks) =
                (part.first_block - skipped + piece.first_block, part.blocks);
            match part.target {
                MapTarget::Hole => extents.push(CommitExtent {
                    first_block,
                    blocks,
                    target: CommitTarget::Hole,
                }),
                MapTarget::Data {
                    blob,
                    unit,
                    unit_offset_blocks,
                    digest,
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
        MixedCommit {
            range: piece.first_block..piece.first_block + piece.blocks,
            extents,
            references,
        }
    }
}

impl BlobWriter {
    /// Makes `piece` of a copy refer to `original`, or declines.
    pub(crate) async fn write_references(
        &self,
        (container, piece): (&Container, &Piece),
        original: &Original,
        operation: &Operation,
    ) -> Result<(), IoError> {
        let (dedup, commit) = match original.is_loss {
            true => (None, loss_of(container.id, piece)),
            false => (self.dedup.as_ref(), original.commit(piece)),
        };
        let name = self.take_name(container, operation).await?;
        let mut blobs = BTreeMap::<BlobName, GrainSet>::new();
        for one in &commit.references {
            let grains = GrainMask::of_blocks(one.unit_offset_blocks.into(), one.blocks);
            blobs.entry(one.blob).or_default().add(one.unit, grains);
        }
        let referenced: u32 = commit.references.iter().map(|one| one.blocks).sum();
        let copies = self.lease.policy().replication_factor;
        let is_pinned = match dedup {
            Some(dedup) => dedup.pin_all((name, copies), blobs).await,
            None => original.is_loss,
        };
        let token = container.with(|state| state.cache.begin_commit(commit.range.clone()));
        let attempt = Attempt {
            container,
            operation,
            change: MapUpdate::Mixed(Box::new(commit)),
            sequence: name.sequence,
            frame: None,
        };
        let ended = if is_pinned {
            let ended = self.resume_attempt(&attempt, Rounds::default()).await;
            ended.map(|(ended, _)| ended)
        } else {
            self.void(&attempt).await
        };
        container.with(|state| state.cache.end_commit(token, Vec::new()));
        let ended = ended?;
        container.with(|state| state.sequences.settle(name.sequence));
        match ended {
            Ended::Applied => {
                let bytes = |blocks| u64::from(blocks) * BLOCK_UNIT_BYTES;
                if let Some(dedup) = dedup {
                    dedup.count_referenced(bytes(referenced));
                }
                let replaced = Changed::Discarded(bytes(piece.blocks));
                self.pacing
                    .note_commit(piece.index, name.sequence, replaced);
            }
            _ if operation.is_cancelled() => return Err(IoError::Cancelled),
            _ => original.decline(),
        }
        Ok(())
    }
}
