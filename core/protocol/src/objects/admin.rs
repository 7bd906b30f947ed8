//! Operators' requests on buckets and access keys.

use serde::{Deserialize, Serialize};

use crate::DiskEdit;

/// A request to any node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketRequest {
    /// Create a bucket; answered [`BucketReply::Bucket`].
    Create(Box<NewBucket>),
}

/// What [`BucketRequest::Create`] asks for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewBucket {
    /// Drawn by the requester; makes a retry idempotent.
    pub nonce: u64,
    /// Its name.
    pub name: String,
    /// [`crate::BucketShape::container`].
    pub container: Option<String>,
    /// `None` for [`crate::PARTITIONS_DEFAULT`].
    pub partitions: Option<u16>,
    /// Its owner, class, policy and limits.
    pub settings: DiskEdit,
}

/// The reply to a [`BucketRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketReply {
    /// One bucket.
    Bucket(Box<crate::BucketEntry>),
}
