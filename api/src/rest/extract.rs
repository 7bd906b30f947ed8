//! Extractors whose rejections are [`Problem`]s.

use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::strict;
use crate::Caller;
use crate::problem::Problem;

/// A PATCH is a JSON merge patch (RFC 7396), so its media type is accepted as well.
const JSON_TYPES: [&str; 2] = ["application/json", "application/merge-patch+json"];

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        parts.extensions.get::<Self>().cloned().ok_or_else(|| {
            Problem::new(
                StatusCode::UNAUTHORIZED,
                "unauthenticated",
                "a bearer token is required",
            )
        })
    }
}

/// The parameters in the path.
pub(super) struct Path<T>(pub(super) T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Path<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        match axum::extract::Path::from_request_parts(parts, state).await {
            Ok(path) => Ok(Self(path.0)),
            Err(rejection) => Err(Problem::malformed(rejection.body_text())),
        }
    }
}

/// The parameters in the query.
pub(super) struct Query<T>(pub(super) T);

/// Marks a request whose handler has read the query.
#[derive(Clone, Copy)]
struct QueryRead;

impl<S: Sync, T: DeserializeOwned> FromRequestParts<S> for Query<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        match axum::extract::Query::try_from_uri(&parts.uri) {
            Ok(query) => {
                parts.extensions.insert(QueryRead);
                Ok(Self(query.0))
            }
            Err(rejection) => {
                let text = rejection.body_text();
                let cause = text.trim_start_matches("Failed to deserialize query string: ");
                Err(Problem::malformed(format!("the query: {cause}")))
            }
        }
    }
}

/// A query or a body that must be empty. Ignoring `?dry_run=true`, say, would do harm.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Empty {}

/// A JSON body. An empty body reads as `null`, so `Body<Option<T>>` is optional.
pub(super) struct Body<T>(pub(super) T);

impl<S: Sync, T: DeserializeOwned> FromRequest<S> for Body<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        Ok(Self(form(&json(request).await?)?))
    }
}

/// The body of a request. A query that no [`Query`] has read is refused.
pub(super) async fn json(request: Request) -> Result<Value, Problem> {
    let has_query = request.uri().query().is_some_and(|query| !query.is_empty());
    if has_query && request.extensions().get::<QueryRead>().is_none() {
        return Err(Problem::malformed(
            "this request takes no query: its arguments go in the body",
        ));
    }
    let is_json = is_json(request.headers());
    let bytes = Bytes::from_request(request, &()).await;
    let bytes = bytes.map_err(|rejection| match rejection.status() {
        status @ StatusCode::PAYLOAD_TOO_LARGE => {
            Problem::new(status, "body_too_large", "the body is too large")
        }
        _ => Problem::malformed("the body could not be read"),
    })?;
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    if !is_json {
        let detail = "send the body as JSON, with the header `Content-Type: application/json`";
        return Err(Problem::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "unsupported_media_type",
            detail,
        ));
    }
    serde_json::from_slice(&bytes)
        .map_err(|error| Problem::malformed(format!("the body is not JSON: {error}")))
}

/// `body` as a `T`.
pub(super) fn form<T: DeserializeOwned>(body: &Value) -> Result<T, Problem> {
    strict::read(body)
        .map_err(|mismatch| Problem::malformed_field(mismatch.field(), mismatch.to_string()))
}

fn is_json(headers: &HeaderMap) -> bool {
    let value = headers
        .get(CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let essence = value
        .and_then(|value| value.split(';').next())
        .unwrap_or_default();
    JSON_TYPES
        .iter()
        .any(|known| known.eq_ignore_ascii_case(essence.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_comes_with_a_query_only_if_the_handler_reads_both() {
        let request = || {
            let builder = axum::http::Request::builder().uri("/revert?undo=false");
            builder.body(axum::body::Body::empty()).unwrap()
        };
        assert!(json(request()).await.is_err());

        let (mut parts, body) = request().into_parts();
        let query = Query::<Vec<(String, String)>>::from_request_parts(&mut parts, &()).await;
        assert!(query.is_ok());
        assert!(json(Request::from_parts(parts, body)).await.is_ok());
    }
}
