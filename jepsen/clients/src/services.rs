//! [`Services`]: deduplication, encryption and caching for the disks and the bucket of a test.

use hedgerow_protocol::{Encryption, ServicesEdit};

/// The data services that a test's disks have. By default none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Services {
    /// Whether they deduplicate.
    pub deduplication: bool,
    /// Whether they are encrypted, for which the nodes need a key service.
    pub encryption: bool,
    /// Whether proxies cache their blocks, for which the nodes need a cache directory.
    pub client_cache: bool,
}

impl Services {
    /// The switches for a new disk. Those that are off are left out.
    #[must_use]
    pub fn edit(self) -> ServicesEdit {
        ServicesEdit {
            deduplication: self.deduplication.then_some(true),
            encryption: self.encryption.then_some(Encryption::XChaCha20Poly1305),
            client_cache: self.client_cache.then_some(true),
        }
    }
}
