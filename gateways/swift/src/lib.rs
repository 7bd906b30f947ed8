//! The Swift gateway.

mod config;

use std::sync::Arc;

use hedgerow_http::Handler;
use hedgerow_namespace::ObjectStore;

pub use config::{KeystoneConfig, SwiftConfig};

/// Serves the buckets of `store`.
///
/// # Errors
/// A sentence that names the setting that is wrong.
pub fn handler(_store: ObjectStore, _config: SwiftConfig) -> Result<Arc<dyn Handler>, String> {
    Err("STUB swift".into())
}
