//! An object's headers, metadata and expiry: from a request, and into a response.

use hedgerow_env::WallTime;
use hedgerow_protocol::{Attributes, ObjectHead};

use super::manifest::{self, DYNAMIC_NOTE, STATIC_NOTE};
use crate::error::{Error, Result};
use crate::request::Request;
use crate::response::{Headers as _, Response};
use crate::{metadata, text};

const CONTENT_TYPE: &str = "content-type";
const UNKNOWN_TYPE: &str = "application/octet-stream";
/// Every entry of a listing has it.
const CONTENT_TYPE_BYTES_MAX: usize = 1024;

/// Stored and returned beside the content type.
const STORED_HEADERS: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "expires",
    "x-robots-tag",
];

/// For clients that send no type, by the extension of the name.
const MEDIA_TYPES: &[(&str, &str)] = &[
    ("css", "text/css"),
    ("csv", "text/csv"),
    ("gif", "image/gif"),
    ("gz", "application/gzip"),
    ("htm", "text/html"),
    ("html", "text/html"),
    ("jpeg", "image/jpeg"),
    ("jpg", "image/jpeg"),
    ("js", "text/javascript"),
    ("json", "application/json"),
    ("mp3", "audio/mpeg"),
    ("mp4", "video/mp4"),
    ("pdf", "application/pdf"),
    ("png", "image/png"),
    ("svg", "image/svg+xml"),
    ("tar", "application/x-tar"),
    ("txt", "text/plain"),
    ("wasm", "application/wasm"),
    ("wav", "audio/x-wav"),
    ("webp", "image/webp"),
    ("xml", "application/xml"),
    ("zip", "application/zip"),
];

pub(crate) fn content_type(head: &ObjectHead) -> &str {
    let stored = head.attributes.headers.get(CONTENT_TYPE);
    stored.map_or(UNKNOWN_TYPE, String::as_str)
}

/// Removes what a POST replaces. The content type and what only S3 knows of stay.
pub(super) fn clear(attributes: &mut Attributes) {
    (attributes.headers).retain(|name, _| !STORED_HEADERS.contains(&name.as_str()));
    attributes.metadata.clear();
    attributes.notes.remove(DYNAMIC_NOTE);
    attributes.expires = None;
}

/// Adds what `request` sets to the attributes of `key`.
pub(super) fn apply(
    attributes: &mut Attributes,
    request: &Request,
    key: &str,
    now: WallTime,
) -> Result<()> {
    let changes = metadata::changes(request, "object")?;
    metadata::apply(&mut attributes.metadata, &changes)?;
    for name in STORED_HEADERS.into_iter().chain([CONTENT_TYPE]) {
        if let Some(value) = request.header(name) {
            attributes.headers.insert(name.into(), value.into());
        }
    }
    if request.is_set("x-detect-content-type") {
        attributes.headers.remove(CONTENT_TYPE);
    }
    let content_type = attributes.headers.entry(CONTENT_TYPE.into());
    if content_type.or_insert_with(|| guess_type(key).into()).len() > CONTENT_TYPE_BYTES_MAX {
        return Err(Error::bad_request(format!(
            "Content-Type has at most {CONTENT_TYPE_BYTES_MAX} bytes"
        )));
    }
    if request.headers.contains_key("x-remove-delete-at") {
        attributes.expires = None;
    }
    attributes.expires = expiry(request, now)?.or(attributes.expires);
    if let Some(segments) = request.header("x-object-manifest") {
        manifest::parse_dynamic(segments)?;
        if attributes.notes.contains_key(STATIC_NOTE) || request.is_manifest("put") {
            return Err(both_manifests());
        }
        (attributes.notes).insert(DYNAMIC_NOTE.into(), segments.into());
    }
    Ok(())
}

pub(super) fn both_manifests() -> Error {
    Error::bad_request("a static large object cannot have X-Object-Manifest")
}

fn guess_type(key: &str) -> &'static str {
    let extension = key.rsplit_once('.').map_or("", |(_, extension)| extension);
    let known = (MEDIA_TYPES.iter()).find(|(known, _)| known.eq_ignore_ascii_case(extension));
    known.map_or(UNKNOWN_TYPE, |(_, media_type)| media_type)
}

/// `X-Delete-After`, or else `X-Delete-At`.
fn expiry(request: &Request, now: WallTime) -> Result<Option<WallTime>> {
    let now = now.0 / 1000;
    let (name, value, start) = match request.header("x-delete-after") {
        Some(value) => ("X-Delete-After", value, now),
        None => match request.header("x-delete-at") {
            Some(value) => ("X-Delete-At", value, 0),
            None => return Ok(None),
        },
    };
    let seconds = text::number(value);
    let seconds = seconds.ok_or_else(|| Error::bad_request(format!("Non-integer {name}")))?;
    match start.saturating_add(seconds).min(text::SECONDS_MAX) {
        second if second <= now => Err(Error::bad_request(format!("{name} in past"))),
        second => Ok(Some(WallTime(second * 1000))),
    }
}

pub(super) fn show(response: &mut Response, head: &ObjectHead) {
    let attributes = &head.attributes;
    for name in STORED_HEADERS {
        if let Some(value) = attributes.headers.get(name) {
            response.set(name, value);
        }
    }
    metadata::show(response, "object", &attributes.metadata, true);
    response.set_modified(head.modified);
    response.set("x-timestamp", text::timestamp(head.modified));
    if let Some(expires) = attributes.expires {
        response.set("x-delete-at", expires.0 / 1000);
    }
    if let Some(segments) = attributes.notes.get(DYNAMIC_NOTE) {
        response.set("x-object-manifest", segments);
    }
    if attributes.notes.contains_key(STATIC_NOTE) {
        response.set("x-static-large-object", "True");
    }
}
