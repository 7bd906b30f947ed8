//! What a node's HDD pools keep on flash: starts their read caches, and reports on them and on
//! their journals.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::MutexGuard;

use hedgerow_disk::cache::CacheConfig;
use hedgerow_disk::{Recovery, Store, StoreConfig, other_journals};
use hedgerow_env::{Env, MemoryShare, StoreId, event};
use hedgerow_hblock::{DiskStore, ReadCache};
use hedgerow_protocol::PoolFlashReport;

use super::opening::pool_env;
use super::{Listed, Stores};

/// A longer problem is cut off, so that the report fits its field.
const PROBLEM_CHARS_MAX: usize = 512;

/// The memory of a read cache: half of what the journal's cache has otherwise.
fn cache_memory_bytes(pool_env: &Env) -> u64 {
    pool_env.tuning().share(MemoryShare::Journal) / 4
}

pub(super) fn leave_memory_for_cache(pool_env: &Env, config: &mut StoreConfig) {
    let limit = usize::try_from(cache_memory_bytes(pool_env)).unwrap_or(usize::MAX);
    config.journal.memory_bytes = config.journal.memory_bytes.min(limit);
}

/// A pool's read cache, with its configured directory.
#[derive(Clone)]
pub(super) struct PoolCache {
    directory: String,
    cache: ReadCache,
}

impl Stores {
    /// A cache goes by its pool's number and not by the store, so a new store takes it over.
    pub(super) fn start_read_cache(&self, pool: &Listed, store: &Store, pools: usize) {
        let Some((directory, size_bytes)) = pool.flash.clone().and_then(|it| it.read_cache) else {
            return;
        };
        let memory_bytes = cache_memory_bytes(&pool_env(&self.env, pools));
        let name = format!("read-cache-{}", pool.number);
        let path = format!("{directory}/{name}");
        let config = CacheConfig::new(&name, &path, 0, size_bytes, memory_bytes);
        let cache = ReadCache::start(&self.env, config);
        (self.caches()).insert(store.id(), PoolCache { directory, cache });
    }

    fn caches(&self) -> MutexGuard<'_, BTreeMap<StoreId, PoolCache>> {
        self.caches.lock().expect("no panic under this lock")
    }

    /// `store` as the data service uses it, behind its read cache if it has one.
    pub(crate) fn for_hblock(&self, store: &Store, found: &mut Recovery) -> DiskStore {
        let pool = DiskStore::new(&self.env, store.clone(), found);
        match self.caches().get(&store.id()) {
            Some(own) => pool.with_read_cache(own.cache.clone()),
            None => pool,
        }
    }

    pub(crate) async fn close_read_cache(&self, store: StoreId) {
        let own = self.caches().remove(&store);
        if let Some(own) = own {
            own.cache.close().await;
        }
    }

    /// `None` for a pool that is whole by itself, and is meant to be.
    pub(crate) fn flash_report(&self, store: &Store) -> Option<PoolFlashReport> {
        let mut report = PoolFlashReport::default();
        let mut problems = Vec::from_iter(store.journal_problem().map(str::to_owned));
        if let Some(directory) = store.journal_directory() {
            report.journal_directory = Some(directory.to_owned());
            report.journal_bytes = store.usage().journal_capacity;
        }
        if let Some(PoolCache { directory, cache }) = self.caches().get(&store.id()) {
            let status = cache.status();
            report.read_cache_directory = Some(directory.clone());
            report.read_cache_bytes = status.size_bytes;
            (report.read_cache_hits, report.read_cache_misses) = cache.hits_and_misses();
            problems.extend(status.problem.map(|text| format!("read cache: {text}")));
        }
        if !problems.is_empty() {
            let text = problems.join("; ");
            report.problem = Some(text.chars().take(PROBLEM_CHARS_MAX).collect());
        }
        (report != PoolFlashReport::default()).then_some(report)
    }

    /// Names the journals that replaced pools have left on flash. Only an operator knows that their
    /// pools will not return.
    pub(super) async fn warn_of_other_journals(&self) {
        let all = self.all();
        let own: Vec<StoreId> = all.iter().map(Store::id).collect();
        let directories = all.iter().filter_map(Store::journal_directory);
        let directories: BTreeSet<&str> = directories.collect();
        for directory in directories {
            let others = other_journals(&self.env, directory, &own).await;
            for name in others.unwrap_or_default() {
                event!(
                    self.env,
                    Warn,
                    "node",
                    "{directory}/{name} is the journal of no open pool of this node: remove it if \
                     its pool was replaced"
                );
            }
        }
    }
}
