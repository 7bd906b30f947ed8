//! [`Heads`]: the locks of the keys in use, and a cache of keys' newest versions.
//!
//! Invariants: a key has no entry while a change of it is in doubt; what a look-up returns is cached
//! only if no change of the key began or ended meanwhile.
//! Does not: know whether the lease holds, which a user of an entry must check afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use hedgerow_env::Env;
use hedgerow_protocol::{Digest, ObjectError, digest};
use tokio::sync::{Mutex, Semaphore};

use super::shared::Shared;
use crate::format::records::{Newest, Version, read};

/// The cache has two generations of at most this many bytes: some 30,000 ordinary keys in all.
const GENERATION_BYTES: usize = 8 << 20;
/// What an entry costs beside its key and its row.
const ENTRY_BYTES: usize = 400;

/// The caches of all buckets take at most one part in so many of the node's memory.
const MEMORY_SHARE: u16 = 32;

/// A round of background work reads some MiB of rows. A node runs one for so much of its memory.
const MEMORY_BYTES_PER_ROUND: usize = 128 << 20;

/// Listings read so many pages at once for each round that the node affords.
const SCANS_PER_ROUND: usize = 4;

/// The memory that the caches of a node's held buckets share, and that of their background work.
/// Clones share it.
#[derive(Clone)]
pub struct HeadCaches(Arc<Totals>);

struct Totals {
    bytes_max: usize,
    bytes: AtomicUsize,
    caches: AtomicUsize,
    rounds: Arc<Semaphore>,
    scans: Arc<Semaphore>,
    scans_max: usize,
}

impl HeadCaches {
    /// As much as the node of `env` can afford.
    #[must_use]
    pub fn new(env: &Env) -> Self {
        Self::within(
            usize::try_from(env.tuning().memory_bytes / u64::from(MEMORY_SHARE))
                .unwrap_or(usize::MAX),
        )
    }

    /// A permit for each round of cleaning or expiry that may run.
    pub(super) fn rounds(&self) -> Arc<Semaphore> {
        Arc::clone(&self.0.rounds)
    }

    /// A permit for each page that listings may be reading. Each takes up to 1 MiB here, and in the
    /// shard's leader, before it is counted.
    pub(super) fn scans(&self) -> Arc<Semaphore> {
        Arc::clone(&self.0.scans)
    }

    pub(super) fn scans_max(&self) -> usize {
        self.0.scans_max
    }

    fn within(bytes_max: usize) -> Self {
        let rounds = bytes_max / (MEMORY_BYTES_PER_ROUND / usize::from(MEMORY_SHARE));
        let scans_max = SCANS_PER_ROUND * rounds.max(2);
        Self(Arc::new(Totals {
            rounds: Arc::new(Semaphore::new(rounds.clamp(2, 64))),
            scans: Arc::new(Semaphore::new(scans_max)),
            scans_max,
            bytes_max,
            bytes: AtomicUsize::new(0),
            caches: AtomicUsize::new(0),
        }))
    }
}

/// What a key's `Current` and `Deleted` rows say. At most one of them exists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) newest: Option<Newest>,
    /// Of the row's value, for the condition of the next change.
    pub(super) digest: Option<Digest>,
    value_bytes: usize,
}

impl Head {
    pub(super) fn new(newest: Newest, value: &[u8]) -> Self {
        Self {
            newest: Some(newest),
            digest: Some(digest(value)),
            value_bytes: value.len(),
        }
    }

    pub(super) fn decode(value: Option<&[u8]>) -> Result<Self, ObjectError> {
        match value {
            Some(value) => Ok(Self::new(read(value)?, value)),
            None => Ok(Self::default()),
        }
    }

    pub(super) fn version(&self) -> Option<&Version> {
        self.newest.as_ref().map(|newest| &newest.version)
    }
}

#[derive(Default)]
struct InUse {
    users: usize,
    /// Rises when a change begins and when it ends, so it is odd while one is in doubt.
    changes: u64,
    lock: Arc<Mutex<()>>,
}

pub(super) struct Heads {
    totals: Arc<Totals>,
    in_use: BTreeMap<String, InUse>,
    young: BTreeMap<String, Arc<Head>>,
    young_bytes: usize,
    old: BTreeMap<String, Arc<Head>>,
    old_bytes: usize,
}

impl Drop for Heads {
    fn drop(&mut self) {
        self.totals
            .bytes
            .fetch_sub(self.young_bytes + self.old_bytes, Relaxed);
        self.totals.caches.fetch_sub(1, Relaxed);
    }
}

impl Heads {
    pub(super) fn new(caches: &HeadCaches) -> Self {
        caches.0.caches.fetch_add(1, Relaxed);
        Self {
            totals: Arc::clone(&caches.0),
            in_use: BTreeMap::new(),
            young: BTreeMap::new(),
            young_bytes: 0,
            old: BTreeMap::new(),
            old_bytes: 0,
        }
    }

    /// What each cache gets if all get the same.
    fn share(&self) -> usize {
        self.totals.bytes_max / self.totals.caches.load(Relaxed)
    }

    fn is_crowding(&self) -> bool {
        self.young_bytes + self.old_bytes > self.share()
    }

    /// Drops the old generation if the young one is full, or both exceed the share.
    fn age(&mut self) {
        // A quarter at most, so that a first cache leaves room for a second.
        let generation = GENERATION_BYTES
            .min(self.share() / 2)
            .min(self.totals.bytes_max / 4);
        if self.young_bytes > generation || self.is_crowding() {
            self.totals.bytes.fetch_sub(self.old_bytes, Relaxed);
            self.old = std::mem::take(&mut self.young);
            self.old_bytes = std::mem::take(&mut self.young_bytes);
        }
    }

    pub(super) fn cached(&mut self, key: &str) -> Option<Arc<Head>> {
        if self.is_crowding() {
            self.age();
        }
        if let Some(head) = self.young.get(key) {
            return Some(Arc::clone(head));
        }
        let head = self.old.remove(key)?;
        self.insert(key, Arc::clone(&head));
        Some(head)
    }

    fn insert(&mut self, key: &str, head: Arc<Head>) {
        self.age();
        let (totals, bytes) = (&self.totals, ENTRY_BYTES + key.len() + head.value_bytes);
        let add = |used| Some(used + bytes).filter(|used| *used <= totals.bytes_max);
        if totals.bytes.try_update(Relaxed, Relaxed, add).is_ok() {
            self.young_bytes += bytes;
            self.young.insert(key.into(), head);
        }
    }

    fn in_use(&mut self, key: &str) -> &mut InUse {
        self.in_use.get_mut(key).expect("kept by its user")
    }
}

/// Follows the changes of a key until it is dropped.
pub(super) struct KeyUse<'a> {
    heads: &'a Shared<Heads>,
    pub(super) key: &'a str,
}

impl Drop for KeyUse<'_> {
    fn drop(&mut self) {
        self.heads.with(|heads| {
            let in_use = heads.in_use(self.key);
            in_use.users -= 1;
            if in_use.users == 0 {
                heads.in_use.remove(self.key);
            }
        });
    }
}

impl<'a> KeyUse<'a> {
    pub(super) fn new(heads: &'a Shared<Heads>, key: &'a str) -> Self {
        heads.with(|heads| heads.in_use.entry(key.into()).or_default().users += 1);
        Self { heads, key }
    }

    pub(super) fn lock(&self) -> Arc<Mutex<()>> {
        (self.heads).with(|heads| Arc::clone(&heads.in_use(self.key).lock))
    }

    /// The token for [`Self::fill`], taken before the look-up.
    pub(super) fn begin_fill(&self) -> u64 {
        self.heads.with(|heads| heads.in_use(self.key).changes)
    }

    pub(super) fn fill(&self, token: u64, head: &Arc<Head>) {
        self.heads.with(|heads| {
            if token.is_multiple_of(2) && heads.in_use(self.key).changes == token {
                heads.insert(self.key, Arc::clone(head));
            }
        });
    }

    pub(super) fn begin_change(&self) {
        self.heads.with(|heads| {
            heads.in_use(self.key).changes += 1;
            heads.young.remove(self.key);
            heads.old.remove(self.key);
        });
    }

    /// `head` is what the change has made of the key, if it was applied.
    pub(super) fn end_change(&self, head: Option<Head>) {
        self.heads.with(|heads| {
            heads.in_use(self.key).changes += 1;
            if let Some(head) = head {
                heads.insert(self.key, head.into());
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caches_share_their_memory_and_all_keep_their_recent_keys() {
        let caches = HeadCaches::within(100_000);
        let mut all: Vec<Heads> = Vec::new();
        for _ in 0..10 {
            all.push(Heads::new(&caches));
            for key in 0..300 {
                for heads in &mut all {
                    heads.insert(&key.to_string(), Arc::default());
                }
                let entries: usize = all.iter().map(|one| one.young.len() + one.old.len()).sum();
                assert!(entries * ENTRY_BYTES <= 100_000);
            }
            assert!(all.iter_mut().all(|heads| heads.cached("295").is_some()));
        }
        drop(all);
        assert_eq!(caches.0.bytes.load(Relaxed), 0);
    }
}
