//! [`PolicyError`]: why a document is refused.

/// Returns a [`PolicyError`] with a formatted message.
macro_rules! refuse {
    ($kind:ident, $($message:tt)+) => {
        return Err($crate::PolicyError::$kind(format!($($message)+)))
    };
}

pub(crate) type Result<T = ()> = std::result::Result<T, PolicyError>;

/// Why a policy is refused. The text names the element.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PolicyError {
    /// It is wrong.
    #[error("{0}")]
    Malformed(String),
    /// It is valid in S3, but not understood here.
    #[error("{0}")]
    Unsupported(String),
    /// It exceeds a limit on size.
    #[error("{0}")]
    TooLarge(String),
}
