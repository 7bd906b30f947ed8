//! [`Stack`]: builds the layers from `container` to `write` for one grant.
//!
//! A holder, a compactor and a borrower all need them. The layers above take from it those that they use.

use std::sync::{Arc, Mutex};

use hedgerow_protocol::{Grant, Lineage};

use crate::cache::{ClientCache, DiskCache};
use crate::cipher::Keys;
use crate::container::{CachePool, Containers};
use crate::dedup::{Dedup, DedupPool};
use crate::fence::Fences;
use crate::lease::{DiskLease, Lease, Role};
use crate::operation::InflightOperations;
use crate::pacing::Pacing;
use crate::placement::Placer;
use crate::read::MapReader;
use crate::recovery::Recovery;
use crate::stalls::Stalls;
use crate::transport::Transport;
use crate::write::BlobWriter;

/// The lower layers of one grant.
pub(crate) struct Stack {
    pub(crate) transport: Arc<Transport>,
    pub(crate) keys: Arc<Keys>,
    pub(crate) inflight: Arc<InflightOperations>,
    pub(crate) containers: Arc<Containers>,
    pub(crate) lease: Arc<DiskLease>,
    pub(crate) placer: Arc<Placer>,
    pub(crate) recovery: Arc<Recovery>,
    pub(crate) cache: Option<Arc<DiskCache>>,
    pub(crate) fences: Arc<Fences>,
    pub(crate) pacing: Arc<Pacing>,
    pub(crate) dedup: Option<Arc<Dedup>>,
    pub(crate) reader: Arc<MapReader>,
    pub(crate) writer: Arc<BlobWriter>,
}

/// What a holder's layers get from its proxy.
pub(crate) struct HolderParts<'a> {
    pub(crate) session_lease: Arc<Mutex<Lease>>,
    pub(crate) inflight: Arc<InflightOperations>,
    pub(crate) stalls: Arc<Stalls>,
    pub(crate) cache_pool: Arc<CachePool>,
    pub(crate) client_cache: Option<&'a Arc<ClientCache>>,
}

impl Stack {
    /// `dedup_pool` is called only if the disk deduplicates.
    pub(crate) fn of_holder(
        transport: &Arc<Transport>,
        grant: (Grant, Option<Lineage>),
        keys: Arc<Keys>,
        parts: HolderParts<'_>,
        dedup_pool: impl FnOnce() -> Arc<DedupPool>,
    ) -> Self {
        let lease = Arc::new(DiskLease::new(
            transport,
            grant,
            Role::Holder,
            parts.session_lease,
            Some(parts.stalls),
        ));
        let containers = Arc::new(Containers::new(lease.record(), Some(parts.cache_pool)));
        let cache = DiskCache::new(transport, &lease, &containers, parts.client_cache);
        let dedup = Dedup::new(transport, &lease, dedup_pool);
        Self::new(
            (transport, keys),
            (lease, parts.inflight),
            containers,
            cache,
            dedup,
        )
    }

    /// It caches nothing, and only publishes to the index of duplicates.
    pub(crate) fn of_compactor(
        transport: &Arc<Transport>,
        grant: (Grant, Option<Lineage>),
        keys: Arc<Keys>,
        stalls: Arc<Stalls>,
    ) -> Self {
        let lease = Arc::new(DiskLease::new(
            transport,
            grant,
            Role::Compactor,
            Arc::default(),
            Some(stalls),
        ));
        let containers = Arc::new(Containers::new(lease.record(), None));
        let dedup = Dedup::new(transport, &lease, || {
            Arc::new(DedupPool::without_cache(transport.env()))
        });
        Self::new(
            (transport, keys),
            (lease, Arc::default()),
            containers,
            None,
            dedup,
        )
    }

    /// It only stores.
    pub(crate) fn of_borrower(transport: &Arc<Transport>, grant: Grant, keys: Arc<Keys>) -> Self {
        let lease = Arc::new(DiskLease::new(
            transport,
            (grant, None),
            Role::Borrower,
            Arc::default(),
            None,
        ));
        let containers = Arc::new(Containers::new(lease.record(), None));
        Self::new(
            (transport, keys),
            (lease, Arc::default()),
            containers,
            None,
            None,
        )
    }

    fn new(
        (transport, keys): (&Arc<Transport>, Arc<Keys>),
        (lease, inflight): (Arc<DiskLease>, Arc<InflightOperations>),
        containers: Arc<Containers>,
        cache: Option<DiskCache>,
        dedup: Option<Dedup>,
    ) -> Self {
        let (cache, dedup) = (cache.map(Arc::new), dedup.map(Arc::new));
        let placer = Arc::new(Placer::new(transport, &lease));
        let recovery = Arc::new(Recovery::new(transport, &lease, &placer));
        let fences = Arc::new(Fences::new(
            transport,
            &lease,
            &containers,
            &recovery,
            cache.clone(),
        ));
        let pacing = Arc::new(Pacing::new(transport, &lease, &containers, &fences));
        let reader = MapReader::new(
            (transport, &keys),
            &lease,
            &containers,
            &fences,
            &pacing,
            cache.clone(),
            dedup.clone(),
        );
        let writer = BlobWriter::new(
            (transport, &keys),
            (&lease, &inflight),
            &placer,
            &fences,
            &pacing,
            cache.clone(),
            dedup.clone(),
        );
        Self {
            transport: Arc::clone(transport),
            keys,
            inflight,
            containers,
            lease,
            placer,
            recovery,
            cache,
            fences,
            pacing,
            dedup,
            reader: Arc::new(reader),
            writer: Arc::new(writer),
        }
    }
}
