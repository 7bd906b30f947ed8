//! [`Containers`]: what one attachment knows of each container of its disk.
//!
//! Invariant: the write log's container is not among the known ones, and is not in the cache pool.
//! Does not: do I/O.

mod decodes;
mod ingest;
pub(crate) mod metacache;
mod sequences;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_env::{ContainerId, ContainerIndex};
use hedgerow_protocol::{DiskRecord, LOG_INDEX};

pub(crate) use self::metacache::CachePool;
pub(crate) use self::metacache::PAGE_BLOCKS;
pub(crate) use self::metacache::saved::{LastChange, SavedPages, blocks_of, pages_of, stamp_of};
pub use self::metacache::{CommitToken, FillToken, KnownExtent, Metacache};
pub use self::sequences::Sequences;
pub(crate) use self::state::{Container, ContainerState, blob_of, known_extents};

/// The containers of one attachment.
pub(crate) struct Containers {
    log: Arc<Container>,
    known: Mutex<BTreeMap<ContainerIndex, Arc<Container>>>,
    /// Set for a client's attachment.
    cache_pool: Option<Arc<CachePool>>,
    inherited: Mutex<BTreeSet<ContainerIndex>>,
}

impl Containers {
    pub(crate) fn new(disk: &DiskRecord, cache_pool: Option<Arc<CachePool>>) -> Self {
        let log = ContainerId {
            family: disk.family,
            disk: disk.disk,
            index: LOG_INDEX,
        };
        Self {
            log: Arc::new(Container::new(log)),
            known: Mutex::default(),
            cache_pool,
            inherited: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ContainerIndex, Arc<Container>>> {
        self.known.lock().expect("no panic under this lock")
    }

    /// The container at `index`, which is known from then on.
    pub(crate) fn get(&self, index: ContainerIndex) -> Arc<Container> {
        if index == LOG_INDEX {
            return Arc::clone(&self.log);
        }
        let id = ContainerId {
            index,
            ..self.log.id
        };
        let new = || match &self.cache_pool {
            Some(pool) => Container::pooled(id, pool),
            None => Arc::new(Container::new(id)),
        };
        Arc::clone(self.lock().entry(index).or_insert_with(new))
    }

    /// The container of the write log.
    pub(crate) fn log(&self) -> &Container {
        &self.log
    }

    /// Those that have been used or fenced, in ascending order.
    pub(crate) fn known(&self) -> Vec<Arc<Container>> {
        self.lock().values().cloned().collect()
    }

    /// Where a clone's ancestors have containers; complete once the attachment is settled.
    pub(crate) fn inherited(&self) -> MutexGuard<'_, BTreeSet<ContainerIndex>> {
        self.inherited.lock().expect("no panic under this lock")
    }

    /// The first known or inherited container at `from` or after it.
    pub(crate) fn first_from(&self, from: ContainerIndex) -> Option<ContainerIndex> {
        let own = self.lock().range(from..).next().map(|(index, _)| *index);
        let inherited = self.inherited().range(from..).next().copied();
        own.into_iter().chain(inherited).min()
    }

    /// Whether some write or move has no known outcome.
    pub(crate) fn has_open_sequence(&self) -> bool {
        let mut containers = self.known().into_iter();
        containers.any(|container| container.with(|state| !state.sequences.is_idle()))
    }
}
