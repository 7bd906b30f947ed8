//! [`CachePool`]: keeps the metacaches of all of a node's disks within one limit in bytes.
//!
//! Eviction is CLOCK over the pages of all containers, so an idle disk gives way to a busy one, and
//! pages that were only written go before those that are read. Each cache stays under its container's
//! lock. They share a counter, and a queue that is locked only to pick the next container to evict from.

use std::collections::VecDeque;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use super::Metacache;
use crate::container::state::Container;

/// Eviction frees this part of the limit beyond what it must, so that it does not run at every insert.
const SLACK_SHARE: usize = 256;

/// The memory of a node's metacaches.
pub(crate) struct CachePool {
    limit_bytes: usize,
    used_bytes: Arc<AtomicUsize>,
    /// The clock hand is in the first.
    containers: Mutex<VecDeque<Weak<Container>>>,
}

impl CachePool {
    pub(crate) fn new(limit_bytes: u64) -> Arc<Self> {
        Arc::new(Self {
            limit_bytes: usize::try_from(limit_bytes).unwrap_or(usize::MAX),
            used_bytes: Arc::default(),
            containers: Mutex::default(),
        })
    }

    fn containers(&self) -> MutexGuard<'_, VecDeque<Weak<Container>>> {
        self.containers.lock().expect("no panic under this lock")
    }

    /// A cache that counts towards this pool. Its container must be added.
    pub(crate) fn cache(&self) -> Metacache {
        Metacache::charging(Arc::clone(&self.used_bytes))
    }

    pub(crate) fn add(&self, container: &Arc<Container>) {
        let mut containers = self.containers();
        if containers.len() == containers.capacity() {
            containers.retain(|container| container.strong_count() > 0);
            let live = containers.len();
            containers.reserve(live);
        }
        containers.push_back(Arc::downgrade(container));
    }

    /// Leaves `bytes` of the limit to another cache, for good.
    pub(crate) fn set_aside(&self, bytes: u64) {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        self.used_bytes.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.used_bytes.load(Relaxed)
    }

    /// Whether more can be cached without evicting soon.
    pub(crate) fn has_room(&self) -> bool {
        self.used_bytes() < self.limit_bytes - self.limit_bytes / 16
    }

    /// Evicts if the limit is exceeded. Containers that are locked are passed over.
    pub(crate) fn trim(&self) {
        if self.used_bytes() <= self.limit_bytes {
            return;
        }
        let is_over = || self.used_bytes() > self.limit_bytes - self.limit_bytes / SLACK_SHARE;
        // The rest of this round, one that clears every reference, and one that evicts.
        let visits = 3 * self.containers().len();
        for _ in 0..visits {
            let Some(next) = self.containers().pop_front() else {
                return;
            };
            let Some(container) = next.upgrade() else {
                continue;
            };
            let evicted = container.try_with(|state| state.cache.evict_while(is_over));
            if evicted.is_some() && !is_over() {
                return self.containers().push_front(next);
            }
            self.containers().push_back(next);
        }
    }
}
