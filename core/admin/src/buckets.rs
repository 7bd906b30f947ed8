//! Buckets, their objects and access keys. Needs feature level 6.
//!
//! Invariant: a change names its bucket by id, so a retry cannot hit a later one of the same name.

mod bucket;
mod keys;
mod lock;
mod objects;
mod transfer;

use hedgerow_protocol::{AdminReply, AdminRequest, BucketEntry, BucketReply, BucketRequest};

pub use self::bucket::{
    Bucket, BucketChange, BucketDetails, BucketFilter, BucketList, BucketSpec, BucketTotals,
    DiskKind, VersioningState,
};
pub use self::keys::{AccessKey, CreatedAccessKey, NewAccessKey, new_access_secret};
pub use self::lock::{ObjectLock, RetentionMode};
pub use self::objects::{ObjectFilter, ObjectList, ObjectSummary};
use crate::{AdminClient, AdminError};

fn unexpected(reply: BucketReply) -> AdminError {
    AdminError::unexpected(&AdminReply::Buckets(Box::new(reply)))
}

impl AdminClient {
    async fn call_buckets(&self, request: BucketRequest) -> Result<BucketReply, AdminError> {
        match self.call(AdminRequest::Buckets(request)).await? {
            AdminReply::Buckets(reply) => Ok(*reply),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    async fn one_bucket(&self, request: BucketRequest) -> Result<BucketEntry, AdminError> {
        match self.call_buckets(request).await? {
            BucketReply::Bucket(entry) => Ok(*entry),
            other => Err(unexpected(other)),
        }
    }
}
