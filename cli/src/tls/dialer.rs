//! [`TlsDialer`]: a node's connections to other clusters.
//!
//! Invariant: they never fall back to plaintext, and present no certificate.

use hedgerow_env::Env;
use hedgerow_net::tls::Tls;
use hedgerow_node::PeerDialer;
use hedgerow_pki::Certificate;

pub(super) struct TlsDialer {
    /// Has the network without TLS.
    pub(super) plain: Env,
    pub(super) authority: [u8; 32],
}

impl PeerDialer for TlsDialer {
    fn authority(&self) -> [u8; 32] {
        self.authority
    }

    fn env(&self, authority: [u8; 32]) -> Env {
        let is_authority = move |der: &[u8]| {
            Certificate::from_der(der).is_ok_and(|one| one.fingerprint() == authority)
        };
        Tls::pinned(is_authority, hedgerow_pki::identify).secure(&self.plain)
    }
}
