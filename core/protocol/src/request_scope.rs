//! [`RequestScope`]: what the object store knows of the client's request that it works for.
//!
//! Does not: leave the node.

use std::sync::Arc;

use hedgerow_env::{BoxFuture, VirtualDiskId};

use crate::RequestTrace;

/// The HTTP server's side of one request.
pub trait RequestHost: Send + Sync {
    /// Whether the client has the head of the response, so that the request can no longer be refused.
    fn has_responded(&self) -> bool;

    /// Has a transfer that is under way count as one under a speed limit. It never waits.
    fn note_limit(&self);

    /// Whether [`RequestHost::note_limit`] has moved it.
    fn is_slowed(&self) -> bool;

    /// Moves the request to the share of the node that all speed limits have together, before it waits
    /// for the limit of `bucket`. False if that share stays full. Only the first call does anything.
    fn enter_limited(self: Arc<Self>, bucket: VirtualDiskId) -> BoxFuture<'static, bool>;
}

/// Travels with an S3 or Swift request. The default is that of the node's own work.
#[derive(Clone, Default)]
pub struct RequestScope {
    /// Times its waits.
    pub trace: RequestTrace,
    /// Its server.
    pub host: Option<Arc<dyn RequestHost>>,
}
