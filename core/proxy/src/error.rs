//! The errors that several layers return.

use hedgerow_env::KeyError;
use hedgerow_net::GroupError;
use hedgerow_protocol::ProxySession;

/// Why an operation did not succeed, by what the caller should do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IoError {
    /// The request is wrong: beyond the end of the disk.
    #[error("beyond the end of the disk")]
    OutOfRange,
    /// The request is wrong: not a multiple of the disk's block size.
    #[error("not aligned to the block size of {block_size} bytes")]
    Misaligned {
        /// The disk's block size.
        block_size: u32,
    },
    /// This attachment was fenced. The outcome of a write is unknown.
    #[error("the attachment was fenced")]
    Fenced,
    /// The operation was cancelled, and has no effect from here on. Of one that spans several
    /// pieces (of one container, 1 MiB at most) some may have been done before; none is in part.
    #[error("cancelled")]
    Cancelled,
    /// For [`crate::NO_SPACE_TIMEOUT`] too few stores had room, and the write was withdrawn. It has no effect
    /// from here on; try again when there is space.
    #[error("no room in the cluster")]
    NoRoom {
        /// Some pieces of it (of one container, 1 MiB at most) were done; none is in part.
        in_part: bool,
    },
    /// A read reached no usable copy in time: try again later.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// Every member that should hold the data answered, and none has an intact copy. A retry will
    /// not help; writing the range again does.
    #[error("no intact copy of {0}")]
    Damaged(String),
}

/// Why a change that is seen through did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// As it says; not [`IoError::Fenced`].
    #[error(transparent)]
    Io(#[from] IoError),
    /// It was begun, and whether it took effect cannot be known here: say neither.
    #[error("the outcome is unknown")]
    OutcomeUnknown,
}

/// Why a disk was not attached.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AttachError {
    /// Check the name.
    #[error("no virtual disk is called {0:?}")]
    NoSuchDisk(String),
    /// Another proxy has it: wait for its release, or for the end of its lease (5 s).
    #[error("the disk is attached at node {}", holder.node)]
    Held {
        /// Who has it.
        holder: ProxySession,
    },
    /// Try again: the root did not answer in time, or this session has just ended.
    #[error("{0}")]
    TryAgain(String),
    /// See to the key service: the disk is encrypted, and its keys are not available.
    #[error(transparent)]
    Key(#[from] KeyError),
}

pub(crate) fn retry_attach(error: GroupError) -> AttachError {
    AttachError::TryAgain(error.to_string())
}

/// Why garbage may be left in a container. Try again later in every case.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CompactError {
    /// The root or the shard did not answer.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// A client or a later compactor took over, or a step did not succeed.
    #[error("{0}")]
    Interrupted(String),
    /// The disk is encrypted, and its keys are not available.
    #[error(transparent)]
    NoKey(KeyError),
}

pub(crate) fn interrupted(reason: impl ToString) -> CompactError {
    CompactError::Interrupted(reason.to_string())
}

/// The loss of the attachment before anything was written: the outcome is known.
pub(crate) fn nothing_written(error: IoError) -> IoError {
    match error {
        IoError::Fenced => IoError::Unavailable("the attachment was lost".into()),
        error => error,
    }
}
