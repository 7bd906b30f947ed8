//! [`Content`]: an object as a read or a copy sees it, be it plain or a large object of Swift.
//!
//! Invariant: a segment is read only if the caller may read it through S3 itself.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use hedgerow_namespace::sse::CustomerKey;
use hedgerow_namespace::{Bucket, Download};
use hedgerow_protocol::{ObjectError, ObjectHead, ObjectRange};
use hedgerow_swift::{LargeObjects, LargeReader, SegmentGuard};

use crate::access::{Access, Action, Subject};
use crate::body::checksum;
use crate::error::Result;
use crate::gateway::Call;

/// Ends the entity tag of a large object, so that no client takes that for the MD5 of its bytes.
pub(super) const LARGE_SUFFIX: &str = "-N";
/// Dynamic large objects of one listing whose segments are listed at once.
const LISTINGS_AT_ONCE: usize = 8;

enum Source {
    Own(Box<Download>),
    Segments(Box<LargeReader>),
}

/// A range of a version.
pub(super) struct Content {
    /// With the size and the tag of what is read.
    pub(super) head: ObjectHead,
    pub(super) range: Range<u64>,
    source: Source,
}

impl Content {
    /// If the caller may read it.
    pub(super) async fn open(
        access: &Access<'_>,
        subject: Subject<'_>,
        range: ObjectRange,
        key: Option<&CustomerKey>,
    ) -> Result<Self> {
        let download = access.open(subject, range, key).await?;
        let mut head = download.head().clone();
        access.bucket.check_customer_key(&head.attributes, key)?;
        if !LargeObjects::is_manifest(&head.attributes) {
            let (range, source) = (download.range(), Source::Own(download.into()));
            return Ok(Self {
                head,
                range,
                source,
            });
        }
        drop(download);
        let (large, guard) = (&access.call.gateway.large_objects, Guard::of(access));
        let reader = Box::pin(large.open(&access.bucket, &head, range, guard)).await?;
        (head.size, head.etag) = (reader.size(), format!("{}{LARGE_SUFFIX}", reader.tag()));
        head.attributes.notes.remove(checksum::NOTE);
        let (range, source) = (reader.range(), Source::Segments(reader.into()));
        Ok(Self {
            head,
            range,
            source,
        })
    }

    /// The next bytes; `None` at the end.
    pub(super) async fn next(&mut self) -> std::result::Result<Option<Bytes>, ObjectError> {
        match &mut self.source {
            Source::Own(download) => download.next().await,
            Source::Segments(reader) => Box::pin(reader.next()).await,
        }
    }

    pub(super) fn into_stream(self) -> impl Stream<Item = std::result::Result<Bytes, ObjectError>> {
        stream::try_unfold(self, |mut content| async move {
            Ok(content.next().await?.map(|data| (data, content)))
        })
    }
}

/// Gives the head of a large object the size and the tag of its segments.
pub(super) async fn resolve(
    access: &Access<'_>,
    head: &mut ObjectHead,
) -> std::result::Result<(), ObjectError> {
    if LargeObjects::is_manifest(&head.attributes) {
        let (large, guard) = (&access.call.gateway.large_objects, Guard::of(access));
        let (size, tag) = Box::pin(large.describe(&access.bucket, head, guard)).await?;
        (head.size, head.etag) = (size, tag + LARGE_SUFFIX);
        head.attributes.notes.remove(checksum::NOTE);
    }
    Ok(())
}

/// As [`resolve`]. One whose segments cannot be listed stays as it is stored.
pub(super) async fn resolve_all(access: &Access<'_>, heads: &mut [ObjectHead]) {
    let mut resolving = Vec::new();
    for head in heads
        .iter_mut()
        .filter(|head| LargeObjects::is_manifest(&head.attributes))
    {
        resolving.push(resolve(access, head));
    }
    stream::iter(resolving)
        .buffer_unordered(LISTINGS_AT_ONCE)
        .count()
        .await;
}

/// The request, for as long as its response is sent.
struct Guard(Call);

impl Guard {
    fn of(access: &Access<'_>) -> Arc<dyn SegmentGuard> {
        Arc::new(Self(access.call.clone()))
    }

    fn check(
        &self,
        bucket: &Bucket,
        action: Action,
        subject: Subject<'_>,
    ) -> std::result::Result<(), String> {
        let checked = Access::of(&self.0, bucket.clone()).and_then(|it| it.check(action, subject));
        checked.map_err(|error| error.message)
    }
}

impl SegmentGuard for Guard {
    fn check_list(&self, bucket: &Bucket, prefix: &str) -> std::result::Result<(), String> {
        let subject = Subject {
            prefix: Some(prefix),
            ..Subject::default()
        };
        self.check(bucket, Action::ListBucket, subject)
    }

    fn check_read(&self, bucket: &Bucket, head: &ObjectHead) -> std::result::Result<(), String> {
        let subject = Subject {
            key: &head.key,
            ..Subject::default()
        };
        self.check(
            bucket,
            Action::GetObject,
            subject.with_object(&head.attributes),
        )
    }
}
