//! [`Throttle`]: queues the requests of one disk behind its speed limits and its owner's.
//!
//! All sessions and gateways of the node share it. Invariants: only the head of a disk's queue waits
//! for the owner's limits, so a tenant's disks take turns; without limits no request is queued.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard};
use std::time::Duration;

use hedgerow_env::{Env, Instant, TenantId};
use hedgerow_protocol::{Allotment, DiskEntry, Figure, IoKind, OwnerTerms, QosLimits};

use super::tenants::{TenantMeter, Tenants};
use super::turnstile::Turnstile;
use crate::metrics::DiskMeter;

/// What a disk's entry says of its speed limits and its owner.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskTerms {
    own: QosLimits,
    owner: Option<(TenantId, String)>,
    of_owner: OwnerTerms,
}

impl DiskTerms {
    /// Those of `entry`.
    #[must_use]
    pub fn of(entry: &DiskEntry) -> Self {
        Self {
            own: entry.access_rules().unwrap_or_default().qos,
            owner: (entry.labels().tenant).map(|name| (entry.record.tenant, name)),
            of_owner: entry.owner_terms(),
        }
    }

    /// Whether the disk or its owner has a speed limit.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.own.has_any() || self.of_owner.limits.has_any()
    }
}

/// The queue of one disk.
#[derive(Default)]
pub(crate) struct Throttle {
    is_limited: AtomicBool,
    own: Turnstile,
    owner: RwLock<Option<Arc<TenantMeter>>>,
}

/// Counts the requests of one handle that are in the queue.
#[derive(Default)]
pub(crate) struct Queued(AtomicUsize);

impl Queued {
    pub(crate) fn any(&self) -> bool {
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
    fn owner(&self) -> RwLockReadGuard<'_, Option<Arc<TenantMeter>>> {
        self.owner.read().expect("no panic under this lock")
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.is_limited.load(Ordering::Relaxed)
    }

    /// Applies `terms`, also to the requests that are waiting, and tells the disk's `meter` of its
    /// owner.
    pub(crate) fn follow(&self, terms: &DiskTerms, tenants: &Tenants, meter: &DiskMeter) {
        let owner = (terms.owner.as_ref()).map(|(tenant, _)| tenants.meter(*tenant));
        if let Some(owner) = &owner {
            owner.follow(terms.of_owner);
        }
        *self.owner.write().expect("no panic under this lock") = owner;
        meter.set_owner((terms.owner.clone()).map(|(_, name)| (name, terms.of_owner.limits)));
        let whole = Allotment([Allotment::WHOLE; 2]);
        self.own.set_limits(terms.own, whole, tenants.env().now());
        self.is_limited.store(terms.is_limited(), Ordering::Relaxed);
    }

    /// Waits until a request that transfers `bytes` may start.
    /// Dropping the future leaves the queue and charges nothing.
    pub(crate) async fn wait(&self, env: &Env, bytes: u64, queued: &Queued) {
        self.wait_for(env, 1, bytes, queued).await;
    }

    /// As [`Throttle::wait`], for something that counts as so many `requests`.
    pub(crate) async fn wait_for(&self, env: &Env, requests: u64, bytes: u64, queued: &Queued) {
        if !self.is_limited() {
            return;
        }
        let _counted = queued.enter();
        let owners_turn = async {
            let owner = self.owner().clone();
            if let Some(owner) = owner {
                owner.wait(requests, bytes).await;
            }
        };
        // Boxed, so that the futures of requests without limits stay small.
        Box::pin(self.own.pass(env, (requests, bytes), owners_turn)).await;
    }

    /// How long the head of the queue has yet to wait.
    pub(crate) fn debt(&self, now: Instant) -> Duration {
        let of_owner = self.owner().as_ref().map(|owner| owner.debt());
        self.own
            .limiter()
            .delay(now)
            .max(of_owner.unwrap_or_default())
    }

    /// Charges bytes that were not known when their request started.
    pub(crate) fn charge(&self, bytes: u64, now: Instant) {
        if self.is_limited() && bytes > 0 {
            self.own.limiter().pay(0, bytes, now);
            self.owner().iter().for_each(|owner| owner.charge(bytes));
        }
    }

    /// Adds what a client has transferred to the owner's usage.
    pub(crate) fn count(&self, kind: IoKind, bytes: u64) {
        let figure = match kind {
            IoKind::Read => Figure::Read,
            IoKind::Write => Figure::Written,
            IoKind::Other => return,
        };
        self.owner()
            .iter()
            .for_each(|owner| owner.count(figure, bytes));
    }
}
