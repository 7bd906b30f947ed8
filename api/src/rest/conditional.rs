//! `ETag`, `If-Match` and `If-None-Match` (RFC 9110 8.8.3 and 13), for every route.
//!
//! The headers become the expectation of the caller's admin client. The node checks it inside its
//! compare-and-set, or a handler checks it against the read whose id and revision it then sends.
//!
//! Invariant: a change never ignores a condition. A route that cannot check one refuses it.
//! Does not: answer 304. A tag leaves out usage and health, so it cannot validate a cached answer.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{MatchedPath, Request};
use axum::http::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use hedgerow_protocol::{Expectation, TagSet};
use serde::Deserialize;
use serde_json::{Value, json};

use super::PREFIX;
use crate::Caller;
use crate::problem::Problem;

/// A client names one tag, or the few that it has seen.
const TAGS_MAX: usize = 64;

/// The routes whose changes check a condition, and whose answers have an `ETag` if their body has
/// an `etag`. The condition is on the nearest object in the path that has a tag.
const ROUTES: [(&str, &str); 36] = [
    ("/alerts/mail", "GET PUT DELETE"),
    ("/alerts/silences", "POST DELETE"),
    ("/alerts/webhook", "GET PUT DELETE"),
    ("/backup-schedules/{subject}", "GET PUT DELETE"),
    ("/buckets/{name}", "GET PATCH DELETE"),
    ("/buckets/{name}/event-queue", "PUT"),
    ("/buckets/{name}/lifecycle", "PUT"),
    ("/buckets/{name}/notifications", "PUT"),
    ("/buckets/{name}/policy", "PUT DELETE"),
    ("/buckets/{name}/settings", "GET"),
    ("/buckets/{name}/versioning", "PUT"),
    ("/classes/{name}", "GET PATCH DELETE"),
    ("/destinations/{name}", "GET PUT DELETE"),
    ("/disks/{name}", "GET PATCH DELETE"),
    ("/disks/{name}/admit", "POST"),
    ("/disks/{name}/flatten", "POST"),
    ("/disks/{name}/image", "PUT"),
    ("/disks/{name}/rename", "POST"),
    ("/disks/{name}/resize", "POST"),
    ("/disks/{name}/snapshots/{snapshot}", "GET DELETE"),
    (
        "/disks/{name}/snapshots/{snapshot}/holds/{hold}",
        "PUT DELETE",
    ),
    ("/disks/{name}/snapshots/{snapshot}/revert", "POST"),
    ("/keys/{id}", "GET DELETE"),
    ("/mirrors/{name}", "GET PATCH DELETE"),
    ("/mirrors/{name}/demote", "POST"),
    ("/mirrors/{name}/disks", "POST"),
    ("/mirrors/{name}/disks/{disk}", "DELETE"),
    ("/mirrors/{name}/promote", "POST"),
    ("/mirrors/{name}/resync", "POST"),
    ("/mirrors/{name}/sync", "POST"),
    ("/nodes/{node}/pools/{pool}", "GET PUT DELETE"),
    ("/nodes/{node}/pools/{pool}/drain", "POST DELETE"),
    ("/peers/{peer}", "GET PATCH DELETE"),
    ("/settings", "GET PATCH"),
    ("/tenants/{name}", "GET PATCH DELETE"),
    ("/tokens/{name}", "GET DELETE"),
];

/// An upload checks its own condition, which is on the object's data.
const UPLOAD: (&str, &str) = ("/buckets/{name}/object", "PUT");

fn is_listed(path: &str, method: &str) -> bool {
    let mut routes = ROUTES.iter().filter(|(own, _)| *own == path);
    routes.any(|(_, methods)| methods.split(' ').any(|own| own == method))
}

/// The middleware of all routes.
pub(super) async fn evaluate(route: MatchedPath, request: Request, next: Next) -> Response {
    let path = route.as_str().strip_prefix(PREFIX).unwrap_or_default();
    let method = request.method().clone();
    let is_read = method.is_safe();
    let method = if is_read { "GET" } else { method.as_str() };
    if is_listed(path, method) {
        return answer(request, next, is_read).await.into_response();
    }
    let headers = request.headers();
    let has_condition = headers.contains_key(IF_MATCH) || headers.contains_key(IF_NONE_MATCH);
    if has_condition && !is_read && (path, method) != UPLOAD {
        let detail = "this request takes neither If-Match nor If-None-Match: leave them out";
        return Problem::malformed(detail).into_response();
    }
    next.run(request).await
}

async fn answer(mut request: Request, next: Next, is_read: bool) -> Result<Response, Problem> {
    let expected = Expectation {
        if_match: tag_set(request.headers(), &IF_MATCH)?,
        if_none_match: tag_set(request.headers(), &IF_NONE_MATCH)?.filter(|_| !is_read),
    };
    if expected.is_given()
        && let Some(caller) = request.extensions_mut().get_mut::<Caller>()
    {
        caller.client = Arc::new(caller.client.expecting(expected.clone()));
    }
    let response = next.run(request).await;
    let problem = response.extensions().get::<Problem>();
    if let Some(detail) = problem.and_then(Problem::changed_detail)
        && expected.is_given()
    {
        return Err(Problem::precondition_failed(detail));
    }
    if response.status() != StatusCode::OK {
        return Ok(response);
    }
    let (response, etag) = with_etag(response).await?;
    if is_read {
        let checked = expected.check(&"the object", etag.as_slice());
        checked.map_err(Problem::precondition_failed)?;
    }
    Ok(response)
}

/// Repeats the `etag` of a response's body in its header, so that the two cannot differ.
async fn with_etag(response: Response) -> Result<(Response, Option<String>), Problem> {
    #[derive(Deserialize)]
    struct Tagged {
        etag: String,
    }
    let (mut head, body) = response.into_parts();
    // The handler has built the whole body in memory.
    let body = to_bytes(body, usize::MAX).await.map_err(|error| {
        let status = StatusCode::SERVICE_UNAVAILABLE;
        Problem::new(status, "unknown_outcome", error.to_string())
    })?;
    let etag = serde_json::from_slice(&body).ok().map(|it: Tagged| it.etag);
    if let Some(value) = etag
        .as_deref()
        .and_then(|it| HeaderValue::from_str(it).ok())
    {
        head.headers.insert(ETAG, value);
    }
    Ok((Response::from_parts(head, Body::from(body)), etag))
}

/// The header `name`, which may have several lines. `If-Match` compares strongly, so its weak tags
/// are dropped (RFC 9110 13.1.1).
pub(super) fn tag_set(headers: &HeaderMap, name: &HeaderName) -> Result<Option<TagSet>, Problem> {
    let lines = headers.get_all(name).iter();
    let lines = Vec::from_iter(lines.map(|line| String::from_utf8_lossy(line.as_bytes())));
    if lines.is_empty() {
        return Ok(None);
    }
    let set = parse(&lines.join(","), *name != IF_MATCH).ok_or_else(|| {
        Problem::malformed(format!(
            "the header {name}: send `*`, or 1 to {TAGS_MAX} entity tags with their quotes, such \
             as the `etag` of an earlier answer"
        ))
    })?;
    Ok(Some(set))
}

fn parse(text: &str, keeps_weak: bool) -> Option<TagSet> {
    const SEPARATORS: [char; 3] = [',', ' ', '\t'];
    if text.trim() == "*" {
        return Some(TagSet::Any);
    }
    let (mut tags, mut rest) = (Vec::new(), text.trim_start_matches(SEPARATORS));
    for _ in 0..TAGS_MAX {
        let weak = rest.strip_prefix("W/");
        let (opaque, after) = weak.unwrap_or(rest).strip_prefix('"')?.split_once('"')?;
        if weak.is_none() || keeps_weak {
            tags.push(format!("\"{opaque}\""));
        }
        rest = after.trim_start_matches(SEPARATORS);
        if rest.is_empty() {
            return Some(TagSet::Listed(tags));
        }
        if !after.trim_start().starts_with(',') {
            return None;
        }
    }
    None
}

/// Adds the headers and the status 412 to the OpenAPI document.
pub(super) fn describe(document: &mut Value) {
    let header = |name: &str, description: &str| {
        let schema = json!({ "type": "string" });
        json!({ "name": name, "in": "header", "description": description, "schema": schema })
    };
    let if_match = header("If-Match", "Only with one of these `etag`s, or `*`.");
    let if_none_match = header(
        "If-None-Match",
        "With `*`, only if there is no such object.",
    );
    let etag = json!({ "description": "The body's `etag`.", "schema": { "type": "string" } });
    for (path, methods) in ROUTES {
        for method in methods.split(' ') {
            let pointer = format!("{PREFIX}{path}").replace('/', "~1");
            let pointer = format!("/paths/{pointer}/{}", method.to_lowercase());
            let Some(operation) = document.pointer_mut(&pointer) else {
                panic!("there is no route {method} {path}");
            };
            let mut parameters = (operation["parameters"].as_array().cloned()).unwrap_or_default();
            parameters.push(if_match.clone());
            parameters.extend((method != "GET").then(|| if_none_match.clone()));
            operation["parameters"] = parameters.into();
            let responses = &mut operation["responses"];
            responses["412"] = json!({ "$ref": "#/components/responses/PreconditionFailed" });
            if responses.get("400").is_none() {
                responses["400"] = json!({ "$ref": "#/components/responses/Malformed" });
            }
            if let Some(success) = responses.get_mut("200") {
                success["headers"]["ETag"] = etag.clone();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_is_a_star_or_a_list_of_quoted_tags() {
        let listed = |tags: &[&str]| {
            let quoted = tags.iter().map(|tag| format!("\"{tag}\""));
            Some(TagSet::Listed(quoted.collect()))
        };
        assert_eq!(parse(" * ", false), Some(TagSet::Any));
        assert_eq!(parse(r#""a""#, false), listed(&["a"]));
        assert_eq!(parse(r#", "a,b" ,,"" ,"#, false), listed(&["a,b", ""]));
        assert_eq!(parse(r#"W/"a", "b""#, false), listed(&["b"]));
        assert_eq!(parse(r#"W/"a""#, false), listed(&[]));
        assert_eq!(parse(r#"W/"a""#, true), listed(&["a"]));
        let too_many = r#""a","#.repeat(TAGS_MAX + 1);
        for bad in [
            "",
            "a",
            r#""a"#,
            r#""a" "b""#,
            r#"*, "a""#,
            r#"w/"a""#,
            &too_many,
        ] {
            assert_eq!(parse(bad, false), None, "{bad}");
        }
    }
}
