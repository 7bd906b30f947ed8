//! Raw images: reading a snapshot's, and writing a disk's in pieces.
//!
//! Invariant: a download that fails ends with an error before its `Content-Length` is reached, so
//! the connection is cut and no client takes a part for the whole.

use std::ops::Range;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures_util::{TryStreamExt as _, stream};
use hedgerow_admin::{AdminClient, AdminError, Disk, DiskDetails, ErrorCode, Snapshot};
use hedgerow_env::event;
use hedgerow_protocol::{Expectation, TRANSFER_BYTES_MAX};
use serde::Deserialize;
use tokio::sync::{Semaphore, mpsc};
use utoipa::openapi::schema::{KnownFormat, ObjectBuilder, SchemaFormat, Type};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{IntoParams, PartialSchema, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::disks::DiskPath;
use super::extract::{Empty, Path, Query};
use super::snapshots::SnapshotPath;
use crate::Caller;
use crate::problem::Problem;
use crate::server::ConnectionDeadline;

pub(super) const OCTET_STREAM: &str = "application/octet-stream";
/// Downloads that one process serves at once.
const DOWNLOADS_MAX: usize = 32;
/// A download reads pieces of this size, so many at a time.
const PIECE_BYTES: u32 = 1 << 20;
const PIECES_IN_FLIGHT: usize = 2;
/// What it holds: those, one that waits for the channel, one in it, and one that is being sent.
pub(crate) const IMAGE_DOWNLOAD_BYTES: u64 = (PIECES_IN_FLIGHT as u64 + 3) * PIECE_BYTES as u64;
/// Holes are sent in pieces of this size.
const ZERO_BYTES: usize = 1 << 20;

static DOWNLOADS: Semaphore = Semaphore::const_new(DOWNLOADS_MAX);

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(read_image))
        .routes(routes!(write_image))
}

/// The schema of a body of raw bytes.
pub(super) struct RawBytes;

impl ToSchema for RawBytes {}

impl PartialSchema for RawBytes {
    fn schema() -> RefOr<Schema> {
        ObjectBuilder::new()
            .schema_type(Type::String)
            .format(Some(SchemaFormat::KnownFormat(KnownFormat::Binary)))
            .description(Some("Bytes of a disk or an object."))
            .into()
    }
}

/// The bytes that a `Range` header asks for (RFC 9110 14.1.2). `Ok(None)` if its unit is unknown,
/// which means the whole image.
fn requested(range: &str, size_bytes: u64) -> Result<Option<Range<u64>>, String> {
    let (unit, range) = range.split_once('=').unwrap_or_default();
    if !unit.trim().eq_ignore_ascii_case("bytes") {
        return Ok(None);
    }
    let number = |text: &str| {
        let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| text.parse().unwrap_or(u64::MAX))
    };
    let span = match range.trim().split_once('-') {
        Some(("", length)) => number(length).map(|n| size_bytes.saturating_sub(n)..size_bytes),
        Some((first, "")) => number(first).map(|first| first..size_bytes),
        Some((first, last)) => (number(first).zip(number(last)))
            .map(|(first, last)| first..last.saturating_add(1).min(size_bytes)),
        None => None,
    };
    match span {
        Some(span) if !span.is_empty() => Ok(Some(span)),
        _ => Err(format!(
            "Range: ask for one range within the image's {size_bytes} bytes, such as bytes=0-4095"
        )),
    }
}

/// Download a snapshot as a raw image
///
/// Holes are sent as zeros; `changes` lists what is worth reading. If the snapshot cannot be read to
/// the end, the connection is cut before `Content-Length` bytes were sent.
#[utoipa::path(
    get, path = "/disks/{name}/snapshots/{snapshot}/image", tag = "snapshots",
    params(
        SnapshotPath,
        ("Range" = Option<String>, Header, nullable = false, example = "bytes=0-4095",
            description = "One range of bytes; it need not be aligned."),
        ("If-Match" = Option<String>, Header, nullable = false,
            description = "The `ETag` of an earlier answer, to refuse a new snapshot of this name."),
    ),
    responses(
        (status = 200, description = "The image.", body = RawBytes,
            content_type = "application/octet-stream"),
        (status = 206, description = "The range.", body = RawBytes,
            content_type = "application/octet-stream"),
        (status = 412, description = "Another snapshot has this name now (`changed`)."),
        (status = 416, description = "The range is malformed, or beyond the end (`bad_range`)."),
    )
)]
async fn read_image(
    caller: Caller,
    Path(path): Path<SnapshotPath>,
    _: Query<Empty>,
    deadline: Option<Extension<ConnectionDeadline>>,
    (method, headers): (Method, HeaderMap),
) -> Result<Response, Problem> {
    let snapshot = path.find(&caller).await?;
    // The node decides who may read, and must do so while the status can still say it.
    caller.client.read_snapshot(&snapshot, 0, 512).await?;
    let size = snapshot.size_bytes;
    let etag = snapshot.etag.clone();
    let text = |name| {
        headers
            .get(name)
            .map(|value| value.to_str().unwrap_or_default())
    };
    let expected = Expectation {
        if_match: super::conditional::tag_set(&headers, &header::IF_MATCH)?,
        if_none_match: None,
    };
    let checked = expected.check(&snapshot.label(), std::slice::from_ref(&etag));
    checked.map_err(Problem::precondition_failed)?;
    let range =
        text(header::RANGE).filter(|_| text(header::IF_RANGE).is_none_or(|tag| tag == etag));
    let part = match range.map_or(Ok(None), |range| requested(range, size)) {
        Ok(part) => part,
        Err(detail) => {
            let problem = Problem::new(StatusCode::RANGE_NOT_SATISFIABLE, "bad_range", detail);
            let whole = [(header::CONTENT_RANGE, format!("bytes */{size}"))];
            return Ok((whole, problem).into_response());
        }
    };
    let span = part.clone().unwrap_or(0..size);
    // Names have no character that a quoted string would need to escape.
    let file = format!("attachment; filename=\"{}.raw\"", snapshot.label());
    let head = [
        (header::CONTENT_TYPE, OCTET_STREAM.to_owned()),
        (header::CONTENT_LENGTH, (span.end - span.start).to_string()),
        (header::CONTENT_DISPOSITION, file),
        (header::ACCEPT_RANGES, "bytes".to_owned()),
        (header::ETAG, etag),
    ];
    let body = match method {
        Method::HEAD => Body::empty(),
        _ => download(caller, snapshot, span, deadline.map(|deadline| deadline.0))?,
    };
    Ok(match part {
        Some(Range { start, end }) => {
            let range = [(
                header::CONTENT_RANGE,
                format!("bytes {start}-{}/{size}", end - 1),
            )];
            (StatusCode::PARTIAL_CONTENT, head, range, body).into_response()
        }
        None => (head, body).into_response(),
    })
}

/// A body that a task of its own fills for as long as the client reads.
fn download(
    caller: Caller,
    snapshot: Snapshot,
    span: Range<u64>,
    deadline: Option<ConnectionDeadline>,
) -> Result<Body, Problem> {
    let permit = DOWNLOADS.try_acquire().map_err(|_| {
        let detail = format!("this node is serving {DOWNLOADS_MAX} downloads: retry later");
        Problem::new(StatusCode::TOO_MANY_REQUESTS, "too_many_downloads", detail)
    })?;
    let Caller { client, env, .. } = caller;
    let (sender, mut receiver) = mpsc::channel(1);
    let log = env.clone();
    env.spawn("api-download", async move {
        if let Err(error) = send(&client, &snapshot, span, &sender).await {
            let label = snapshot.label();
            event!(log, Warn, "api", "the download of {label} failed: {error}");
            sender.send(Err(error)).await.ok();
        }
        drop(permit);
    });
    Ok(Body::from_stream(stream::poll_fn(move |context| {
        let piece = receiver.poll_recv(context);
        if let Some(deadline) = deadline.as_ref().filter(|_| piece.is_ready()) {
            deadline.extend(env.now());
        }
        piece
    })))
}

/// Sends `span` of the snapshot, until the receiver is dropped.
async fn send(
    client: &AdminClient,
    snapshot: &Snapshot,
    span: Range<u64>,
    sender: &mpsc::Sender<Result<Bytes, AdminError>>,
) -> Result<(), AdminError> {
    let (mut position, end) = (span.start, span.end);
    let mut extents = client.read_data_within(snapshot, span, (PIECE_BYTES, PIECES_IN_FLIGHT));
    let zeros = Bytes::from(vec![0; ZERO_BYTES]);
    loop {
        let extent = extents.try_next().await?;
        let hole_end = extent.as_ref().map_or(end, |extent| extent.offset);
        while position < hole_end {
            let length = usize::try_from(hole_end - position).unwrap_or(usize::MAX);
            let piece = zeros.slice(..length.min(ZERO_BYTES));
            position += piece.len() as u64;
            if sender.send(Ok(piece)).await.is_err() {
                return Ok(());
            }
        }
        let Some(extent) = extent else { return Ok(()) };
        position = extent.end();
        if sender.send(Ok(extent.data)).await.is_err() {
            return Ok(());
        }
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct WriteQuery {
    /// Where the piece goes, in bytes: a multiple of the disk's block size.
    #[param(example = 0)]
    offset: u64,
    /// Write even if a host is connected to the disk. This also saves looking for one.
    #[serde(default)]
    force: bool,
    /// Makes the piece part of an import into the disk with this `id`, whose description must have
    /// started with `INCOMPLETE` since its creation. However long the request is delayed, it writes
    /// nothing after that description has been replaced, and nothing to another disk of this name.
    fill: Option<u64>,
}

/// Write a piece of a raw image to a disk
///
/// The body is 1 or more whole blocks, at most 4 MiB, and must arrive within 60 s. To import an image,
/// create a disk with the description `INCOMPLETE`, send the pieces that are not all zeros with `fill`,
/// a few at a time, and then change the description. After a 503, send the same piece again. Without
/// `fill`, a request that timed out or got a 503 may take effect at any later time.
#[utoipa::path(
    put, path = "/disks/{name}/image", tag = "snapshots", params(DiskPath, WriteQuery),
    request_body(content = RawBytes, content_type = "application/octet-stream"),
    responses(
        (status = 204, description = "The piece is durable."),
        (status = 409, description = "A host uses the disk (`force_required`), or its import has ended (`changed`)."),
        (status = 415, description = "The body is not `application/octet-stream`."),
    )
)]
async fn write_image(
    caller: Caller,
    Path(path): Path<DiskPath>,
    Query(query): Query<WriteQuery>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, Problem> {
    let is_raw = |value: &HeaderValue| {
        value
            .as_bytes()
            .eq_ignore_ascii_case(OCTET_STREAM.as_bytes())
    };
    if !headers.get(header::CONTENT_TYPE).is_none_or(is_raw) {
        let detail = format!("send the raw bytes, with the header `Content-Type: {OCTET_STREAM}`");
        let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        return Err(Problem::new(status, "unsupported_media_type", detail));
    }
    let data = axum::body::to_bytes(body, TRANSFER_BYTES_MAX as usize).await;
    let data = data.map_err(|_| Problem::malformed("the body could not be read"))?;
    let disk = match query.force {
        true => caller.client.find_expected_disk(&path.name).await?,
        false => unused(caller.client.show_expected_disk(&path.name).await?)?,
    };
    match query.fill {
        None => caller.client.write_disk(&disk, query.offset, data).await?,
        Some(id) if id == disk.id => caller.client.fill_disk(&disk, query.offset, data).await?,
        Some(id) => {
            let text = format!("{} is not the disk with the id {id}", disk.name);
            return Err(AdminError::new(ErrorCode::NotFound, text).into());
        }
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Guards against a wrong name. A host may still connect before the write.
fn unused(details: DiskDetails) -> Result<Disk, Problem> {
    match details.clients.iter().flatten().next() {
        Some(host) => Err(Problem::force_required(format!(
            "{} is in use by {}; you can write to it anyway (REST: &force=true)",
            details.disk.name, host.name
        ))),
        None => Ok(details.disk),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_one_span_within_the_image() {
        for (header, span) in [
            ("bytes=0-0", 0..1),
            ("Bytes=10-19", 10..20),
            ("bytes=990-", 990..1000),
            ("bytes=-10", 990..1000),
            ("bytes=-5000", 0..1000),
            ("bytes=5-99999999999999999999999", 5..1000),
        ] {
            assert_eq!(requested(header, 1000), Ok(Some(span)), "{header}");
        }
        for range in ["1000-", "9-3", "-0", "-", "", "+1-2", "0-1,5-6", "a-b"] {
            assert!(
                requested(&format!("bytes={range}"), 1000).is_err(),
                "{range}"
            );
        }
        assert_eq!(requested("blocks=0-1", 1000), Ok(None));
    }
}
