//! DeleteObject and DeleteObjects.

use std::task::Poll;

use futures_util::{StreamExt as _, stream};
use hedgerow_protocol::{DeleteObject, ObjectError, Precondition, VersionChoice};
use s3s::dto::{Delete, ObjectIdentifier};

use super::{conditions, lock};
use crate::access::{Access, Action, Subject};
use crate::body::{LIST_BYTES_MAX, Payload};
use crate::error::Result;
use crate::response::{self, Response, SetHeader as _};
use crate::xml::{self, Xml};
use crate::{request, text};

/// As in S3.
const KEYS_MAX: usize = 1000;
/// Deletions of one request in progress: enough for the holder to batch their transactions.
const DELETIONS_AT_ONCE: usize = 32;
/// Their memory, here and at the holder.
pub(crate) const DELETIONS_BYTES: u64 = DELETIONS_AT_ONCE as u64 * hedgerow_namespace::CALL_BYTES;

/// Returns the id of the delete marker that was made or removed.
async fn delete(
    access: &Access<'_>,
    (key, version): (&str, VersionChoice),
    precondition: Precondition,
) -> Result<Option<String>> {
    let tags = precondition.etag_in.clone().unwrap_or_default();
    let subject = Subject {
        key,
        version,
        if_match: tags.first().map(String::as_str),
        ..Subject::default()
    };
    access.check(Action::DeleteObject, subject)?;
    // The answer tells whether it has that tag, as a read would.
    if tags.iter().any(|tag| tag != "*") && access.check(Action::GetObject, subject).is_err() {
        access.head(Action::GetObject, subject).await?;
    }
    let is_conditional =
        precondition != Precondition::default() && version == VersionChoice::Current;
    let request = DeleteObject {
        key: key.into(),
        version,
        precondition: conditions::for_holder(access, (key, version), precondition).await?,
        bypass_retention: lock::is_bypassing(access, subject)?,
    };
    match access.bucket.delete(request).await {
        Ok(done) if is_conditional && !done.found => match access.bucket.head(key, version).await {
            // Only `If-Match` demands an object.
            Err(ObjectError::NoSuchKey) if tags.is_empty() => Ok(None),
            Ok(_) | Err(ObjectError::DeleteMarker { .. }) => {
                Err(ObjectError::PreconditionFailed.into())
            }
            Err(error) => Err(error.into()),
        },
        Ok(done) => Ok(done
            .marker
            .map(|marker| marker.stamp.version_id(marker.is_null))),
        Err(ObjectError::NoSuchKey | ObjectError::NoSuchVersion) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn one(access: &Access<'_>) -> Result<Response> {
    let request = access.request;
    let modified = request
        .header("x-amz-if-match-last-modified-time")
        .map(|date| {
            text::parse_http_date(date)
                .ok_or_else(|| error!(InvalidArgument, "{date:?} is no date"))
        });
    let precondition = Precondition {
        etag_in: request.header("if-match").map(text::etags),
        size: request.parsed_header("x-amz-if-match-size")?,
        modified: modified.transpose()?,
        ..Precondition::default()
    };
    let marker = delete(access, (&request.key, request.version()?), precondition).await?;
    let mut response = response::no_content();
    response
        .set_optional("x-amz-delete-marker", marker.is_some().then_some(true))
        .set_optional(
            "x-amz-version-id",
            marker.as_deref().or(request.parameter("versionId")),
        );
    Ok(response)
}

async fn listed(access: &Access<'_>, object: &ObjectIdentifier) -> Result<Option<String>> {
    request::check_key(&object.key)?;
    if object.key.is_empty() {
        refuse!(UserKeyMustBeSpecified, "the key is empty");
    }
    let size = object.size.map(u64::try_from).transpose();
    let precondition = Precondition {
        etag_in: object.e_tag.as_ref().map(|tag| vec![tag.value().into()]),
        size: size.map_err(|_| error!(InvalidArgument, "Size cannot be negative"))?,
        modified: object
            .last_modified_time
            .as_ref()
            .map(text::wall_time)
            .transpose()?,
        ..Precondition::default()
    };
    let version = text::parse_version(object.version_id.as_deref().filter(|id| !id.is_empty()))?;
    delete(access, (&object.key, version), precondition).await
}

async fn after_other_tasks<T>(value: T) -> T {
    let mut has_yielded = false;
    let yielding = std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    });
    yielding.await;
    value
}

pub(super) async fn many(access: &Access<'_>, body: Payload) -> Result<Response> {
    let list = xml::parse_list::<Delete>(&body.read(LIST_BYTES_MAX).await?, "Object", KEYS_MAX)?;
    let Some(list) = list else {
        refuse!(MalformedXML, "a request deletes at most {KEYS_MAX} keys");
    };
    let deletions = (0..list.objects.len()).map(|index| listed(access, &list.objects[index]));
    let deletions = stream::iter(deletions).buffered(DELETIONS_AT_ONCE);
    // A key that is refused never waits for anything, and a policy can take long to refuse it.
    let outcomes: Vec<_> = deletions.then(after_other_tasks).collect().await;
    let mut xml = Xml::new("DeleteResult");
    for (object, outcome) in list.objects.iter().zip(outcomes) {
        let name = |xml: &mut Xml| {
            xml.text("Key", &object.key)
                .optional("VersionId", object.version_id.as_ref());
        };
        match outcome {
            Err(error) if error.is_unknown => return Err(error),
            Err(error) => xml.element("Error", |xml| {
                name(xml);
                xml.text("Code", error.code.as_str())
                    .text("Message", &error.message);
            }),
            Ok(_) if list.quiet == Some(true) => continue,
            Ok(marker) => xml.element("Deleted", |xml| {
                name(xml);
                xml.optional("DeleteMarker", marker.is_some().then_some(true))
                    .optional("DeleteMarkerVersionId", marker);
            }),
        };
    }
    Ok(response::xml(xml))
}
