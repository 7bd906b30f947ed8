//! [`ObjectError`]: why a request about a bucket did not succeed.

use serde::{Deserialize, Serialize};

use crate::Stamp;

/// Nothing was changed, except perhaps after [`ObjectError::Unknown`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ObjectError {
    /// It does not exist, or was deleted.
    #[error("no such bucket")]
    NoSuchBucket,
    /// The key has no version.
    #[error("no such object")]
    NoSuchKey,
    /// The key lacks that version.
    #[error("no such version")]
    NoSuchVersion,
    /// The version is a delete marker.
    #[error("the object was deleted")]
    DeleteMarker {
        /// The marker's version.
        stamp: Stamp,
        /// Whether that is the null version.
        is_null: bool,
    },
    /// It was never begun, or has ended.
    #[error("no such upload")]
    NoSuchUpload,
    /// The upload lacks this part, or has it with another tag.
    #[error("part {0} was not uploaded, or has another tag")]
    InvalidPart(u32),
    /// This part is not the last, and below the minimum.
    #[error("part {0} is too small")]
    PartTooSmall(u32),
    /// A [`crate::Precondition`] does not hold.
    #[error("a precondition does not hold")]
    PreconditionFailed,
    /// Somebody else changed it since it was read: read it again.
    #[error("it was changed meanwhile")]
    Conflict,
    /// A retention or a legal hold protects the version.
    #[error("the version is locked")]
    Locked,
    /// A bucket or another disk has the name.
    #[error("the name is taken")]
    NameTaken,
    /// The bucket still has what the text names.
    #[error("the bucket is not empty: {0}")]
    NotEmpty(String),
    /// The bucket is read-only or protected, or the caller may not do this.
    #[error("{0}")]
    Denied(String),
    /// The request is wrong, or beyond a limit.
    #[error("{0}")]
    Invalid(String),
    /// A quota of the tenant or the bucket would be exceeded.
    #[error("{0}")]
    QuotaExceeded(String),
    /// The cluster is full.
    #[error("no space is left in the cluster")]
    NoSpace,
    /// Too much is in progress, or a QoS limit is far exceeded: try again later.
    #[error("too many requests")]
    Busy,
    /// The stage or reader was idle for too long, or its holder has gone: begin again.
    #[error("the transfer was interrupted")]
    Interrupted,
    /// Try again.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// No intact copy is left. A retry will not help.
    #[error("damaged: {0}")]
    Damaged(String),
    /// The change may have taken effect, or may yet.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
    /// The bucket is encrypted, and its holder has no key.
    #[error(transparent)]
    Key(hedgerow_env::KeyError),
    /// The change would cause an event, and the bucket has this many that are undelivered: try
    /// again later. Feature level 22.
    #[error("the bucket's queue of event notifications is full: {0} are undelivered")]
    EventQueueFull(u64),
}

impl From<hedgerow_env::NoMemory> for ObjectError {
    fn from(_: hedgerow_env::NoMemory) -> Self {
        Self::Busy
    }
}
