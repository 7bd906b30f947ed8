//! A bucket's objects, under the caller's role and with an entry in the audit log.
//!
//! Does not: carry large bodies. A front end in a node's process streams them through the node's
//! object store, once a request here has authorised that.

use bytes::Bytes;
use hedgerow_protocol::{
    BucketEntry, BucketRef, BucketReply, BucketRequest, ListRange, ObjectHead, PutObject,
};
use serde::Serialize;
use utoipa::ToSchema;

use super::unexpected;
use crate::{AdminClient, AdminError, Bucket};

/// The entries of a page, unless the caller asks for another number.
pub(super) const PAGE_OBJECTS_DEFAULT: u32 = 100;

/// The current version of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct ObjectSummary {
    /// Its key.
    pub key: String,
    /// Its size.
    pub size_bytes: u64,
    /// Its entity tag, without quotes.
    pub etag: String,
    /// When it was written (RFC 3339).
    pub modified_at: String,
    /// The media type that it was stored with.
    pub content_type: Option<String>,
}

impl From<ObjectHead> for ObjectSummary {
    fn from(mut head: ObjectHead) -> Self {
        Self {
            content_type: head.attributes.headers.remove("content-type"),
            key: head.key,
            size_bytes: head.size,
            etag: head.etag,
            modified_at: head.modified.to_string(),
        }
    }
}

/// Which objects a page shows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectFilter {
    /// Only keys that begin with this.
    pub prefix: String,
    /// Unless empty, keys with this after the prefix are listed as their common prefix.
    pub delimiter: String,
    /// Only what follows this: the `next` of the page before.
    pub after: Option<String>,
    /// How many objects and prefixes together, 1 to 1,000; 100 by default.
    pub limit: Option<u32>,
}

/// One page of a bucket's objects, in the order of their keys' bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct ObjectList {
    /// The objects.
    pub objects: Vec<ObjectSummary>,
    /// The common prefixes, each with the delimiter at its end.
    pub prefixes: Vec<String>,
    /// The `after` of the next page; `null` on the last.
    pub next: Option<String>,
}

impl AdminClient {
    /// One page of the objects of the bucket `name`.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `Forbidden`, or no answer.
    pub async fn page_objects(
        &self,
        name: &str,
        filter: ObjectFilter,
    ) -> Result<ObjectList, AdminError> {
        let range = ListRange {
            prefix: filter.prefix,
            delimiter: filter.delimiter,
            after: filter.after.unwrap_or_default(),
            after_version: None,
            limit: filter.limit.unwrap_or(PAGE_OBJECTS_DEFAULT),
        };
        let name = name.to_owned();
        match (self.call_buckets(BucketRequest::ListObjects { name, range })).await? {
            BucketReply::Objects(page) => {
                let last_key = page.entries.last().map(|head| &head.key);
                let last = last_key.max(page.prefixes.last());
                Ok(ObjectList {
                    next: last.filter(|_| page.is_truncated).cloned(),
                    objects: page.entries.into_iter().map(Into::into).collect(),
                    prefixes: page.prefixes,
                })
            }
            other => Err(unexpected(other)),
        }
    }

    /// The bucket `name`, if the caller may read `key` from it. The audit log records that.
    ///
    /// # Errors
    /// `NotFound`, `Forbidden`, or no answer.
    pub async fn authorize_download(
        &self,
        name: &str,
        key: &str,
    ) -> Result<BucketEntry, AdminError> {
        let (name, key) = (name.to_owned(), key.to_owned());
        (self.one_bucket(BucketRequest::ReadObject { name, key })).await
    }

    /// The bucket `name`, if the caller may write to it.
    ///
    /// # Errors
    /// `NotFound`, `Forbidden`, or no answer.
    pub async fn authorize_upload(&self, name: &str) -> Result<BucketEntry, AdminError> {
        (self.one_bucket(BucketRequest::BeginUpload { name: name.into() })).await
    }

    /// Makes a staged body, or else `data`, the newest version of its key. Unlike other requests it
    /// is not idempotent, so use a client of one node.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `QuotaExceeded`, `Protected`, `Forbidden`, or no answer.
    pub async fn publish_object(
        &self,
        bucket: &BucketEntry,
        object: PutObject,
        data: Bytes,
    ) -> Result<ObjectSummary, AdminError> {
        let request = BucketRequest::PutObject {
            bucket: BucketRef {
                name: bucket.disk.record.name.clone(),
                disk: bucket.disk.record.disk,
            },
            object: Box::new(object),
            data,
        };
        match self.call_buckets(request).await? {
            BucketReply::Object(head) => Ok((*head).into()),
            other => Err(unexpected(other)),
        }
    }

    /// Deletes an object; with versioning, its versions stay behind a delete marker. As with
    /// [`AdminClient::publish_object`], use a client of one node.
    ///
    /// # Errors
    /// `NotFound`, `Protected`, `Forbidden`, or no answer.
    pub async fn delete_object(&self, bucket: &Bucket, key: &str) -> Result<(), AdminError> {
        let (bucket, key) = (bucket.reference(), key.to_owned());
        (self
            .call_buckets(BucketRequest::DeleteObject { bucket, key })
            .await)
            .map(drop)
    }
}
