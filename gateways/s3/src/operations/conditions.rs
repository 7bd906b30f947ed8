//! Conditional requests (RFC 9110 13). Those of a change are decided by the bucket's holder.

use hedgerow_protocol::{ObjectHead, Precondition};

use crate::request::Request;
use crate::text;

/// What the conditions of a read say of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Proceed,
    NotModified,
    Failed,
}

/// Evaluates the headers `if-match` and so on, each with `prefix` before its name.
pub(super) fn of_read(request: &Request, prefix: &str, head: &ObjectHead) -> Outcome {
    let header = |name| request.header(&format!("{prefix}{name}"));
    let is_listed = |list: &str| {
        text::etags(list)
            .iter()
            .any(|tag| tag == "*" || *tag == head.etag)
    };
    // A date that cannot be parsed is ignored.
    let is_newer =
        |name| Some(head.modified.0 / 1000 > text::parse_http_date(header(name)?)?.0 / 1000);
    let has_changed = header("if-match").map(|list| !is_listed(list));
    if has_changed.or_else(|| is_newer("if-unmodified-since")) == Some(true) {
        return Outcome::Failed;
    }
    let has_changed = header("if-none-match").map(|list| !is_listed(&list.replace("W/", "")));
    match has_changed.or_else(|| is_newer("if-modified-since")) {
        Some(false) => Outcome::NotModified,
        Some(true) | None => Outcome::Proceed,
    }
}

/// Whether `If-Range` lets a range be served.
pub(super) fn allows_range(request: &Request, head: &ObjectHead) -> bool {
    request.header("if-range").is_none_or(|validator| {
        validator == text::quoted(&head.etag) || validator == text::http_date(head.modified)
    })
}

pub(super) fn of_write(request: &Request) -> Precondition {
    let unwanted = request.header("if-none-match");
    let mut unwanted = unwanted.map_or_else(Vec::new, |list| text::etags(&list.replace("W/", "")));
    let absent = unwanted.iter().any(|tag| tag == "*");
    unwanted.retain(|tag| tag != "*");
    Precondition {
        absent,
        etag_in: request.header("if-match").map(text::etags),
        etag_not_in: unwanted,
        ..Precondition::default()
    }
}
