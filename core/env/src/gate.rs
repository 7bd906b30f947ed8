//! [`Gate`]: the open connections of one listener, and which of them gives way to a new one.
//!
//! A connection is *proven* once its client has logged in or had a request admitted. When a limit is
//! reached, a new connection ends the oldest unproven one of the address that has most of those.
//!
//! Invariants: a proven connection is never ended; a new one is refused only if every connection that
//! counts against the limit is proven or has a request running.
//! Does not: close a connection. Its task waits for [`Slot::displaced`].

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::Notify;

use crate::Latch;
use crate::mutants::{Mutant, active};

/// Each listener may have this many connections whatever the others have, so that the sessions of one
/// cannot lock the clients of another out.
const LISTENER_CONNECTIONS_MIN: usize = 16;

/// How many connections one listener serves.
#[derive(Debug, Clone, Copy)]
pub struct GateLimits {
    /// In all.
    pub connections: usize,
    /// From one address.
    pub from_one_address: usize,
}

impl GateLimits {
    /// One address may have all `connections`.
    #[must_use]
    pub const fn total(connections: usize) -> Self {
        Self {
            connections,
            from_one_address: connections,
        }
    }
}

/// The limit that a new connection has met.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum GateFull {
    /// The client has to close some of its connections.
    #[error("{0} connections from this address are open")]
    Address(usize),
    /// Use another node.
    #[error("{0} connections are open")]
    Listener(usize),
    /// Raise `memory`.
    #[error("the node's `memory` allows no more connections")]
    Node,
}

/// What is known of one connection's client.
#[derive(Default)]
struct Standing {
    is_proven: AtomicBool,
    running_requests: AtomicUsize,
    displaced: Latch<()>,
}

struct Entry {
    gate: u64,
    address: IpAddr,
    standing: Arc<Standing>,
}

impl Entry {
    fn may_be_displaced(&self) -> bool {
        let is_proven = self.standing.is_proven.load(Relaxed) && !active(Mutant::SessionDisplaced);
        !is_proven && self.standing.running_requests.load(Relaxed) == 0
    }
}

#[derive(Default)]
struct Table {
    /// Numbers gates and connections.
    next: u64,
    /// Oldest first, without those that were displaced.
    entries: BTreeMap<u64, Entry>,
    /// The entries of each gate, and of each address at a gate.
    counts: BTreeMap<(u64, Option<IpAddr>), usize>,
    displaced: u64,
}

impl Table {
    fn count(&self, gate: u64, address: Option<IpAddr>) -> usize {
        self.counts.get(&(gate, address)).copied().unwrap_or(0)
    }

    fn insert(&mut self, entry: Entry) -> u64 {
        for address in [None, Some(entry.address)] {
            *self.counts.entry((entry.gate, address)).or_default() += 1;
        }
        self.next += 1;
        self.entries.insert(self.next, entry);
        self.next
    }

    fn remove(&mut self, number: u64) -> Option<Entry> {
        let entry = self.entries.remove(&number)?;
        for key in [(entry.gate, None), (entry.gate, Some(entry.address))] {
            if let Some(count @ 2..) = self.counts.remove(&key) {
                self.counts.insert(key, count - 1);
            }
        }
        Some(entry)
    }

    /// Removes the oldest unproven connection of the address that has most, among those `in_the_way`.
    fn displace(&mut self, in_the_way: impl Fn(&Entry) -> bool) -> Option<Entry> {
        let mut by_address = BTreeMap::<IpAddr, (usize, Reverse<u64>)>::new();
        for (number, entry) in &self.entries {
            if in_the_way(entry) && entry.may_be_displaced() {
                let oldest = (0, Reverse(*number));
                let count = &mut by_address.entry(entry.address).or_insert(oldest).0;
                *count = if active(Mutant::OldestOfAllDisplaced) {
                    1
                } else {
                    *count + 1
                };
            }
        }
        let (_, Reverse(number)) = by_address.into_values().max()?;
        self.displaced += 1;
        self.remove(number)
    }
}

/// The connections of the listeners that share a limit. Clones are the same.
#[derive(Clone)]
pub(crate) struct Gates {
    pub(crate) connections_max: usize,
    table: Arc<Mutex<Table>>,
}

impl Gates {
    pub(crate) fn new(connections_max: usize) -> Self {
        Self {
            connections_max,
            table: Arc::default(),
        }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().expect("no panic under this lock")
    }

    pub(crate) fn gate(&self, limits: GateLimits) -> Gate {
        let mut table = self.table();
        table.next += 1;
        Gate(Arc::new(Listener {
            gates: self.clone(),
            number: table.next,
            limits,
            slots: AtomicUsize::new(0),
            emptied: Notify::new(),
        }))
    }

    /// The connections that have been ended for new ones.
    pub(crate) fn displaced(&self) -> u64 {
        self.table().displaced
    }
}

struct Listener {
    gates: Gates,
    number: u64,
    limits: GateLimits,
    /// Those that have not been dropped, displaced or not.
    slots: AtomicUsize,
    emptied: Notify,
}

/// Admits the connections of one listener. Clones are the same gate.
#[derive(Clone)]
pub struct Gate(Arc<Listener>);

impl Gate {
    /// A gate whose connections count against nothing else. Those of gateways come from
    /// [`crate::ClientMemory::gate`].
    #[must_use]
    pub fn new(limits: GateLimits) -> Self {
        Gates::new(usize::MAX).gate(limits)
    }

    /// Counts a new connection from `address`, and ends another for it if that is needed.
    ///
    /// # Errors
    /// [`GateFull`].
    pub fn admit(&self, address: IpAddr) -> Result<Slot, GateFull> {
        let Listener { gates, limits, .. } = &*self.0;
        let (gate, mut table) = (self.0.number, gates.table());
        let displaced = if table.count(gate, Some(address)) >= limits.from_one_address {
            let own = table.displace(|it| it.gate == gate && it.address == address);
            Some(own.ok_or(GateFull::Address(limits.from_one_address))?)
        } else if table.count(gate, None) >= limits.connections {
            let other = table.displace(|it| it.gate == gate);
            Some(other.ok_or(GateFull::Listener(limits.connections))?)
        } else if table.entries.len() >= gates.connections_max {
            let other = table.displace(|_| true);
            if other.is_none() && table.count(gate, None) >= LISTENER_CONNECTIONS_MIN {
                return Err(GateFull::Node);
            }
            other
        } else {
            None
        };
        let standing = Arc::<Standing>::default();
        let number = table.insert(Entry {
            gate,
            address,
            standing: Arc::clone(&standing),
        });
        drop(table);
        if let Some(entry) = displaced {
            entry.standing.displaced.set(());
        }
        self.0.slots.fetch_add(1, Relaxed);
        Ok(Slot(Arc::new(Held {
            gate: self.clone(),
            number,
            standing,
        })))
    }

    /// The connections of all gates that share its limit, without those that could be displaced.
    #[must_use]
    pub fn kept(&self) -> usize {
        self.count_kept(|_| true)
    }

    /// How many more connections it could admit and keep.
    #[must_use]
    pub fn room(&self) -> usize {
        let own = self.count_kept(|entry| entry.gate == self.0.number);
        let of_node = self.0.gates.connections_max.saturating_sub(self.kept());
        let of_node = of_node.max(LISTENER_CONNECTIONS_MIN.saturating_sub(own));
        of_node.min(self.0.limits.connections.saturating_sub(own))
    }

    fn count_kept(&self, counts: impl Fn(&Entry) -> bool) -> usize {
        let table = self.0.gates.table();
        let kept = table.entries.values().filter(|it| !it.may_be_displaced());
        kept.filter(|entry| counts(entry)).count()
    }

    /// Completes when every [`Slot`] of it has been dropped.
    pub async fn emptied(&self) {
        loop {
            let emptied = self.0.emptied.notified();
            if self.0.slots.load(Relaxed) == 0 {
                return;
            }
            emptied.await;
        }
    }
}

struct Held {
    gate: Gate,
    number: u64,
    standing: Arc<Standing>,
}

impl Drop for Held {
    fn drop(&mut self) {
        let listener = &self.gate.0;
        listener.gates.table().remove(self.number);
        if listener.slots.fetch_sub(1, Relaxed) == 1 {
            listener.emptied.notify_waiters();
        }
    }
}

/// A connection's place at its [`Gate`], until the last clone is dropped.
#[derive(Clone)]
pub struct Slot(Arc<Held>);

/// Keeps a connection from being displaced until it is dropped.
#[must_use = "dropping it ends the protection"]
pub struct RunningRequest(Arc<Standing>);

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.0.running_requests.fetch_sub(1, Relaxed);
    }
}

impl Slot {
    /// Notes that the client has logged in to a disk, or that a request of it was admitted.
    pub fn prove(&self) {
        self.0.standing.is_proven.store(true, Relaxed);
    }

    /// Protects the connection while the node works on a request that may yet prove it.
    pub fn request(&self) -> RunningRequest {
        self.0.standing.running_requests.fetch_add(1, Relaxed);
        RunningRequest(Arc::clone(&self.0.standing))
    }

    /// Completes when the connection has to be closed, because a new one has its place.
    pub fn displaced(&self) -> impl Future<Output = ()> + Send + use<> {
        let displaced = self.0.standing.displaced.clone();
        async move { displaced.wait().await }
    }

    /// Runs `work`; `None` if the connection is displaced first.
    pub async fn unless_displaced<F: Future>(&self, work: F) -> Option<F::Output> {
        self.0.standing.displaced.unless_set(work).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn host(number: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, number])
    }

    fn open(gate: &Gate, hosts: &[u8]) -> Vec<Slot> {
        Vec::from_iter(hosts.iter().map(|it| gate.admit(host(*it)).unwrap()))
    }

    fn displaced(slots: &[Slot]) -> Vec<usize> {
        let is_displaced = |at: &usize| slots[*at].displaced().now_or_never().is_some();
        (0..slots.len()).filter(is_displaced).collect()
    }

    #[test]
    fn a_new_connection_ends_the_oldest_unproven_one_of_the_address_that_has_most() {
        let gate = Gate::new(GateLimits::total(5));
        let slots = open(&gate, &[1, 2, 2, 2, 2]);
        slots[1].prove();
        let newer = open(&gate, &[3]);
        assert_eq!(displaced(&slots), [2]);
        let flood = open(&gate, &[2; 50]);
        assert_eq!(displaced(&slots), [2, 3, 4]);
        assert_eq!((displaced(&newer).len(), displaced(&flood).len()), (0, 48));
    }

    #[test]
    fn sessions_and_running_requests_keep_their_places() {
        let gate = Gate::new(GateLimits::total(2));
        let mut slots = open(&gate, &[1, 1]);
        slots[0].prove();
        let running = slots[1].request();
        assert_eq!(gate.admit(host(2)).err(), Some(GateFull::Listener(2)));
        assert_eq!(gate.room(), 0);
        drop(running);
        assert_eq!(gate.room(), 1);
        slots.extend(open(&gate, &[2]));
        assert_eq!(displaced(&slots), [1]);
        assert!(gate.emptied().now_or_never().is_none());
        slots.clear();
        assert!(gate.emptied().now_or_never().is_some());
        assert!(gate.0.gates.table().counts.is_empty());
    }

    #[test]
    fn an_address_at_its_own_limit_ends_only_its_own_connections() {
        let gate = Gate::new(GateLimits {
            connections: 10,
            from_one_address: 2,
        });
        let slots = open(&gate, &[1, 2, 2, 2]);
        assert_eq!(displaced(&slots), [1]);
        slots.iter().skip(2).for_each(Slot::prove);
        assert_eq!(gate.admit(host(2)).err(), Some(GateFull::Address(2)));
    }

    #[test]
    fn a_full_node_ends_a_silent_connection_of_another_listener() {
        let gates = Gates::new(40);
        let [flooded, other, third] = [(); 3].map(|()| gates.gate(GateLimits::total(100)));
        let silent = open(&flooded, &[1; 40]);
        let sessions = open(&other, &[2; 20]);
        assert_eq!(displaced(&silent).len(), 20);
        silent.iter().chain(&sessions).for_each(Slot::prove);
        assert_eq!(other.admit(host(2)).err(), Some(GateFull::Node));
        let first =
            Vec::from_iter((0..).map_while(|_| third.admit(host(3)).ok().inspect(Slot::prove)));
        assert_eq!(first.len(), LISTENER_CONNECTIONS_MIN);
    }
}
