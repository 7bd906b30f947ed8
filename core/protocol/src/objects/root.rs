//! The root's commands and queries on buckets. Creation is that of a disk with [`crate::TAG_BUCKET`].

use hedgerow_env::{Generation, TenantId, VirtualDiskId, WallTime};
use serde::{Deserialize, Serialize};

use crate::{BucketEntry, BucketUsage, Extensions};

/// Most buckets of one answer.
pub const BUCKET_PAGE_MAX: u32 = 1000;
/// The field of a bucket's [`crate::SnapshotRecord`] in which the root keeps the totals and the
/// reservation that the bucket had then.
pub const TAG_BUCKET_TOTALS: u16 = 1;

/// A command of the root's log. A holder's is refused unless the bucket is under its generation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketCommand {
    /// Records a holder's report; refused if the reservation rises beyond the tenant's quota.
    Report(BucketReport),
    /// Deletes a bucket that its holder found empty, unless it is protected or has snapshots.
    Delete {
        /// The bucket.
        disk: VirtualDiskId,
        /// The holder's.
        generation: Generation,
        /// Counted with its reports, so that a later report makes a delayed deletion void.
        sequence: u64,
    },
    /// An operator's deletion of a bucket despite its locks, under any generation. Refused if the
    /// settings forbid that. Feature level 11, like the next.
    DeleteLocked {
        /// The bucket.
        disk: VirtualDiskId,
    },
    /// An operator's [`crate::SnapshotCommand::Revert`] despite the bucket's locks.
    RevertLocked {
        /// The snapshot.
        id: crate::SnapshotId,
        /// The generation of the detached bucket.
        generation: Generation,
        /// Drawn by the requester; makes a retry idempotent.
        nonce: u64,
    },
}

/// What a holder tells the root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketReport {
    /// The bucket.
    pub disk: VirtualDiskId,
    /// The holder's.
    pub generation: Generation,
    /// Rises with each report of a generation; one that was overtaken changes nothing.
    pub sequence: u64,
    /// The totals.
    pub usage: BucketUsage,
    /// What counts against the tenant's quota from now on. Up to `usage.total_bytes` it is never
    /// refused, since those bytes are stored already.
    pub reserved_bytes: u64,
    /// Nothing is left to free, and nothing more is written under this generation.
    pub is_settled: bool,
    /// When something next expires.
    pub due: Option<WallTime>,
    /// Later fields: [`crate::TAG_UNLOCKED`].
    pub extensions: Extensions,
}

/// A question to the root. Each is answered with [`BucketEntry`]s, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketQuery {
    /// The bucket of this name.
    Named(String),
    /// One page.
    Page {
        /// Only this tenant's.
        tenant: Option<TenantId>,
        /// Only names after this one.
        after: String,
        /// At most this many, up to [`BUCKET_PAGE_MAX`].
        limit: u32,
    },
    /// One page of the detached buckets that are not settled, or are due.
    Due {
        /// The asker's time.
        now: WallTime,
        /// Only names after this one.
        after: String,
    },
}

/// The answer to a [`BucketQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketPage {
    /// The buckets.
    pub buckets: Vec<BucketEntry>,
    /// The `after` of the next page; `None` after the last.
    pub next: Option<String>,
}
