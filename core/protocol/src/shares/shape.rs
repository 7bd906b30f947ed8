//! What makes a disk a share.
//!
//! Invariant: in the root and at proxies, a share's [`crate::DiskRecord::size_bytes`] is
//! [`SHARE_ADDRESS_BYTES`]. Replies to operators have [`ShareShape::size_bytes`] in its place.

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    BUCKET_ADDRESS_BYTES, CRITICAL_TAG, DiskOptions, Extensions, SnapshotRecord, decode, encode,
};

/// The option that makes a disk a share: the envelope [`ShareShape`].
pub const TAG_SHARE: u16 = CRITICAL_TAG | 70;
/// The field of a share's [`SnapshotRecord`] that holds the envelope [`ShareTotals`].
pub const TAG_SHARE_TOTALS: u16 = 74;
/// The field of a [`ShareShape`] that holds its epoch, as 8 bytes in little-endian order.
pub const TAG_SHARE_EPOCH: u16 = 140;
/// The size of every share's disk: its addresses, which are never reused.
pub const SHARE_ADDRESS_BYTES: u64 = BUCKET_ADDRESS_BYTES;
/// The sizes of a share. The largest leaves addresses for many times its contents.
pub const SHARE_SIZE_BYTES: std::ops::RangeInclusive<u64> = (1 << 20)..=(1 << 54);

/// Whether a share can have `size_bytes`.
///
/// # Errors
/// A sentence that says what is allowed.
pub fn check_share_size(size_bytes: u64) -> Result<(), String> {
    if SHARE_SIZE_BYTES.contains(&size_bytes) {
        return Ok(());
    }
    Err(format!("size {size_bytes}: a share has 1 MiB to 16 PiB"))
}

/// A share's part of its disk's options. Only the root changes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareShape {
    /// How much its files may take, and what it counts against its tenant's quota.
    pub size_bytes: u64,
    /// When it was created.
    pub created: WallTime,
    /// It is being filled from a backup, and is not exported until that has finished.
    pub is_restoring: bool,
    /// Later fields: [`TAG_SHARE_EPOCH`].
    pub extensions: Extensions,
}

impl ShareShape {
    /// The number of its reverts from feature level 11 on. A file handle is valid in one epoch.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        let field = self.extensions.get(TAG_SHARE_EPOCH);
        let bytes = field.and_then(|field| field.try_into().ok());
        bytes.map_or(0, u64::from_le_bytes)
    }

    /// Begins the next [`ShareShape::epoch`].
    pub fn raise_epoch(&mut self) {
        let epoch = self.epoch() + 1;
        (self.extensions).set(TAG_SHARE_EPOCH, epoch.to_le_bytes().to_vec());
    }
}

impl DiskOptions {
    /// Whether the disk is a share.
    #[must_use]
    pub fn is_share(&self) -> bool {
        self.extensions.get(TAG_SHARE).is_some()
    }

    /// Whether hosts use the disk as a block device: it is neither a bucket nor a share.
    #[must_use]
    pub fn is_block(&self) -> bool {
        !self.is_bucket() && !self.is_share()
    }

    /// The share's shape; `None` for another kind of disk.
    #[must_use]
    pub fn share(&self) -> Option<ShareShape> {
        decode(self.extensions.get(TAG_SHARE)?).ok()
    }

    /// Makes these the options of a share.
    pub fn set_share(&mut self, shape: &ShareShape) {
        self.extensions.set(TAG_SHARE, encode(shape).to_vec());
    }
}

/// What a share holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareUsage {
    /// What counts against its size: `df`'s used bytes.
    pub used_bytes: u64,
    /// Its inodes: files, directories, symbolic links and special files.
    pub files: u64,
}

/// What a share was when a snapshot was taken.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareTotals {
    /// Its size.
    pub size_bytes: u64,
    /// As its holder had last reported it.
    pub usage: ShareUsage,
}

impl SnapshotRecord {
    /// `None` unless the snapshot is a share's.
    #[must_use]
    pub fn share(&self) -> Option<ShareTotals> {
        decode(self.extensions.get(TAG_SHARE_TOTALS)?).ok()
    }

    /// Marks the snapshot as a share's.
    pub fn set_share(&mut self, totals: &ShareTotals) {
        (self.extensions).set(TAG_SHARE_TOTALS, encode(totals).to_vec());
    }
}

envelope! { ShareShape = 225 v 1, ShareTotals = 229 v 1 }
