//! Conditional requests (RFC 9110 13). Those of a change are decided by the bucket's holder.

use hedgerow_protocol::{ObjectError, ObjectHead, Precondition, VersionChoice};

use super::content::{self, LARGE_SUFFIX};
use crate::access::Access;
use crate::error::Result;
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

pub(super) async fn of_write(access: &Access<'_>) -> Result<Precondition> {
    let request = access.request;
    let unwanted = request.header("if-none-match");
    let mut unwanted = unwanted.map_or_else(Vec::new, |list| text::etags(&list.replace("W/", "")));
    let absent = unwanted.iter().any(|tag| tag == "*");
    unwanted.retain(|tag| tag != "*");
    let precondition = Precondition {
        absent,
        etag_in: request.header("if-match").map(text::etags),
        etag_not_in: unwanted,
        ..Precondition::default()
    };
    for_holder(access, (&request.key, VersionChoice::Current), precondition).await
}

/// The holder knows a large object of Swift only by its manifest, so its tag is compared here.
pub(super) async fn for_holder(
    access: &Access<'_>,
    (key, version): (&str, VersionChoice),
    mut wanted: Precondition,
) -> Result<Precondition> {
    let mut tags = wanted.etag_in.iter().flatten().chain(&wanted.etag_not_in);
    if wanted.size.is_none() && !tags.any(|tag| tag.ends_with(LARGE_SUFFIX)) {
        return Ok(wanted);
    }
    let mut head = match access.bucket.head(key, version).await {
        Err(
            ObjectError::NoSuchKey | ObjectError::NoSuchVersion | ObjectError::DeleteMarker { .. },
        ) => {
            return Ok(wanted);
        }
        found => found?,
    };
    if !hedgerow_swift::LargeObjects::is_manifest(&head.attributes) {
        return Ok(wanted);
    }
    let (stored_tag, stored_size) = (head.etag.clone(), head.size);
    content::resolve(access, &mut head).await?;
    let tags = wanted
        .etag_in
        .iter_mut()
        .flatten()
        .chain(&mut wanted.etag_not_in);
    tags.filter(|tag| **tag == head.etag)
        .for_each(|tag| tag.clone_from(&stored_tag));
    wanted.size = wanted
        .size
        .map(|size| if size == head.size { stored_size } else { size });
    wanted.stamp = Some(head.stamp);
    Ok(wanted)
}
