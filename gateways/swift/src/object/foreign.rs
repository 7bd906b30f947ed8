//! [`LargeObjects`]: Swift's large objects for the clients of another protocol.
//!
//! Invariant: Swift's ACLs give such a client nothing. Its [`SegmentGuard`] decides every segment.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_namespace::{Bucket, ObjectStore};
use hedgerow_protocol::{Attributes, ObjectError, ObjectHead, ObjectRange, VersionChoice};
use hyper::StatusCode;

use super::manifest::{self, DYNAMIC_NOTE, STATIC_NOTE, Segments, Summary};
use super::origin::Origin;
use super::reader::{Piece, Reader};
use super::{large, ranges};
use crate::error::{Error, Result};
use crate::names::Names;

/// What one client may do. An error is the reason that it is told.
pub trait SegmentGuard: Send + Sync {
    /// Refuses unless it may list the keys with `prefix`.
    fn check_list(&self, bucket: &Bucket, prefix: &str) -> std::result::Result<(), String>;

    /// Refuses unless it may read this object.
    fn check_read(&self, bucket: &Bucket, head: &ObjectHead) -> std::result::Result<(), String>;
}

/// Finds the segments of manifests, in the containers of their buckets' owners.
pub struct LargeObjects(Arc<Names>);

/// A range of a large object.
pub struct LargeReader {
    size: u64,
    tag: String,
    range: Range<u64>,
    reader: Reader,
}

fn failed(error: Error) -> ObjectError {
    match error {
        Error::Status(StatusCode::FORBIDDEN, text) => ObjectError::Denied(text),
        Error::Status(StatusCode::INTERNAL_SERVER_ERROR, text) => ObjectError::Damaged(text),
        Error::Status(status, text) if status.is_client_error() => {
            ObjectError::Invalid(format!("it is a large object of Swift: {text}"))
        }
        other => ObjectError::Unavailable(other.to_string()),
    }
}

impl LargeObjects {
    /// Those of `store`.
    #[must_use]
    pub fn new(store: ObjectStore) -> Self {
        Self(Arc::new(Names::new(store, BTreeMap::new())))
    }

    /// Whether an object's own bytes only name its segments.
    #[must_use]
    pub fn is_manifest(attributes: &Attributes) -> bool {
        [STATIC_NOTE, DYNAMIC_NOTE]
            .iter()
            .any(|note| attributes.notes.contains_key(*note))
    }

    /// The size of the large object with this manifest, and a tag that changes with its bytes.
    pub async fn describe(
        &self,
        bucket: &Bucket,
        head: &ObjectHead,
        guard: Arc<dyn SegmentGuard>,
    ) -> std::result::Result<(u64, String), ObjectError> {
        if let Some(summary) = Summary::of(head) {
            return Ok((summary.size, summary.etag));
        }
        let header = head.attributes.notes.get(DYNAMIC_NOTE);
        let header = header.map(String::as_str).unwrap_or_default();
        let found = large::list(&self.origin(bucket, guard), header, false).await;
        found.map(|(_, size, tag)| (size, tag)).map_err(failed)
    }

    /// Opens a range of the large object with this manifest, as far as its first segment.
    pub async fn open(
        &self,
        bucket: &Bucket,
        head: &ObjectHead,
        range: ObjectRange,
        guard: Arc<dyn SegmentGuard>,
    ) -> std::result::Result<LargeReader, ObjectError> {
        let origin = self.origin(bucket, guard);
        let (segments, size, tag) = segments(&origin, bucket, head).await.map_err(failed)?;
        let range = ranges::resolve(range, size).unwrap_or_default();
        let mut reader = Reader::new(
            origin,
            vec![Piece::segments(segments.into(), range.clone(), 0)],
        );
        reader.start().await.map_err(failed)?;
        Ok(LargeReader {
            size,
            tag,
            range,
            reader,
        })
    }

    fn origin(&self, bucket: &Bucket, guard: Arc<dyn SegmentGuard>) -> Origin {
        Origin::Foreign(
            Arc::clone(&self.0),
            (
                bucket.entry().disk.record.tenant,
                bucket.store().scope().clone(),
            ),
            guard,
        )
    }
}

/// With their size and their tag.
async fn segments(
    origin: &Origin,
    bucket: &Bucket,
    head: &ObjectHead,
) -> Result<(Segments, u64, String)> {
    if let Some(header) = head.attributes.notes.get(DYNAMIC_NOTE) {
        return large::list(origin, header, true).await;
    }
    let download = bucket
        .get(
            &head.key,
            VersionChoice::Exactly(head.stamp),
            ObjectRange::All,
        )
        .await;
    let download = download.map_err(|error| match Error::from(error) {
        error if error.is_not_found() => Error::unavailable("the object was replaced meanwhile"),
        error => error,
    })?;
    let Summary { size, etag, .. } = Summary::as_segment(head);
    Ok((manifest::load(download, bucket.store()).await?, size, etag))
}

impl LargeReader {
    /// The size of the whole object.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.size
    }

    /// As [`LargeObjects::describe`] gives it.
    #[must_use]
    pub fn tag(&self) -> &str {
        &self.tag
    }

    /// Which of its bytes come; empty if it has none of those that were asked for.
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        self.range.clone()
    }

    /// The next bytes; `None` at the end.
    pub async fn next(&mut self) -> std::result::Result<Option<Bytes>, ObjectError> {
        self.reader.next().await.map_err(failed)
    }
}
