//! [`Problem`]: an error as `application/problem+json` (RFC 9457).
//!
//! Invariants: a 4xx answer has changed nothing; users' text appears only in the body.

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use hedgerow_admin::{AdminError, ErrorCode, Interface};
use hedgerow_protocol::ObjectError;
use serde::Serialize;
use utoipa::ToSchema;

/// The media type of every error.
pub(crate) const PROBLEM_JSON: &str = "application/problem+json";
/// A detail may quote a whole request; this much is enough to find the mistake.
const DETAIL_BYTES_MAX: usize = 2048;

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    status: StatusCode,
    code: &'static str,
    detail: String,
    field: Option<String>,
}

/// An error (RFC 9457). After a 4xx status nothing has changed.
#[derive(Serialize, ToSchema)]
#[schema(as = Problem)]
pub(crate) struct ProblemBody {
    /// Always `about:blank`; `code` tells errors apart.
    #[serde(rename = "type")]
    #[schema(example = "about:blank")]
    kind: String,
    /// The reason phrase of the status.
    #[schema(example = "Not Found")]
    title: String,
    /// The HTTP status.
    #[schema(minimum = 400, maximum = 599, example = 404)]
    status: u16,
    /// A stable name of the cause, for programs.
    #[schema(example = "not_found")]
    code: String,
    /// The cause, for people. It may quote the request.
    #[schema(example = "no virtual disk is called \"db-1\"")]
    detail: String,
    /// The keys, joined by dots, of a value in the body that has the wrong form. `detail` then
    /// starts with them and a colon.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, example = "qos.max_iops")]
    field: Option<String>,
}

impl Problem {
    pub(crate) fn new(status: StatusCode, code: &'static str, detail: impl Into<String>) -> Self {
        let detail: String = detail.into();
        let mut detail = Interface::Rest.phrase(&detail);
        if detail.len() > DETAIL_BYTES_MAX {
            detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
            detail.push_str("...");
        }
        Self {
            status,
            code,
            detail,
            field: None,
        }
    }

    /// The request does not have the form that the OpenAPI document gives.
    pub(crate) fn malformed(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "malformed", detail)
    }

    /// As [`Problem::malformed`], for the value at `field` of the body.
    pub(crate) fn malformed_field(field: Option<String>, detail: String) -> Self {
        Self {
            field,
            ..Self::malformed(detail)
        }
    }

    /// The request is well-formed, but a value is not allowed.
    pub(crate) fn invalid(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid", detail)
    }

    pub(crate) fn not_found(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not_found", detail)
    }

    /// The request would lose data or cut hosts off, and does not say `force`.
    pub(crate) fn force_required(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "force_required", detail)
    }

    /// `If-Match` or `If-None-Match` does not hold.
    pub(crate) fn precondition_failed(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::PRECONDITION_FAILED, "changed", detail)
    }

    /// The detail, if the object is not as the request expects.
    pub(crate) fn changed_detail(&self) -> Option<&str> {
        (self.code == "changed").then_some(self.detail.as_str())
    }

    /// For an error about an object that the body names: 404 would say that the URL is wrong.
    pub(crate) fn of_reference(error: AdminError) -> Self {
        match error.code {
            ErrorCode::NotFound => Self::invalid(error.message),
            _ => error.into(),
        }
    }
}

impl From<AdminError> for Problem {
    /// The codes are those of `hedgerow --json`.
    fn from(error: AdminError) -> Self {
        let (status, code) = match error.code {
            ErrorCode::Unauthenticated => (StatusCode::UNAUTHORIZED, "unauthenticated"),
            ErrorCode::Forbidden => (StatusCode::FORBIDDEN, "forbidden"),
            ErrorCode::NotFound => (StatusCode::NOT_FOUND, "not_found"),
            ErrorCode::Invalid => (StatusCode::UNPROCESSABLE_ENTITY, "invalid"),
            ErrorCode::Exists => (StatusCode::CONFLICT, "exists"),
            ErrorCode::InUse => (StatusCode::CONFLICT, "in_use"),
            ErrorCode::Protected => (StatusCode::CONFLICT, "protected"),
            ErrorCode::NeedsUpgrade => (StatusCode::CONFLICT, "needs_upgrade"),
            ErrorCode::QuotaExceeded => (StatusCode::CONFLICT, "quota_exceeded"),
            ErrorCode::Changed => (StatusCode::CONFLICT, "changed"),
            ErrorCode::Held => (StatusCode::CONFLICT, "held"),
            ErrorCode::BlockedByTrash => (StatusCode::CONFLICT, "blocked_by_trash"),
            ErrorCode::Refused => (StatusCode::CONFLICT, "refused"),
            ErrorCode::Unreachable => (StatusCode::SERVICE_UNAVAILABLE, "unreachable"),
            ErrorCode::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            // A code that is not listed here promises nothing about the outcome.
            _ => (StatusCode::SERVICE_UNAVAILABLE, "unknown_outcome"),
        };
        Self::new(status, code, error.to_string())
    }
}

impl From<ObjectError> for Problem {
    /// For the steps of a transfer, none of which changes what clients see.
    fn from(error: ObjectError) -> Self {
        use ObjectError as E;
        let code = match error {
            E::NoSuchBucket | E::NoSuchKey | E::NoSuchVersion | E::DeleteMarker { .. } => {
                ErrorCode::NotFound
            }
            E::Invalid(_) => ErrorCode::Invalid,
            E::Denied(_) | E::Locked => ErrorCode::Protected,
            E::QuotaExceeded(_) | E::NoSpace => ErrorCode::QuotaExceeded,
            E::Damaged(_) => ErrorCode::Refused,
            _ => ErrorCode::Unavailable,
        };
        AdminError::new(code, error.to_string()).into()
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let body = ProblemBody {
            kind: "about:blank".into(),
            title: self.status.canonical_reason().unwrap_or_default().into(),
            status: self.status.as_u16(),
            code: self.code.into(),
            detail: self.detail.clone(),
            field: self.field.clone(),
        };
        let mut response = (self.status, axum::Json(body)).into_response();
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        } else if self.status == StatusCode::SERVICE_UNAVAILABLE {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response.extensions_mut().insert(self);
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_those_of_the_command_line_and_only_a_refusal_is_4xx() {
        use ErrorCode::*;
        let refusals = [
            NotFound,
            Exists,
            InUse,
            Invalid,
            Protected,
            NeedsUpgrade,
            Refused,
            Unauthenticated,
            Forbidden,
            QuotaExceeded,
            Changed,
            Held,
            BlockedByTrash,
        ];
        for code in refusals
            .into_iter()
            .chain([Unreachable, Unavailable, UnknownOutcome])
        {
            let problem = Problem::from(AdminError::new(code, "why"));
            assert_eq!(serde_json::json!(code), problem.code);
            assert_eq!(problem.status.is_client_error(), refusals.contains(&code));
        }
    }

    #[test]
    fn a_refusal_names_the_query_parameter_and_not_the_flag() {
        let text = "destroy it now (CLI: --purge) (REST: ?purge=true)";
        let problem = Problem::from(AdminError::new(ErrorCode::BlockedByTrash, text));
        assert_eq!(problem.detail, "destroy it now (REST: ?purge=true)");
    }

    #[test]
    fn a_long_detail_is_cut_between_characters() {
        let problem = Problem::invalid("€".repeat(DETAIL_BYTES_MAX));
        assert!(problem.detail.ends_with("€...") && problem.detail.len() <= DETAIL_BYTES_MAX + 3);
    }
}
