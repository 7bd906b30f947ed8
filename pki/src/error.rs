//! Why a key, a certificate or a file of them cannot be used.

use std::path::PathBuf;

/// A failure of this crate. Its text never quotes the contents of a file.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// The input is wrong; the text says how.
    #[error("{0}")]
    Invalid(String),
    /// The file exists, and was left as it is.
    #[error("{} exists already, and is not overwritten", .0.display())]
    Exists(PathBuf),
    /// The file cannot be read or written, or its contents are wrong.
    #[error("{}: {problem}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What went wrong.
        problem: String,
    },
}

impl PkiError {
    pub(crate) fn invalid(text: impl ToString) -> Self {
        Self::Invalid(text.to_string())
    }
}
