//! [`RequestScope`]: what the object store knows of the client's request that it works for.
//!
//! Does not: leave the node.

use std::sync::{Arc, Mutex};

use hedgerow_env::{BoxFuture, TenantId, VirtualDiskId};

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
    /// What is learned of it, for usage and the access log.
    pub notes: RequestNotes,
}

/// What a gateway has learned of a request. It holds no secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestFacts {
    /// The id in its response.
    pub id: Option<String>,
    /// The id of the access key that it names, if that key exists.
    pub key: Option<String>,
    /// The id of its Keystone user.
    pub user: Option<String>,
    /// Its credentials were verified.
    pub is_authenticated: bool,
    /// The name of the tenant of the key or the user.
    pub tenant: Option<String>,
    /// The bucket or container that it names.
    pub bucket: Option<String>,
    /// The object that it names.
    pub object: Option<String>,
    /// The bucket or container, and the object, that a copy reads.
    pub source: Option<(String, String)>,
    /// The tenant whose usage it is: the owner of the bucket or the account.
    pub payer: TenantId,
    /// The name of the owner of the bucket or the account.
    pub owner: Option<String>,
    /// The size of what it uploads, if its body holds more than that.
    pub content_bytes: Option<u64>,
    /// The code of its error.
    pub error: Option<String>,
}

/// The [`RequestFacts`] of one request. Clones share them, and the default keeps none.
#[derive(Clone, Default)]
pub struct RequestNotes(Option<Arc<Mutex<RequestFacts>>>);

impl RequestNotes {
    /// Notes that are kept.
    #[must_use]
    pub fn kept() -> Self {
        Self(Some(Arc::default()))
    }

    /// Changes the facts, if any are kept.
    pub fn note(&self, change: impl FnOnce(&mut RequestFacts)) {
        if let Some(facts) = &self.0 {
            change(&mut facts.lock().expect("no panic under this lock"));
        }
    }

    /// Takes the facts out.
    #[must_use]
    pub fn take(&self) -> RequestFacts {
        let mut taken = RequestFacts::default();
        self.note(|facts| taken = std::mem::take(facts));
        taken
    }
}
