//! A bucket's objects: listing, streaming download and upload, and deletion.
//!
//! Invariants: the node authorises a transfer before any of its bytes move; an object is sent only
//! as an attachment of a type that no browser renders; a failed download is cut before its
//! `Content-Length`, and a failed upload stores nothing.
//! Does not: know ranges or multipart uploads. S3 and Swift do.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use futures_util::StreamExt as _;
use hedgerow_admin::{ObjectFilter, ObjectSummary};
use hedgerow_env::{Env, event};
use hedgerow_namespace::sse::SseRequest;
use hedgerow_namespace::{Bucket, Staged, Staging};
use hedgerow_protocol::{
    Amounts, Attributes, BucketEntry, Figure, OBJECT_KEY_BYTES_MAX, ObjectRange, Precondition,
    PutObject, VersionChoice,
};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, SemaphorePermit};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::buckets::BucketPath;
use super::extract::{Path, Query};
use super::images::{OCTET_STREAM, RawBytes};
use super::page::{self, Paging};
use super::reply::percent_encoded;
use crate::Caller;
use crate::problem::Problem;
use crate::server::ConnectionDeadline;

/// Uploads and downloads that one process serves at once.
const TRANSFERS_MAX: usize = 64;
/// An upload must deliver [`PROGRESS_BYTES`] within each such time: about 1 KiB/s.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// See [`PROGRESS_TIMEOUT`].
const PROGRESS_BYTES: u64 = 64 << 10;

static TRANSFERS: Semaphore = Semaphore::const_new(TRANSFERS_MAX);

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_objects))
        .routes(routes!(read_object, write_object, delete_object))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct ListQuery {
    #[param(ignore)]
    limit: Option<u32>,
    #[param(ignore)]
    cursor: Option<String>,
    /// Only keys that begin with this.
    #[param(max_length = 1024)]
    prefix: Option<String>,
    /// List the keys that have this after the prefix as their common prefix; `/` gives folders.
    #[param(max_length = 1024)]
    delimiter: Option<String>,
}

impl ListQuery {
    pub(super) fn filter(self) -> Result<ObjectFilter, Problem> {
        let (limit, cursor) = (self.limit, self.cursor);
        let paging = Paging { limit, cursor };
        Ok(ObjectFilter {
            prefix: self.prefix.unwrap_or_default(),
            delimiter: self.delimiter.unwrap_or_default(),
            after: paging.after()?,
            limit: Some(paging.limit()?),
        })
    }
}

/// One page of objects and common prefixes. `limit` counts both.
#[derive(Serialize, ToSchema)]
struct ObjectList {
    /// The objects.
    items: Vec<ObjectSummary>,
    /// The common prefixes, each with the delimiter at its end.
    prefixes: Vec<String>,
    /// The `cursor` of the next page; `null` on the last.
    #[schema(required)]
    next_cursor: Option<String>,
}

/// List a bucket's objects
///
/// In the order of their keys' bytes. A viewer may not.
#[utoipa::path(
    get, path = "/buckets/{name}/objects", tag = "buckets", params(BucketPath, Paging, ListQuery),
    responses((status = 200, description = "A page of objects.", body = ObjectList))
)]
async fn list_objects(
    caller: Caller,
    Path(path): Path<BucketPath>,
    Query(query): Query<ListQuery>,
) -> Result<Json<ObjectList>, Problem> {
    let page = (caller.client.page_objects(&path.name, query.filter()?)).await?;
    Ok(Json(ObjectList {
        items: page.objects,
        prefixes: page.prefixes,
        next_cursor: page.next.as_deref().map(page::cursor),
    }))
}

/// A key goes in the query, since clients remove `..` and `//` from a path.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct ObjectKey {
    /// The object's key: 1 to 1,024 bytes of UTF-8, percent-encoded. A `+` stands for a space.
    #[param(min_length = 1, max_length = 1024, example = "2026/beach.jpg")]
    pub(super) key: String,
}

impl<S: Sync> FromRequestParts<S> for ObjectKey {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let Query(Self { key }) = Query::from_request_parts(parts, state).await?;
        // The decoder replaces what is not UTF-8, which would name another object.
        let query = parts.uri.query().unwrap_or_default().to_ascii_uppercase();
        let meant = query.matches("%EF%BF%BD").count() + query.matches('\u{fffd}').count();
        let is_intact = key.matches('\u{fffd}').count() == meant;
        if !is_intact || !(1..=OBJECT_KEY_BYTES_MAX).contains(&key.len()) {
            let detail = format!("key: use 1 to {OBJECT_KEY_BYTES_MAX} bytes of UTF-8");
            return Err(Problem::invalid(detail));
        }
        Ok(Self { key })
    }
}

/// The bucket of a transfer that the node has authorised, and the transfer's place among the others.
async fn begin(
    caller: &Caller,
    entry: BucketEntry,
) -> Result<(Bucket, SemaphorePermit<'static>), Problem> {
    let permit = TRANSFERS.try_acquire().map_err(|_| {
        let detail = format!("this node is transferring {TRANSFERS_MAX} objects: retry later");
        Problem::new(StatusCode::TOO_MANY_REQUESTS, "too_many_transfers", detail)
    })?;
    let store = caller.objects.as_ref().ok_or_else(|| {
        let detail = "this server does not transfer objects";
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail)
    })?;
    let store = match caller.identity.tenant {
        Some(_) => store.for_clients(),
        None => store.clone(),
    };
    Ok((store.describe(Arc::new(entry)).await?, permit))
}

/// A `Content-Disposition` that saves the object under the last part of its key (RFC 6266).
fn attachment(key: &str) -> String {
    let name = key
        .rsplit('/')
        .find(|part| !matches!(*part, "" | "." | ".."));
    let name = percent_encoded(name.unwrap_or("object"));
    format!("attachment; filename*=UTF-8''{name}")
}

/// Download an object
///
/// It is sent as `application/octet-stream`, whatever type it was stored with. If it cannot be read
/// to the end, the connection is cut before `Content-Length` bytes were sent.
#[utoipa::path(
    get, path = "/buckets/{name}/object", tag = "buckets", params(BucketPath, ObjectKey),
    responses(
        (status = 200, description = "Its current version.", body = RawBytes,
            content_type = "application/octet-stream"),
    )
)]
async fn read_object(
    caller: Caller,
    Path(path): Path<BucketPath>,
    ObjectKey { key }: ObjectKey,
    deadline: Option<Extension<ConnectionDeadline>>,
    method: Method,
) -> Result<Response, Problem> {
    let object = (path.name, key, VersionChoice::Current);
    download(caller, object, deadline, method).await
}

pub(super) async fn download(
    caller: Caller,
    (name, key, version): (String, String, VersionChoice),
    deadline: Option<Extension<ConnectionDeadline>>,
    method: Method,
) -> Result<Response, Problem> {
    let audited = match version {
        VersionChoice::Current => key.clone(),
        VersionChoice::Null => format!("{key}?versionId=null"),
        VersionChoice::Exactly(stamp) => format!("{key}?versionId={stamp}"),
    };
    let entry = caller.client.authorize_download(&name, &audited).await?;
    let (bucket, permit) = begin(&caller, entry).await?;
    let download = bucket.get(&key, version, ObjectRange::All).await?;
    let head = [
        (header::CONTENT_TYPE, OCTET_STREAM.to_owned()),
        (header::CONTENT_LENGTH, download.head().size.to_string()),
        (header::CONTENT_DISPOSITION, attachment(&key)),
        (header::CONTENT_SECURITY_POLICY, "sandbox".to_owned()),
    ];
    if method == Method::HEAD {
        return Ok((head, Body::empty()).into_response());
    }
    let (env, is_tenant) = (caller.env, caller.identity.tenant.is_some());
    let (service, owner) = (
        Arc::clone(bucket.store().service()),
        bucket.entry().disk.record.tenant,
    );
    let pieces = download.into_stream().inspect(move |piece| {
        let _held_until_the_body_is_dropped = &permit;
        if let Some(deadline) = &deadline {
            deadline.extend(env.now());
        }
        if let Some(piece) = piece.as_ref().ok().filter(|_| is_tenant) {
            let mut amounts = Amounts::default();
            amounts[Figure::Read] = piece.len() as u64;
            service.count_usage(owner, amounts);
        }
        if let Err(error) = piece {
            event!(
                env,
                Warn,
                "api",
                { bucket = name },
                "a download failed: {error}"
            );
        }
    });
    Ok((head, Body::from_stream(pieces)).into_response())
}

/// Upload an object
///
/// The body has at most 5 GiB, and must not stall. Its `Content-Type` is stored with the object.
#[utoipa::path(
    put, path = "/buckets/{name}/object", tag = "buckets",
    params(
        BucketPath, ObjectKey,
        ("If-None-Match" = Option<String>, Header, nullable = false, pattern = r"^\*$",
            description = "`*` refuses to replace an object."),
    ),
    request_body(content = RawBytes, content_type = "application/octet-stream"),
    responses(
        (status = 200, description = "The object is durable.", body = ObjectSummary),
        (status = 409, description = "`quota_exceeded`, `protected`, or with `If-None-Match` the key \
            has an object (`changed`)."),
    )
)]
async fn write_object(
    caller: Caller,
    Path(path): Path<BucketPath>,
    ObjectKey { key }: ObjectKey,
    deadline: Option<Extension<ConnectionDeadline>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<ObjectSummary>, Problem> {
    let (mut attributes, precondition) = (attributes(&headers)?, precondition(&headers)?);
    let entry = caller.client.authorize_upload(&path.name).await?;
    let (bucket, _permit) = begin(&caller, entry).await?;
    let lock = bucket.config().documents.get("s3.lock");
    if lock.is_some_and(|lock| lock.contains("<DefaultRetention>")) {
        // Only the S3 gateway applies it, and an object without it could be deleted for good.
        let detail = "the bucket has a default retention, so it is written through S3 only";
        return Err(Problem::new(StatusCode::CONFLICT, "protected", detail));
    }
    let size = body.size_hint().exact();
    let staging = bucket
        .stage_object(&key, size, SseRequest::BucketDefault)
        .await?;
    let deadline = deadline.map(|deadline| deadline.0);
    let staged = receive(&caller.env, body, staging, deadline).await?;
    staged.describe(&mut attributes);
    let (content, data) = staged.into_content();
    let object = PutObject {
        key,
        content,
        attributes,
        precondition,
    };
    let publishing = caller.client.publish_object(bucket.entry(), object, data);
    Ok(Json(publishing.await?))
}

fn attributes(headers: &HeaderMap) -> Result<Attributes, Problem> {
    let mut attributes = Attributes::default();
    if let Some(value) = headers.get(header::CONTENT_TYPE) {
        let text = value.to_str();
        let text = text.map_err(|_| Problem::malformed("Content-Type: use ASCII characters"))?;
        (attributes.headers).insert("content-type".into(), text.into());
    }
    Ok(attributes)
}

/// A condition that is not understood must not be ignored.
fn precondition(headers: &HeaderMap) -> Result<Precondition, Problem> {
    let given = headers.get(header::IF_NONE_MATCH);
    if given.is_some_and(|value| value != "*") || headers.contains_key(header::IF_MATCH) {
        let detail = "the only condition of an upload is `If-None-Match: *`";
        return Err(Problem::malformed(detail));
    }
    Ok(Precondition {
        absent: given.is_some(),
        ..Precondition::default()
    })
}

async fn receive(
    env: &Env,
    body: Body,
    mut staging: Staging,
    connection: Option<ConnectionDeadline>,
) -> Result<Staged, Problem> {
    let mut pieces = body.into_data_stream();
    let (mut due_bytes, mut due) = (0, env.now());
    loop {
        if staging.size() >= due_bytes {
            (due_bytes, due) = (
                staging.size() + PROGRESS_BYTES,
                env.now() + PROGRESS_TIMEOUT,
            );
            connection
                .iter()
                .for_each(|deadline| deadline.extend(env.now()));
        }
        match env.deadline(due, pieces.next()).await {
            Ok(Some(Ok(piece))) => staging.write(&piece).await?,
            Ok(None) => return Ok(staging.finish().await?),
            Ok(Some(Err(error))) => {
                return Err(Problem::malformed(format!(
                    "the body could not be read: {error}"
                )));
            }
            Err(_) => {
                let seconds = PROGRESS_TIMEOUT.as_secs();
                let detail = format!("less than {PROGRESS_BYTES} bytes arrived in {seconds} s");
                return Err(Problem::new(StatusCode::REQUEST_TIMEOUT, "timeout", detail));
            }
        }
    }
}

/// Delete an object
///
/// In a bucket with versioning, its versions stay behind a delete marker.
#[utoipa::path(
    delete, path = "/buckets/{name}/object", tag = "buckets", params(BucketPath, ObjectKey),
    responses((status = 204, description = "It is deleted."))
)]
async fn delete_object(
    caller: Caller,
    Path(path): Path<BucketPath>,
    ObjectKey { key }: ObjectKey,
) -> Result<StatusCode, Problem> {
    let bucket = caller.client.find_bucket(&path.name).await?;
    caller.client.delete_object(&bucket, &key).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_reaches_the_header_only_as_an_encoded_file_name() {
        for (key, name) in [
            ("a/b c.txt", "b%20c.txt"),
            ("x/\"ä\r\n;", "%22%C3%A4%0D%0A%3B"),
            ("folder/../", "folder"),
            ("/", "object"),
        ] {
            assert_eq!(
                attachment(key),
                format!("attachment; filename*=UTF-8''{name}")
            );
        }
    }
}
