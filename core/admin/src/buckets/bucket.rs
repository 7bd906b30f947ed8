//! Buckets: their JSON forms, and the requests that create, list, show, change and delete them.

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{
    BucketEntry, BucketRef, BucketReply, BucketRequest, BucketStatus, BucketUsage, DiskEdit,
    NewBucket, Policy, Versioning,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::unexpected;
use crate::tenancy::nullable;
use crate::{
    AdminClient, AdminError, Disk, ErrorCode, HasPolicy as _, Qos, QosChange, with_policy_fields,
};

/// The buckets of a page, unless the caller asks for another number.
const PAGE_BUCKETS_DEFAULT: u32 = 50;

/// What a virtual disk holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DiskKind {
    /// Blocks, for iSCSI, NVMe/TCP and NBD.
    Block,
    /// Objects, for S3 and Swift. Its `size_bytes` is its address space, and says nothing of its use.
    Bucket,
    /// Files, for NFS.
    Share,
}

/// What a bucket holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct BucketTotals {
    /// Its current objects.
    pub objects: u64,
    /// Their sizes together.
    pub bytes: u64,
    /// With older versions and the parts of unfinished uploads: what quotas count.
    pub total_bytes: u64,
}

impl From<BucketUsage> for BucketTotals {
    fn from(usage: BucketUsage) -> Self {
        Self {
            objects: usage.objects,
            bytes: usage.bytes,
            total_bytes: usage.total_bytes,
        }
    }
}

with_policy_fields! {
    all,
    /// A bucket to be created. Settings that are given override those of its class.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct BucketSpec {
        /// Its name, unique among the cluster's buckets and disks.
        #[schema(pattern = "^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$", example = "photos")]
        pub name: String,
        /// Free text for people, at most 1,024 bytes.
        #[serde(default)]
        #[schema(max_length = 1024)]
        pub description: String,
        /// Its owner. A tenant's buckets are always its own.
        #[schema(max_length = 63)]
        pub tenant: Option<String>,
        /// The class of service to take its policy and QoS limits from.
        #[schema(max_length = 63)]
        pub class: Option<String>,
        /// The data centres that its copies stay within; empty for any.
        #[serde(default)]
        #[schema(max_items = 12)]
        pub data_centres: Vec<String>,
        /// Whether it refuses deletion.
        #[serde(default)]
        pub protected: bool,
        /// The partitions that its keys are spread over; 16 by default.
        #[schema(minimum = 1, maximum = 1024)]
        pub partitions: Option<u16>,
        /// Its limits.
        #[serde(default)]
        pub qos: QosChange,
    }
}

/// The quotas of a bucket that are to change; `null` removes one. Its other settings are those of
/// the disk of its name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BucketChange {
    /// Limit on `total_bytes`.
    #[serde(default, deserialize_with = "nullable")]
    #[schema(value_type = Option<u64>)]
    pub quota_bytes: Option<Option<u64>>,
    /// Limit on `objects`.
    #[serde(default, deserialize_with = "nullable")]
    #[schema(value_type = Option<u64>)]
    pub quota_objects: Option<Option<u64>>,
}

/// A bucket. In a list, its totals may be a few seconds old.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Bucket {
    /// Its name.
    pub name: String,
    /// The id of its disk, which is never used again.
    pub id: u64,
    /// Its name as a Swift container, where that differs.
    pub container: Option<String>,
    /// The tenant that owns it.
    pub tenant: Option<String>,
    /// The class of service that its settings were taken from.
    pub class: Option<String>,
    /// When it was created (RFC 3339).
    pub created_at: String,
    /// Free text for people.
    pub description: String,
    /// What it holds.
    #[serde(flatten)]
    pub totals: BucketTotals,
    /// What it counts against its tenant's quota: `total_bytes`, and room to grow while it is in use.
    pub reserved_bytes: u64,
    /// Its policy.
    #[schema(value_type = crate::schema::Policy)]
    pub policy: Policy,
    /// The codec of new writes, if `policy` compresses them.
    #[schema(value_type = crate::schema::Codec)]
    pub codec: hedgerow_protocol::Codec,
    /// The scheme of erasure coding; `null` if that is off.
    #[schema(value_type = Option<crate::schema::ErasureScheme>)]
    pub erasure: Option<hedgerow_env::Scheme>,
    /// Copies are coded once they are this old; `null` without a scheme.
    pub erasure_after_seconds: Option<u32>,
    /// The data centres that its copies stay within; empty for any.
    pub data_centres: Vec<String>,
    /// The partitions that its keys are spread over.
    pub partitions: u16,
    /// How fast it may be used.
    pub qos: Qos,
    /// Whether it refuses deletion.
    pub protected: bool,
    /// Whether its tenant has set the protection, and so may lift it.
    pub protected_by_tenant: bool,
    /// Whether it refuses changes.
    pub read_only: bool,
    /// Its mirror; left out if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<crate::DiskMirror>,
    /// The number of its snapshots.
    pub snapshots: u64,
    /// Its entity tag, for `If-Match`. In a list it does not cover the quotas.
    pub etag: String,
    /// The tag that it has in a list, which a change may name too.
    #[serde(skip)]
    listed_etag: String,
    /// The revision of its disk's options.
    #[serde(skip)]
    revision: u64,
}

impl Bucket {
    /// How often its name, policy or owner have been changed.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn reference(&self) -> BucketRef {
        BucketRef {
            name: self.name.clone(),
            disk: VirtualDiskId(self.id),
        }
    }
}

impl From<BucketEntry> for Bucket {
    fn from(entry: BucketEntry) -> Self {
        let disk = entry.disk;
        let (labels, ancestry) = (disk.labels(), disk.ancestry());
        let [_, etag] = crate::etag::bucket(&disk, None);
        Self {
            listed_etag: etag.clone(),
            etag,
            revision: disk.revision,
            qos: disk.access_rules().unwrap_or_default().qos.into(),
            name: disk.record.name,
            id: disk.record.disk.0,
            container: entry.shape.container,
            tenant: labels.tenant,
            class: labels.class,
            created_at: entry.shape.created.to_string(),
            description: disk.record.description,
            totals: entry.usage.into(),
            reserved_bytes: entry.reserved_bytes,
            policy: disk.record.policy,
            codec: disk.options.codec(),
            erasure: disk.options.erasure().map(|it| it.scheme),
            erasure_after_seconds: disk.options.erasure().map(|it| it.after_seconds),
            data_centres: disk.options.data_centres(),
            partitions: entry.shape.partitions,
            protected: disk.options.protected,
            protected_by_tenant: disk.options.extensions.protected_by() == Some(disk.record.tenant),
            read_only: ancestry.is_read_only,
            mirror: crate::DiskMirror::attached_to(&disk.options.extensions),
            snapshots: ancestry.snapshots,
        }
    }
}

/// Whether a bucket keeps the versions that are overwritten or deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum VersioningState {
    /// It never has.
    Off,
    /// It does.
    Enabled,
    /// It keeps those that it has, and makes no more.
    Suspended,
}

impl From<Versioning> for VersioningState {
    fn from(versioning: Versioning) -> Self {
        match versioning {
            Versioning::Off => Self::Off,
            Versioning::Enabled => Self::Enabled,
            Versioning::Suspended => Self::Suspended,
        }
    }
}

/// A bucket with its exact totals, its versioning and its quotas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct BucketDetails {
    /// The bucket.
    #[serde(flatten)]
    pub bucket: Bucket,
    /// `null` if its holder did not answer. The quotas are then unknown too.
    pub versioning: Option<VersioningState>,
    /// Limit on `total_bytes`.
    pub quota_bytes: Option<u64>,
    /// Limit on `objects`.
    pub quota_objects: Option<u64>,
    /// `null` if it has no object lock, or its holder did not answer.
    pub object_lock: Option<super::ObjectLock>,
    /// The node that serves its requests at present.
    pub holder: Option<String>,
    /// What makes its clients wait or fail, if anything does.
    pub condition: Option<crate::DiskCondition>,
    /// The worse of the verdicts of `replication` and `condition`.
    pub health: Option<crate::Health>,
    /// The state of its copies; `null` if some shard did not report it.
    pub replication: Option<crate::DiskHealth>,
    /// How much is erasure-coded; `null` if nothing is or is to be, or if some shard did not report it.
    pub coding: Option<crate::Coding>,
    /// The other disks whose faults `replication` includes; the worst four.
    pub faulty_sources: Vec<crate::FaultySource>,
    /// What is missing from the fields above, and why.
    pub warnings: Vec<String>,
}

impl From<BucketStatus> for BucketDetails {
    fn from(status: BucketStatus) -> Self {
        let (settings, copies) = (status.settings, status.replication());
        let faulty_sources = crate::FaultySource::all_of(copies.as_ref());
        let coding = crate::Coding::of(copies.as_ref(), status.entry.disk.options.erasure());
        let replication = copies.map(crate::DiskHealth::from);
        let condition = crate::DiskCondition::attached_to(&status.extensions);
        let blocked = condition.as_ref().map(|condition| condition.health);
        let quotas = settings.map(|known| (known.quota_bytes, known.quota_objects));
        let [etag, _] = crate::etag::bucket(&status.entry.disk, quotas);
        Self {
            object_lock: status.lock().map(Into::into),
            health: (replication.as_ref().map(|copies| copies.health)).max(blocked),
            replication,
            faulty_sources,
            coding,
            bucket: Bucket {
                etag,
                ..Bucket::from(status.entry)
            },
            versioning: settings.map(|known| known.versioning.into()),
            quota_bytes: settings.and_then(|known| known.quota_bytes),
            quota_objects: settings.and_then(|known| known.quota_objects),
            holder: status.holder,
            condition,
            warnings: status.warnings,
        }
    }
}

/// Which buckets a page shows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BucketFilter {
    /// Only names after this one: the `next` of the page before.
    pub after: Option<String>,
    /// How many, 1 to 1,000; 50 by default.
    pub limit: Option<u32>,
    /// Only the buckets of this tenant.
    pub tenant: Option<String>,
}

/// One page of the buckets, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct BucketList {
    /// The buckets.
    pub buckets: Vec<Bucket>,
    /// The `after` of the next page; `null` on the last.
    pub next: Option<String>,
}

impl AdminClient {
    /// Creates a bucket. A repeat with the same `nonce` returns the bucket made first.
    ///
    /// # Errors
    /// `Exists`, `Invalid` (also for an unknown tenant or class), `QuotaExceeded`, `Forbidden`,
    /// `NeedsUpgrade`, or no answer.
    pub async fn create_bucket(
        &self,
        spec: BucketSpec,
        nonce: Option<u64>,
    ) -> Result<Bucket, AdminError> {
        let request = BucketRequest::Create(Box::new(self.new_bucket(spec, nonce)?));
        Ok(self.one_bucket(request).await?.into())
    }

    pub(super) fn new_bucket(
        &self,
        spec: BucketSpec,
        nonce: Option<u64>,
    ) -> Result<NewBucket, AdminError> {
        let policy = spec.policy();
        policy.check()?;
        let settings = policy.added_to(DiskEdit {
            tenant: spec.tenant.map(Some).into(),
            class: spec.class.map(Some).into(),
            description: Some(spec.description).filter(|text| !text.is_empty()),
            data_centres: Some(spec.data_centres).filter(|names| !names.is_empty()),
            protected: spec.protected.then_some(true),
            qos: spec.qos.into(),
            ..DiskEdit::default()
        });
        Ok(NewBucket {
            nonce: self.nonce_or_drawn(nonce),
            name: spec.name,
            container: None,
            partitions: spec.partitions,
            settings,
        })
    }

    /// One page of the buckets that the caller may see.
    ///
    /// # Errors
    /// `Invalid`, `NotFound` for an unknown tenant, `NeedsUpgrade`, or no answer.
    pub async fn page_buckets(&self, filter: BucketFilter) -> Result<BucketList, AdminError> {
        let request = BucketRequest::List {
            tenant: filter.tenant,
            after: filter.after.unwrap_or_default(),
            limit: filter.limit.unwrap_or(PAGE_BUCKETS_DEFAULT),
        };
        match self.call_buckets(request).await? {
            BucketReply::Page(page) => Ok(BucketList {
                buckets: page.buckets.into_iter().map(Into::into).collect(),
                next: page.next,
            }),
            other => Err(unexpected(other)),
        }
    }

    /// All buckets that the caller may see, or those of one tenant, by name.
    ///
    /// # Errors
    /// As [`AdminClient::page_buckets`].
    pub async fn list_buckets(&self, tenant: Option<String>) -> Result<Vec<Bucket>, AdminError> {
        let mut filter = BucketFilter {
            after: None,
            limit: Some(hedgerow_protocol::BUCKET_PAGE_MAX),
            tenant,
        };
        let mut buckets = Vec::new();
        loop {
            let page = self.page_buckets(filter.clone()).await?;
            buckets.extend(page.buckets);
            filter.after = page.next;
            if filter.after.is_none() {
                return Ok(buckets);
            }
        }
    }

    /// The bucket of this name. Cheaper than [`AdminClient::show_bucket`]: its holder is not asked.
    ///
    /// # Errors
    /// `NotFound`, `NeedsUpgrade`, or no answer.
    pub async fn find_bucket(&self, name: &str) -> Result<Bucket, AdminError> {
        let request = BucketRequest::Find { name: name.into() };
        Ok(self.one_bucket(request).await?.into())
    }

    /// As [`AdminClient::find_bucket`], for a bucket that is about to be deleted.
    ///
    /// # Errors
    /// Also `Changed` if it is not as this client expects.
    pub async fn find_expected_bucket(&self, name: &str) -> Result<Bucket, AdminError> {
        if !self.is_conditional() {
            return self.find_bucket(name).await;
        }
        let seen = Box::pin(self.show_bucket(name)).await?.bucket;
        let tags = [seen.etag.clone(), seen.listed_etag.clone()];
        self.check_tags(&format!("bucket {name}"), &tags)?;
        Ok(seen)
    }

    /// Whether `disk` is a bucket. The cluster is asked only if it has a bucket's size.
    ///
    /// # Errors
    /// No answer.
    pub async fn is_bucket(&self, disk: &Disk) -> Result<bool, AdminError> {
        if !disk.may_be_bucket() {
            return Ok(false);
        }
        match self.find_bucket(&disk.name).await {
            Ok(bucket) => Ok(bucket.id == disk.id),
            Err(error) if error.code == ErrorCode::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Refuses to treat a bucket as an image, before a snapshot or a file is made for that. `what`
    /// completes "cannot be".
    ///
    /// # Errors
    /// `Invalid` if `disk` is a bucket, or no answer.
    pub async fn refuse_bucket(&self, disk: &Disk, what: &str) -> Result<(), AdminError> {
        if self.is_bucket(disk).await? {
            let name = &disk.name;
            let text = format!(
                "{name} is a bucket, which cannot be {what}: copy its objects with an S3 client"
            );
            return Err(AdminError::new(ErrorCode::Invalid, text));
        }
        Ok(())
    }

    /// The bucket of this name, with its exact totals, its versioning and its quotas.
    ///
    /// # Errors
    /// `NotFound`, `NeedsUpgrade`, or no answer.
    pub async fn show_bucket(&self, name: &str) -> Result<BucketDetails, AdminError> {
        let mut shown = (self.bucket_status(BucketRequest::Show { name: name.into() })).await?;
        Box::pin(self.note_missing_copy(name, shown.bucket.mirror.as_mut())).await;
        Ok(shown)
    }

    /// Changes a bucket's quotas. One below its totals deletes nothing, and refuses further objects.
    ///
    /// # Errors
    /// `NotFound`, `Protected` if it is read-only, `Forbidden`, or no answer.
    pub async fn change_bucket(
        &self,
        seen: &Bucket,
        change: BucketChange,
    ) -> Result<BucketDetails, AdminError> {
        let request = BucketRequest::SetQuota {
            bucket: seen.reference(),
            bytes: change.quota_bytes.into(),
            objects: change.quota_objects.into(),
        };
        self.bucket_status(request).await
    }

    /// Deletes a bucket that is empty; with `force`, moves any to the trash.
    ///
    /// # Errors
    /// As [`AdminClient::delete_bucket_with`].
    pub async fn delete_bucket(&self, seen: &Bucket, force: bool) -> Result<(), AdminError> {
        let options = crate::DeleteOptions {
            force,
            ..crate::DeleteOptions::default()
        };
        self.delete_bucket_with(seen, options).await.map(drop)
    }

    async fn bucket_status(&self, request: BucketRequest) -> Result<BucketDetails, AdminError> {
        match self.call_buckets(request).await? {
            BucketReply::Status(status) => Ok((*status).into()),
            other => Err(unexpected(other)),
        }
    }
}
