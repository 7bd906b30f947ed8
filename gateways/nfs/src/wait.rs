//! [`Wait`]: how long a call waits for a share that is not available.
//!
//! The server retries before it tells the client to, because libnfs reports JUKEBOX to its
//! application as an error and Linux pauses for five seconds.

use std::time::Duration;

use hedgerow_env::{Backoff, Env, Instant};
use hedgerow_namespace::files::FileError;

use crate::rpc::Peer;

/// Outlasts an election, and the lease of a holder that has died.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(320);

/// Whether the same request may succeed later.
pub(crate) fn is_transient(error: &FileError) -> bool {
    matches!(error, FileError::Unavailable(_) | FileError::Unknown)
}

/// Exponential backoff up to a deadline.
pub(crate) struct Wait<'a> {
    env: &'a Env,
    deadline: Instant,
    backoff: Backoff,
}

impl<'a> Wait<'a> {
    /// A forwarded call does not wait: its gateway does.
    pub(crate) fn new(env: &'a Env, peer: &Peer) -> Self {
        let timeout = match peer.is_forwarded() {
            true => Duration::ZERO,
            false => WAIT_TIMEOUT,
        };
        Self {
            env,
            deadline: env.now() + timeout,
            backoff: Backoff::new(PAUSE_MIN, PAUSE_MAX),
        }
    }

    /// Pauses and returns true if `error` is transient and there is time for another attempt.
    pub(crate) async fn should_retry(&mut self, error: &FileError) -> bool {
        if !is_transient(error) || self.env.now() >= self.deadline {
            return false;
        }
        self.env.sleep(self.backoff.next_pause()).await;
        true
    }

    /// Repeats `attempt` while [`Wait::should_retry`].
    pub(crate) async fn retry<T, F>(mut self, attempt: impl Fn() -> F) -> Result<T, FileError>
    where
        F: Future<Output = Result<T, FileError>>,
    {
        loop {
            let error = match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            if !self.should_retry(&error).await {
                return Err(error);
            }
        }
    }
}
