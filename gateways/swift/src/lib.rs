//! The Swift gateway: OpenStack's Object Storage API v1 over the cluster's buckets.
//!
//! An account is a tenant and a container is a bucket; docs/operations/swift.md has the rest.
//! Invariants: every container is reached through `Session::open`, which authorizes the caller;
//! nothing is published before its length and checksum are verified; a change with an unknown
//! outcome gets no response.
//! Does not: listen, or limit the size of headers and the time of transfers (`hedgerow-http` does).

mod account;
mod auth;
mod bulk;
mod cache;
mod config;
mod container;
mod cors;
mod error;
mod gateway;
mod info;
mod limits;
mod listing;
mod metadata;
mod names;
mod object;
mod request;
mod response;
mod session;
mod settings;
#[cfg(test)]
mod tests;
mod text;

use std::sync::Arc;

use hedgerow_http::Handler;
use hedgerow_namespace::ObjectStore;

pub use config::{KeystoneConfig, SwiftConfig};
pub use object::foreign::{LargeObjects, LargeReader, SegmentGuard};

/// Serves the buckets of `store`.
///
/// # Errors
/// A sentence that names the setting that is wrong.
pub fn handler(store: ObjectStore, config: SwiftConfig) -> Result<Arc<dyn Handler>, String> {
    Ok(Arc::new(gateway::Gateway::new(store, config)?))
}
