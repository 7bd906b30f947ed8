//! [`MapReader`]: reads what the map has of one piece. It looks the piece up, in the metacache or at
//! the shard, and then fetches its units. It knows nothing of the write log.
//!
//! Invariants: a cached look-up is used only if the lease still holds after it was made and before
//! the answer is given; a fetch that fails leads to a fresh look-up before anything is called lost.
//! That also covers a clone's inherited blobs, which others move without this attachment's knowledge.

mod audit;
mod fetch;
mod hedge;
mod snapshot_reader;
mod suspects;

use std::ops::Range;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BLOCK_UNIT_BYTES, Env};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{HistoryAnswer, IoStage, MapTarget, ShardReply};

pub use self::audit::CacheAudit;
use self::fetch::salvage::Salvaged;
pub(crate) use self::fetch::salvage::{is_read, unit_of};
use self::fetch::{DamageWatch, FetchError, Fetcher};
pub(crate) use self::fetch::{Units, unit_to_copy};
pub use self::snapshot_reader::{SnapshotReadError, SnapshotReader};
use self::suspects::Lacking;
use crate::cache::DiskCache;
use crate::cipher::Keys;
use crate::container::{
    Container, Containers, FillToken, KnownExtent, blob_of, blocks_of, known_extents, pages_of,
};
use crate::dedup::{Dedup, Freshness, locate_blobs};
use crate::error::IoError;
use crate::fence::Fences;
use crate::lease::{DiskLease, SingleFlight};
use crate::metrics::{Trace, Wait, corruption_stage};
use crate::pacing::Pacing;
use crate::pieces::Piece;
use crate::place::Place;
use crate::timeouts::{BACKOFF, LOOK_UP_TIMEOUT, READ_TIMEOUT};
use crate::transport::Transport;

/// A proxy that only reads from its cache hears of no new member. While a container has none in the
/// proxy's site, its placement is looked up this often.
const PLACEMENT_CHECK_PERIOD: Duration = Duration::from_secs(10);

/// What a read makes of a hole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holes {
    Zeros,
    /// [`IoError::Damaged`]: the caller knows that the range was written.
    Fail,
}

impl Holes {
    /// Fails at a lost range too, whatever is made of holes.
    fn check(self, place: Place, extents: &[KnownExtent]) -> Result<(), IoError> {
        let is_hole =
            |extent: &&KnownExtent| self == Self::Fail && extent.target == MapTarget::Hole;
        let hole = extents
            .iter()
            .find(is_hole)
            .map(|hole| format!("{}: it is a hole", place.block(hole.first_block)));
        let cause = hole.or_else(|| first_lost(place, extents));
        cause.map_or(Ok(()), |cause| Err(IoError::Damaged(cause)))
    }
}

/// Whether `extents` are the blocks of `range`, in order and without a gap.
fn covers(extents: &[KnownExtent], range: &Range<u32>) -> bool {
    let follow = |at, next: &KnownExtent| (next.first_block == at).then(|| at + next.blocks);
    extents.iter().try_fold(range.start, follow) == Some(range.end)
}

/// Names the first of `extents` that is marked as lost.
fn first_lost(place: Place, extents: &[KnownExtent]) -> Option<String> {
    let lost = extents.iter().find(|extent| extent.target.is_lost())?;
    Some(format!("{}: it is lost", place.block(lost.first_block)))
}

/// Reads the committed data of one attachment.
pub(crate) struct MapReader {
    env: Env,
    groups: GroupClient,
    transport: Arc<Transport>,
    lease: Arc<DiskLease>,
    containers: Arc<Containers>,
    fences: Arc<Fences>,
    pacing: Arc<Pacing>,
    cache: Option<Arc<DiskCache>>,
    dedup: Option<Arc<Dedup>>,
    fetcher: Fetcher,
}

impl MapReader {
    pub(crate) fn new(
        (transport, keys): (&Arc<Transport>, &Arc<Keys>),
        lease: &Arc<DiskLease>,
        containers: &Arc<Containers>,
        fences: &Arc<Fences>,
        pacing: &Arc<Pacing>,
        cache: Option<Arc<DiskCache>>,
        dedup: Option<Arc<Dedup>>,
    ) -> Self {
        let (env, rpc, groups) = (transport.env(), transport.rpc(), transport.groups());
        Self {
            fetcher: Fetcher::new(
                env.clone(),
                rpc.clone(),
                groups.clone(),
                Arc::clone(keys),
                cache.clone(),
            ),
            env: env.clone(),
            groups: groups.clone(),
            transport: Arc::clone(transport),
            lease: Arc::clone(lease),
            containers: Arc::clone(containers),
            fences: Arc::clone(fences),
            pacing: Arc::clone(pacing),
            cache,
            dedup,
        }
    }

    /// The client cache, if the node has one and the disk's policy asks for it.
    fn client_cache(&self) -> Option<&DiskCache> {
        self.cache.as_deref().filter(|cache| cache.is_on())
    }

    /// Fetches those units of `extents` that can be read, for a job that moves them.
    pub(crate) async fn salvage(&self, container: &Container, extents: &[KnownExtent]) -> Salvaged {
        self.fetcher.salvage(container, extents).await
    }

    /// Reads one piece without the write log, and also returns the extents that its bytes come from.
    pub(crate) async fn read_mapped(
        self: &Arc<Self>,
        piece: &Piece,
        holes: Holes,
        trace: &Trace,
    ) -> Result<(Bytes, Vec<KnownExtent>), IoError> {
        let container = self.containers.get(piece.index);
        let place = self.lease.place_of(&container);
        let (range, give_up) = (piece.block_range(), self.env.now() + READ_TIMEOUT);
        let (mut backoff, mut distrust_cache) = (BACKOFF, false);
        let mut damaged = DamageWatch::default();
        loop {
            if self.lease.is_lost() && !active(Mutant::LostAttachmentReads) {
                return Err(IoError::Fenced);
            }
            if !active(Mutant::FenceSkippedOnRead) {
                let fence = pin!(self.fences.ensure_readable(&container));
                self.lease
                    .at_shard(trace, IoStage::Placement, &container, fence)
                    .await?;
            }
            let use_cache = !distrust_cache && self.lease.caches_map() && self.lease.holds();
            let mut cached = use_cache
                .then(|| container.with(|state| state.cache.look_up(&range)))
                .flatten();
            let is_missed = use_cache && cached.is_none();
            if let Some(cache) = self.client_cache().filter(|_| is_missed) {
                cached = Box::pin(cache.look_up_saved(&container, &range)).await;
            }
            let cached = cached.filter(|extents| holes.check(place, extents).is_ok());
            let from_cache = cached.is_some();
            let extents = match cached {
                Some(extents) => Some(extents),
                None => {
                    let look_up = pin!(self.look_up_miss(&container, &range, use_cache));
                    let found = (self.lease).at_shard(trace, IoStage::Lookup, &container, look_up);
                    let found = found.await?;
                    self.lease.note_look_up(&container, found.is_some());
                    found
                }
            };
            if let Some(mut extents) = extents {
                holes.check(place, &extents)?;
                let freshness = match distrust_cache {
                    true => Freshness::Fresh,
                    false => Freshness::Known,
                };
                let is_fresh = self.locate(&container, &mut extents, freshness).await;
                match self.fetch(&container, &range, &extents, trace).await {
                    Ok(bytes) => {
                        let kept = active(Mutant::LeaseUncheckedAfterRead);
                        if !from_cache || kept || self.lease.holds() {
                            return Ok((bytes, extents));
                        }
                        continue;
                    }
                    Err(FetchError::NoIntactCopy(blob)) if !from_cache && is_fresh => {
                        if damaged.is_lasting(blob, self.env.now()) {
                            self.dedup.iter().for_each(|dedup| dedup.note_damaged(blob));
                            return Err(IoError::Damaged(place.blocks(&range)));
                        }
                    }
                    Err(_) => damaged.clear(),
                }
            }
            distrust_cache = true;
            if self.env.now() >= give_up {
                let cause = format!("{place} has no usable copy");
                return Err(IoError::Unavailable(cause));
            }
            let _wait = self.begin_pause(trace, &damaged);
            self.lease.pause(&mut backoff, None).await;
        }
    }

    /// Begins the wait before a read's next attempt.
    fn begin_pause<'a>(&self, trace: &'a Trace, damaged: &DamageWatch) -> Wait<'a> {
        let wait = trace.backoff();
        if damaged.is_watching() {
            wait.restage(corruption_stage(&self.groups));
        }
        wait
    }

    /// Fetches `extents` for a client, and follows up what that shows about their members.
    async fn fetch(
        self: &Arc<Self>,
        container: &Arc<Container>,
        range: &Range<u32>,
        extents: &[KnownExtent],
        trace: &Trace,
    ) -> Result<Bytes, FetchError> {
        assert!(
            covers(extents, range),
            "a look-up gives one extent for each block"
        );
        self.pacing.heat().note_read(extents);
        let (fetcher, lacking) = (&self.fetcher, Mutex::default());
        let fetched = fetcher.fetch(container, range, extents, &lacking, trace);
        let fetched = fetched.await;
        self.lease.note_fetch(container, fetched.is_ok());
        let lacking: Vec<Lacking> = lacking.into_inner().expect("no panic");
        let is_coded =
            |it: &KnownExtent| blob_of(it).is_some_and(|it| it.container.scheme().is_some());
        let may_be_healed = extents.iter().any(is_coded)
            && container.with(|state| state.decodes.take_due(self.env.now()));
        if !lacking.is_empty() || may_be_healed || self.may_have_nearer_member(container, extents) {
            self.look_again(container, range, lacking);
        }
        fetched
    }

    /// Looks up `range`, which missed the cache, and if `reads_ahead` what later reads may need.
    async fn look_up_miss(
        &self,
        container: &Container,
        range: &Range<u32>,
        reads_ahead: bool,
    ) -> Result<Option<Vec<KnownExtent>>, IoError> {
        let container_blocks = self.lease.record().container_bytes / BLOCK_UNIT_BYTES;
        let container_blocks = u32::try_from(container_blocks).unwrap_or(u32::MAX);
        let has_room = container.has_cache_room();
        let saves = (self.client_cache()).is_some_and(|cache| cache.saves_map(container));
        let wide = container.with(|state| {
            // Reads that miss side by side leave the wide look-up to the first of them.
            let widens = reads_ahead && (saves || self.env.tuning().hedge_by_member);
            (widens && !state.cache.is_filling(range))
                .then(|| state.read_ahead.widen(range, container_blocks, has_room))
        });
        // Only whole pages are saved.
        let wide = wide.map(|wide| {
            if saves {
                blocks_of(pages_of(&wide))
            } else {
                wide
            }
        });
        let Some(wide) = wide else {
            return self.look_up(container, range.clone()).await;
        };
        let Some(extents) = self.look_up(container, wide.clone()).await? else {
            return Ok(None);
        };
        container.with(|state| state.read_ahead.looked_up(wide, extents.len()));
        let wanted = extents.iter().filter(|extent| extent.overlaps(range));
        Ok(Some(wanted.map(|extent| extent.clip(range)).collect()))
    }

    /// Asks the shard, and fills the cache as far as that is allowed. None: not now.
    async fn look_up(
        &self,
        container: &Container,
        range: Range<u32>,
    ) -> Result<Option<Vec<KnownExtent>>, IoError> {
        let Some(group) = self.lease.group_of(container) else {
            self.lease.refresh_directory().await;
            return Ok(None);
        };
        let fill = PendingFill::begin(container, range.clone());
        let request = self.lease.look_up_request(container, &range);
        let reply = self.groups.shard(group, request, LOOK_UP_TIMEOUT).await;
        let view = match reply {
            Ok(ShardReply::View(view) | ShardReply::History(HistoryAnswer::View { view, .. })) => {
                view
            }
            other => {
                if let Ok(ShardReply::Refused(refusal)) = other {
                    self.lease.refused(&refusal)?;
                    self.lease.follow(&refusal).await;
                }
                return Ok(None);
            }
        };
        if !self.lease.is_current(&view)? {
            return Ok(None);
        }
        for (id, placement) in &view.placements {
            container.learn(*id, placement.clone());
        }
        let extents = known_extents(&view);
        if self.lease.caches_map() {
            fill.end(extents.clone());
            if let Some(cache) = self.client_cache() {
                cache.save_looked_up(container, &range);
            }
        }
        Ok(Some(extents))
    }

    /// The map of `range`, without gaps, as of some moment during the call.
    pub(crate) async fn map_of(
        &self,
        container: &Container,
        range: Range<u32>,
    ) -> Result<Vec<KnownExtent>, IoError> {
        let give_up = self.env.now() + READ_TIMEOUT;
        let mut backoff = BACKOFF;
        loop {
            if self.lease.is_lost() {
                return Err(IoError::Fenced);
            }
            self.fences.ensure_readable(container).await?;
            let cached = container.with(|state| state.cache.look_up(&range));
            if let Some(extents) = cached.filter(|_| self.lease.caches_map() && self.lease.holds())
            {
                return Ok(extents);
            }
            if let Some(extents) = self.look_up(container, range.clone()).await? {
                return Ok(extents);
            }
            if self.env.now() >= give_up {
                return Err(IoError::Unavailable(self.lease.silent_shard(container)));
            }
            self.lease.pause(&mut backoff, None).await;
        }
    }

    /// [`locate_blobs`], for a disk that may have references.
    pub(crate) async fn locate(
        &self,
        container: &Container,
        extents: &mut [KnownExtent],
        freshness: Freshness,
    ) -> bool {
        let cluster = (&self.env, &self.groups);
        // Boxed, so that the futures of other disks' reads stay small.
        !self.lease.record().policy.deduplication
            || Box::pin(locate_blobs(cluster, container, extents, freshness)).await
    }

    /// True once a period while the known placement of the container, or of an ancestor's that
    /// `extents` name, has no healthy member in this site.
    fn may_have_nearer_member(&self, container: &Container, extents: &[KnownExtent]) -> bool {
        let now = self.env.now();
        let is_due = container.with(|state| {
            let checked = state.placement_checked.get_or_insert(now);
            let is_due = now.since(*checked) >= PLACEMENT_CHECK_PERIOD;
            if is_due {
                *checked = now;
            }
            is_due
        });
        if !is_due {
            return false;
        }
        let named = extents.iter().filter_map(|extent| match extent.target {
            MapTarget::Data { blob, .. } => Some(blob.container),
            MapTarget::Hole => None,
        });
        let nearest = self.transport.nearest();
        container.with(|state| {
            let ids = named.chain([container.id]);
            ids.filter_map(|id| state.placements.get(&id))
                .any(|placement| !nearest.has_local_member(placement))
        })
    }

    /// Looks the range and its placement up again in the background, and tells those of `lacking`
    /// that should have their blob. One range at a time; a later read finds the others.
    fn look_again(
        self: &Arc<Self>,
        container: &Arc<Container>,
        range: &Range<u32>,
        lacking: Vec<Lacking>,
    ) {
        let Some(running) = self.lease.state().try_start(SingleFlight::RecheckCopies) else {
            return;
        };
        let (shared, container) = (Arc::clone(self), Arc::clone(container));
        let range = range.clone();
        self.env.spawn("proxy-look-again", async move {
            if let Ok(Some(mut fresh)) = shared.look_up(&container, range).await
                && (shared.locate(&container, &mut fresh, Freshness::Fresh)).await
            {
                shared.fetcher.report_lacking(&container, &lacking, &fresh);
            }
            drop(running);
        });
    }
}

/// A fill that travels; dropped unended (a reader that went away too), it fills nothing.
struct PendingFill<'a> {
    container: &'a Container,
    token: Option<FillToken>,
}

impl<'a> PendingFill<'a> {
    fn begin(container: &'a Container, range: Range<u32>) -> Self {
        let token = container.with(|state| state.cache.begin_fill(range));
        Self {
            container,
            token: Some(token),
        }
    }

    fn end(mut self, extents: Vec<KnownExtent>) {
        if let Some(token) = self.token.take() {
            self.container
                .with(|state| state.cache.end_fill(token, extents));
        }
    }
}

impl Drop for PendingFill<'_> {
    fn drop(&mut self) {
        if let Some(token) = self.token.take() {
            self.container.with(|state| state.cache.drop_fill(token));
        }
    }
}
