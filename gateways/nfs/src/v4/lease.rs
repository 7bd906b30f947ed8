//! [`Lease`]: what the sessions and the shares know of a client without locking the client table.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use hedgerow_env::Instant;

use super::bindings::Bindings;
use super::budget::Budget;
use super::wire::{ClientId, ClientOwner};

/// `lease_time`. An idle Linux client notices a restart when it renews, after two thirds of it.
pub(super) const LEASE_SECONDS: u32 = 60;
pub(super) const LEASE: Duration = Duration::from_secs(LEASE_SECONDS as u64);

/// The lease of one client id.
#[derive(Debug)]
pub(super) struct Lease {
    pub(super) client: ClientId,
    pub(super) owner: ClientOwner,
    /// Where the client was when it got its id.
    pub(super) address: IpAddr,
    /// The `gateway_id` of the node that has its sessions.
    pub(super) gateway: u64,
    /// The shares of other nodes in which it has state.
    pub(super) bindings: Bindings,
    /// For its opens and locks in all shares.
    pub(super) budget: Arc<Budget>,
    renewed_ns: AtomicU64,
    running: AtomicUsize,
    has_reclaimed: AtomicBool,
    has_ended: AtomicBool,
}

impl Lease {
    pub(super) fn new(
        client: ClientId,
        owner: ClientOwner,
        (address, gateway): (IpAddr, u64),
        budget: Arc<Budget>,
        now: Instant,
    ) -> Self {
        Self {
            client,
            owner,
            address,
            gateway,
            bindings: Bindings::default(),
            budget,
            renewed_ns: AtomicU64::new(now.as_nanoseconds()),
            running: AtomicUsize::new(0),
            has_reclaimed: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
        }
    }

    pub(super) fn renew(&self, now: Instant) {
        self.renewed_ns.fetch_max(now.as_nanoseconds(), SeqCst);
    }

    /// For the client of another gateway, which knows when it was last renewed.
    pub(super) fn set_renewed(&self, at: Instant) {
        self.renewed_ns.store(at.as_nanoseconds(), SeqCst);
    }

    /// The lease does not age until [`Lease::end_request`]: a client whose slots all wait for
    /// storage cannot renew it.
    pub(super) fn begin_request(&self) {
        self.running.fetch_add(1, SeqCst);
    }

    pub(super) fn end_request(&self, now: Instant) {
        self.renew(now);
        self.running.fetch_sub(1, SeqCst);
    }

    /// The time since the last renewal.
    pub(super) fn age(&self, now: Instant) -> Duration {
        if self.running.load(SeqCst) > 0 {
            return Duration::ZERO;
        }
        now.since(Instant::from_nanoseconds(self.renewed_ns.load(SeqCst)))
    }

    /// An expired lease can still be renewed, until it has ended.
    pub(super) fn is_expired(&self, now: Instant) -> bool {
        self.age(now) > LEASE
    }

    /// Whether the client has sent RECLAIM_COMPLETE.
    pub(super) fn has_reclaimed(&self) -> bool {
        self.has_reclaimed.load(SeqCst)
    }

    /// Returns false if it had been sent before.
    pub(super) fn complete_reclaim(&self) -> bool {
        !self.has_reclaimed.swap(true, SeqCst)
    }

    /// Whether the client id is gone. It is set before the shares drop the client's state, so a
    /// request that is still running cannot leave any behind.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(SeqCst)
    }

    pub(super) fn end(&self) {
        self.has_ended.store(true, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_does_not_expire_while_a_request_runs() {
        let (start, address) = (Instant::default(), IpAddr::from([192, 0, 2, 1]));
        let lease = Lease::new(
            ClientId(1),
            ClientOwner([0; 16]),
            (address, 1),
            Budget::new(0),
            start,
        );
        lease.begin_request();
        assert!(!lease.is_expired(start + 2 * LEASE));
        lease.end_request(start + 2 * LEASE);
        assert!(!lease.is_expired(start + 3 * LEASE));
        assert!(lease.is_expired(start + 4 * LEASE));
    }
}
