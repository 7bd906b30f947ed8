//! [`Failed`]: why a request to an NFS server did not succeed, in either version.

use std::fmt;

use hedgerow_nfs::client::{CallError, Status};
use hedgerow_nfs::rpc::Rejection;
use hedgerow_nfs::xdr::XdrError;

// These statuses have the same numbers in MOUNT, NFSv3 and NFSv4.
pub(super) const NOT_PERMITTED: u32 = 1;
pub(super) const NO_ENTRY: u32 = 2;
pub(super) const ACCESS: u32 = 13;
pub(super) const EXISTS: u32 = 17;
pub(super) const STALE: u32 = 70;
/// `NFS3ERR_JUKEBOX` and `NFS4ERR_DELAY`.
pub(super) const DELAY: u32 = 10_008;

#[derive(Debug)]
pub(super) enum Failed {
    /// The operation had no effect; why.
    Denied(&'static str),
    /// The server has restarted, and waits for clients to reclaim their locks.
    Grace,
    /// The server no longer knows the client's lock; its status.
    LockLost(u32),
    /// The server's error status.
    Status(u32),
    /// The server did not run the call.
    Rejected(Rejection),
    /// The reply breaks the protocol; how.
    Malformed(String),
    /// No reply came; why.
    NoReply(String),
    /// Any other error, after which a write may have taken effect.
    Other(String),
}

impl Failed {
    /// Whether a server that is starting, or is in its grace period, fails like this.
    pub(super) fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Grace
                | Self::NoReply(_)
                | Self::Status(DELAY)
                | Self::Rejected(Rejection::ProgramUnavailable)
        )
    }

    /// Whether the server refuses this host, port or user.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Status(NOT_PERMITTED | ACCESS) | Self::Rejected(Rejection::Authentication(_))
        )
    }
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Denied(why) => f.write_str(why),
            Self::Grace => f.write_str("the share is in its grace period"),
            Self::LockLost(status) => write!(f, "the server dropped the lock (status {status})"),
            Self::Status(number) => match Status::from_number(*number) {
                Some(status) => write!(f, "status {}", status.name()),
                None => write!(f, "status {number}"),
            },
            Self::Rejected(rejection) => write!(f, "the call was rejected: {rejection}"),
            Self::Malformed(how) => write!(f, "a malformed reply: {how}"),
            Self::NoReply(why) => write!(f, "no reply: {why}"),
            Self::Other(text) => f.write_str(text),
        }
    }
}

impl From<XdrError> for Failed {
    fn from(error: XdrError) -> Self {
        Self::Malformed(error.to_string())
    }
}

impl From<CallError> for Failed {
    fn from(error: CallError) -> Self {
        match error {
            CallError::NoReply(why) => Self::NoReply(why),
            CallError::Rejected(rejection) => Self::Rejected(rejection),
            CallError::Malformed(error) => error.into(),
        }
    }
}
