//! The read path of one piece: look it up (cache or shard), then fetch it.
//!
//! Invariants: a cached look-up is used only if the lease still holds after it was made and before
//! the answer is given; a fetch that fails leads to a fresh look-up before anything is called lost.
//! That also covers a clone's inherited blobs, which others move without this attachment's knowledge.

pub(crate) mod allocation;
pub(crate) mod fetch;
pub(crate) mod hedge;
pub(crate) mod nearest;
pub(crate) mod snapshot_reader;
pub(crate) mod suspects;

use std::ops::Range;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BLOCK_UNIT_BYTES, NodeId};
use hedgerow_protocol::{
    HistoryAnswer, HistoryQuery, IoStage, MapTarget, MapView, ShardReply, ShardRequest,
};

use crate::attachment::container::{Container, known_extents};
use crate::attachment::disk::{Attachment, BACKOFF, IoError, READ_TIMEOUT};
use crate::attachment::state::Job;
use crate::dedup::Freshness;
use crate::metacache::saved::{blocks_of, pages_of};
use crate::metacache::{FillToken, KnownExtent};
use crate::metrics::Trace;
use crate::pieces::Piece;
use crate::place::Place;
use crate::read::fetch::{DamageWatch, FetchError};
use crate::read::nearest::Nearest;
use crate::read::suspects::Lacking;

/// One look-up at the shard.
pub(crate) const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(3);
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

/// Names the first of `extents` that is marked as lost.
fn first_lost(place: Place, extents: &[KnownExtent]) -> Option<String> {
    let lost = extents.iter().find(|extent| extent.target.is_lost())?;
    Some(format!("{}: it is lost", place.block(lost.first_block)))
}

impl Attachment {
    /// Reads one piece.
    pub(crate) async fn read_piece(
        self: &Arc<Self>,
        piece: &Piece,
        holes: Holes,
        trace: &Trace,
    ) -> Result<Bytes, IoError> {
        if let Some(bytes) = self.log.read(self, piece, holes, trace).await? {
            return Ok(bytes);
        }
        let (bytes, _) = self.read_mapped(piece, holes, trace).await?;
        Ok(bytes)
    }

    /// Reads one piece without the write log, and also returns the extents that its bytes come from.
    pub(crate) async fn read_mapped(
        self: &Arc<Self>,
        piece: &Piece,
        holes: Holes,
        trace: &Trace,
    ) -> Result<(Bytes, Vec<KnownExtent>), IoError> {
        let container = self.container(piece.index);
        let place = self.place_of(&container);
        let range = piece.first_block..piece.first_block + piece.blocks;
        let give_up = self.env.now() + READ_TIMEOUT;
        self.wait_for_commits(&container, &range, trace).await?;
        let mut backoff = BACKOFF;
        let mut distrust_cache = false;
        let mut damaged = DamageWatch::default();
        loop {
            if self.is_lost() && !active(Mutant::LostAttachmentReads) {
                return Err(IoError::Fenced);
            }
            if !active(Mutant::FenceSkippedOnRead) {
                let fence = pin!(self.ensure_readable(&container));
                self.at_shard(trace, IoStage::Placement, &container, fence)
                    .await?;
            }
            let use_cache = !distrust_cache && self.caches_map() && self.lease_holds();
            let mut cached = use_cache
                .then(|| container.with(|state| state.cache.look_up(&range)))
                .flatten();
            if use_cache && cached.is_none() && self.client_cache().is_some() {
                cached = Box::pin(self.look_up_saved(&container, &range)).await;
            }
            let cached = cached.filter(|extents| holes.check(place, extents).is_ok());
            let from_cache = cached.is_some();
            let extents = match cached {
                Some(extents) => Some(extents),
                None => {
                    let look_up = pin!(self.look_up_miss(&container, &range, use_cache));
                    let found = self.at_shard(trace, IoStage::Lookup, &container, look_up);
                    let found = found.await?;
                    self.note_look_up(&container, found.is_some());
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
                        if !from_cache || kept || self.lease_holds() {
                            return Ok((bytes, extents));
                        }
                        continue;
                    }
                    Err(FetchError::NoIntactCopy(blob)) if !from_cache && is_fresh => {
                        if damaged.is_lasting(blob, self.env.now()) {
                            self.note_damaged(blob);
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
            let _wait = trace.backoff();
            self.pause(&mut backoff, None).await;
        }
    }

    /// Fetches `extents` for a client, and follows up what that shows about their members.
    async fn fetch(
        self: &Arc<Self>,
        container: &Arc<Container>,
        range: &Range<u32>,
        extents: &[KnownExtent],
        trace: &Trace,
    ) -> Result<Bytes, FetchError> {
        self.heat.note_read(extents);
        let (fetcher, lacking) = (&self.fetcher, Mutex::default());
        let fetched = fetcher.fetch(container, range, extents, &lacking, trace);
        let fetched = fetched.await;
        self.note_fetch(container, fetched.is_ok());
        let lacking: Vec<Lacking> = lacking.into_inner().expect("no panic");
        let is_coded = |it: &KnownExtent| matches!(it.target, hedgerow_protocol::MapTarget::Data { blob, .. } if blob.container.scheme().is_some());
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
        let container_blocks = self.record.container_bytes / BLOCK_UNIT_BYTES;
        let container_blocks = u32::try_from(container_blocks).unwrap_or(u32::MAX);
        let (has_room, saves) = (container.has_cache_room(), self.saves_map(container));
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
    pub(crate) async fn look_up(
        &self,
        container: &Container,
        range: Range<u32>,
    ) -> Result<Option<Vec<KnownExtent>>, IoError> {
        let Some(group) = self.group_of(container) else {
            self.refresh_directory().await;
            return Ok(None);
        };
        let fill = Fill::begin(container, range.clone());
        let request = self.look_up_request(container, &range);
        let reply = self.groups.shard(group, request, LOOK_UP_TIMEOUT).await;
        let view = match reply {
            Ok(ShardReply::View(view) | ShardReply::History(HistoryAnswer::View { view, .. })) => {
                view
            }
            other => {
                if let Ok(ShardReply::Refused(refusal)) = other {
                    self.refused(&refusal)?;
                    self.follow(&refusal).await;
                }
                return Ok(None);
            }
        };
        if !self.is_current(&view)? {
            return Ok(None);
        }
        for (id, placement) in &view.placements {
            container.learn(*id, placement.clone());
        }
        let extents = known_extents(&view);
        if self.caches_map() {
            fill.end(extents.clone());
            self.save_looked_up(container, &range);
        }
        Ok(Some(extents))
    }

    /// Whether `view` may be used. One of a newer generation may show a revert that is half done.
    pub(crate) fn is_current(&self, view: &MapView) -> Result<bool, IoError> {
        let Some(newer) = view.generation.filter(|seen| *seen > self.generation()) else {
            return Ok(true);
        };
        self.overtaken(newer, "the container is fenced under a newer generation")?;
        Ok(false)
    }

    /// Only a clone looks through views: a disk's own snapshots cost its reads nothing.
    pub(crate) fn look_up_request(
        &self,
        container: &Container,
        range: &Range<u32>,
    ) -> ShardRequest {
        let (container, chain) = (container.id, self.chain());
        let (first_block, blocks) = (range.start, range.end - range.start);
        if chain.len() == 1 {
            return ShardRequest::Lookup {
                container,
                layers: self.record.layers.clone(),
                first_block,
                blocks,
            };
        }
        ShardRequest::History(HistoryQuery::Lookup {
            container,
            chain,
            first_block,
            blocks,
        })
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
        let nearest = self.nearest();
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
        let Some(running) = self.state.try_start(Job::RecheckCopies) else {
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

    /// Orders members by the present view of the cluster.
    pub(crate) fn nearest(&self) -> Nearest<impl Fn(NodeId) -> u32> {
        self.fetcher.nearest()
    }
}

/// A fill that travels; dropped unended (a reader that went away too), it fills nothing.
struct Fill<'a> {
    container: &'a Container,
    token: Option<FillToken>,
}

impl<'a> Fill<'a> {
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

impl Drop for Fill<'_> {
    fn drop(&mut self) {
        if let Some(token) = self.token.take() {
            self.container.with(|state| state.cache.drop_fill(token));
        }
    }
}
