//! [`ReadCache`]: the units of an HDD pool that clients read, kept on flash.
//!
//! Invariants: it answers only for a blob that the store holds, and only with bytes that have the
//! digests in that blob's header; only clients' reads use it, so scrub, repair and rebuild read the
//! pool.
//! Does not: forget deleted blobs. Their units are evicted in time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::future::join_all;
use hedgerow_disk::Store;
use hedgerow_disk::cache::{CacheConfig, CacheKey, CacheStatus, FlashCache};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ClusterId, Env};
use hedgerow_protocol::UnitRecord;

use crate::ports::StoreFault;

type Units = (Vec<UnitRecord>, Bytes);

/// The read cache of one pool. Clones share it.
#[derive(Clone)]
pub struct ReadCache(Arc<Inner>);

struct Inner {
    flash: FlashCache,
    hits: AtomicU64,
    misses: AtomicU64,
}

/// A pool has no cluster before its node joins one; the digests tell another cluster's units.
fn key(name: BlobName, unit: u16) -> CacheKey {
    CacheKey::unit(ClusterId::default(), name, unit)
}

impl ReadCache {
    /// Starts a cache, which loads its files in the background.
    #[must_use]
    pub fn start(env: &Env, config: CacheConfig) -> Self {
        Self(Arc::new(Inner {
            flash: FlashCache::start(env, config),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
        }))
    }

    /// The state of its device.
    #[must_use]
    pub fn status(&self) -> CacheStatus {
        self.0.flash.status()
    }

    /// The units that it has answered, and those that were read from the pool's extents instead.
    #[must_use]
    pub fn hits_and_misses(&self) -> (u64, u64) {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        (load(&self.0.hits), load(&self.0.misses))
    }

    /// Writes what is queued, and stops.
    pub async fn close(&self) {
        self.0.flash.close().await;
    }

    /// Reads `units` from the cache if it has them all, and else by `from_pool`: once the HDD has to
    /// seek, the rest costs it little.
    pub(super) async fn read(
        &self,
        store: &Store,
        name: BlobName,
        units: &[u16],
        from_pool: impl Future<Output = Result<Units, StoreFault>>,
    ) -> Result<Units, StoreFault> {
        let Some(records) = super::units::flushed_records(store, name, units).await else {
            return from_pool.await;
        };
        let count = units.len() as u64;
        if let Some(payload) = self.get(name, units, &records).await {
            self.0.hits.fetch_add(count, Ordering::Relaxed);
            return Ok((records, payload));
        }
        self.0.misses.fetch_add(count, Ordering::Relaxed);
        let (records, payload) = from_pool.await?;
        self.put(name, units, &records, &payload);
        Ok((records, payload))
    }

    async fn get(&self, name: BlobName, units: &[u16], records: &[UnitRecord]) -> Option<Bytes> {
        let flash = &self.0.flash;
        let keys: Vec<CacheKey> = units.iter().map(|unit| key(name, *unit)).collect();
        if !keys.iter().all(|key| flash.contains(*key)) {
            // Costs no I/O, and keeps the next small read of a scan from counting as a reuse.
            for key in keys.iter().filter(|key| !flash.contains(**key)) {
                flash.get(*key).await;
            }
            return None;
        }
        let found = join_all(keys.iter().map(|key| flash.get(*key))).await;
        let mut parts = Vec::with_capacity(found.len());
        for ((key, record), bytes) in keys.iter().zip(records).zip(found) {
            let is_right = |bytes: &Bytes| {
                record.digest_of(bytes) == record.digest || active(Mutant::ReadCacheUnchecked)
            };
            match bytes {
                Some(bytes) if is_right(&bytes) => parts.push(bytes),
                Some(_) => flash.remove(*key),
                None => {}
            }
        }
        match parts.len() {
            found if found < keys.len() => None,
            1 => parts.pop(),
            _ => Some(parts.concat().into()),
        }
    }

    /// What the pool has returned may be damaged, and must not outlive its repair.
    fn put(&self, name: BlobName, units: &[u16], records: &[UnitRecord], mut payload: &[u8]) {
        if !self.0.flash.is_up() {
            return;
        }
        for (unit, record) in units.iter().zip(records) {
            let Some((bytes, rest)) = payload.split_at_checked(record.stored_bytes as usize) else {
                return;
            };
            if !bytes.is_empty() && record.digest_of(bytes) == record.digest {
                self.0.flash.insert(key(name, *unit), &[bytes]);
            }
            payload = rest;
        }
    }
}
