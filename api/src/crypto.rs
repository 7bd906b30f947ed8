//! The cryptography behind HTTPS, as a server and as the webhook's client.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// The provider for a [`crate::ServerConfig::tls`].
#[must_use]
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but builds with a C compiler alone"
)]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
