//! GET and HEAD of an object.

use std::ops::Range;

use hyper::{Method, StatusCode};

use super::origin::Origin;
use super::reader::{Piece, Reader};
use super::source::{Selection, Source};
use super::{Place, attributes, conditions, ranges, versions};
use crate::error::{Error, Result};
use crate::response::{self, Headers as _, Response};
use crate::session::Session;

pub(super) async fn get(session: &Session, place: Place<'_>) -> Result<Response> {
    let request = &session.request;
    let wants_raw = request.is_manifest("get") && request.parameter("format") == Some("raw");
    let mut source = match Source::open(session, place, wants_raw).await {
        Err(error) if error.is_not_found() && request.header("if-match") == Some("*") => {
            return Err(Error::precondition(error.to_string()));
        }
        Err(error) if error.is_not_found() => {
            return versions::not_found(session, place, error).await;
        }
        source => source?,
    };
    let mut response = match conditions::evaluate(request, &source.etag, source.head.modified) {
        Some(status) => response::empty(status),
        None => content(session, place, &mut source).await?,
    };
    if response.status() == StatusCode::NOT_MODIFIED {
        // A cache would give its copy this type and length.
        response.headers_mut().clear();
    }
    attributes::show(&mut response, &source.head);
    if response.status().is_client_error() {
        response.headers_mut().remove("content-encoding");
    }
    response.set("accept-ranges", "bytes");
    if let Some(id) = &source.version {
        response.set(versions::HEADER, id);
        if source.is_kept {
            versions::protect_segments(request, id, &mut response);
        }
    }
    // Swift quotes only the tags that are not the MD5 of the content.
    if source.is_large {
        response.set("etag", format!("\"{}\"", source.etag));
    } else {
        response.set("etag", &source.etag);
    }
    if let Some(parts) = source.parts() {
        response.set("x-manifest-etag", &source.head.etag);
        if request.parameter("part-number").is_some() {
            response.set("x-parts-count", parts.len());
        }
    }
    Ok(response)
}

/// The response with the bytes that are asked for.
async fn content(session: &Session, place: Place<'_>, source: &mut Source) -> Result<Response> {
    let size = source.size;
    let mut response = response::empty(StatusCode::PARTIAL_CONTENT);
    response.set("content-type", &source.content_type);
    let (pieces, length) = match source.select(&session.request)? {
        Selection::Unsatisfiable(reason) => {
            let mut response = response::failure(StatusCode::RANGE_NOT_SATISFIABLE, reason);
            response.set("content-range", format!("bytes */{size}"));
            return Ok(response);
        }
        Selection::All => {
            *response.status_mut() = StatusCode::OK;
            (vec![source.piece(0..size)], size)
        }
        Selection::Ranges(ranges) => match ranges.as_slice() {
            [range] => {
                response.set("content-range", ranges::describe(range, size));
                (vec![source.piece(range.clone())], range.end - range.start)
            }
            several => {
                let boundary = hex::encode(session.env().secret(16));
                let media_type = format!("multipart/byteranges;boundary={boundary}");
                response.set("content-type", media_type);
                multipart(source, several, &boundary)
            }
        },
    };
    response.set("content-length", length);
    if session.request.method == Method::GET {
        let mut reader = Reader::new(Origin::of(session, place.tenant), pieces);
        reader.start().await?;
        *response.body_mut() = reader.into_body();
    }
    Ok(response)
}

/// The pieces of a `multipart/byteranges` body, and its length.
fn multipart(source: &mut Source, ranges: &[Range<u64>], boundary: &str) -> (Vec<Piece>, u64) {
    let content_type = source.content_type.replace(['\r', '\n'], " ");
    let (mut pieces, mut length, mut line_end) = (Vec::new(), 0_u64, "");
    for range in ranges {
        let head = format!(
            "{line_end}--{boundary}\r\nContent-Type: {content_type}\r\nContent-Range: {}\r\n\r\n",
            ranges::describe(range, source.size)
        );
        length = (length.saturating_add(head.len() as u64)).saturating_add(range.end - range.start);
        pieces.extend([Piece::Literal(head.into()), source.piece(range.clone())]);
        line_end = "\r\n";
    }
    let end = format!("\r\n--{boundary}--");
    length = length.saturating_add(end.len() as u64);
    pieces.push(Piece::Literal(end.into()));
    (pieces, length)
}
