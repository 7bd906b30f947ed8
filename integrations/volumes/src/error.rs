//! [`Error`]: why a driver's call failed, in words for the user and a kind for the platform.

use std::fmt::Display;

pub(crate) type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Error {
    pub(crate) kind: Kind,
    pub(crate) message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Invalid,
    OutOfRange,
    NotFound,
    /// Something else has that name or path.
    Exists,
    /// A host uses the volume.
    InUse,
    /// The volume's state or contents forbid it.
    Refused,
    /// A quota or the topology leaves no room.
    Exhausted,
    Unauthenticated,
    Forbidden,
    /// Another call works on the volume: retry.
    Busy,
    /// The cluster did not answer, and the change may have taken effect: retry.
    Unavailable,
    /// A command or system call of this host failed.
    Host,
}

impl Kind {
    pub(crate) fn because(self, message: impl Into<String>) -> Error {
        Error {
            kind: self,
            message: message.into(),
        }
    }
}

/// `None` in place of [`Kind::NotFound`].
pub(crate) fn found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind == Kind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// For `map_err` of a system call on `subject`.
pub(crate) fn on<E: Display>(subject: impl Display) -> impl FnOnce(E) -> Error {
    move |error| Kind::Host.because(format!("{subject}: {error}"))
}
