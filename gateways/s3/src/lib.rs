//! The S3 gateway.

use std::sync::Arc;

use hedgerow_http::Handler;
use hedgerow_namespace::ObjectStore;

/// The section `[s3]`, without what the HTTP server takes.
#[derive(Debug, Clone)]
pub struct S3Config {
    /// The region that buckets are said to be in.
    pub region: String,
    /// A host name `BUCKET.DOMAIN` names a bucket, for each of these.
    pub domains: Vec<String>,
}

/// Serves the buckets of `store`.
///
/// # Errors
/// A sentence that names the setting that is wrong.
pub fn handler(_store: ObjectStore, _config: S3Config) -> Result<Arc<dyn Handler>, String> {
    Err("STUB s3".into())
}
