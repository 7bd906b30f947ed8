//! [`Dedup`]: the proxy's index for inline deduplication; docs/protocol/dedup.md.
//!
//! Pure cores: `chunks` (fingerprints), `cache` (manifests by fingerprint), `matches` (which chunks
//! earlier blobs have), `layout` (what a write stores and commits), `patience` (when a write waits).
//! Drivers: `look_up` (hooks and manifests), `pin`, `search` (what a write asks), `publish` (manifests of new blobs),
//! `spill` (manifests on flash) and `locate` (where other shards' blobs are read).
//!
//! Invariants: a reference has the fingerprint of the bytes that it stands for, and a pin under its
//! write's name; everything else is a hint, whose loss costs a copy. Nothing here runs or takes
//! memory until a deduplicating disk is attached.

mod cache;
mod chunks;

mod counters;
mod layout;
mod locate;
mod look_up;
mod matches;
mod patience;
mod pin;
mod publish;
mod search;
mod spill;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_disk::cache::FlashCache;
use hedgerow_env::{BlobName, ContainerId, Env, GroupId, Knob, MemoryShare};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{BUCKET_ADDRESS_BYTES, DomainId, ShardRefusal};

use self::cache::{DedupCache, Indexed};
use self::counters::DedupCounters;
pub(crate) use self::layout::{ExtentSource, Layout, LayoutExtent};
pub(crate) use self::locate::{Freshness, learn_located, locate_blobs};
use self::patience::{Credit, Rests};
use self::publish::Publisher;
pub(crate) use self::publish::{NewBlob, moved_chunks};
pub(crate) use self::search::{Mixed, Searched};
use self::spill::Spill;
use crate::lease::DiskLease;
use crate::timeouts::REFRESH_TIMEOUT;
use crate::transport::Transport;

/// Deduplication takes this fraction of [`MemoryShare::Metacache`].
const SHARE_DIVISOR: u64 = 3;
/// This fraction of that is for manifests that wait to be published.
const QUEUE_DIVISOR: usize = 8;

/// What the deduplicating disks of a node share.
pub(crate) struct DedupPool {
    cache: DedupCache,
    spill: Option<Spill>,
    /// The size of the manifests that wait to be published.
    queued_bytes: AtomicUsize,
    queue_limit_bytes: usize,
    counters: DedupCounters,
}

impl DedupPool {
    /// The memory that a pool takes at most.
    pub(crate) fn limit_bytes(env: &Env) -> usize {
        let bytes = env.tuning().share(MemoryShare::Metacache) / SHARE_DIVISOR;
        usize::try_from(Knob::DedupCacheBytes.of(bytes)).unwrap_or(usize::MAX)
    }

    pub(crate) fn new(env: &Env, flash: Option<FlashCache>) -> Self {
        let limit_bytes = Self::limit_bytes(env);
        Self {
            cache: DedupCache::new(limit_bytes - limit_bytes / QUEUE_DIVISOR),
            spill: flash.map(Spill),
            ..Self::without_cache(env)
        }
    }

    /// A compactor's: it only publishes.
    pub(crate) fn without_cache(env: &Env) -> Self {
        Self {
            cache: DedupCache::new(0),
            spill: None,
            queued_bytes: AtomicUsize::new(0),
            queue_limit_bytes: Self::limit_bytes(env) / QUEUE_DIVISOR,
            counters: DedupCounters::new(env),
        }
    }

    /// The memory that the cached manifests take.
    pub(crate) fn cached_bytes(&self) -> usize {
        self.cache.used_bytes()
    }

    fn remember(&self, indexed: &Arc<Indexed>) {
        for evicted in self.cache.insert(indexed) {
            self.counters.manifests_evicted.increment();
            if let Some(spill) = &self.spill {
                spill.put(&evicted);
            }
        }
    }

    fn forget(&self, domain: DomainId, blob: BlobName) {
        self.cache.remove(blob);
        if let Some(spill) = &self.spill {
            spill.remove(domain, blob);
        }
    }
}

/// Deduplication under one attachment.
pub(crate) struct Dedup {
    env: Env,
    groups: GroupClient,
    transport: Arc<Transport>,
    lease: Arc<DiskLease>,
    pool: Arc<DedupPool>,
    domain: DomainId,
    /// Zeros become holes in multiples of this. `None` in a bucket, where a hole is damage.
    hole_bytes: Option<u32>,
    credit: Mutex<Credit>,
    /// Apart, since a leader without a quorum still answers questions.
    question_rests: Mutex<Rests>,
    pin_rests: Mutex<Rests>,
    /// Look-ups that no write waits for.
    loading: AtomicUsize,
    publisher: Publisher,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic under this lock")
}

/// Sorts `items` by the shards of their containers. Without a shard table there are none.
fn by_shard<T>(
    groups: &GroupClient,
    items: impl IntoIterator<Item = T>,
    container: impl Fn(&T) -> ContainerId,
) -> BTreeMap<GroupId, Vec<T>> {
    let mut sorted = BTreeMap::<_, Vec<T>>::new();
    for item in items {
        if let Some(group) = groups.directory().shard_of(container(&item)) {
            sorted.entry(group).or_default().push(item);
        }
    }
    sorted
}

/// Gets a newer shard table if `refusal` says that there is one. No refusal of a container that is
/// not the disk's own says anything about its attachment.
async fn follow(env: &Env, groups: &GroupClient, refusal: &ShardRefusal) {
    if matches!(refusal, ShardRefusal::Moved { epoch } if groups.directory().epoch() < *epoch) {
        groups.refresh(env.now() + REFRESH_TIMEOUT).await;
    }
}

impl Dedup {
    /// `None` unless the disk deduplicates. Only then is `pool` called.
    pub(crate) fn new(
        transport: &Arc<Transport>,
        lease: &Arc<DiskLease>,
        pool: impl FnOnce() -> Arc<DedupPool>,
    ) -> Option<Self> {
        let (record, domain) = (lease.record(), lease.state().with_term(|term| term.domain));
        let domain = domain.filter(|_| record.policy.deduplication)?;
        let is_bucket = record.size_bytes == BUCKET_ADDRESS_BYTES;
        Some(Self {
            env: transport.env().clone(),
            groups: transport.groups().clone(),
            transport: Arc::clone(transport),
            lease: Arc::clone(lease),
            pool: pool(),
            domain,
            hole_bytes: (!is_bucket).then_some(record.policy.block_size),
            credit: Mutex::default(),
            question_rests: Mutex::default(),
            pin_rests: Mutex::default(),
            loading: AtomicUsize::new(0),
            publisher: Publisher::default(),
        })
    }

    pub(crate) fn domain(&self) -> DomainId {
        self.domain
    }

    /// A read found no intact copy of `blob`: later writes do not refer to it.
    pub(crate) fn note_damaged(&self, blob: BlobName) {
        self.pool.cache.note_damaged(blob);
    }

    /// A copy has referred to `bytes` of earlier blobs.
    pub(crate) fn count_referenced(&self, bytes: u64) {
        self.pool.counters.referenced_bytes.add(bytes);
    }
}
