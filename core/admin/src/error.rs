//! Why an admin request failed, with a code that a program can act on.
//!
//! Invariant: a code comes from the node or from the transport, never from the text of a message.
//! Only `case_in_release_1_0` reads a message, and that release's texts no longer change.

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
    /// Refused for a reason without a code.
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
        match kind.general() {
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
    /// The node's kind of refusal, if that says more than the code.
    pub case: Option<RefusalKind>,
}

/// A node of 1.0.0 sends only the general kind for these cases.
fn case_in_release_1_0(kind: RefusalKind, message: &str) -> Option<RefusalKind> {
    let cases = [
        (
            RefusalKind::NOT_AUTHENTIC,
            "its manifest was changed by somebody without its key",
        ),
        (RefusalKind::LAST_COPY, "has no live copy elsewhere"),
    ];
    let mut cases = cases.into_iter();
    let (case, _) = cases.find(|(case, text)| case.general() == kind && message.contains(text))?;
    Some(case)
}

impl AdminError {
    /// An error with this code and message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            code,
            message,
            case: None,
        }
    }

    /// A node's refusal.
    #[must_use]
    pub fn refused(kind: RefusalKind, message: String) -> Self {
        let case = match kind == kind.general() {
            true => case_in_release_1_0(kind, &message),
            false => Some(kind),
        };
        Self {
            case,
            ..Self::new(kind.into(), message)
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_case_keeps_its_general_code_whatever_its_text() {
        for (kind, code) in [
            (RefusalKind::NOT_AUTHENTIC, ErrorCode::Forbidden),
            (RefusalKind::LAST_COPY, ErrorCode::Invalid),
            (RefusalKind::WRONG_POLICY, ErrorCode::Invalid),
            (RefusalKind::TRASH_QUOTA, ErrorCode::QuotaExceeded),
            (RefusalKind::CANNOT_PLACE, ErrorCode::Invalid),
            (RefusalKind::NONCE_TAKEN, ErrorCode::Invalid),
        ] {
            let error = AdminError::refused(kind, "reworded".into());
            assert_eq!((error.code, error.case), (code, Some(kind)));
            let general = AdminError::refused(kind.general(), "reworded".into());
            assert_eq!((general.code, general.case), (code, None));
        }
    }

    #[test]
    fn the_refusals_of_release_1_0_have_their_cases() {
        let case = |kind, text: &str| AdminError::refused(kind, text.into()).case;
        let forged = "its manifest was changed by somebody without its key";
        let last = "n1 holds data of 1 container that has no live copy elsewhere, nor enough";
        assert_eq!(
            case(RefusalKind::FORBIDDEN, forged),
            Some(RefusalKind::NOT_AUTHENTIC)
        );
        assert_eq!(
            case(RefusalKind::INVALID, last),
            Some(RefusalKind::LAST_COPY)
        );
        assert_eq!(case(RefusalKind::NOT_FOUND, last), None);
    }
}
