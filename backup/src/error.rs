//! [`BackupError`]: why work on a repository failed.
//!
//! Invariant: no message holds a secret key or a session token.

use hedgerow_admin::{AdminError, ErrorCode};

/// Why work on a repository failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The cluster refused a request or did not answer; the repository is locked; or the request
    /// was wrong. The code says which.
    #[error(transparent)]
    Request(#[from] AdminError),
    /// Something in the repository is missing or changed. A retry will not help.
    #[error("{0}")]
    Damaged(String),
    /// The directory or the S3 service failed or refused. Nothing is known of the data.
    #[error("{0}")]
    Store(String),
    /// The caller asked it to stop.
    #[error("interrupted")]
    Interrupted,
}

impl BackupError {
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        AdminError::new(ErrorCode::Invalid, message).into()
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        AdminError::new(ErrorCode::NotFound, message).into()
    }
}
