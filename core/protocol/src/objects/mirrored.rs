//! What mirroring adds to a bucket's shape. Feature level 20; docs/protocol/mirroring.md.

use crate::BucketShape;

/// The field of a [`BucketShape`] that keeps its stamps above those that it has received from a
/// peer. Unlike [`crate::TAG_STAMP_BASE`] it says nothing of a restore. 8 bytes, little-endian.
pub const TAG_STAMP_OFFSET: u16 = 215;
/// The field of a bucket's [`crate::MemberShape`] with a term above those of all its stamps.
/// 8 bytes, little-endian.
pub const TAG_STAMP_BOUND: u16 = 216;
/// The field of a bucket's [`crate::MemberShape`] with its [`BucketShape::container`], in UTF-8.
pub const TAG_MEMBER_CONTAINER: u16 = 217;
/// The field of a bucket's [`crate::MemberShape`], without a value, that says that it deduplicates.
pub const TAG_MEMBER_DEDUPLICATES: u16 = 218;

impl BucketShape {
    /// What its stamps add to a writer id, after a restore or as a mirror's secondary.
    #[must_use]
    pub fn stamp_offset(&self) -> Option<u64> {
        (self.extensions.number(TAG_STAMP_OFFSET)).max(self.stamp_base())
    }
}
