//! [`Ingest`]: the backoff after which a container's writes are coded again as they arrive.

use std::time::Duration;

use hedgerow_env::{Backoff, Instant};

/// How long a container gets copies after a stripe has failed, so that a hanging member delays few writes.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// Whether a container's writes are coded as they arrive.
#[derive(Debug, Default)]
pub(crate) struct Ingest {
    not_before: Instant,
    failures: u32,
}

impl Ingest {
    /// Whether the backoff after the last failure is over.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        now >= self.not_before
    }

    /// Whether the last stripe has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// A stripe has ended. Those that fail side by side count once.
    pub(crate) fn note(&mut self, now: Instant, is_applied: bool) {
        if is_applied {
            self.failures = 0;
        } else if now >= self.not_before {
            self.not_before = now + RETRY.pause_after(self.failures);
            self.failures = self.failures.saturating_add(1);
        }
    }
}
