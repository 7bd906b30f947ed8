//! [`Excerpts`]: answers a small read with its own grains, instead of their whole unit.
//!
//! The reader needs the checksums of the unit's other grains, and no store keeps those. They are cached when the
//! unit is written, or else by its first read, which reads all of it.
//! Does not: verify the grains that it returns (the proxy does, against the map).

use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use hedgerow_disk::MemoryCache;
use hedgerow_env::{BlobName, Tuning};
use hedgerow_protocol::{
    GrainChecksums, GrainMask, HBlockRefusal, LOG_INDEX, UNIT_GRAINS_MAX, UnitRecord,
};

use crate::local::LocalStore;
use crate::verify::Verified;

/// The checksums have this fraction of the node's memory. A MiB of them covers 200 MiB of data.
const MEMORY_DIVISOR: u64 = 64;

type Checksums = MemoryCache<(BlobName, u16), GrainChecksums>;

/// The cached checksums of one node.
pub(crate) struct Excerpts(Mutex<Checksums>);

impl Excerpts {
    pub(crate) fn new(tuning: &Tuning) -> Self {
        let limit_bytes = tuning.memory_bytes / MEMORY_DIVISOR;
        Self(Mutex::new(MemoryCache::new(limit_bytes)))
    }

    fn checksums(&self) -> MutexGuard<'_, Checksums> {
        self.0.lock().expect("no panic under this lock")
    }

    /// Caches the checksums that the check of a new blob has computed, if its units are all whole and plain.
    pub(crate) fn remember(&self, blob: &Verified) {
        let (name, units) = (blob.header.name, &blob.header.units);
        let grains = UNIT_GRAINS_MAX as usize;
        if blob.grain_sums.len() != units.len() * grains || name.container.index == LOG_INDEX {
            return;
        }
        let mut cache = self.checksums();
        for ((unit, record), sums) in (0..).zip(units).zip(blob.grain_sums.chunks(grains)) {
            if let Some(checksums) = record.grain_checksums_from(sums) {
                cache.insert((name, unit), checksums, size_of::<GrainChecksums>() as u64);
            }
        }
    }

    /// The excerpt of `wanted`, or the whole unit if there can be none.
    pub(crate) async fn read(
        &self,
        local: &LocalStore,
        (name, unit): (BlobName, u16),
        wanted: GrainMask,
    ) -> Result<(Vec<UnitRecord>, Bytes), HBlockRefusal> {
        let cached = self.checksums().get((name, unit));
        if let Some(checksums) = cached
            && let Some((record, grains)) = local.store().read_grains(name, unit, wanted).await
            && let Some((record, stored)) = record.excerpt(wanted, &grains, &checksums)
        {
            return Ok((vec![record], stored.into()));
        }
        let (records, whole) = local.read_units(name, vec![unit]).await?;
        let excerpt = records.first().and_then(|record| {
            let range = record.excerpt_range(wanted)?;
            let checksums = record.grain_checksums(&whole)?;
            let bytes = size_of::<GrainChecksums>() as u64;
            self.checksums().insert((name, unit), checksums, bytes);
            record.excerpt(wanted, &whole[range], &checksums)
        });
        Ok(excerpt.map_or((records, whole), |(record, stored)| {
            (vec![record], stored.into())
        }))
    }
}
