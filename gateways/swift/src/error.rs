//! [`Error`]: why a request did not succeed, and what the client is told.

use hedgerow_http::BodyError;
use hedgerow_protocol::ObjectError;
use hyper::StatusCode;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// Why a request did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    /// Answer with this status and text.
    #[error("{1}")]
    Status(StatusCode, String),
    /// Close the connection: the change may have taken effect, or may yet.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

impl Error {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self::Status(status, message.into())
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Not 501, which Swift's clients retry like any other 5xx.
    pub(crate) fn unsupported(what: &str) -> Self {
        Self::bad_request(format!("{what} is not supported"))
    }

    pub(crate) fn unauthorized(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, message)
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    pub(crate) fn precondition(message: impl Into<String>) -> Self {
        Self::new(StatusCode::PRECONDITION_FAILED, message)
    }

    pub(crate) fn too_large(message: impl Into<String>) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Status(StatusCode::NOT_FOUND, _))
    }

    /// Its status, if the request is at fault and a retry would not help.
    pub(crate) fn client_status(&self) -> Option<StatusCode> {
        match self {
            Self::Status(status, _) if status.is_client_error() => Some(*status),
            _ => None,
        }
    }
}

impl From<ObjectError> for Error {
    fn from(error: ObjectError) -> Self {
        use ObjectError as E;
        let status = match &error {
            E::Unknown(reason) => return Self::Unknown(reason.clone()),
            E::NoSuchBucket => return Self::not_found("no such container"),
            E::NoSuchKey | E::NoSuchVersion | E::DeleteMarker { .. } | E::NoSuchUpload => {
                StatusCode::NOT_FOUND
            }
            E::InvalidPart(_) | E::PartTooSmall(_) | E::Invalid(_) => StatusCode::BAD_REQUEST,
            E::PreconditionFailed => StatusCode::PRECONDITION_FAILED,
            E::Conflict | E::NameTaken | E::NotEmpty(_) => StatusCode::CONFLICT,
            E::Locked | E::Denied(_) => StatusCode::FORBIDDEN,
            E::QuotaExceeded(_) => StatusCode::PAYLOAD_TOO_LARGE,
            E::NoSpace => StatusCode::INSUFFICIENT_STORAGE,
            E::Busy | E::Interrupted | E::Unavailable(_) | E::Key(_) | E::EventQueueFull(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            E::Damaged(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.to_string())
    }
}

impl From<BodyError> for Error {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::Stalled => Self::new(StatusCode::REQUEST_TIMEOUT, error.to_string()),
            BodyError::Broken(_) => Self::bad_request(format!("the body is incomplete: {error}")),
        }
    }
}
