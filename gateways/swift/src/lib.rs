//! The Swift gateway.

use std::sync::Arc;

use hedgerow_http::Handler;
use hedgerow_namespace::ObjectStore;

/// The section `[swift]`, without what the HTTP server takes.
#[derive(Debug, Clone, Default)]
pub struct SwiftConfig {
    /// What clients are told that this service's URL begins with; by default what they have used.
    pub public_url: Option<String>,
    /// Accept the tokens of this Keystone.
    pub keystone: Option<KeystoneConfig>,
}

/// The section `[swift.keystone]`.
#[derive(Debug, Clone, Default)]
pub struct KeystoneConfig {
    /// Its URL, up to and including `/v3`.
    pub url: String,
}

/// Serves the buckets of `store`.
///
/// # Errors
/// A sentence that names the setting that is wrong.
pub fn handler(_store: ObjectStore, _config: SwiftConfig) -> Result<Arc<dyn Handler>, String> {
    Err("STUB swift".into())
}
