//! [`Freed`]: hands the names that a shard's entries have freed to the duty that collects them.
//!
//! Invariant: it holds a bounded number of names. One that does not fit, or that a change of the
//! leader loses, stays in the table of free names and is collected in the next round.

use std::sync::Mutex;

use hedgerow_env::BlobName;
use tokio::sync::Notify;

/// More than large writes free between two looks, which are 50 ms apart.
const NAMES_MAX: usize = 4096;

/// What the duties of one shard's leader are woken for.
#[derive(Default)]
pub(crate) struct Freed {
    names: Mutex<Vec<BlobName>>,
    has_names: Notify,
    /// Rung when a COLLECT was applied, so that stores have news.
    pub(crate) collected: Notify,
}

impl Freed {
    pub(super) fn add(&self, mut names: Vec<BlobName>) {
        if names.is_empty() {
            return;
        }
        let mut waiting = self.names.lock().expect("no panic under this lock");
        names.truncate(NAMES_MAX - waiting.len());
        waiting.append(&mut names);
        self.has_names.notify_one();
    }

    /// Completes when names were added since it last completed.
    pub(crate) async fn arrival(&self) {
        self.has_names.notified().await;
    }

    /// The names that wait, ascending.
    pub(crate) fn take(&self) -> Vec<BlobName> {
        let mut names = std::mem::take(&mut *self.names.lock().expect("no panic under this lock"));
        names.sort_unstable();
        names
    }
}
