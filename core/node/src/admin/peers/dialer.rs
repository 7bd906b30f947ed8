//! [`PeerDialer`]: the seam through which a node connects to another cluster.

use std::sync::{Arc, OnceLock};

use hedgerow_env::Env;

/// Secures a node's connections to other clusters. A node without one neither calls peers nor
/// answers them. The binary installs one only on a node that requires TLS.
///
/// Callers are authenticated by a secret in each request, so all but TLS runs in the simulator. To
/// pair two plaintext clusters there:
///
/// 1. After each start of a node, pass [`Node::set_peer_dialer`](crate::Node::set_peer_dialer) a
///    dialer whose `authority` is a constant of its cluster, and whose `env` is the node's own.
/// 2. Send `PeerRequest::Invite` to one cluster, and `PeerRequest::Add` with the reply's ticket and
///    another secret to the other. After any failure, the same request may be sent again.
///
/// The calls are ordinary RPC to `SERVICE_PEERS` at the other cluster's proxy nodes.
pub trait PeerDialer: Send + Sync {
    /// SHA-256 of the certificate of this cluster's authority.
    fn authority(&self) -> [u8; 32];

    /// An `Env` whose RPC streams are encrypted, and reach only nodes that `authority` certified.
    fn env(&self, authority: [u8; 32]) -> Env;
}

/// The dialer of a node, once its process has installed one.
pub(in crate::admin) type DialerSlot = Arc<OnceLock<Arc<dyn PeerDialer>>>;
