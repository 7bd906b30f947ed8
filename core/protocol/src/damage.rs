//! Data without a copy: finding it, and marking it as lost. Feature level 14; docs/protocol/recovery.md.
//!
//! Invariant: a lost range stays mapped, to a blob of sequence 0, which no writer has. It therefore never
//! reads as zeros, and an overwrite replaces it like any other.

use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::{
    BlobName, ContainerId, ContainerIndex, FamilyId, Generation, GroupId, Sequence, StoreId,
    VirtualDiskId, WriterId,
};
use serde::{Deserialize, Serialize};

use crate::{CorruptBlob, Digest, DiskReplication, LayerView, MapTarget, Pin, RowPage};

/// The field of a [`DiskReplication`] that holds its lost bytes: 8 bytes, little-endian.
pub const TAG_LOST_BYTES: u16 = 171;

/// Set in the sequence of an [`InheritedHole`](crate::InheritedHole) that stands for a lost range.
pub const INHERITED_LOSS: u64 = 1 << 63;

impl MapTarget {
    /// In place of data of `container` that is lost.
    #[must_use]
    pub const fn lost(container: ContainerId) -> Self {
        Self::Data {
            blob: BlobName {
                container,
                writer: WriterId(0),
                sequence: Sequence(0),
            },
            unit: 0,
            unit_offset_blocks: 0,
            digest: Digest(0),
        }
    }

    /// Whether it stands for lost data.
    #[must_use]
    pub const fn is_lost(&self) -> bool {
        matches!(self, Self::Data { blob, .. } if blob.sequence.0 == 0)
    }
}

impl DiskReplication {
    /// The bytes that it wrote and that are marked as lost, in it and in its snapshots.
    #[must_use]
    pub fn lost_bytes(&self) -> u64 {
        let value = self.extensions.get(TAG_LOST_BYTES);
        let bytes = value.and_then(|value| value.try_into().ok());
        bytes.map_or(0, u64::from_le_bytes)
    }

    /// Adds to [`DiskReplication::lost_bytes`].
    pub fn add_lost_bytes(&mut self, bytes: u64) {
        if bytes > 0 {
            let sum = self.lost_bytes().saturating_add(bytes);
            (self.extensions).set(TAG_LOST_BYTES, sum.to_le_bytes().to_vec());
        }
    }
}

/// MARK LOST: one step over the map entries and history rows at a container's index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkLost {
    /// Its family and index count.
    pub container: ContainerId,
    /// A blob is lost if it cannot be read without these stores.
    pub gone: Vec<StoreId>,
    /// The pins of writes at this index whose blobs are lost.
    pub pins: Vec<Pin>,
    /// The cursor of the last step; empty at first.
    pub from: Vec<u8>,
}

/// A question to a shard about data that no store outside `down` holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DamageQuery {
    /// One page of what a chain of views sees of it, and of lost ranges.
    Extents {
        /// The views' family.
        family: FamilyId,
        /// Nearest first.
        chain: Vec<LayerView>,
        /// The stores that do not count.
        down: Vec<StoreId>,
        /// The container index and block at which the page begins.
        from: (ContainerIndex, u32),
    },
    /// Those of `blobs` that are affected.
    Among {
        /// At most [`crate::NAMES_MAX`].
        blobs: Vec<BlobName>,
        /// The stores that do not count.
        down: Vec<StoreId>,
    },
    /// One page of the containers that have such blobs, and of the pins on those.
    Containers {
        /// The stores that do not count.
        down: Vec<StoreId>,
        /// The cursor of the last page; empty at first.
        from: Vec<u8>,
    },
    /// As `Extents`, but some blobs count as unavailable whoever holds them. Feature level 19.
    ExtentsWithUnrepairable {
        /// The views' family.
        family: FamilyId,
        /// Nearest first.
        chain: Vec<LayerView>,
        /// The stores that do not count.
        down: Vec<StoreId>,
        /// The container index and block at which the page begins.
        from: (ContainerIndex, u32),
        /// The names of [`crate::UnrepairableBlobs`].
        unrepairable: Vec<BlobName>,
    },
    /// As `ExtentsWithUnrepairable`, but only the corrupt units count. Feature level 24, like the next.
    ExtentsWithCorrupt {
        /// The views' family.
        family: FamilyId,
        /// Nearest first.
        chain: Vec<LayerView>,
        /// The stores that do not count.
        down: Vec<StoreId>,
        /// The container index and block at which the page begins.
        from: (ContainerIndex, u32),
        /// The unrepairable blobs.
        corrupt: Vec<CorruptBlob>,
    },
    /// What still refers to a blob.
    Blob(BlobName),
    /// The state of a write log.
    Log(ContainerId),
    /// Reports corrupt units. For some minutes the leader lets no write refer to the blob, and has the
    /// rest of it relocated if nothing refers to those units and stores cannot drop them.
    Rewrite(CorruptBlob),
    /// The newest change that has left a gap in a container's map. Feature level 25.
    Zeroed(ContainerId),
    /// The disks that refer to the corrupt units of each blob, of at most [`crate::NAMES_MAX`].
    /// Feature level 25.
    Readers(Vec<CorruptBlob>),
}

impl DamageQuery {
    /// The container whose shard has to answer, if it is about one.
    #[must_use]
    pub const fn container(&self) -> Option<ContainerId> {
        match self {
            Self::Blob(name) | Self::Rewrite(CorruptBlob { name, .. }) => Some(name.container),
            Self::Log(container) | Self::Zeroed(container) => Some(*container),
            Self::Extents { .. }
            | Self::Among { .. }
            | Self::Containers { .. }
            | Self::ExtentsWithUnrepairable { .. }
            | Self::ExtentsWithCorrupt { .. }
            | Self::Readers(_) => None,
        }
    }
}

/// What is wrong with an extent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExtentDamage {
    /// It is marked as lost.
    Lost,
    /// The stores that count have no copy of its blob, or too few of its fragments.
    Unavailable,
    /// Perhaps nothing: it refers to this blob, of which only that blob's shard can tell.
    Elsewhere(BlobName),
}

/// Blocks of a container that are, or may be, unreadable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedExtent {
    /// The container's index.
    pub index: ContainerIndex,
    /// The first block within the container.
    pub first_block: u32,
    /// How many blocks.
    pub blocks: u32,
    /// Why.
    pub damage: ExtentDamage,
}

/// The answer to a [`DamageQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DamageAnswer {
    /// To `Extents`.
    Extents {
        /// Ascending.
        extents: Vec<DamagedExtent>,
        /// Where the next page begins, if there is one.
        next: Option<(ContainerIndex, u32)>,
    },
    /// To `Among`.
    Among(Vec<BlobName>),
    /// To `Containers`.
    Containers {
        /// Those with an affected blob.
        containers: Vec<ContainerId>,
        /// The pins on such blobs.
        pins: Vec<Pin>,
        /// The cursor of the next page, if there is one.
        next: Option<Vec<u8>>,
    },
    /// To `Blob`.
    Blob {
        /// The units that something refers to; `None` if the shard does not count them.
        live_units: Option<Vec<u16>>,
        /// The containers with writes that refer to it through pins.
        pinned_by: Vec<ContainerId>,
    },
    /// To `Log`.
    Log {
        /// The disk's generation when it was opened; `None` if it is closed.
        opened_under: Option<Generation>,
        /// An operator has given up its corrupt records.
        is_given_up: bool,
    },
    /// To `Rewrite`: whether it will be relocated.
    Rewrite(bool),
    /// To `Zeroed`: the version of that change, if there was one.
    Zeroed(Option<crate::Version>),
    /// To `Readers`, in the order of its blobs. `None` for a blob that another shard has.
    Readers(Vec<Option<Vec<VirtualDiskId>>>),
}

/// Bytes of a disk that cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DamagedBytes {
    /// Where they begin.
    pub offset: u64,
    /// How many.
    pub length: u64,
    /// They are marked as lost. Else their copies are corrupt, or on stores that are down or have failed.
    pub is_lost: bool,
}

impl DamagedBytes {
    /// The parts of `span` that are outside `ranges`, which ascend.
    #[must_use]
    pub fn around(ranges: &[Self], span: Range<u64>) -> Vec<Range<u64>> {
        let first = ranges.partition_point(|it| it.offset + it.length <= span.start);
        let (mut parts, mut start) = (Vec::new(), span.start);
        for range in ranges[first..].iter().take_while(|it| it.offset < span.end) {
            parts.push(start..range.offset);
            start = range.offset + range.length;
        }
        parts.push(start..span.end);
        parts.retain(|part| !part.is_empty());
        parts
    }

    /// Sorts `ranges`, and joins the neighbours of one kind.
    pub fn coalesce(ranges: &mut Vec<Self>) {
        ranges.sort_unstable();
        ranges.dedup_by(|next, last| {
            let end = last.offset + last.length;
            let joins = next.offset <= end && next.is_lost == last.is_lost;
            if joins {
                last.length = end.max(next.offset + next.length) - last.offset;
            }
            joins
        });
    }
}

/// Where a walk over the shards goes on. The default begins one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamageCursor {
    /// The shard.
    pub group: GroupId,
    /// The container index and block, in a listing.
    pub position: (ContainerIndex, u32),
    /// The shard's own cursor, while a loss is accepted.
    pub key: Vec<u8>,
}

/// An operator's request about damage. One that is answered with a cursor is repeated with that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DamageRequest {
    /// The unreadable ranges of a disk or snapshot; answered [`DamageReply::Ranges`].
    Ranges {
        /// `DISK` or `DISK@SNAPSHOT`.
        source: String,
        /// Where to go on.
        cursor: DamageCursor,
    },
    /// A page of the rows of a share or bucket, which say whose those ranges are; answered
    /// [`DamageReply::Rows`].
    Rows {
        /// `DISK` or `DISK@SNAPSHOT`.
        source: String,
        /// A share has only partition 0.
        partition: u32,
        /// The first key.
        from: Bytes,
    },
    /// Marks what only failed and removed stores hold as lost; answered [`DamageReply::Accepted`].
    Accept {
        /// Nodes that are down, whose stores count as failed.
        nodes: Vec<String>,
        /// Where to go on.
        cursor: DamageCursor,
    },
    /// Marks the units that a fresh read finds intact nowhere as lost, and gives up corrupt records of
    /// write logs; answered [`DamageReply::AcceptedCorrupt`]. Feature level 24, like the next.
    AcceptCorrupt {
        /// Nodes that are down, whose stores count as failed.
        nodes: Vec<String>,
        /// The blob after which it goes on.
        after: Option<BlobName>,
    },
    /// Ends the alert that a disk may lack writes; answered [`DamageReply::Dismissed`].
    Dismiss {
        /// The disk's name.
        disk: String,
    },
    /// As `Ranges`, for what is corrupt beyond repair. The answer may have lost ranges too.
    CorruptRanges {
        /// `DISK` or `DISK@SNAPSHOT`.
        source: String,
        /// Where to go on.
        cursor: DamageCursor,
    },
}

/// The answer to a [`DamageRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DamageReply {
    /// Some ranges, in no order.
    Ranges {
        /// The ranges.
        ranges: Vec<DamagedBytes>,
        /// Absent after the last.
        cursor: Option<DamageCursor>,
    },
    /// Rows, unsealed.
    Rows {
        /// The rows.
        page: RowPage,
        /// How many partitions it has, if it is a bucket.
        partitions: Option<u16>,
    },
    /// A step of accepting a loss; without a cursor, the last.
    Accepted(Option<DamageCursor>),
    /// A step of giving up corrupt data.
    AcceptedCorrupt {
        /// The nodes that did not answer. Nothing was marked that they may have intact.
        awaited: Vec<String>,
        /// The disks whose write logs are now replayed without their corrupt records.
        logs: Vec<String>,
        /// Absent after the last step.
        next: Option<BlobName>,
    },
    /// Whether the disk had that alert.
    Dismissed(bool),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_neighbours_of_one_kind_are_joined() {
        let range = |offset, length, is_lost| DamagedBytes {
            offset,
            length,
            is_lost,
        };
        let mut ranges = vec![
            range(8, 4, true),
            range(0, 8, true),
            range(12, 4, false),
            range(20, 4, false),
        ];
        DamagedBytes::coalesce(&mut ranges);
        let expected = [range(0, 12, true), range(12, 4, false), range(20, 4, false)];
        assert_eq!(ranges, expected);
        assert_eq!(DamagedBytes::around(&ranges, 4..30), [16..20, 24..30]);
        assert_eq!(DamagedBytes::around(&ranges, 4..14), []);
    }
}
