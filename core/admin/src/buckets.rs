//! Buckets, their objects and access keys.
//!
//! Invariant: a change names its bucket by id, so a retry cannot hit a later one of the same name.

mod bucket;
mod destinations;
mod key_reach;
mod keys;
mod lock;
mod objects;
mod rules;
mod settings;
mod transfer;
mod versions;

use chrono::DateTime;
use hedgerow_env::WallTime;
use hedgerow_protocol::{AdminReply, AdminRequest, BucketEntry, BucketReply, BucketRequest};

pub use self::bucket::{
    Bucket, BucketChange, BucketDetails, BucketFilter, BucketList, BucketSpec, BucketTotals,
    DiskKind, VersioningState,
};
pub use self::destinations::{Destination, DestinationSpec};
pub use self::keys::{AccessKey, AccessKeySpec, CreatedAccessKey, NewAccessKey, new_access_secret};
pub use self::lock::{ObjectLock, RetentionMode};
pub use self::objects::{ObjectFilter, ObjectList, ObjectSummary};
pub use self::rules::{EVENT_GROUPS, LifecycleRule, NotificationRule};
pub use self::settings::{
    BucketEndpoint, BucketSetting, BucketSettings, DeliveryFailure, EventQueue,
};
pub use self::versions::{
    ObjectVersion, RestoredObject, VersionPage, VersionRestore, parse_version,
};
use crate::{AdminClient, AdminError, ErrorCode};

fn invalid(text: impl Into<String>) -> AdminError {
    AdminError::new(ErrorCode::Invalid, text)
}

/// Reads the value of `field`: RFC 3339, or a date for its midnight in UTC.
///
/// # Errors
/// `Invalid`.
pub fn parse_time(field: &str, text: &str) -> Result<WallTime, AdminError> {
    let midnight = |_| DateTime::parse_from_rfc3339(&format!("{text}T00:00:00Z"));
    let time = DateTime::parse_from_rfc3339(text).or_else(midnight).ok();
    let time_ms = time.and_then(|time| u64::try_from(time.timestamp_millis()).ok());
    time_ms.map(WallTime).ok_or_else(|| {
        invalid(format!(
            "{field}: use a date since 1970 such as 2030-01-31, or a time with its zone such as \
             2030-01-31T12:00:00Z"
        ))
    })
}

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
