//! GetObject, HeadObject and GetObjectAttributes.

use futures_util::TryStreamExt as _;
use hedgerow_http::BodyError;
use hedgerow_protocol::{LISTED_MAX, ObjectError, ObjectHead, ObjectRange, PartsOf};
use hyper::header::HeaderValue;
use hyper::{Method, StatusCode};
use s3s::dto::Range;

use super::attributes::{self, STORED_HEADERS};
use super::conditions::{self, Outcome};
use super::content::{self, Content};
use super::{encryption, lifecycle, lock, multipart};
use crate::access::{Access, Action, Subject};
use crate::body::checksum::Checksum;
use crate::error::Result;
use crate::request::Request;
use crate::response::{self, Response, SetHeader as _};
use crate::text;
use crate::xml::Xml;

pub(super) async fn object(access: &Access<'_>) -> Result<Response> {
    let (request, subject) = (access.request, Subject::of(access.request)?);
    let mut range = requested_range(request)?;
    let (mut head, mut download) = open(access, subject, range).await?;
    if request.header("range").is_some() && !conditions::allows_range(request, &head) {
        range = ObjectRange::All;
        (head, download) = open(access, subject, range).await?;
    }
    let mut response = match check_conditions(access, &head)? {
        Some(not_modified) => return Ok(not_modified),
        None => describe(access, &head),
    };
    let bytes = download
        .as_ref()
        .map_or(0..head.size, |it| it.range.clone());
    match range {
        ObjectRange::Part(number) if number > head.parts.max(1) => {
            refuse!(InvalidPart, "the object has {} parts", head.parts.max(1));
        }
        ObjectRange::Between(..) | ObjectRange::Suffix(_) if bytes.is_empty() => {
            let error = error!(InvalidRange, "the object has {} bytes", head.size);
            return Err(error.with_header("content-range", format!("bytes */{}", head.size)));
        }
        ObjectRange::Part(_) if head.parts > 0 => {
            response.set("x-amz-mp-parts-count", head.parts);
        }
        _ => {}
    }
    if range != ObjectRange::All && !bytes.is_empty() {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        let (first, last) = (bytes.start, bytes.end - 1);
        response.set(
            "content-range",
            format!("bytes {first}-{last}/{}", head.size),
        );
    }
    attributes::set_stored(&head.attributes, &mut response);
    encryption::label(access, &head.attributes, &mut response);
    override_headers(access, &mut response)?;
    let subject = subject.with_object(&head.attributes);
    lock::set_headers(access, subject, &mut response);
    let tags = head.attributes.tags.len();
    let shows_tags = tags > 0 && access.check(Action::GetObjectTagging, subject).is_ok();
    response
        .set("accept-ranges", "bytes")
        .set("content-length", bytes.end - bytes.start)
        .set_optional("x-amz-tagging-count", shows_tags.then_some(tags))
        .set_optional(
            "x-amz-expiration",
            lifecycle::expiration(&access.config().expiry, &head),
        );
    if request.header("x-amz-checksum-mode") == Some("ENABLED") {
        set_checksum(access, &head, range, &mut response).await?;
    }
    if let Some(download) = download.filter(|_| request.method == Method::GET) {
        let pieces = download.into_stream();
        *response.body_mut() =
            response::stream(pieces.map_err(|error| BodyError::Broken(error.to_string())));
    }
    Ok(response)
}

/// A `Range` that is not one range of bytes is ignored, as RFC 9110 14.2 allows.
fn requested_range(request: &Request) -> Result<ObjectRange> {
    let range = request
        .header("range")
        .and_then(|range| Range::parse(range).ok());
    Ok(match (range, request.parameter("partNumber")) {
        (None, None) => ObjectRange::All,
        (None, Some(_)) => ObjectRange::Part(multipart::part_number(request)?),
        (Some(_), Some(_)) => refuse!(InvalidRequest, "give either Range or partNumber"),
        (Some(Range::Suffix { length }), None) => ObjectRange::Suffix(length),
        (Some(Range::Int { first, last }), None) => {
            ObjectRange::Between(first, last.map_or(u64::MAX, |last| last.saturating_add(1)))
        }
    })
}

async fn open(
    access: &Access<'_>,
    subject: Subject<'_>,
    range: ObjectRange,
) -> Result<(ObjectHead, Option<Content>)> {
    if access.request.method == Method::HEAD && range == ObjectRange::All {
        return Ok((head(access, subject).await?, None));
    }
    let key = encryption::customer_key(access.request, encryption::CUSTOMER)?;
    let content = Content::open(access, subject, range, key.as_ref()).await?;
    Ok((content.head.clone(), Some(content)))
}

async fn head(access: &Access<'_>, subject: Subject<'_>) -> Result<ObjectHead> {
    let mut head = access.head(Action::GetObject, subject).await?;
    let key = encryption::customer_key(access.request, encryption::CUSTOMER)?;
    access
        .bucket
        .check_customer_key(&head.attributes, key.as_ref())?;
    content::resolve(access, &mut head).await?;
    Ok(head)
}

/// A response with what identifies a version.
fn describe(access: &Access<'_>, head: &ObjectHead) -> Response {
    let mut response = response::ok();
    response
        .set("etag", text::quoted(&head.etag))
        .set("last-modified", text::http_date(head.modified));
    attributes::set_version(access, head, &mut response);
    response
}

/// The response 304, if that is the answer.
fn check_conditions(access: &Access<'_>, head: &ObjectHead) -> Result<Option<Response>> {
    match conditions::of_read(access.request, "", head) {
        Outcome::Proceed => Ok(None),
        Outcome::Failed => Err(ObjectError::PreconditionFailed.into()),
        Outcome::NotModified => {
            let mut response = describe(access, head);
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            for name in ["cache-control", "expires"] {
                response.set_optional(name, head.attributes.headers.get(name));
            }
            Ok(Some(response))
        }
    }
}

/// Only for signed requests: otherwise a link could turn any public object into a web page.
fn override_headers(access: &Access<'_>, response: &mut Response) -> Result {
    for (parameter, value) in &access.request.query {
        let name = parameter.strip_prefix("response-");
        let Some(name) = STORED_HEADERS
            .into_iter()
            .find(|stored| Some(*stored) == name)
        else {
            continue;
        };
        if access.call.caller().is_none() {
            refuse!(InvalidRequest, "{parameter} needs a signature");
        }
        let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) else {
            refuse!(InvalidArgument, "{parameter} has control characters");
        };
        response.headers_mut().insert(name, value);
    }
    Ok(())
}

/// The checksum of exactly the bytes that are sent, if one is known.
async fn set_checksum(
    access: &Access<'_>,
    head: &ObjectHead,
    range: ObjectRange,
    response: &mut Response,
) -> Result {
    let Some(whole) = Checksum::of_object(&head.attributes) else {
        return Ok(());
    };
    let checksum = match range {
        ObjectRange::Between(..) | ObjectRange::Suffix(_) => None,
        ObjectRange::Part(nth) if head.parts > 0 => {
            let after = |number| {
                access
                    .bucket
                    .parts(&head.key, PartsOf::Object(head.stamp), number, 1)
            };
            // The nth part has that number only if no number was left out.
            match after(head.parts).await?.0.is_empty() {
                true => (after(nth - 1).await?.0.first())
                    .and_then(|part| Checksum::of_note(&part.note).next()),
                false => None,
            }
        }
        ObjectRange::All | ObjectRange::Part(_) => Some(whole.clone()),
    };
    if let Some(checksum) = checksum {
        attributes::set_checksum(&checksum, whole.kind(), response);
    }
    Ok(())
}

pub(super) async fn attributes(access: &Access<'_>) -> Result<Response> {
    let (request, subject) = (access.request, Subject::of(access.request)?);
    let head = head(access, subject).await?;
    access.check(
        Action::GetObjectAttributes,
        subject.with_object(&head.attributes),
    )?;
    if let Some(not_modified) = check_conditions(access, &head)? {
        return Ok(not_modified);
    }
    let mut xml = Xml::new("GetObjectAttributesResponse");
    let names = request
        .header("x-amz-object-attributes")
        .unwrap_or_default();
    let names: std::collections::BTreeSet<_> = names.split(',').map(str::trim).collect();
    for name in names {
        match (name, Checksum::of_object(&head.attributes)) {
            ("ETag", _) => _ = xml.text(name, &head.etag),
            ("ObjectSize", _) => _ = xml.text(name, head.size),
            ("StorageClass", _) => _ = xml.text(name, crate::storage_class::of(&head.attributes)),
            ("ObjectParts", _) if head.parts > 0 => write_parts(access, &head, &mut xml).await?,
            ("Checksum", Some(checksum)) => {
                xml.element(name, |xml| {
                    xml.text(&checksum.element(), &checksum.value)
                        .text("ChecksumType", checksum.kind());
                });
            }
            ("ObjectParts" | "Checksum", _) => {}
            _ => refuse!(
                InvalidArgument,
                "x-amz-object-attributes cannot name {name:?}"
            ),
        }
    }
    let mut response = response::xml(xml);
    response.set("last-modified", text::http_date(head.modified));
    attributes::set_version(access, &head, &mut response);
    Ok(response)
}

async fn write_parts(access: &Access<'_>, head: &ObjectHead, xml: &mut Xml) -> Result {
    let after = access
        .request
        .parsed_header("x-amz-part-number-marker")?
        .unwrap_or(0);
    let limit = access.request.parsed_header("x-amz-max-parts")?;
    let limit = limit.unwrap_or(LISTED_MAX).min(LISTED_MAX);
    let of = PartsOf::Object(head.stamp);
    let (parts, is_truncated) = access.bucket.parts(&head.key, of, after, limit).await?;
    let has_checksum = Checksum::of_object(&head.attributes).is_some();
    xml.element("ObjectParts", |xml| {
        xml.text("PartsCount", head.parts)
            .text("PartNumberMarker", after)
            .text(
                "NextPartNumberMarker",
                parts.last().map_or(after, |part| part.number),
            )
            .text("MaxParts", limit)
            .text("IsTruncated", is_truncated);
        for part in &parts {
            xml.element("Part", |xml| {
                xml.text("PartNumber", part.number).text("Size", part.size);
                if let Some(checksum) = Checksum::of_note(&part.note).find(|_| has_checksum) {
                    xml.text(&checksum.element(), &checksum.value);
                }
            });
        }
    });
    Ok(())
}
