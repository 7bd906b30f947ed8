//! [`HeldBucket`]: a bucket at its holder, for the length of one attachment.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env, WallTime};
use hedgerow_protocol::{BucketEntry, BucketUsage, ObjectAction, ObjectError, ObjectReply};
use hedgerow_proxy::VirtualDisk;

/// What a held bucket needs of the root.
pub trait Ledger: Send + Sync {
    /// Makes sure that the tenant's quota has room for the bucket to hold `total_bytes`. Ready at
    /// once while that is within the reservation, which never falls below
    /// [`HeldBucket::committed_bytes`].
    fn reserve(&self, total_bytes: u64) -> BoxFuture<'static, Result<(), ObjectError>>;

    /// Deletes the bucket under the attachment's generation. After [`ObjectError::Unknown`] the
    /// attachment is lost.
    fn delete(&self) -> BoxFuture<'static, Result<(), ObjectError>>;
}

/// A bucket at its holder. Its tasks end with the attachment.
#[derive(Clone)]
pub struct HeldBucket;

impl HeldBucket {
    /// Begins to serve the bucket `entry` under the attachment `disk`, and to free and expire.
    #[must_use]
    pub fn start(
        _env: Env,
        _disk: VirtualDisk,
        _entry: &BucketEntry,
        _ledger: Arc<dyn Ledger>,
    ) -> Self {
        Self // STUB store
    }

    /// Serves every action but `Release`. The future may be dropped at any point: a change that has
    /// begun runs to its end.
    ///
    /// # Errors
    /// [`ObjectError`]. After the loss of the attachment it is `Unavailable` or `Interrupted` where
    /// nothing was changed.
    pub async fn serve(
        &self,
        _action: ObjectAction,
        _data: Bytes,
    ) -> Result<(ObjectReply, Bytes), ObjectError> {
        Err(ObjectError::Busy) // STUB store
    }

    /// The totals, once they have been read.
    #[must_use]
    pub fn usage(&self) -> Option<BucketUsage> {
        None // STUB store
    }

    /// What it holds and what uploads under way have been promised, once the totals have been read.
    #[must_use]
    pub fn committed_bytes(&self) -> Option<u64> {
        None // STUB store
    }

    /// Whether it has no request, transfer, garbage or due expiry.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        true // STUB store
    }

    /// Admits no more requests, ends its transfers, frees what they leave and closes its arenas.
    /// Returns when something next expires. Nothing is written under this attachment afterwards.
    ///
    /// # Errors
    /// [`ObjectError`]: it is not settled, and serves no more.
    pub async fn settle(&self) -> Result<Option<WallTime>, ObjectError> {
        Ok(None) // STUB store
    }
}
