//! [`ShareHost`]: what a file system needs of the node that holds it, besides the attachment.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, WallTime};
use hedgerow_protocol::{IoKind, RowPage, RowScan};

use super::FileError;

/// The answer of a [`ShareHost`] or a [`ShareReader`].
pub type Reply<'a, T> = BoxFuture<'a, Result<T, FileError>>;

/// One share at its node.
pub trait ShareHost: Send + Sync {
    /// How much the share may hold now. It is asked for every change that takes space.
    fn capacity_bytes(&self) -> u64;

    /// How much more the cluster can store for it, if that is known.
    fn cluster_room_bytes(&self) -> hedgerow_env::BoxFuture<'_, Option<u64>> {
        Box::pin(std::future::ready(None))
    }

    /// The number of the share's reverts, as the root had it after the attach.
    fn epoch(&self) -> u64 {
        0
    }

    /// Counts one request that moves `bytes`, and waits until the share's QoS limits admit it.
    fn admit(&self, kind: IoKind, bytes: u64) -> Reply<'_, Box<dyn Admitted + '_>>;

    /// The share's snapshots. It is asked for every request in one, so it may be a second old,
    /// unless `fresh`.
    fn snapshots(&self, fresh: bool) -> Reply<'_, Arc<Vec<SnapshotEntry>>>;

    /// A reader of one snapshot, or [`FileError::Stale`].
    fn open_snapshot(&self, id: u64) -> Reply<'_, Arc<dyn ShareReader>>;
}

/// A request under way. It counts as failed if this is dropped.
pub trait Admitted: Send {
    /// It has an answer, even if that is a refusal, and has moved `bytes`.
    fn succeed(self: Box<Self>, bytes: u64);

    /// It is about to fail on corrupt data.
    fn blame_corruption(&self) {}
}

/// One snapshot of a share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotEntry {
    /// Above 0 and below 2^56, and never that of another snapshot of this share.
    pub id: u64,
    /// Its name in `.snapshot`.
    pub name: String,
    /// When it was taken.
    pub created: WallTime,
}

/// Reads the rows of partition 0, without their seals, and the ranges of a share or a snapshot.
/// Once a snapshot is deleted, its reader fails with [`FileError::Stale`].
pub trait ShareReader: Send + Sync {
    /// One value for each key.
    fn get_rows(&self, keys: Vec<Bytes>) -> Reply<'_, Vec<Option<Bytes>>>;

    /// One page.
    fn scan_rows(&self, scan: RowScan) -> Reply<'_, RowPage>;

    /// Whole blocks that were written, at most 2 MiB. A hole is damage, or else reads as zeros.
    fn read(&self, range: Range<u64>) -> Reply<'_, Bytes>;

    /// The same for blocks that may never have been written. A hole reads as zeros.
    fn read_sparse(&self, range: Range<u64>) -> Reply<'_, Bytes> {
        self.read(range)
    }
}
