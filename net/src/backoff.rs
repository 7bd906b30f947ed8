//! When to try an unreachable peer again: exponential pauses with jitter.
//!
//! Invariants: a pause is never longer than the limit and never shorter than half of what the
//! exponent says; every end of a connection is followed by a pause, and one that lived shorter than
//! the limit without a single answer counts as a failure: a peer that accepts and hangs up is not
//! called in a tight loop.
//! Does not: wait or draw randomness.

use std::time::Duration;

use hedgerow_env::{Backoff, Instant};

/// The pauses for one peer.
#[derive(Debug)]
pub(crate) struct PeerBackoff {
    pauses: Backoff,
    limit: Duration,
    until: Instant,
}

impl PeerBackoff {
    /// Nothing failed yet.
    #[must_use]
    pub(crate) fn new(first: Duration, limit: Duration) -> Self {
        Self {
            pauses: Backoff::new(first, limit),
            limit,
            until: Instant::default(),
        }
    }

    /// An attempt failed at `now`; `jitter` is 64 uniform bits.
    pub(crate) fn failed(&mut self, now: Instant, jitter: u64) {
        self.until = now + self.pauses.next_jittered(jitter);
    }

    /// A connection that began at `began` ended at `now`; `useful` when it brought an answer.
    pub(crate) fn ended(&mut self, began: Instant, now: Instant, useful: bool, jitter: u64) {
        if useful || now.since(began) >= self.limit {
            self.pauses.reset();
        }
        self.failed(now, jitter);
    }

    /// The instant until which the peer is left alone, if that is after `now`.
    #[must_use]
    pub(crate) fn paused_until(&self, now: Instant) -> Option<Instant> {
        (self.until > now).then_some(self.until)
    }
}
