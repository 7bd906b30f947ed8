//! Requests on an object.

mod attributes;
mod conditions;
mod copy;
mod delete;
pub(crate) mod foreign;
mod large;
pub(crate) mod manifest;
mod origin;
mod ranges;
mod read;
mod reader;
mod source;
pub(crate) mod versions;
mod write;

use futures_util::StreamExt as _;
use hedgerow_http::Body;
use hedgerow_iam::Action;
use hedgerow_namespace::Bucket;
use hedgerow_protocol::VersionChoice;

pub(crate) use self::attributes::content_type;
pub(crate) use self::delete::remove;
use crate::error::{Error, Result};
use crate::limits::Intent;
use crate::names::Tenant;
use crate::response::Response;
use crate::session::{Access, Session};

/// Requests to holders that one client's request has under way.
const REQUESTS_AT_ONCE: usize = 16;
/// Their memory.
pub(crate) const REQUESTS_BYTES: u64 = REQUESTS_AT_ONCE as u64 * hedgerow_namespace::CALL_BYTES;

/// An object's name.
#[derive(Clone, Copy)]
struct Place<'a> {
    tenant: &'a Tenant,
    container: &'a str,
    key: &'a str,
}

impl Place<'_> {
    /// Its bucket, if the caller may get, put or delete it, or the version that the request names.
    async fn open(self, session: &Session, action: Action) -> Result<Bucket> {
        let access = if action.is_read() {
            Access::Read
        } else {
            Access::Write
        };
        let action = match session.request.parameter("version-id") {
            Some(_) => action.for_version(VersionChoice::Null),
            None => action,
        };
        let intent = Intent::Do(action, self.key);
        session
            .open(self.tenant, self.container, access, intent)
            .await
    }
}

pub(crate) async fn serve(
    session: &Session,
    tenant: &Tenant,
    container: &str,
    key: &str,
    body: Body,
) -> Result<Response> {
    let request = &session.request;
    let place = Place {
        tenant,
        container,
        key,
    };
    let copies = request.header("x-copy-from").is_some();
    if matches!(request.method.as_str(), "PUT" | "POST")
        && !copies
        && request.parameter("version-id").is_some()
    {
        return Err(Error::bad_request(
            "a version cannot be changed: copy it to make it the current one",
        ));
    }
    match request.method.as_str() {
        "COPY" => copy::copy(session, place).await,
        "PUT" if copies => copy::copy(session, place).await,
        "PUT" => write::put(session, place, body).await,
        "POST" => write::post(session, place).await,
        "DELETE" if request.is_manifest("delete") => delete::with_segments(session, place).await,
        "DELETE" => delete::delete(session, place).await,
        _ => read::get(session, place).await,
    }
}

/// Runs `job` for each index below `count`, a few at a time. The results keep their order.
pub(crate) async fn concurrently<F: Future>(
    count: usize,
    job: impl FnMut(usize) -> F,
) -> Vec<F::Output> {
    let results = futures_util::stream::iter((0..count).map(job)).buffered(REQUESTS_AT_ONCE);
    results.collect().await
}
