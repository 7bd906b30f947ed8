//! The versions of a bucket's objects: their JSON forms, and the requests that list, read and
//! restore them.

use bytes::Bytes;
use hedgerow_protocol::{
    BucketReply, BucketRequest, ImportReply, ImportStep, ListRange, Listing, ObjectHead,
    Restoration, RestoredKey, VersionChoice, VersionReply, VersionRequest, WantedVersion,
    WantedVersions,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::objects::PAGE_OBJECTS_DEFAULT;
use super::{invalid, parse_time, unexpected};
use crate::{AdminClient, AdminError, Bucket, ObjectFilter};

/// A version of an object, or a delete marker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct ObjectVersion {
    /// Its key.
    pub key: String,
    /// Its id, as in S3: 32 hexadecimal digits, or the text `null`.
    pub version: String,
    /// Whether it is the key's newest.
    pub current: bool,
    /// Whether it says that the key was deleted. If it is current, the object is deleted.
    pub delete_marker: bool,
    /// Its size.
    pub size_bytes: u64,
    /// Its entity tag, without quotes.
    pub etag: String,
    /// When it was written (RFC 3339).
    pub modified_at: String,
}

impl From<ObjectHead> for ObjectVersion {
    fn from(head: ObjectHead) -> Self {
        Self {
            version: head.stamp.version_id(head.is_null),
            current: head.is_current,
            delete_marker: head.is_delete_marker,
            key: head.key,
            size_bytes: head.size,
            etag: head.etag,
            modified_at: head.modified.to_string(),
        }
    }
}

/// One page of versions: by key, and then newest first.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct VersionPage {
    /// The versions.
    pub versions: Vec<ObjectVersion>,
    /// The common prefixes, each with the delimiter at its end.
    pub prefixes: Vec<String>,
    /// The `after` of the next page; `None` on the last.
    pub next: Option<String>,
}

/// Which versions are to be current again. Give `key`, or `prefix` and `as_of`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct VersionRestore {
    /// One key. Alone, it gets back the version that it had before its deletion.
    #[schema(min_length = 1, max_length = 1024, example = "2026/beach.jpg")]
    pub key: Option<String>,
    /// All keys that begin with this; empty for the whole bucket.
    #[schema(max_length = 1024)]
    pub prefix: Option<String>,
    /// This version of `key`.
    #[schema(pattern = "^(null|[0-9a-f]{32})$")]
    pub version: Option<String>,
    /// The versions that were current then: RFC 3339, or a date for its midnight in UTC.
    pub as_of: Option<String>,
    /// Also put a delete marker on each key that had no object at `as_of`.
    pub delete_newer: bool,
    /// Only say what it would do.
    pub dry_run: bool,
}

/// What a restore has done to one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct RestoredObject {
    /// The key.
    pub key: String,
    /// The version that was wanted; `null` if the key had no object then.
    pub version: Option<String>,
    /// `undeleted` (its delete markers are removed), `copied`, `deleted`, `newer` (it stays,
    /// although it had no object then) or `failed`.
    pub action: &'static str,
    /// Why it failed.
    pub error: Option<String>,
    /// The copy is under way. The next page lists it again, unless it has succeeded by then.
    pub running: bool,
}

impl From<RestoredKey> for RestoredObject {
    fn from(restored: RestoredKey) -> Self {
        let (action, error) = match restored.action {
            Restoration::Undeleted => ("undeleted", None),
            Restoration::Copied => ("copied", None),
            Restoration::Deleted => ("deleted", None),
            Restoration::Newer => ("newer", None),
            Restoration::Failed(why) => ("failed", Some(why)),
        };
        Self {
            key: restored.key,
            version: (restored.version).map(|(stamp, is_null)| stamp.version_id(is_null)),
            action,
            error,
            running: restored.is_running,
        }
    }
}

/// The version with this id.
///
/// # Errors
/// `Invalid`.
pub fn parse_version(id: &str) -> Result<VersionChoice, AdminError> {
    VersionChoice::parse(id).ok_or_else(|| invalid("version: use 32 hexadecimal digits, or null"))
}

impl VersionRestore {
    fn wanted(&self) -> Result<WantedVersions, AdminError> {
        let name = self.key.clone().xor(self.prefix.clone());
        Ok(WantedVersions {
            name: name.ok_or_else(|| invalid("give either a key or a prefix"))?,
            is_prefix: self.prefix.is_some(),
            version: match (&self.version, &self.as_of) {
                (None, None) => WantedVersion::Undeleted,
                (Some(id), None) => WantedVersion::Named(parse_version(id)?),
                (None, Some(time)) => WantedVersion::AsOf(parse_time("as of", time)?),
                _ => return Err(invalid("give either a version or a time")),
            },
            deletes_newer: self.delete_newer,
        })
    }
}

impl AdminClient {
    async fn call_versions(&self, request: VersionRequest) -> Result<BucketReply, AdminError> {
        (self.call_buckets(BucketRequest::Versions(Box::new(request)))).await
    }

    /// One page of the versions and delete markers of the bucket `name`, with their notes.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `Forbidden`, or no answer.
    pub async fn list_heads(
        &self,
        name: &str,
        range: ListRange,
    ) -> Result<Listing<ObjectHead>, AdminError> {
        let name = name.to_owned();
        match self
            .call_versions(VersionRequest::List { name, range })
            .await?
        {
            BucketReply::Objects(page) => Ok(page),
            other => Err(unexpected(other)),
        }
    }

    /// One page of the versions and delete markers of the bucket `name`.
    ///
    /// # Errors
    /// As [`AdminClient::list_heads`].
    pub async fn page_versions(
        &self,
        name: &str,
        filter: ObjectFilter,
    ) -> Result<VersionPage, AdminError> {
        // A version's id or nothing, a space, and a key or a common prefix.
        let after = filter.after.as_deref().unwrap_or(" ").split_once(' ');
        let (version, after) = after.ok_or_else(|| invalid("the cursor is of another list"))?;
        let range = ListRange {
            prefix: filter.prefix,
            delimiter: filter.delimiter,
            after: after.into(),
            after_version: VersionChoice::parse(version),
            limit: filter.limit.unwrap_or(PAGE_OBJECTS_DEFAULT),
        };
        let page = self.list_heads(name, range).await?;
        let last_version = (page.entries.last()).map(|it| (&it.key, it.stamp.to_string()));
        let last = last_version.max(page.prefixes.last().map(|it| (it, String::new())));
        Ok(VersionPage {
            next: (last.filter(|_| page.is_truncated)).map(|(key, id)| format!("{id} {key}")),
            versions: page.entries.into_iter().map(Into::into).collect(),
            prefixes: page.prefixes,
        })
    }

    /// A version, and up to 4 MiB of it from `offset` on.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `Forbidden`, or no answer.
    pub async fn read_version(
        &self,
        bucket: &Bucket,
        (key, version): (&str, VersionChoice),
        offset: u64,
    ) -> Result<(ObjectHead, Bytes), AdminError> {
        let request = VersionRequest::Read {
            bucket: bucket.reference(),
            key: key.into(),
            version,
            offset,
        };
        match self.call_versions(request).await? {
            BucketReply::Versions(VersionReply::Data(head, data)) => Ok((*head, data)),
            other => Err(unexpected(other)),
        }
    }

    /// Restores the keys after `after` for a few seconds. Returns those that were not as wanted, and
    /// the `after` of the next call unless this was the last.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `QuotaExceeded`, `Changed`, `Forbidden`, or no answer.
    pub async fn restore_versions(
        &self,
        bucket: &Bucket,
        restore: &VersionRestore,
        after: &str,
    ) -> Result<(Vec<RestoredObject>, Option<String>), AdminError> {
        let request = VersionRequest::Restore {
            bucket: bucket.reference(),
            wanted: restore.wanted()?,
            after: after.into(),
            dry_run: restore.dry_run,
        };
        match self.call_versions(request).await? {
            BucketReply::Versions(VersionReply::Restored { keys, next }) => {
                Ok((keys.into_iter().map(Into::into).collect(), next))
            }
            other => Err(unexpected(other)),
        }
    }

    /// One step of an import.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `QuotaExceeded`, `Changed`, `NeedsUpgrade`, `Forbidden`, or no answer.
    pub async fn import_step(
        &self,
        bucket: &Bucket,
        step: ImportStep,
    ) -> Result<ImportReply, AdminError> {
        let (bucket, step) = (bucket.reference(), Box::new(step));
        match self
            .call_buckets(BucketRequest::Import { bucket, step })
            .await?
        {
            BucketReply::Imported(reply) => Ok(reply),
            other => Err(unexpected(other)),
        }
    }
}
