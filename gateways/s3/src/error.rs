//! [`Error`]: a refusal in S3's terms, and what each failure of the store becomes.

use hedgerow_http::BodyError;
use hedgerow_iam::{CredentialError, PolicyError};
use hedgerow_protocol::ObjectError;
use hyper::StatusCode;
use s3s::S3ErrorCode;

use crate::response::{self, Response, SetHeader as _};
use crate::xml::Xml;

/// An [`Error`] with one of S3's codes and a formatted message.
macro_rules! error {
    ($code:ident, $($message:tt)+) => {
        $crate::error::Error::new(s3s::S3ErrorCode::$code, format!($($message)+))
    };
}

/// Returns an [`Error`].
macro_rules! refuse {
    ($($error:tt)+) => {
        return Err(error!($($error)+))
    };
}

/// A message may quote the request; this bounds the echo.
const MESSAGE_CHARACTERS_MAX: usize = 512;

pub(crate) type Result<T = ()> = std::result::Result<T, Error>;

/// Why a request did not succeed.
#[derive(Debug)]
pub(crate) struct Error {
    pub(crate) code: S3ErrorCode,
    pub(crate) message: String,
    /// The change may have been made, so no response may be sent.
    pub(crate) is_unknown: bool,
    pub(crate) status: StatusCode,
    headers: Vec<(&'static str, String)>,
}

impl Error {
    pub(crate) fn new(code: S3ErrorCode, message: String) -> Self {
        Self {
            status: code.status_code().unwrap_or(StatusCode::BAD_REQUEST),
            code,
            message: message.chars().take(MESSAGE_CHARACTERS_MAX).collect(),
            is_unknown: false,
            headers: Vec::new(),
        }
    }

    /// With a code that s3s does not list.
    pub(crate) fn custom(status: StatusCode, code: &str, message: &str) -> Self {
        let Ok(code) = code.parse();
        Self {
            status,
            ..Self::new(code, message.into())
        }
    }

    pub(crate) fn with_header(mut self, name: &'static str, value: impl ToString) -> Self {
        self.headers.push((name, value.to_string()));
        self
    }

    pub(crate) fn to_xml(&self, request_id: &str) -> Xml {
        let mut xml = Xml::without_namespace("Error");
        xml.text("Code", self.code.as_str())
            .text("Message", &self.message)
            .text("RequestId", request_id);
        xml
    }

    pub(crate) fn into_response(self, request_id: &str) -> Response {
        let mut response = response::xml(self.to_xml(request_id));
        *response.status_mut() = self.status;
        for (name, value) in self.headers {
            response.set(name, value);
        }
        response
    }
}

impl From<ObjectError> for Error {
    fn from(error: ObjectError) -> Self {
        let code = match &error {
            ObjectError::NoSuchBucket => S3ErrorCode::NoSuchBucket,
            ObjectError::NoSuchKey | ObjectError::DeleteMarker { .. } => S3ErrorCode::NoSuchKey,
            ObjectError::NoSuchVersion => S3ErrorCode::NoSuchVersion,
            ObjectError::NoSuchUpload => S3ErrorCode::NoSuchUpload,
            ObjectError::InvalidPart(_) => S3ErrorCode::InvalidPart,
            ObjectError::PartTooSmall(_) => S3ErrorCode::EntityTooSmall,
            ObjectError::PreconditionFailed => S3ErrorCode::PreconditionFailed,
            ObjectError::Conflict => S3ErrorCode::OperationAborted,
            ObjectError::Locked | ObjectError::Denied(_) => S3ErrorCode::AccessDenied,
            ObjectError::NameTaken => S3ErrorCode::BucketAlreadyExists,
            ObjectError::NotEmpty(_) => S3ErrorCode::BucketNotEmpty,
            ObjectError::Invalid(_) => S3ErrorCode::InvalidRequest,
            ObjectError::Busy | ObjectError::EventQueueFull(_) => S3ErrorCode::SlowDown,
            ObjectError::Interrupted | ObjectError::Unavailable(_) => {
                S3ErrorCode::ServiceUnavailable
            }
            ObjectError::Damaged(_) | ObjectError::Unknown(_) => S3ErrorCode::InternalError,
            ObjectError::QuotaExceeded(message) => {
                return Self::custom(StatusCode::FORBIDDEN, "QuotaExceeded", message);
            }
            ObjectError::Key(key) => {
                let (status, code) = match key {
                    hedgerow_env::KeyError::Unavailable(_) => {
                        (StatusCode::SERVICE_UNAVAILABLE, "KMS.UnavailableException")
                    }
                    _ => (StatusCode::BAD_REQUEST, "KMS.NotFoundException"),
                };
                return Self::custom(status, code, &error.to_string());
            }
            ObjectError::NoSpace => {
                let status = StatusCode::INSUFFICIENT_STORAGE;
                return Self::custom(status, "InsufficientCapacity", &error.to_string());
            }
        };
        Self {
            is_unknown: matches!(error, ObjectError::Unknown(_)),
            ..Self::new(code, error.to_string())
        }
    }
}

impl From<PolicyError> for Error {
    fn from(error: PolicyError) -> Self {
        match error {
            PolicyError::Unsupported(_) => error!(NotImplemented, "{error}"),
            _ => error!(MalformedPolicy, "{error}"),
        }
    }
}

impl From<CredentialError> for Error {
    fn from(error: CredentialError) -> Self {
        match error {
            CredentialError::InvalidSession => error!(InvalidToken, "{error}"),
            CredentialError::TenantSuspended => error!(AccessDenied, "{error}"),
            CredentialError::SessionExpired(_) => error!(ExpiredToken, "{error}"),
            _ => error!(InvalidAccessKeyId, "{error}"),
        }
    }
}

impl From<BodyError> for Error {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::Stalled => error!(RequestTimeout, "the body was sent too slowly"),
            BodyError::Broken(cause) => error!(IncompleteBody, "the body ended early: {cause}"),
        }
    }
}
