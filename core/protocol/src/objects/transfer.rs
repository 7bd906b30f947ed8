//! Backing a bucket up and restoring it, as its ranges and its rows. Feature level 8.
//!
//! Invariants: a restored bucket serves nothing until its restore has finished; its stamps are
//! greater than all that it was restored with.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{BucketRef, BucketShape, NewBucket, SnapshotRef};

/// The field of a restored bucket's [`BucketShape`]: what is added to the writer id in its stamps.
/// 8 bytes, little-endian.
pub const TAG_STAMP_BASE: u16 = 50;
/// Leaves room for writer ids in the 40 bits that a configuration's revision has for both.
pub const STAMP_BASE_MAX: u64 = 1 << 39;
/// The row of partition 0 that a restored bucket has once its restore has finished.
pub const RESTORED_ROW: &[u8] = b"i";

impl BucketShape {
    /// `None` unless the bucket, or the one that it is a clone of, was restored from a backup.
    #[must_use]
    pub fn stamp_base(&self) -> Option<u64> {
        let field = self.extensions.get(TAG_STAMP_BASE)?;
        Some(u64::from_le_bytes(field.try_into().ok()?))
    }
}

/// One step of a backup or a restore of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketTransfer {
    /// As [`crate::SnapshotRequest::Diff`]; answered [`crate::BucketReply::Contents`].
    Diff {
        /// The snapshot.
        snapshot: SnapshotRef,
        /// The one that it is compared with.
        base: Option<SnapshotRef>,
        /// Where the page begins.
        offset: u64,
    },
    /// As [`crate::SnapshotRequest::Read`]; answered [`crate::BucketReply::Contents`].
    Read {
        /// The snapshot.
        snapshot: SnapshotRef,
        /// Where, in bytes.
        offset: u64,
        /// How many bytes.
        length: u32,
    },
    /// One page of a snapshot's rows; answered [`crate::BucketReply::Rows`].
    ReadRows {
        /// The snapshot.
        snapshot: SnapshotRef,
        /// The partition.
        partition: u16,
        /// The first key.
        from: Bytes,
    },
    /// Create a bucket that is to be restored; answered [`crate::BucketReply::Bucket`].
    Create {
        /// The bucket.
        new: Box<NewBucket>,
        /// No stamp in the backup has a greater writer id. At most [`STAMP_BASE_MAX`].
        stamp_base: u64,
    },
    /// Fill such a bucket; answered [`crate::BucketReply::Done`].
    Restore {
        /// The bucket.
        bucket: BucketRef,
        /// What to do.
        step: RestoreStep,
        /// The bytes of a write: at most [`crate::OBJECT_PIECE_BYTES`].
        data: Bytes,
    },
}

/// What the holder of a bucket that is being restored is asked to do. Each step is idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Write the bytes to these ranges, one after another.
    Write(Vec<Range<u64>>),
    /// Put rows, within the limits of one transaction.
    Rows {
        /// The partition.
        partition: u16,
        /// Keys and values.
        rows: Vec<(Bytes, Bytes)>,
    },
    /// Begin to serve. Later writes and rows are refused.
    Finish,
}
