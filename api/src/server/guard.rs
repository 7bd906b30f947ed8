//! Checks that every request passes, and the headers that every response gets.
//!
//! Invariant: a page of another origin can neither change anything nor read a response. Tokens are
//! never sent by the browser itself, no CORS header is set, and such a change is refused outright.

use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use hedgerow_env::Env;
use hedgerow_protocol::TRANSFER_BYTES_MAX;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use tokio::sync::Semaphore;

use crate::problem::Problem;

/// A request's body. The largest sound one, a disk with full access lists, is a fraction of this.
pub(super) const BODY_BYTES_MAX: usize = 64 << 10;
/// For the whole body to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a piece of an image: 4 MiB at 70 kB/s.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Pieces of images that one process holds at once. Further ones wait for their turn.
const UPLOADS_MAX: usize = 32;

static UPLOADS: Semaphore = Semaphore::const_new(UPLOADS_MAX);

/// A content security policy that lets `$ancestors` frame a page.
macro_rules! content_policy {
    ($ancestors:literal) => {
        concat!(
            "default-src 'self'; img-src 'self' data:; base-uri 'none'; form-action 'self'; \
             frame-ancestors ",
            $ancestors
        )
    };
}

/// For the vSphere plug-in's page: vCenter proxies it, so it has the origin of its frame.
pub(super) const FRAMED_POLICY: &str = content_policy!("'self'");

const RESPONSE_HEADERS: [(&str, &str); 6] = [
    ("cache-control", "no-store"),
    ("content-security-policy", content_policy!("'none'")),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
];

/// Middleware for every request.
pub(super) async fn guard(request: Request, next: Next) -> Response {
    let bytes_max = match is_streamed(&request) {
        true => hedgerow_protocol::BODY_BYTES_MAX,
        false => body_limits(&request).0 as u64,
    };
    let mut response = if !request.method().is_safe() && is_cross_origin(request.headers()) {
        let detail = "a page of another origin may not change anything";
        Problem::new(StatusCode::FORBIDDEN, "cross_origin", detail).into_response()
    } else if request.body().size_hint().lower() > bytes_max {
        too_large(bytes_max).into_response()
    } else {
        next.run(request).await
    };
    for (name, value) in RESPONSE_HEADERS {
        let entry = response.headers_mut().entry(name);
        entry.or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Browsers send `Sec-Fetch-Site` to secure origins, and `Origin` with every change. A request
/// with neither is not from a web page.
fn is_cross_origin(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }
    let Some(origin) = headers.get(header::ORIGIN) else {
        return false;
    };
    let origin = origin
        .to_str()
        .ok()
        .and_then(|origin| origin.split_once("://"));
    match (origin, headers.get(header::HOST)) {
        (Some((_, origin)), Some(host)) => !origin.as_bytes().eq_ignore_ascii_case(host.as_bytes()),
        _ => true,
    }
}

/// Whether it is `PUT /api/v1/disks/{name}/image`.
fn is_upload(request: &Request) -> bool {
    let rest = request.uri().path().strip_prefix("/api/v1/disks/");
    let resource = rest.and_then(|rest| rest.split_once('/'));
    request.method() == Method::PUT && matches!(resource, Some((_, "image")))
}

/// Whether it is `PUT /api/v1/buckets/{name}/object`, whose handler reads and limits the body.
fn is_streamed(request: &Request) -> bool {
    let rest = request.uri().path().strip_prefix("/api/v1/buckets/");
    let resource = rest.and_then(|rest| rest.split_once('/'));
    request.method() == Method::PUT && matches!(resource, Some((_, "object")))
}

/// The most bytes of the request's body, and the time for them to arrive.
fn body_limits(request: &Request) -> (usize, Duration) {
    match is_upload(request) {
        true => (TRANSFER_BYTES_MAX as usize, UPLOAD_TIMEOUT),
        false => (BODY_BYTES_MAX, BODY_TIMEOUT),
    }
}

fn too_large(bytes_max: impl std::fmt::Display) -> Problem {
    let detail = format!("the request's body is larger than {bytes_max} bytes");
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", detail)
}

/// Middleware that reads the whole body, within the limits on its size and time.
pub(super) async fn read_body(
    State(env): State<Env>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    if is_streamed(&request) {
        return Ok(next.run(request).await);
    }
    let (bytes_max, timeout) = body_limits(&request);
    let _turn = match is_upload(&request) {
        true => Some(env.timeout(timeout, UPLOADS.acquire()).await.map_err(|_| {
            let detail = format!("this node is receiving {UPLOADS_MAX} uploads: retry later");
            Problem::new(StatusCode::TOO_MANY_REQUESTS, "too_many_uploads", detail)
        })?),
        false => None,
    };
    let (head, body) = request.into_parts();
    let body = Limited::new(body, bytes_max).collect();
    let body = match env.timeout(timeout, body).await {
        Ok(Ok(body)) => body.to_bytes(),
        Ok(Err(error)) if error.is::<LengthLimitError>() => return Err(too_large(bytes_max)),
        Ok(Err(error)) => {
            let detail = format!("the request's body cannot be read: {error}");
            return Err(Problem::new(StatusCode::BAD_REQUEST, "invalid", detail));
        }
        Err(_) => {
            let seconds = timeout.as_secs();
            let detail = format!("the request's body did not arrive within {seconds} s");
            return Err(Problem::new(StatusCode::REQUEST_TIMEOUT, "timeout", detail));
        }
    };
    Ok(next.run(Request::from_parts(head, Body::from(body))).await)
}
