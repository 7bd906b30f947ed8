//! [`Budget`]: the operator's limit on background work, for all compaction of one node.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use hedgerow_env::{BoxFuture, Env, Instant};
use hedgerow_net::Directory;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Disks of one node that take a step of merging at once. Each holds a few MiB meanwhile.
const MERGES_AT_ONCE: usize = 2;

/// Takes a number of bytes, and resolves when they fit a limit that other background work shares.
pub type SharedLimit = Box<dyn Fn(u64) -> BoxFuture<'static, ()> + Send + Sync>;

/// Bytes are paid for after they were moved, by a pause before the next step.
pub(crate) struct Budget {
    env: Env,
    directory: Arc<Directory>,
    paid_until: Mutex<Instant>,
    shared: OnceLock<SharedLimit>,
    merges: Semaphore,
}

impl Budget {
    pub(crate) fn new(env: Env, directory: Arc<Directory>) -> Arc<Self> {
        Arc::new(Self {
            env,
            directory,
            paid_until: Mutex::default(),
            shared: OnceLock::new(),
            merges: Semaphore::new(MERGES_AT_ONCE),
        })
    }

    /// From now on `limit` decides; the first call counts.
    pub(crate) fn share(&self, limit: SharedLimit) {
        self.shared.get_or_init(|| limit);
    }

    /// Waits for a turn to take one step of merging.
    pub(crate) async fn merge_slot(&self) -> SemaphorePermit<'_> {
        let slot = self.merges.acquire().await;
        slot.expect("the semaphore is never closed")
    }

    /// Resolves when `bytes` are paid for.
    pub(crate) fn pay(&self, bytes: u64) -> BoxFuture<'static, ()> {
        let state = self.directory.view().state;
        let rate = state.settings.settings.background_bytes_per_second;
        let Some(rate) = rate.filter(|_| bytes > 0) else {
            return Box::pin(std::future::ready(()));
        };
        if let Some(shared) = self.shared.get() {
            return shared(bytes);
        }
        let cost = Duration::from_micros(bytes.saturating_mul(1_000_000) / rate.max(1));
        let mut paid_until = self.paid_until.lock().expect("no panic under this lock");
        *paid_until = self.env.now().max(*paid_until) + cost;
        self.env.sleep_until(*paid_until)
    }
}
