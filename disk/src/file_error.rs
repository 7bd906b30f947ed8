//! [`FileError`]: how a call on a file of Pages' state fails.

/// Why a call on a sorted or verified file failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// Bytes do not fit their checksum: the replica must stop answering and be repaired.
    #[error("{path}: {what} is damaged; rebuild this replica from its peers")]
    Damaged {
        /// The file.
        path: String,
        /// What is damaged.
        what: &'static str,
    },
    /// The disk failed the call.
    #[error(transparent)]
    Disk(#[from] hedgerow_env::DiskError),
}
