//! Why an admin request failed, with a code that a program can act on.
//!
//! Invariant: a code comes from the node or from the transport, never from the text of a message.

use std::fmt;

use hedgerow_protocol::{AdminReply, RefusalKind};
use serde::Serialize;
use utoipa::ToSchema;

/// The class of a failure. Only after [`ErrorCode::Unavailable`] and [`ErrorCode::UnknownOutcome`]
/// may the request have changed anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ErrorCode {
    /// No such disk, node or shard.
    NotFound,
    /// The name is taken.
    Exists,
    /// The disk is attached, or another operation on the object is in progress.
    InUse,
    /// The request is wrong; the message says what is allowed.
    Invalid,
    /// The disk is protected against deletion and shrinking.
    Protected,
    /// The request needs a newer node, or a higher feature level.
    NeedsUpgrade,
    /// Refused for a reason without a code: nodes before protocol version 4 send none.
    Refused,
    /// No node answered, and none was sent a request that could change something.
    Unreachable,
    /// Not possible now. A retry continues whatever was begun.
    Unavailable,
    /// The request may have taken effect, or may yet.
    UnknownOutcome,
    /// The credential is missing, unknown, expired or revoked.
    Unauthenticated,
    /// The caller's role does not allow the request.
    Forbidden,
    /// A tenant's quota, or the limit on some kind of object, would be exceeded.
    QuotaExceeded,
    /// The object was changed after it was read: read it again.
    Changed,
    /// A snapshot of the disk has a hold: release the hold, or force the deletion.
    Held,
    /// Disks in the trash stand in the way: undelete or purge them.
    BlockedByTrash,
}

impl From<RefusalKind> for ErrorCode {
    fn from(kind: RefusalKind) -> Self {
        match kind {
            RefusalKind::NOT_FOUND => Self::NotFound,
            RefusalKind::EXISTS => Self::Exists,
            RefusalKind::IN_USE => Self::InUse,
            RefusalKind::INVALID => Self::Invalid,
            RefusalKind::PROTECTED => Self::Protected,
            RefusalKind::NEEDS_UPGRADE => Self::NeedsUpgrade,
            RefusalKind::UNAUTHENTICATED => Self::Unauthenticated,
            RefusalKind::FORBIDDEN => Self::Forbidden,
            RefusalKind::QUOTA_EXCEEDED => Self::QuotaExceeded,
            RefusalKind::CHANGED => Self::Changed,
            RefusalKind::HELD => Self::Held,
            RefusalKind::BLOCKED_BY_TRASH => Self::BlockedByTrash,
            _ => Self::Refused,
        }
    }
}

/// A failed admin request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct AdminError {
    /// What kind of failure it is.
    pub code: ErrorCode,
    /// The cause, for people. It may quote users' text.
    pub message: String,
}

impl AdminError {
    /// An error with this code and message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message }
    }

    /// A reply that does not fit the request. Nothing is known of what the node did.
    pub(crate) fn unexpected(reply: &AdminReply) -> Self {
        let message = format!("unexpected answer: {reply:?}");
        Self::new(ErrorCode::UnknownOutcome, message)
    }
}

impl fmt::Display for AdminError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = match self.code {
            ErrorCode::Unreachable => "no node answered: ",
            ErrorCode::Unavailable => "not possible at present: ",
            ErrorCode::UnknownOutcome => "the outcome is unknown: ",
            _ => "",
        };
        write!(formatter, "{prefix}{}", self.message)
    }
}
