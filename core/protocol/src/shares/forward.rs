//! What a gateway sends to the holder of a share. The message's payload belongs to the gateways.

use bytes::Bytes;
use hedgerow_env::VirtualDiskId;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;

/// A request of [`crate::SERVICE_SHARES`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ShareForward {
    /// Asks whether the node serves this share to clients.
    Probe(VirtualDiskId),
    /// A request for the holder's gateway.
    Request {
        /// The share.
        disk: VirtualDiskId,
        /// The attachment under which alone it may run.
        attachment: u64,
        /// Rises with each request of its sender, also across restarts.
        nonce: u64,
        /// The sender has given up a request below this nonce. None of those may run after this one.
        fence: u64,
        /// For the gateway.
        head: Bytes,
    },
    /// Asks whether the client with this IP address has connected since the node started.
    HasServed(String),
    /// As [`ShareForward::Probe`], from a node that has no room for the share: serve it even if no client
    /// has used it lately, and attach it if nobody has. Since protocol version 28.
    Take(VirtualDiskId),
}

impl ShareForward {
    /// The lowest supported protocol version that can decode this request.
    #[must_use]
    pub const fn since_version(&self) -> u16 {
        match self {
            Self::Take(_) => 28,
            _ => crate::OLDEST_PROTOCOL_VERSION,
        }
    }
}

/// The reply to a [`ShareForward`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ShareForwardReply {
    /// To a probe: it does, under this attachment.
    Serves(u64),
    /// The head of the gateway's reply.
    Served(Bytes),
    /// Nothing was done, for this reason.
    Unavailable(String),
    /// It may have been executed.
    Unknown,
    /// To [`ShareForward::HasServed`].
    HasServed(bool),
}

envelope! { ShareForward = 346 v 1, ShareForwardReply = 347 v 1 }
