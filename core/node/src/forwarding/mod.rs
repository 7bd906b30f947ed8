//! [`Forwarding`]: what the requests share that this node passes on to the holders of buckets and
//! shares.
//!
//! A holder needs the same connections for its writes and commits. If passed-on requests could fill
//! them, two holders would wait for each other.
//! Invariant: these requests take at most three quarters of a connection, and those with QoS limits,
//! which wait long, a quarter.

mod nonces;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use hedgerow_env::NodeId;
use hedgerow_net::{Rpc, RpcConfig};
use tokio::sync::Semaphore;

pub(crate) use self::nonces::Nonces;

pub(crate) struct Forwarding {
    pub(crate) rpc: Rpc,
    next_nonce: AtomicU64,
    /// The requests that a connection carries at once, and the bytes for each of them.
    slots: u32,
    slot_bytes: u32,
    /// By node, and by whether the requests have QoS limits.
    pools: Mutex<BTreeMap<(NodeId, bool), Arc<Semaphore>>>,
}

impl Forwarding {
    /// `start` is the start count of the node's system store.
    pub(crate) fn new(rpc: &Rpc, limits: &RpcConfig, start: u64) -> Arc<Self> {
        let slots = limits.served_requests.min(limits.outstanding_requests);
        Arc::new(Self {
            rpc: rpc.clone(),
            next_nonce: AtomicU64::new(nonces::first_of(start)),
            slots,
            slot_bytes: (limits.served_bytes / slots).max(1),
            pools: Mutex::default(),
        })
    }

    /// Above all that this node has had, also before a restart.
    pub(crate) fn nonce(&self) -> u64 {
        self.next_nonce.fetch_add(1, Ordering::SeqCst)
    }

    /// The size of a pool of slots.
    pub(crate) fn pool_slots(&self, is_limited: bool) -> u32 {
        (self.slots / if is_limited { 4 } else { 2 }).max(1)
    }

    /// The slots that a request waits for, and how many of them it takes.
    pub(crate) fn pool(
        &self,
        node: NodeId,
        is_limited: bool,
        bytes: usize,
    ) -> (Arc<Semaphore>, u32) {
        let slots = self.pool_slots(is_limited);
        let mut pools = self.pools.lock().expect("no panic under this lock");
        let new = || Arc::new(Semaphore::new(slots as usize));
        let pool = pools.entry((node, is_limited)).or_insert_with(new);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let taken = bytes.div_ceil(self.slot_bytes).clamp(1, slots);
        (Arc::clone(pool), taken)
    }
}
