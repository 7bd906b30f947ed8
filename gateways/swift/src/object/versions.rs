//! Swift's object versioning, on the versions that S3 has too.
//!
//! Invariant: only the account's own users reach a version by its id. An ACL or a temporary URL covers
//! what is current, so neither shows what was overwritten, nor destroys anything.

use hedgerow_iam::Action;
use hedgerow_namespace::Bucket;
use hedgerow_protocol::{ObjectError, ObjectHead, Stamp, VersionChoice, Versioning};
use hyper::StatusCode;

use super::Place;
use crate::auth::{Caller, Level};
use crate::error::{Error, Result};
use crate::names::Tenant;
use crate::request::Request;
use crate::response::{self, Headers as _, Response};
use crate::session::Session;

pub(super) const HEADER: &str = "x-object-version-id";
/// The content type of a delete marker.
pub(crate) const MARKER_TYPE: &str = "application/x-deleted;swift_versions_deleted=1";

pub(crate) fn id(stamp: Stamp, is_null: bool) -> String {
    if is_null {
        "null".into()
    } else {
        stamp.to_string()
    }
}

pub(super) fn id_in(bucket: &Bucket, head: &ObjectHead) -> Option<String> {
    (bucket.config().versioning != Versioning::Off).then(|| id(head.stamp, head.is_null))
}

/// Whether this version outlives an overwrite or a delete of its object.
pub(super) fn is_kept(bucket: &Bucket, head: &ObjectHead) -> bool {
    match bucket.config().versioning {
        Versioning::Off => false,
        Versioning::Suspended => !head.is_null,
        Versioning::Enabled => true,
    }
}

/// Keeps clients from deleting the segments of a version that is kept.
///
/// In OpenStack's Swift a versioned object is a symbolic link, and python-swiftclient relies on
/// that. An upload leaves the old segments if the object has a `Content-Location`. A delete leaves
/// them if the link itself, which `symlink=get` asks for, is no manifest.
pub(super) fn protect_segments(request: &Request, id: &str, response: &mut Response) {
    response.set("content-location", format!("?version-id={id}"));
    if request.parameter("symlink") == Some("get") && request.parameter("version-id").is_none() {
        response.headers_mut().remove("x-static-large-object");
        response.headers_mut().remove("x-object-manifest");
    }
}

pub(crate) fn parse(id: &str) -> Result<VersionChoice> {
    match (id, Stamp::parse(id)) {
        ("null", _) => Ok(VersionChoice::Null),
        (_, Some(stamp)) => Ok(VersionChoice::Exactly(stamp)),
        (_, None) => Err(Error::bad_request("invalid version parameter")),
    }
}

/// The version that `version-id` names, for which the caller needs `level`.
pub(super) fn requested(session: &Session, tenant: &Tenant, level: Level) -> Result<VersionChoice> {
    match (session.request.parameter("version-id"), session.caller()) {
        // As in Swift: its signature does not cover the parameter.
        (None, _) | (_, Caller::TempUrl(_)) => Ok(VersionChoice::Current),
        (Some(id), _) => session.require(tenant, level).and_then(|_| parse(id)),
    }
}

/// The answer to a read that has found no object. It names a delete marker that was asked for.
pub(super) async fn not_found(
    session: &Session,
    place: Place<'_>,
    error: Error,
) -> Result<Response> {
    let version = requested(session, place.tenant, Level::Read)?;
    if version == VersionChoice::Current {
        return Err(error);
    }
    let bucket = place.open(session, Action::GetObject).await?;
    let Err(ObjectError::DeleteMarker { stamp, is_null }) = bucket.head(place.key, version).await
    else {
        return Err(error);
    };
    let mut response = response::with_body(StatusCode::NOT_FOUND, MARKER_TYPE, "");
    response.set(HEADER, id(stamp, is_null));
    Ok(response)
}
