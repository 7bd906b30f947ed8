//! [`Turnstile`]: a queue behind one pair of speed limits.
//!
//! Invariant: requests leave in the order of their arrival, and never fail here.

use std::sync::{Mutex, MutexGuard};

use hedgerow_env::{Env, Instant};
use hedgerow_protocol::{Allotment, QosLimits};
use tokio::sync::Notify;

use super::token_bucket::RateLimiter;

/// Its length is bounded by the gateways' limits on requests in flight.
#[derive(Default)]
pub(super) struct Turnstile {
    limiter: Mutex<RateLimiter>,
    /// Held by the head of the queue. Tokio's mutex is fair.
    head: tokio::sync::Mutex<()>,
    limits_changed: Notify,
}

impl Turnstile {
    pub(super) fn limiter(&self) -> MutexGuard<'_, RateLimiter> {
        self.limiter.lock().expect("no panic under this lock")
    }

    /// Applies a `part` of `limits`, also to the requests that are waiting.
    pub(super) fn set_limits(&self, limits: QosLimits, part: Allotment, now: Instant) {
        if self.limiter().set_limits(limits, part, now) {
            self.limits_changed.notify_waiters();
        }
    }

    /// Waits for the limits, then for `next`, and pays for so many `requests` and `bytes`. Those
    /// behind it wait meanwhile. Dropping the future leaves the queue and charges nothing.
    pub(super) async fn pass(
        &self,
        env: &Env,
        (requests, bytes): (u64, u64),
        next: impl Future<Output = ()>,
    ) {
        let _head = self.head.lock().await;
        loop {
            let changed = self.limits_changed.notified();
            let delay = self.limiter().delay(env.now());
            if delay.is_zero() {
                break;
            }
            let _changed_or_due = env.timeout(delay, changed).await;
        }
        next.await;
        self.limiter().pay(requests, bytes, env.now());
    }
}
