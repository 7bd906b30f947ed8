//! [`Memory`]: how the replicas of one node divide [`MemoryShare::Pages`].
//!
//! Invariants: the caches of all replicas fit three quarters of the share, apart from a small minimum for each;
//! their rows fit the last quarter, apart from what the entries being applied add.
//! Does not: resize a cache. A replica that opens late gets a smaller one, and reads more through the operating
//! system's.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use hedgerow_env::{Knob, MemoryShare, Tuning};

use super::state_store::StateStore;

/// The first replica gets this part of the caches' memory, the next one part more of the rest, and so on: any number
/// of them fit.
const FIRST_PART: usize = 9;
/// Holds the indexes of a few tables.
const GRANT_BYTES_MIN: usize = 128 << 10;

/// The memory of all replicas of a node.
pub(crate) struct Memory {
    caches: Mutex<Caches>,
    rows_bytes: AtomicUsize,
    rows_bytes_max: usize,
    stores: Mutex<Vec<Weak<StateStore>>>,
}

struct Caches {
    bytes_max: usize,
    bytes: usize,
    grants: usize,
}

/// One replica's part; dropping it gives that back.
pub(crate) struct Grant {
    memory: Arc<Memory>,
    bytes: usize,
    rows_bytes: AtomicUsize,
}

impl Memory {
    pub(crate) fn new(tuning: &Tuning) -> Arc<Self> {
        let share = usize::try_from(tuning.share(MemoryShare::Pages)).unwrap_or(usize::MAX);
        Arc::new(Self {
            caches: Mutex::new(Caches {
                bytes_max: share / 4 * 3,
                bytes: 0,
                grants: 0,
            }),
            rows_bytes: AtomicUsize::new(0),
            rows_bytes_max: share / 4,
            stores: Mutex::default(),
        })
    }

    fn caches(&self) -> MutexGuard<'_, Caches> {
        self.caches.lock().expect("no panic under this lock")
    }

    fn stores(&self) -> MutexGuard<'_, Vec<Weak<StateStore>>> {
        self.stores.lock().expect("no panic under this lock")
    }

    /// The part of a replica that opens its state now.
    pub(crate) fn grant(self: &Arc<Self>) -> Grant {
        let mut caches = self.caches();
        let left = caches.bytes_max.saturating_sub(caches.bytes);
        let bytes = Knob::ReplicaCacheBytes.of(left / (FIRST_PART + caches.grants));
        let bytes = bytes.max(GRANT_BYTES_MIN);
        caches.bytes += bytes;
        caches.grants += 1;
        Grant {
            memory: Arc::clone(self),
            bytes,
            rows_bytes: AtomicUsize::new(0),
        }
    }
}

impl Grant {
    /// For the blocks of its sorted file.
    pub(crate) fn block_cache_bytes(&self) -> usize {
        self.bytes / 4 * 3
    }

    /// For the newest log entries.
    pub(crate) fn log_cache_bytes(&self) -> usize {
        self.bytes / 8
    }

    /// Lets others ask `store`, which holds this grant, to give up its rows.
    pub(crate) fn register(&self, store: &Arc<StateStore>) {
        let mut stores = self.memory.stores();
        stores.retain(|store| store.strong_count() > 0);
        stores.push(Arc::downgrade(store));
    }

    /// What this replica's rows take.
    pub(crate) fn rows_bytes(&self) -> usize {
        self.rows_bytes.load(Ordering::Relaxed)
    }

    /// For one caller at a time.
    pub(super) fn set_rows_bytes(&self, bytes: usize) {
        let former = self.rows_bytes.swap(bytes, Ordering::Relaxed);
        let change = bytes.wrapping_sub(former);
        self.memory.rows_bytes.fetch_add(change, Ordering::Relaxed);
    }

    /// What is left for the rows of all replicas.
    pub(super) fn rows_room(&self) -> usize {
        let used = self.memory.rows_bytes.load(Ordering::Relaxed);
        self.memory.rows_bytes_max.saturating_sub(used)
    }

    /// Whether rows should be written to their tables now, while entries have room to go on beside that.
    pub(crate) fn is_crowded(&self) -> bool {
        self.rows_room() <= self.memory.rows_bytes_max / 3
    }

    /// The state with the most rows in memory, if that is crowded.
    pub(super) fn victim(&self) -> Option<Arc<StateStore>> {
        if !self.is_crowded() {
            return None;
        }
        let stores = self.memory.stores().clone();
        let stores = stores.iter().filter_map(Weak::upgrade);
        stores
            .filter(|store| !store.is_closed())
            .max_by_key(|store| store.rows_bytes())
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.set_rows_bytes(0);
        let mut caches = self.memory.caches();
        caches.bytes -= self.bytes;
        caches.grants -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_caches_of_many_replicas_fit_the_share_and_come_back() {
        let tuning = Tuning::default();
        let memory = Memory::new(&tuning);
        let grants: Vec<Grant> = (0..100).map(|_| memory.grant()).collect();
        let total: usize = grants.iter().map(|grant| grant.bytes).sum();
        assert!(total as u64 <= tuning.share(MemoryShare::Pages) / 4 * 3);
        let first = grants[0].bytes;
        assert!(grants[0].block_cache_bytes() >= 8 << 20);
        drop(grants);
        assert_eq!(memory.grant().bytes, first);
    }
}
