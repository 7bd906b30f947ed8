//! [`Ending`]: why a connection ends.

use hedgerow_env::NetworkError;
use thiserror::Error;

/// Why a connection ends. Text from the peer appears only escaped.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum Ending {
    #[error("the client disconnected")]
    Disconnected,
    #[error("{0}")]
    Network(#[from] NetworkError),
    #[error("the server is stopping")]
    Stopping,
    #[error("protocol violation: {0}")]
    Malformed(String),
    #[error("TLS handshake: {0}")]
    Tls(NetworkError),
    #[error("the handshake timed out")]
    HandshakeTimeout,
    #[error("{0}")]
    Refused(String),
    #[error("the node no longer serves the disk to this client")]
    Withdrawn,
    #[error("the outcome of a write is unknown")]
    OutcomeUnknown,
    #[error("the client reconnected while this connection was stalled")]
    Superseded,
    #[error("the client stalled while it held memory that others waited for")]
    Evicted,
    #[error("a new connection took its place before it chose an export")]
    Displaced,
}

impl Ending {
    /// Whether the client has not left: it stopped answering, or has a write to send again.
    pub(crate) fn loses_client(&self) -> bool {
        match self {
            Self::Network(error) => error.is_peer_silent(),
            ending => matches!(ending, Self::Evicted | Self::OutcomeUnknown),
        }
    }

    /// Whether a healthy client and server come to this.
    pub(crate) fn is_routine(&self) -> bool {
        matches!(self, Self::Disconnected | Self::Network(_) | Self::Stopping)
    }
}
