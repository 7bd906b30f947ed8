//! Operators' requests on buckets and access keys.
//!
//! Invariants: a change names its bucket by id, so a delayed copy cannot reach a later one of the
//! same name; no reply contains a secret.

use bytes::Bytes;
use hedgerow_env::VirtualDiskId;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    AccessKeyView, BucketEntry, BucketPage, BucketUsage, DiskEdit, DiskReport, Edit, Extensions,
    ListRange, Listing, NewAccessKey, ObjectHead, PutObject, Versioning, decode, encode,
};

/// The field of a [`DiskReport`] that marks a bucket: the envelope [`BucketSummary`].
pub const TAG_DISK_BUCKET: u16 = 19;

/// A request to any node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketRequest {
    /// Create a bucket; answered [`BucketReply::Bucket`].
    Create(Box<NewBucket>),
    /// One page of the buckets; answered [`BucketReply::Page`].
    List {
        /// Only those of the tenant of this name.
        tenant: Option<String>,
        /// Only names after this one.
        after: String,
        /// 1 to [`crate::BUCKET_PAGE_MAX`].
        limit: u32,
    },
    /// One bucket as the root knows it; answered [`BucketReply::Bucket`].
    Find {
        /// Its name.
        name: String,
    },
    /// One bucket with what its holder knows; answered [`BucketReply::Status`].
    Show {
        /// Its name.
        name: String,
    },
    /// Change a bucket's quotas; answered [`BucketReply::Status`].
    SetQuota {
        /// The bucket.
        bucket: BucketRef,
        /// [`crate::BucketConfig::quota_bytes`].
        bytes: Edit<u64>,
        /// [`crate::BucketConfig::quota_objects`].
        objects: Edit<u64>,
    },
    /// Delete a bucket. Done if it is gone.
    Delete {
        /// The bucket.
        bucket: BucketRef,
        /// Also if it has objects or snapshots.
        force: bool,
    },
    /// One page of a bucket's current objects; answered [`BucketReply::Objects`].
    ListObjects {
        /// The bucket's name.
        name: String,
        /// Which.
        range: ListRange,
    },
    /// Authorises and audits a download; answered [`BucketReply::Bucket`].
    ReadObject {
        /// The bucket's name.
        name: String,
        /// The key.
        key: String,
    },
    /// Authorises an upload before its body is taken in; answered [`BucketReply::Bucket`].
    BeginUpload {
        /// The bucket's name.
        name: String,
    },
    /// Publish an upload; answered [`BucketReply::Object`].
    PutObject {
        /// The bucket.
        bucket: BucketRef,
        /// The object.
        object: Box<PutObject>,
        /// Its bytes, unless they are in a stage.
        data: Bytes,
    },
    /// Delete a key's current version.
    DeleteObject {
        /// The bucket.
        bucket: BucketRef,
        /// The key.
        key: String,
    },
    /// Create an access key; answered [`BucketReply::Key`].
    CreateKey(Box<NewAccessKey>),
    /// Every access key; answered [`BucketReply::Keys`].
    ListKeys,
    /// Delete an access key. Done if it is gone.
    DeleteKey {
        /// Its id.
        id: String,
        /// Its name, for the audit log.
        name: String,
    },
    /// A step of a backup or a restore.
    Transfer(Box<crate::BucketTransfer>),
    /// A bucket's settings; answered [`BucketReply::Config`]. Since protocol version 25, like the
    /// next two.
    ShowConfig {
        /// Its name.
        name: String,
    },
    /// Change one of those settings; answered [`BucketReply::Config`].
    Configure {
        /// The bucket.
        bucket: BucketRef,
        /// The change.
        change: crate::BucketChange,
    },
    /// List or change the destinations of events.
    Destinations(crate::DestinationRequest),
    /// List, read or restore versions. Since protocol version 28, like the next.
    Versions(Box<crate::VersionRequest>),
    /// A step of an import; answered [`BucketReply::Imported`].
    Import {
        /// The bucket.
        bucket: BucketRef,
        /// The step.
        step: Box<crate::ImportStep>,
    },
}

impl BucketRequest {
    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        if let Self::Versions(request) = self {
            return request.is_read_only();
        }
        if let Self::Transfer(transfer) = self {
            use crate::BucketTransfer as T;
            return matches!(
                **transfer,
                T::Diff { .. } | T::Read { .. } | T::ReadRows { .. }
            );
        }
        matches!(
            self,
            Self::List { .. }
                | Self::Find { .. }
                | Self::Show { .. }
                | Self::ListObjects { .. }
                | Self::ReadObject { .. }
                | Self::BeginUpload { .. }
                | Self::ListKeys
                | Self::ShowConfig { .. }
                | Self::Destinations(crate::DestinationRequest::List)
        )
    }
}

/// A bucket as the requester saw it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketRef {
    /// Its name.
    pub name: String,
    /// Its disk.
    pub disk: VirtualDiskId,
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
    Bucket(Box<BucketEntry>),
    /// To a deletion.
    Done,
    /// Buckets, by name.
    Page(BucketPage),
    /// One bucket in full.
    Status(Box<BucketStatus>),
    /// Objects and common prefixes.
    Objects(Listing<ObjectHead>),
    /// The new object.
    Object(Box<ObjectHead>),
    /// The new key.
    Key(Box<AccessKeyView>),
    /// Access keys.
    Keys {
        /// By tenant and name.
        keys: Vec<AccessKeyView>,
        /// For [`NewAccessKey::seen`].
        revision: u64,
    },
    /// Changed ranges, or their bytes.
    Contents(Box<crate::SnapshotReply>),
    /// Rows.
    Rows(crate::RowPage),
    /// A bucket's settings.
    Config(Box<crate::BucketConfigView>),
    /// Destinations, by name.
    Destinations(Vec<crate::DestinationView>),
    /// To a request on versions.
    Versions(crate::VersionReply),
    /// To a step of an import.
    Imported(crate::ImportReply),
}

/// A bucket with what its holder knows of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketStatus {
    /// The bucket. Its totals are exact if the holder answered.
    pub entry: BucketEntry,
    /// `None` if the holder did not answer.
    pub settings: Option<BucketSettings>,
    /// The name of the node that holds it.
    pub holder: Option<String>,
    /// What is missing, and why.
    pub warnings: Vec<String>,
    /// Later fields: [`crate::TAG_LOCK_STATUS`], [`crate::TAG_DISK_REPLICATION`].
    pub extensions: Extensions,
}

/// What operators see of a [`crate::BucketConfig`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketSettings {
    /// Its versioning.
    pub versioning: Versioning,
    /// Limit on [`BucketUsage::total_bytes`].
    pub quota_bytes: Option<u64>,
    /// Limit on [`BucketUsage::objects`].
    pub quota_objects: Option<u64>,
}

/// What the report on a disk says of a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketSummary {
    /// As its holder last reported it; `None` if the root did not answer.
    pub usage: Option<BucketUsage>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl DiskReport {
    /// `None` unless the disk is a bucket.
    #[must_use]
    pub fn bucket(&self) -> Option<BucketSummary> {
        let field = self.extensions.get(TAG_DISK_BUCKET)?;
        Some(decode(field).unwrap_or_default())
    }

    /// Marks the disk as a bucket.
    pub fn set_bucket(&mut self, summary: &BucketSummary) {
        (self.extensions).set(TAG_DISK_BUCKET, encode(summary).to_vec());
    }
}

envelope! { BucketSummary = 124 v 1 }
