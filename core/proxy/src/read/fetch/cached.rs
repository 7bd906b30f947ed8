//! Fetches through the client cache: members are asked only for the units that it lacks.

use std::sync::Mutex;

use bytes::Bytes;
use futures_util::future::join_all;
use hedgerow_env::BlobName;
use hedgerow_protocol::{Digest, GrainMask, MapTarget, UnitRecord};

use super::assemble::{Plain, Reply};
use super::{FetchError, Fetcher, Wanted, wanted};
use crate::cache::DiskCache;
use crate::container::{Container, KnownExtent};
use crate::metrics::Trace;
use crate::read::suspects::Lacking;

impl Fetcher {
    /// The units that `extents` name, ascending by blob.
    pub(super) async fn fetch_cached(
        &self,
        cache: &DiskCache,
        container: &Container,
        extents: &[KnownExtent],
        lacking: &Mutex<Vec<Lacking>>,
        trace: &Trace,
    ) -> Result<Vec<Reply>, FetchError> {
        let hedges_early = self.env.tuning().hedge_by_member;
        let all = wanted(extents, hedges_early);
        let finding: Vec<_> = all.iter().map(|want| self.find(cache, want)).collect();
        let mut replies = join_all(finding).await;
        let position = |replies: &[Reply], blob| {
            let found = replies.binary_search_by_key(&blob, |reply: &Reply| reply.blob);
            found.expect("there is one for each blob")
        };
        let (mut missed, mut hit_blocks) = (Vec::new(), 0);
        for extent in extents {
            if let MapTarget::Data { blob, unit, .. } = extent.target {
                let found = &replies[position(&replies, blob)].units;
                match found.iter().any(|(number, _)| *number == unit) {
                    true => hit_blocks += extent.blocks,
                    false => missed.push(extent.clone()),
                }
            }
        }
        cache.note_read(hit_blocks, missed.iter().map(|one| one.blocks).sum());
        let mut missed = wanted(&missed, hedges_early);
        missed.iter_mut().for_each(|want| want.fills_cache = true);
        for fetched in self.fetch_blobs(container, &missed, lacking, trace).await? {
            let at = position(&replies, fetched.blob);
            let reply = &mut replies[at];
            reply.payload = fetched.payload;
            reply.units.extend(fetched.units);
            reply.units.sort_unstable_by_key(|(number, _)| *number);
        }
        Ok(replies)
    }

    /// Those units of `want` that the cache has.
    async fn find(&self, cache: &DiskCache, want: &Wanted) -> Reply {
        let mut reads = Vec::with_capacity(want.units.len());
        for (unit, wanted) in &want.units {
            reads.push(self.cached_unit(cache, want.blob, *unit, *wanted));
        }
        let found = want.units.iter().zip(join_all(reads).await);
        let found =
            found.filter_map(|((unit, _), plain)| Some((*unit, Plain::Decompressed(plain?))));
        Reply {
            blob: want.blob,
            payload: Bytes::new(),
            units: found.collect(),
        }
    }

    /// The plain bytes of a unit in the cache, checked like a member's.
    pub(crate) async fn cached_unit(
        &self,
        cache: &DiskCache,
        blob: BlobName,
        unit: u16,
        (digest, needed): (Digest, GrainMask),
    ) -> Option<Bytes> {
        let open = |record: &UnitRecord, stored| {
            self.keys
                .open((blob, unit), record, stored, (record.digest, needed))
                .ok()
        };
        cache.get((blob, unit, digest), open).await
    }

    /// Offers the cache a unit that a member sent and that was verified.
    pub(super) fn fill_cache(&self, want: &Wanted, unit: u16, record: &UnitRecord, stored: &[u8]) {
        if let Some(cache) = self.cache.as_deref().filter(|_| want.fills_cache) {
            cache.insert(want.blob, unit, record, stored);
        }
    }
}
