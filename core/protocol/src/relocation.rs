//! RELOCATE: entries of a map come to refer to a new blob that has the same bytes.

use hedgerow_env::{
    BlobName, ContainerId, Generation, LayerId, PlacementEpoch, Sequence, StoreId, WriterId,
};
use serde::{Deserialize, Serialize};

use crate::Digest;

/// Most extents in one relocation: what a header can say of a blob that is put together from
/// others ([`crate::MOVED_MAX`]).
pub const MOVES_MAX: usize = crate::MOVED_MAX;

/// One range of a relocation: blocks that refer to a unit of an old blob, and where in the new blob
/// the same bytes are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The first block within the container.
    pub first_block: u32,
    /// How many blocks.
    pub blocks: u32,
    /// The old blob, of the same container.
    pub from: BlobName,
    /// Its unit.
    pub from_unit: u16,
    /// Where in that unit the range begins, in 512-byte blocks.
    pub from_offset_blocks: u16,
    /// That unit's digest.
    pub from_digest: Digest,
    /// The unit of the new blob.
    pub unit: u16,
    /// Where in it the range begins, in 512-byte blocks.
    pub unit_offset_blocks: u16,
    /// The new unit's digest.
    pub digest: Digest,
}

/// Makes entries that still refer to old blobs refer to a new one that has the same bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relocate {
    /// The container.
    pub container: ContainerId,
    /// The layer whose entries are changed; it may be frozen, for no content changes.
    pub layer: LayerId,
    /// The generation of the fence.
    pub generation: Generation,
    /// The placement epoch under which `acknowledged` was given.
    pub epoch: PlacementEpoch,
    /// Who relocates.
    pub writer: WriterId,
    /// The new blob's name; no version of anything.
    pub sequence: Sequence,
    /// The lowest sequence that is neither applied nor void.
    pub low_water: Sequence,
    /// What is moved.
    pub moves: Vec<Move>,
    /// Members that hold the new blob durably under `epoch`.
    pub acknowledged: Vec<StoreId>,
    /// Stored bytes of the new blob.
    pub stored_bytes: u32,
}
