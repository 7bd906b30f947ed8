//! An object's attributes: from the headers of a request, and into those of a response.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hedgerow_protocol::{Attributes, ObjectHead, Versioning};
use hyper::header::{HeaderName, HeaderValue};

use super::{encryption, lifecycle, lock, permissions, tags};
use crate::access::{Access, Action, Subject};
use crate::body::checksum::Checksum;
use crate::error::Result;
use crate::request::Request;
use crate::response::{Response, SetHeader as _};
use crate::storage_class;

/// Headers that are stored with an object. A signed read can override each with `response-NAME`.
pub(super) const STORED_HEADERS: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];
const METADATA: &str = "x-amz-meta-";
/// Of names and values together; four times S3's limit.
const METADATA_BYTES_MAX: usize = 8 << 10;

/// The headers, metadata, tags and storage class in a request.
pub(super) fn of_request(request: &Request) -> Result<Attributes> {
    let mut attributes = Attributes {
        tags: tags::of_header(request)?,
        ..Attributes::default()
    };
    storage_class::store(request, &mut attributes);
    for (name, value) in &request.headers {
        if let Some(name) = name.strip_prefix(METADATA) {
            attributes.metadata.insert(name.into(), value.clone());
        } else if STORED_HEADERS.contains(&name.as_str()) {
            let value = match name.as_str() {
                "content-encoding" => without_chunking(value),
                _ => value.clone(),
            };
            if !value.is_empty() {
                attributes.headers.insert(name.clone(), value);
            }
        }
    }
    let sizes = attributes
        .metadata
        .iter()
        .map(|(name, value)| name.len() + value.len());
    if sizes.sum::<usize>() > METADATA_BYTES_MAX {
        refuse!(
            MetadataTooLarge,
            "metadata has at most {METADATA_BYTES_MAX} bytes"
        );
    }
    Ok(attributes)
}

/// `aws-chunked` describes the request, not the object.
fn without_chunking(encodings: &str) -> String {
    let kept = encodings
        .split(',')
        .filter(|one| one.trim() != "aws-chunked");
    kept.collect::<Vec<_>>().join(",").trim().into()
}

/// Adds the ACL and the locks of a new object, if the caller may set all that it has.
pub(super) async fn protect(access: &Access<'_>, mut new: Attributes) -> Result<Attributes> {
    let (acl, tags) = (
        permissions::acl_of_new_object(access).await?,
        new.tags.clone(),
    );
    let subject = Subject {
        key: &access.request.key,
        tags: Some(&tags),
        ..Subject::default()
    };
    // A copy's tags are known only now.
    access.check(Action::PutObject, subject)?;
    if acl.is_shared() {
        access.check_with_new_object(Action::PutObjectAcl, subject)?;
    }
    if !tags.is_empty() {
        access.check_with_new_object(Action::PutObjectTagging, subject)?;
    }
    acl.store(&mut new.notes);
    lock::apply(access, subject, &mut new)?;
    Ok(new)
}

/// A version's id, unless its bucket has never had versioning.
pub(super) fn version_of(access: &Access<'_>, head: &ObjectHead) -> Option<String> {
    let has_versions = !head.is_null || access.config().versioning != Versioning::Off;
    has_versions.then(|| head.stamp.version_id(head.is_null))
}

pub(super) fn set_version(access: &Access<'_>, head: &ObjectHead, response: &mut Response) {
    response.set_optional("x-amz-version-id", version_of(access, head));
}

/// What every response says of a version that it has written.
pub(super) fn set_written(access: &Access<'_>, head: &ObjectHead, response: &mut Response) {
    encryption::label(access, &head.attributes, response);
    response
        .set_optional("x-amz-version-id", (!head.is_null).then_some(head.stamp))
        .set_optional(
            "x-amz-expiration",
            lifecycle::expiration(&access.config().expiry, head),
        );
}

pub(super) fn set_checksum(checksum: &Checksum, kind: &str, response: &mut Response) {
    response
        .set(checksum.algorithm.header(), &checksum.value)
        .set("x-amz-checksum-type", kind);
}

/// The stored headers and the metadata.
pub(super) fn set_stored(attributes: &Attributes, response: &mut Response) {
    response.set("content-type", "binary/octet-stream");
    for name in STORED_HEADERS {
        response.set_optional(name, attributes.headers.get(name));
    }
    response.set_optional(
        storage_class::HEADER,
        storage_class::unless_default(attributes),
    );
    let mut missing = 0;
    for (name, value) in &attributes.metadata {
        // A form or a URL can give text that no header can carry. RFC 2047 can.
        let encoded = || format!("=?UTF-8?B?{}?=", BASE64_STANDARD.encode(value));
        let value =
            HeaderValue::from_bytes(value.as_bytes()).or_else(|_| HeaderValue::try_from(encoded()));
        match (HeaderName::try_from(format!("{METADATA}{name}")), value) {
            (Ok(name), Ok(value)) => _ = response.headers_mut().insert(name, value),
            _ => missing += 1,
        }
    }
    response.set_optional(
        "x-amz-missing-meta",
        Some(missing).filter(|count| *count > 0),
    );
}
