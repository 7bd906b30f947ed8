//! [`Latch`]: a value that is set once, and that any number of tasks can wait for.

use std::sync::{Arc, OnceLock};

use futures_util::future::{Either, select};
use tokio::sync::Notify;

/// Clones share the value.
#[derive(Debug, Clone)]
pub struct Latch<T>(Arc<(OnceLock<T>, Notify)>);

impl<T> Default for Latch<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T: Clone> Latch<T> {
    /// A latch that is not set.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The value, if it is set.
    #[must_use]
    pub fn get(&self) -> Option<&T> {
        self.0.0.get()
    }

    /// The first value wins.
    pub fn set(&self, value: T) {
        self.0.0.get_or_init(|| value);
        self.0.1.notify_waiters();
    }

    /// Returns the value once it is set.
    pub async fn wait(&self) -> T {
        loop {
            let changed = self.0.1.notified();
            if let Some(value) = self.0.0.get() {
                return value.clone();
            }
            changed.await;
        }
    }

    /// Runs `work` until the latch is set; if it is set already, `work` is never polled.
    ///
    /// # Errors
    /// The value: `work` was dropped.
    pub async fn unless_set<F: Future>(&self, work: F) -> Result<F::Output, T> {
        match select(std::pin::pin!(self.wait()), std::pin::pin!(work)).await {
            Either::Left((value, _)) => Err(value),
            Either::Right((output, _)) => Ok(output),
        }
    }
}
