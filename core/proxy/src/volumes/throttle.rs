//! [`Throttle`]: queues the requests of one disk behind its QoS limits.
//!
//! All sessions and gateways of the node share it. Invariants: requests leave in the order of their
//! arrival and never fail here; a disk without limits takes no lock and starts no timer.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};

use hedgerow_env::{Env, Instant};
use hedgerow_protocol::QosLimits;
use tokio::sync::Notify;

use super::token_bucket::RateLimiter;

/// The queue of one disk. Its length is bounded by the gateways' limits on requests in flight.
#[derive(Default)]
pub(super) struct Throttle {
    is_limited: AtomicBool,
    limiter: Mutex<RateLimiter>,
    /// Held by the head of the queue. Tokio's mutex is fair.
    head: tokio::sync::Mutex<()>,
    limits_changed: Notify,
}

/// Counts the requests of one handle that are in the queue.
#[derive(Default)]
pub(super) struct Queued(AtomicUsize);

impl Queued {
    pub(super) fn any(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    fn enter(&self) -> QueuedGuard<'_> {
        self.0.fetch_add(1, Ordering::Relaxed);
        QueuedGuard(self)
    }
}

struct QueuedGuard<'a>(&'a Queued);

impl Drop for QueuedGuard<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Throttle {
    fn limiter(&self) -> MutexGuard<'_, RateLimiter> {
        self.limiter.lock().expect("no panic under this lock")
    }

    pub(super) fn is_limited(&self) -> bool {
        self.is_limited.load(Ordering::Relaxed)
    }

    /// Applies `limits`, also to the requests that are waiting.
    pub(super) fn set_limits(&self, limits: QosLimits, now: Instant) {
        if self.limiter().set_limits(limits, now) {
            self.is_limited
                .store(limits != QosLimits::default(), Ordering::Relaxed);
            self.limits_changed.notify_waiters();
        }
    }

    /// Waits until a request that transfers `bytes` may start.
    /// Dropping the future leaves the queue and charges nothing.
    pub(super) async fn wait(&self, env: &Env, bytes: u64, queued: &Queued) {
        self.wait_for(env, 1, bytes, queued).await;
    }

    /// How long the head of the queue has yet to wait.
    pub(super) fn debt(&self, now: Instant) -> std::time::Duration {
        self.limiter().delay(now)
    }

    /// Charges bytes that were not known when their request started.
    pub(super) fn charge(&self, bytes: u64, now: Instant) {
        if self.is_limited() {
            self.limiter().pay(0, bytes, now);
        }
    }

    /// As [`Throttle::wait`], for something that counts as so many `requests`.
    pub(super) async fn wait_for(&self, env: &Env, requests: u64, bytes: u64, queued: &Queued) {
        if !self.is_limited() {
            return;
        }
        let _counted = queued.enter();
        let _head = self.head.lock().await;
        loop {
            let (changed, now) = (self.limits_changed.notified(), env.now());
            let Err(delay) = self.limiter().admit_as(requests, bytes, now) else {
                return;
            };
            let _changed_or_due = env.timeout(delay, changed).await;
        }
    }
}
