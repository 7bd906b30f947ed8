//! Copying an object: COPY with `Destination`, or PUT with `X-Copy-From`.
//!
//! The copy of a large object is a plain one, unless the request asks for the manifest.

use hedgerow_protocol::{Attributes, Precondition};
use hyper::{Method, StatusCode};

use super::manifest::DYNAMIC_NOTE;
use super::origin::Origin;
use super::reader::Reader;
use super::source::{Selection, Source};
use super::write::Writer;
use super::{Place, attributes, conditions};
use crate::error::{Error, Result};
use crate::names::ACCOUNT_PREFIX;
use crate::request::{Request, invalid_name, split_name};
use crate::response::{Headers as _, Response};
use crate::session::Session;
use crate::text;

/// Copies from or to `addressed`, the object in the request's path.
pub(super) async fn copy(session: &Session, addressed: Place<'_>) -> Result<Response> {
    let request = &session.request;
    if request.header("content-length").is_some_and(|n| n != "0") {
        return Err(Error::bad_request("a request to copy has no body"));
    }
    let is_put = request.method == Method::PUT;
    let header = if is_put { "x-copy-from" } else { "destination" };
    let name = text::decode(request.header(header).unwrap_or_default()).ok_or_else(invalid_name)?;
    let (container, key) = split_name(&name)?;
    if container.is_empty() || key.is_empty() {
        let message = format!("the header {header} must be CONTAINER/OBJECT");
        return Err(Error::precondition(message));
    }
    let tenant = match request.header(&format!("{header}-account")) {
        Some(account) => {
            let account = text::decode(account).ok_or_else(invalid_name)?;
            session.tenant(&account).await?
        }
        None => addressed.tenant.clone(),
    };
    let named = Place {
        tenant: &tenant,
        container,
        key,
    };
    if is_put {
        transfer(session, named, addressed).await
    } else {
        transfer(session, addressed, named).await
    }
}

async fn transfer(session: &Session, from: Place<'_>, to: Place<'_>) -> Result<Response> {
    let request = &session.request;
    let names = |place: &Place<'_>| (String::from(place.container), String::from(place.key));
    request.scope.notes.note(|facts| {
        let (container, key) = names(&to);
        (facts.bucket, facts.object) = (Some(container), Some(key));
        facts.source = Some(names(&from));
    });
    let mut source = Source::open(session, from, request.is_manifest("get")).await?;
    // `If-None-Match: *` is about the destination; every other condition is about the source.
    let absent = request.header("if-none-match") == Some("*");
    match conditions::evaluate(request, &source.etag, source.head.modified) {
        Some(StatusCode::NOT_MODIFIED) if absent => {}
        Some(_) => return Err(Error::precondition("the source fails a condition")),
        None => {}
    }
    let precondition = Precondition {
        absent,
        ..Precondition::default()
    };
    let writer = Writer::open(session, to, inherited(&source, request), precondition).await?;
    let mut response = if let Some(manifest) = source.raw_manifest() {
        writer.put_manifest(&manifest).await?
    } else {
        let range = match source.select(request)? {
            Selection::All => 0..source.size,
            Selection::Ranges(ranges) if ranges.len() == 1 => ranges[0].clone(),
            Selection::Ranges(_) => return Err(Error::unsupported("a copy of several ranges")),
            Selection::Unsatisfiable(reason) => {
                return Err(Error::new(StatusCode::RANGE_NOT_SATISFIABLE, reason));
            }
        };
        let mut staging = writer
            .stage_copy(Some(range.end - range.start), &source.head.attributes)
            .await?;
        let mut reader = Reader::new(Origin::of(session, from.tenant), vec![source.piece(range)]);
        while let Some(data) = reader.next().await? {
            staging.write(&data).await?;
        }
        writer.put(staging.finish().await?).await?
    };
    let name = text::encode(&format!("{}/{}", from.container, from.key));
    let account = format!("{ACCOUNT_PREFIX}{}", from.tenant.name);
    let modified = text::http_date(text::modified_second(source.head.modified));
    response.set("x-copied-from", name);
    response.set("x-copied-from-account", account);
    response.set("x-copied-from-last-modified", modified);
    Ok(response)
}

/// What a copy has of its source's attributes: nothing that only S3 knows of.
fn inherited(source: &Source, request: &Request) -> Attributes {
    let own = &source.head.attributes;
    let mut copied = Attributes {
        headers: own.headers.clone(),
        metadata: own.metadata.clone(),
        expires: own.expires,
        ..Attributes::default()
    };
    if request.is_set("x-fresh-metadata") {
        attributes::clear(&mut copied);
    }
    if let Some(segments) = own.notes.get(DYNAMIC_NOTE).filter(|_| !source.is_large) {
        copied.notes.insert(DYNAMIC_NOTE.into(), segments.clone());
    }
    copied
}
