//! Blobs: their self-describing header, and the units that they are made of.

use hedgerow_env::{BlobName, LayerId, Sequence, WriterId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Digest, PlacementMember};

/// Largest logical length of a unit, in bytes.
pub const UNIT_BYTES_MAX: u32 = 64 << 10;

/// Largest payload of a blob without its seals, in bytes; a larger client write becomes several blobs.
pub const BLOB_BYTES_MAX: u32 = 1 << 20;

/// Most ranges of a blob that was put together from others: their records, some 40 bytes each, fit
/// the header that a store keeps with the blob.
pub const MOVED_MAX: usize = 256;

/// The version of a client write: on one block a writer's higher sequence wins over its lower one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version {
    /// The writer.
    pub writer: WriterId,
    /// Its sequence within the container.
    pub sequence: Sequence,
}

/// How a unit's bytes are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UnitEncoding {
    /// As they came.
    Plain,
    /// Snappy (raw block format).
    Snappy,
    /// As they came, in [grains](crate::GRAIN_BYTES) that are sealed and checksummed one by one. The
    /// digest is that of their checksums. Since feature level 12, like the next.
    Grains {
        /// The grains of which this copy has only the checksums, after the bytes of the others.
        absent: crate::GrainMask,
    },
    /// Not at all: the whole unit is dead, and was dropped from this copy.
    Trimmed,
    /// In grains as above, each compressed by itself. A grain that is as long as its plain bytes, its seal
    /// aside, is not compressed. Since feature level 18.
    CompressedGrains {
        /// How the grains are compressed.
        codec: Codec,
        /// The stored bytes of each grain; 0 for one of which this copy has only the checksum.
        lengths: [u16; crate::UNIT_GRAINS_MAX as usize],
    },
    /// As one zstd frame. Since feature level 18.
    Zstd,
    /// As the parity of one row of a coded blob's units. Only in a fragment; since feature level 19.
    Parity,
    /// Not here: a fragment's header ends with such a record for each unit of its blob. Likewise.
    Listed {
        /// The position of the fragment that has this header.
        position: u8,
    },
}

/// A compression algorithm.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Codec {
    /// Snappy (raw block format).
    #[default]
    Snappy,
    /// Zstandard (RFC 8878). It saves more, and costs more CPU time.
    Zstd,
}

/// Set in the `stored_bytes` of a commit or relocation whose blob is compressed and can still lose each
/// grain by itself. Since feature level 18.
pub const STORED_IN_GRAINS: u32 = 1 << 31;

/// One unit: compressed, sealed and digested by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitRecord {
    /// Length of the plain bytes, a multiple of 512, at most [`UNIT_BYTES_MAX`].
    pub logical_bytes: u32,
    /// Length as stored.
    pub stored_bytes: u32,
    /// How it is stored.
    pub encoding: UnitEncoding,
    /// See [`UnitRecord::digest_of`].
    pub digest: Digest,
}

/// A range of a blob that was put together from others: where it belongs, and whose write it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedRange {
    /// The first block within the container.
    pub first_block: u32,
    /// How many blocks.
    pub blocks: u32,
    /// The unit.
    pub unit: u16,
    /// Where in the unit's plain bytes the range begins, in 512-byte blocks.
    pub unit_offset_blocks: u16,
    /// The version of the client write that made it.
    pub version: Version,
}

/// The header stored with each blob. It says where its bytes belong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobHeader {
    /// The blob's name.
    pub name: BlobName,
    /// The layer that it was written to.
    pub layer: LayerId,
    /// The first 512-byte unit of its address range within the container.
    pub first_block: u32,
    /// The version of the client write; of a relocation, its own name.
    pub version: Version,
    /// Its units, in address order; their stored bytes follow one another in the payload.
    pub units: Vec<UnitRecord>,
    /// The number of the data key that sealed the units; 0 if they are not sealed.
    pub key: u32,
    /// Where each range belongs, in a blob that was put together from others or has lost grains;
    /// else empty: the units follow one another from `first_block` on.
    pub moved: Vec<MovedRange>,
}

impl BlobHeader {
    /// Length of the payload in bytes.
    #[must_use]
    pub fn payload_bytes(&self) -> u64 {
        self.units
            .iter()
            .map(|unit| u64::from(unit.stored_bytes))
            .sum()
    }

    /// The `stored_bytes` of the command that commits it: its payload's length, with [`STORED_IN_GRAINS`].
    /// Of a blob that is to be coded, the mean length of its fragments.
    #[must_use]
    pub fn committed_size(&self) -> u32 {
        if let Some(scheme) = self.name.container.scheme() {
            return self.mean_fragment_bytes(scheme);
        }
        let is_new = |it: &UnitRecord| matches!(it.encoding, UnitEncoding::CompressedGrains { .. });
        let is_in_grains =
            self.units.iter().any(is_new) && self.units.iter().all(UnitRecord::loses_single_grains);
        let bytes = u32::try_from(self.payload_bytes()).unwrap_or(u32::MAX);
        bytes.min(!STORED_IN_GRAINS) | (u32::from(is_in_grains) * STORED_IN_GRAINS)
    }

    /// Where the bytes of this copy belong. Empty for a copy that was trimmed by a release which
    /// dropped that.
    #[must_use]
    pub fn ranges(&self) -> Vec<MovedRange> {
        if !self.moved.is_empty() || self.is_trimmed() {
            return self.moved.clone();
        }
        let mut next = self.first_block;
        let range = |(unit, record): (u16, &UnitRecord)| {
            let blocks = record.logical_bytes / 512;
            let first_block = next;
            next = next.saturating_add(blocks);
            MovedRange {
                first_block,
                blocks,
                unit,
                unit_offset_blocks: 0,
                version: self.version,
            }
        };
        (0..=u16::MAX).zip(self.blob_units()).map(range).collect()
    }

    /// Offset and length of a unit's stored bytes within the payload.
    #[must_use]
    pub fn unit_range(&self, unit: u16) -> Option<(u64, u32)> {
        let index = usize::from(unit);
        let record = self.units.get(index)?;
        let offset = self.units[..index]
            .iter()
            .map(|unit| u64::from(unit.stored_bytes))
            .sum();
        Some((offset, record.stored_bytes))
    }

    /// Digest over the header and the units' digests: two untrimmed blobs of one name must agree
    /// on it.
    #[must_use]
    pub fn identity_digest(&self) -> Digest {
        crate::digest(&crate::encode(self))
    }
}

/// The members that a write is sent to, as the shard's placement named them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteTarget {
    /// The member.
    pub member: PlacementMember,
    /// Its node's RPC address.
    pub address: String,
}

envelope! { BlobHeader = 10 v 1 }
