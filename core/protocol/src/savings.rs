//! What thin provisioning, deduplication and compression each save.
//!
//! Invariant: no byte is credited twice. Each saving is what the one before it leaves: provisioned
//! bytes, less thin provisioning, are the logical bytes; less deduplication, the unique bytes; less
//! compression, the stored bytes. All are bytes of one copy.

use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{DiskReplication, DiskUsage, Extensions, decode, encode};

/// The field of a [`DiskUsage`] that holds the envelope [`Sharing`].
pub const TAG_SHARING: u16 = 62;
/// The field of a [`DiskReplication`] that names the domain whose disks refer to its data.
pub const TAG_LENT_TO: u16 = 63;

impl DiskReplication {
    /// The deduplication domain, if its disks refer to data of this one.
    #[must_use]
    pub fn lent_to(&self) -> Option<u64> {
        let bytes = self.extensions.get(TAG_LENT_TO)?;
        Some(u64::from_le_bytes(bytes.try_into().ok()?))
    }

    /// Sets [`DiskReplication::lent_to`].
    pub fn set_lent_to(&mut self, domain: u64) {
        self.extensions
            .set(TAG_LENT_TO, domain.to_le_bytes().to_vec());
    }
}

/// What a deduplicating disk shares, in plain bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sharing {
    /// Bytes of its map and history that refer to data which another write stored.
    pub referenced_bytes: u64,
    /// Bytes of its blobs that only such references keep alive.
    pub lent_bytes: u64,
}

impl DiskUsage {
    /// What the disk shares; nothing unless it deduplicates.
    #[must_use]
    pub fn sharing(&self) -> Sharing {
        let field = self.extensions.get(TAG_SHARING);
        field
            .and_then(|bytes| decode(bytes).ok())
            .unwrap_or_default()
    }

    /// Sets [`DiskUsage::sharing`] where it is not set, or raises it. Nothing takes no space.
    pub fn set_sharing(&mut self, sharing: Sharing) {
        if sharing != Sharing::default() {
            self.extensions.set(TAG_SHARING, encode(&sharing).to_vec());
        }
    }

    /// Adds another page or shard.
    pub fn add_part(&mut self, part: &Self) {
        self.used_bytes += part.used_bytes;
        self.stored_bytes += part.stored_bytes;
        let (sum, part) = (self.sharing(), part.sharing());
        self.set_sharing(Sharing {
            referenced_bytes: sum.referenced_bytes + part.referenced_bytes,
            lent_bytes: sum.lent_bytes + part.lent_bytes,
        });
    }

    /// The bytes that the disk and its snapshots hold, shared ones included.
    #[must_use]
    pub fn logical_bytes(&self) -> u64 {
        self.used_bytes + self.sharing().referenced_bytes
    }
}

/// The space of one disk or of many.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Space {
    /// The sizes of block disks; a bucket has none.
    pub provisioned_bytes: u64,
    /// The part of those for which the disks hold no data.
    pub thin_saved_bytes: u64,
    /// The data of disks, buckets and their snapshots.
    pub logical_bytes: u64,
    /// The same, with shared data counted once, at the disk that stored it.
    pub unique_bytes: u64,
    /// By how much compression shrinks those, less the garbage that is not compacted yet.
    pub compression_saved_bytes: u64,
    /// Bytes of the live blobs.
    pub stored_bytes: u64,
}

impl Space {
    /// The space of a disk of `size_bytes`: 0 for a bucket, or a deleted disk that others still use.
    #[must_use]
    pub fn of(size_bytes: u64, usage: &DiskUsage) -> Self {
        let logical_bytes = usage.logical_bytes();
        let unique_bytes = usage.used_bytes + usage.sharing().lent_bytes;
        Self {
            provisioned_bytes: size_bytes,
            thin_saved_bytes: size_bytes.saturating_sub(logical_bytes),
            logical_bytes,
            unique_bytes,
            compression_saved_bytes: unique_bytes.saturating_sub(usage.stored_bytes),
            stored_bytes: usage.stored_bytes,
        }
    }

    /// The logical bytes that are not stored again, less what is kept only for references.
    #[must_use]
    pub fn deduplication_saved_bytes(&self) -> u64 {
        self.logical_bytes.saturating_sub(self.unique_bytes)
    }
}

impl std::ops::AddAssign for Space {
    fn add_assign(&mut self, other: Self) {
        // Thin disks can add up to more than 64 bits.
        let add = |sum: &mut u64, part: u64| *sum = sum.saturating_add(part);
        add(&mut self.provisioned_bytes, other.provisioned_bytes);
        add(&mut self.thin_saved_bytes, other.thin_saved_bytes);
        add(&mut self.logical_bytes, other.logical_bytes);
        add(&mut self.unique_bytes, other.unique_bytes);
        add(
            &mut self.compression_saved_bytes,
            other.compression_saved_bytes,
        );
        add(&mut self.stored_bytes, other.stored_bytes);
    }
}

/// The space of a disk, or of the whole cluster as a node measured it last.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavingsReport {
    /// `None` until a measurement has covered every disk.
    pub space: Option<Space>,
    /// How long ago that measurement began.
    pub age_ms: u64,
    /// Later fields: [`TAG_KEPT_BY_SNAPSHOTS`].
    pub extensions: Extensions,
}

/// The field of the cluster's [`SavingsReport`] that says how much only snapshots keep.
pub const TAG_KEPT_BY_SNAPSHOTS: u16 = 161;

impl SavingsReport {
    /// The logical bytes that only snapshots keep, if they were measured.
    #[must_use]
    pub fn snapshot_bytes(&self) -> Option<u64> {
        let field = self.extensions.get(TAG_KEPT_BY_SNAPSHOTS)?;
        field.try_into().ok().map(u64::from_le_bytes)
    }

    /// Sets [`SavingsReport::snapshot_bytes`].
    pub fn set_snapshot_bytes(&mut self, bytes: u64) {
        (self.extensions).set(TAG_KEPT_BY_SNAPSHOTS, bytes.to_le_bytes().to_vec());
    }
}

envelope! { Sharing = 186 v 1 }

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(used_bytes: u64, referenced_bytes: u64, lent_bytes: u64, stored: u64) -> DiskUsage {
        let mut usage = DiskUsage {
            used_bytes,
            stored_bytes: stored,
            ..DiskUsage::default()
        };
        usage.set_sharing(Sharing {
            referenced_bytes,
            lent_bytes,
        });
        usage
    }

    /// What thin provisioning, deduplication and compression save on these disks together.
    fn saved(disks: &[(u64, DiskUsage)]) -> [u64; 3] {
        let mut sum = Space::default();
        for (size_bytes, usage) in disks {
            sum += Space::of(*size_bytes, usage);
        }
        let deduplication = sum.deduplication_saved_bytes();
        [
            sum.thin_saved_bytes,
            deduplication,
            sum.compression_saved_bytes,
        ]
    }

    #[test]
    fn a_copy_is_saved_only_while_its_original_is_in_use() {
        let copy = (1000, usage(0, 100, 0, 0));
        let original = (1000, usage(100, 0, 0, 40));
        assert_eq!(saved(&[original, copy.clone()]), [1800, 100, 60]);
        let deleted = (0, usage(0, 0, 100, 40));
        assert_eq!(saved(&[deleted, copy]), [900, 0, 60]);
    }

    #[test]
    fn the_garbage_of_one_disk_does_not_hide_the_savings_of_another() {
        let disks = [(100, usage(100, 0, 0, 150)), (100, usage(100, 0, 0, 50))];
        assert_eq!(saved(&disks), [0, 0, 50]);
    }

    #[test]
    fn parts_add_up_and_a_plain_disk_has_no_field() {
        let mut sum = usage(1, 0, 0, 2);
        sum.add_part(&usage(1, 0, 0, 2));
        assert_eq!(sum.extensions, Extensions::default());
        sum.add_part(&usage(1, 5, 0, 2));
        sum.add_part(&usage(0, 5, 7, 0));
        assert_eq!(sum, usage(3, 10, 7, 6));
    }
}
