//! [`Ending`]: why a connection or a controller ends.

use hedgerow_env::NetworkError;
use thiserror::Error;

use crate::pdu::Fatal;

/// The text goes into the node's log.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum Ending {
    #[error("the host shut the controller down")]
    Shutdown,
    #[error("the host reset the controller")]
    Reset,
    #[error("the host closed the connection")]
    Closed,
    #[error(transparent)]
    Network(#[from] NetworkError),
    #[error("the node is stopping")]
    Stopping,
    #[error("{0}")]
    Malformed(Fatal),
    #[error("the host sent more commands than its queue has entries")]
    QueueOverflow,
    #[error("the host reported the fatal transport error {0}")]
    Terminated(u16),
    #[error("no Connect command or authentication succeeded in time")]
    ConnectTimeout,
    #[error("the keep-alive timer expired")]
    KeepAliveTimeout,
    #[error("the host stalled while it held memory that others waited for")]
    Evicted,
    #[error("a new connection took its place before it connected to a disk")]
    Displaced,
    #[error("the disk is no longer exported to this host")]
    Withdrawn,
    #[error("the disk's NVMe secrets have changed, so the host must connect again")]
    NewSecrets,
    #[error("this node no longer holds the disk")]
    ClaimEnded,
    #[error("this node has lost its lease, and commands get no answer")]
    CutOff,
    #[error("the outcome of a write is unknown")]
    OutcomeUnknown,
    #[error("no command succeeds at this node")]
    Stalled,
    #[error("this node serves the disk now, and a host without multipath must reconnect to use it")]
    HostIgnoresPathStates,
}

impl From<Fatal> for Ending {
    fn from(fatal: Fatal) -> Self {
        Self::Malformed(fatal)
    }
}

impl Ending {
    /// Whether the host must learn of it at once, by the loss of its connections. Otherwise the admin
    /// queue stays for a while, for a shutdown or for the news that the namespace is gone.
    pub(crate) fn is_abrupt(&self) -> bool {
        !matches!(
            self,
            Self::Shutdown | Self::Reset | Self::Closed | Self::Network(_) | Self::Withdrawn
        )
    }

    /// Whether a healthy host and node come to this.
    pub(crate) fn is_routine(&self) -> bool {
        matches!(
            self,
            Self::Shutdown | Self::Reset | Self::Closed | Self::Network(_) | Self::Stopping
        )
    }
}
