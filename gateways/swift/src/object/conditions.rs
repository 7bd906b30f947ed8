//! Conditional requests (RFC 9110 13).

use hedgerow_env::WallTime;
use hedgerow_protocol::Precondition;
use hyper::StatusCode;

use crate::error::{Error, Result};
use crate::request::Request;
use crate::text;

/// The status that ends a read of the object with this tag and time, if a condition does.
pub(super) fn evaluate(request: &Request, etag: &str, modified: WallTime) -> Option<StatusCode> {
    let is_newer = |header| {
        let date = text::parse_http_date(request.header(header)?)?;
        Some(text::modified_second(modified) > date)
    };
    if matches(request, "if-match", etag) == Some(false)
        || is_newer("if-unmodified-since") == Some(true)
    {
        return Some(StatusCode::PRECONDITION_FAILED);
    }
    let is_known = matches(request, "if-none-match", etag)
        .or_else(|| is_newer("if-modified-since").map(|is_newer| !is_newer));
    (is_known == Some(true)).then_some(StatusCode::NOT_MODIFIED)
}

/// Whether `If-Range` lets `Range` apply.
pub(super) fn allows_range(request: &Request, etag: &str, modified: WallTime) -> bool {
    request.header("if-range").is_none_or(|validator| {
        text::unquote(validator) == etag
            || text::parse_http_date(validator) == Some(text::modified_second(modified))
    })
}

/// Whether the list of tags in `header` has `etag`; `None` without that header.
fn matches(request: &Request, header: &str, etag: &str) -> Option<bool> {
    Some(tags(request.header(header)?).any(|tag| {
        let weak = tag.strip_prefix("W/").filter(|_| header == "if-none-match");
        tag == "*" || weak.map_or(tag, text::unquote) == etag
    }))
}

fn tags(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(|tag| text::unquote(tag.trim()))
}

/// What must hold of the object that a PUT or a DELETE replaces.
pub(super) fn for_change(request: &Request) -> Result<Precondition> {
    if request.header("if-unmodified-since").is_some() {
        return Err(Error::unsupported(
            "If-Unmodified-Since on a PUT or a DELETE",
        ));
    }
    let absent = match request.header("if-none-match") {
        None => false,
        Some("*") => true,
        Some(_) => return Err(Error::bad_request("If-None-Match only supports *")),
    };
    let wanted = request.header("if-match");
    Ok(Precondition {
        absent,
        etag_in: wanted.map(|list| tags(list).map(str::to_owned).collect()),
        ..Precondition::default()
    })
}
