//! [`Located`]: an answer that names a new object or task. Also the warnings of an answer.
//!
//! Invariant: a name reaches the `Location` header only percent-encoded.

use axum::Json;
use axum::http::header::{CACHE_CONTROL, LOCATION, WARNING};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use hedgerow_admin::Task;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde_json::{Value, json};

use super::PREFIX;

/// Of the texts of all `Warning` headers, so that a response's head fits the usual 8 KiB.
const WARNINGS_BYTES_MAX: usize = 6 << 10;

/// All but the unreserved characters of RFC 3986 2.3.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// An answer with a `Location`, and with a `Warning` header for each of its body's `warnings`. It
/// has no `Debug`, since the body may hold a secret.
pub(super) struct Located {
    pub(super) status: StatusCode,
    /// A path, percent-encoded.
    pub(super) location: String,
    pub(super) body: Value,
    /// The fields of `body` that are shown once, and never stored.
    pub(super) secrets: &'static [&'static str],
}

impl Located {
    /// 201: the object `name` of `collection` exists now.
    pub(super) fn created(collection: &str, name: &str, body: &impl Serialize) -> Self {
        Self::at(StatusCode::CREATED, &[collection, name], body)
    }

    /// An answer about the object whose path has these segments.
    pub(super) fn at(status: StatusCode, path: &[&str], body: &impl Serialize) -> Self {
        let segments: Vec<String> = path.iter().copied().map(percent_encoded).collect();
        Self {
            status,
            location: format!("{PREFIX}/{}", segments.join("/")),
            body: json!(body),
            secrets: &[],
        }
    }

    /// 202: the work goes on as `task`.
    pub(super) fn accepted(task: &Task) -> Self {
        Self {
            status: StatusCode::ACCEPTED,
            ..Self::created("tasks", &task.id, task)
        }
    }

    pub(super) fn with_secrets(self, secrets: &'static [&'static str]) -> Self {
        Self { secrets, ..self }
    }
}

impl IntoResponse for Located {
    fn into_response(self) -> Response {
        let headers = [
            (LOCATION, self.location.as_str()),
            (CACHE_CONTROL, "no-store"),
        ];
        let listed = self.body["warnings"].as_array().into_iter().flatten();
        let warnings = Vec::from_iter(listed.filter_map(|text| Some(text.as_str()?.to_owned())));
        with_warnings((self.status, headers, Json(&self.body)), &warnings)
    }
}

/// Adds a `Warning` header (RFC 7234 5.5) for each of `warnings`, which an answer without a body
/// has no other place for.
pub(super) fn with_warnings(answer: impl IntoResponse, warnings: &[String]) -> Response {
    let mut response = answer.into_response();
    let mut bytes = 0;
    for (position, warning) in warnings.iter().enumerate() {
        let mut text = warning.escape_default().to_string();
        bytes += text.len();
        let is_cut = position > 0 && bytes > WARNINGS_BYTES_MAX;
        if is_cut {
            text = format!("{} more warnings are left out", warnings.len() - position);
        }
        let value = HeaderValue::try_from(format!("299 - \"{text}\""));
        (response.headers_mut()).append(WARNING, value.expect("escaped to printable ASCII"));
        if is_cut {
            break;
        }
    }
    response
}

pub(super) fn percent_encoded(segment: &str) -> String {
    utf8_percent_encode(segment, ENCODED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warnings_of_many_disks_are_cut_off_and_counted() {
        let response = with_warnings((), &vec!["x".repeat(1024); 64]);
        let headers = Vec::from_iter(response.headers().get_all(WARNING));
        assert_eq!(headers.len(), 7);
        assert_eq!(headers[6], "299 - \"58 more warnings are left out\"");
    }

    #[test]
    fn a_name_stays_one_segment_of_one_header() {
        let response = Located::created("tokens", "a@b/ä\r\nX: 1", &()).into_response();
        assert_eq!(
            response.headers()[LOCATION],
            "/api/v1/tokens/a%40b%2F%C3%A4%0D%0AX%3A%201"
        );
    }
}
