//! The read path of one piece: look it up (cache or shard), fetch its units, check their digests.
//!
//! Invariants: a cached look-up is used only if the lease still holds after it was made and before
//! the answer is given; *missing* or damaged at one member sends the reader to another, and to a
//! fresh look-up before anything is called lost; a slow member is not waited for alone.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::try_join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, NodeId, Phase, StoreId, event};
use hedgerow_net::{CallOptions, Message, Peer, ServiceId};
use hedgerow_protocol::{
    Digest, HBlockRefusal, HBlockReply, HBlockRequest, IoStage, MapTarget, PlacementMember,
    SERVICE_HBLOCK, ShardReply, ShardRequest, decode, encode,
};

use crate::container::{Container, known_extents};
use crate::disk::{Attachment, BACKOFF_FIRST, IoError, READ_TIMEOUT};
use crate::hedge::HedgeDelay;
use crate::metacache::{FillToken, KnownExtent};
use crate::metrics::Trace;
use crate::nearest::Nearest;
use crate::pieces::Piece;
use crate::suspects::{Lacking, suspects};
use crate::unit::decode_unit;

/// One look-up at the shard.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// One member is given this long to answer a read.
const MEMBER_TIMEOUT: Duration = Duration::from_millis(800);
/// Members asked for one blob at once: hedging at most doubles the load.
const MEMBERS_AT_ONCE: usize = 2;
/// A proxy that only reads from its cache hears of no new member. While a container has none in the
/// proxy's site, its placement is looked up this often.
const PLACEMENT_CHECK_PERIOD: Duration = Duration::from_secs(10);

/// A blob is reported as damaged when every member has denied having an intact copy for this long.
/// A fault on the way, or a copy that is being moved, passes within it.
const DAMAGE_TIMEOUT: Duration = Duration::from_secs(3);

/// Why units were not fetched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FetchError {
    /// A member that may have a copy did not answer.
    Unreachable,
    /// Every member answered, and none has an intact copy of this blob.
    NoIntactCopy(BlobName),
}

/// The plain bytes of units, by (blob, unit).
pub(crate) type Units = BTreeMap<(BlobName, u16), Bytes>;

impl Attachment {
    /// Reads one piece.
    pub(crate) async fn read_piece(
        self: &Arc<Self>,
        piece: &Piece,
        trace: &Trace,
    ) -> Result<Bytes, IoError> {
        let container = self.container(piece.index);
        let range = piece.first_block..piece.first_block + piece.blocks;
        let give_up = self.env.now() + READ_TIMEOUT;
        let mut pause = BACKOFF_FIRST;
        let mut distrust_cache = false;
        // Since when each blob that fresh look-ups name has had no intact copy.
        let mut damaged = BTreeMap::new();
        loop {
            if self.is_lost() && !active(Mutant::LostAttachmentReads) {
                return Err(IoError::Fenced);
            }
            if !active(Mutant::FenceSkippedOnRead) {
                let fence = pin!(self.ensure_fenced(&container));
                self.at_shard(trace, IoStage::Placement, &container, fence)
                    .await?;
            }
            let use_cache = !distrust_cache && self.lease_holds();
            let cached = if use_cache {
                container.with(|state| state.cache.look_up(&range))
            } else {
                None
            };
            let from_cache = cached.is_some();
            let extents = match cached {
                Some(extents) => Some(extents),
                None => {
                    let look_up = pin!(self.look_up(&container, range.clone()));
                    self.at_shard(trace, IoStage::Lookup, &container, look_up)
                        .await?
                }
            };
            if let Some(extents) = extents {
                let lacking = Mutex::default();
                let fetched = self
                    .fetch(&container, &range, &extents, &lacking, trace)
                    .await;
                let lacking: Vec<Lacking> = lacking.into_inner().expect("no panic");
                if !lacking.is_empty() || self.may_have_nearer_member(&container) {
                    self.look_again(&container, &range, lacking);
                }
                match fetched {
                    Ok(bytes) => {
                        let kept = active(Mutant::LeaseUncheckedAfterRead);
                        if !from_cache || kept || self.lease_holds() {
                            return Ok(bytes);
                        }
                        continue;
                    }
                    Err(FetchError::NoIntactCopy(blob)) if !from_cache => {
                        let now = self.env.now();
                        if now.since(*damaged.entry(blob).or_insert(now)) >= DAMAGE_TIMEOUT {
                            return Err(IoError::Damaged(blob.to_string()));
                        }
                    }
                    Err(_) => damaged.clear(),
                }
            }
            distrust_cache = true;
            if self.env.now() >= give_up {
                return Err(IoError::Unavailable(format!(
                    "{}: no usable copy",
                    container.id
                )));
            }
            let _wait = trace.backoff();
            self.pause(&mut pause, None).await;
        }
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
        let request = ShardRequest::Lookup {
            container: container.id,
            layers: self.record.layers.clone(),
            first_block: range.start,
            blocks: range.end - range.start,
        };
        let reply = self.groups.shard(group, request, LOOK_UP_TIMEOUT).await;
        let view = match reply {
            Ok(ShardReply::View(view)) => view,
            other => {
                if let Ok(ShardReply::Refused(refusal)) = other {
                    self.refused(&refusal)?;
                    self.follow(&refusal).await;
                }
                return Ok(None);
            }
        };
        if view
            .generation
            .is_some_and(|generation| generation > self.generation)
        {
            self.lose_fenced("the container is fenced under a newer generation");
            return Err(IoError::Fenced);
        }
        for (id, placement) in &view.placements {
            container.learn(*id, placement.clone());
        }
        let extents = known_extents(&view);
        fill.end(extents.clone());
        Ok(Some(extents))
    }

    /// True once a period while the known placement has no healthy member in this site.
    fn may_have_nearer_member(&self, container: &Container) -> bool {
        let now = self.env.now();
        let is_due = container.with(|state| {
            let checked = state.placement_checked.get_or_insert(now);
            let is_due = now.since(*checked) >= PLACEMENT_CHECK_PERIOD;
            if is_due {
                *checked = now;
            }
            is_due
        });
        let placement = is_due.then(|| container.placement()).flatten();
        placement.is_some_and(|placement| !self.nearest().has_local_member(&placement))
    }

    /// Looks the range and its placement up again in the background, and tells those of `lacking`
    /// that should have their blob. One range at a time; a later read finds the others.
    fn look_again(
        self: &Arc<Self>,
        container: &Arc<Container>,
        range: &Range<u32>,
        lacking: Vec<Lacking>,
    ) {
        if self.looking_again.swap(true, Ordering::SeqCst) {
            return;
        }
        let (shared, container) = (Arc::clone(self), Arc::clone(container));
        let range = range.clone();
        self.env.spawn("proxy-look-again", async move {
            if let Ok(Some(fresh)) = shared.look_up(&container, range).await {
                let placements = container.with(|state| state.placements.clone());
                for suspect in suspects(&lacking, &fresh, &placements) {
                    let Lacking { store, name } = suspect;
                    event!(
                        shared.env,
                        Warn,
                        "proxy",
                        "{store} should have {name} and has not"
                    );
                    if let Some(peer) = shared.groups.directory().peer_of_store(store) {
                        shared.report_suspect(peer, store, name);
                    }
                }
            }
            shared.looking_again.store(false, Ordering::SeqCst);
        });
    }

    /// Fetches what the extents name and puts it together.
    async fn fetch(
        &self,
        container: &Container,
        range: &Range<u32>,
        extents: &[KnownExtent],
        lacking: &Mutex<Vec<Lacking>>,
        trace: &Trace,
    ) -> Result<Bytes, FetchError> {
        let _phase = self.env.phase(Phase::Read);
        let units = self.fetch_units(container, extents, lacking, trace).await?;
        Ok(assemble(range, extents, &units))
    }

    /// Fetches every unit that the extents name, checked against their digests.
    pub(crate) async fn fetch_units(
        &self,
        container: &Container,
        extents: &[KnownExtent],
        lacking: &Mutex<Vec<Lacking>>,
        trace: &Trace,
    ) -> Result<Units, FetchError> {
        let mut wanted: BTreeMap<BlobName, Wanted> = BTreeMap::new();
        for extent in extents {
            if let MapTarget::Data {
                blob, unit, digest, ..
            } = extent.target
            {
                let want = wanted.entry(blob).or_default();
                want.units.insert(unit, digest);
                want.missing
                    .extend(extent.missing.iter().flat_map(|missing| missing.iter()));
            }
        }
        let fetches = wanted.iter().map(|(blob, want)| async move {
            match self
                .fetch_blob(container, *blob, want, lacking, trace)
                .await
            {
                Err(_) if active(Mutant::MissingUnitReadsAsZeros) => Ok(Vec::new()),
                fetched => fetched,
            }
        });
        let fetched = try_join_all(fetches).await?;
        Ok(fetched.into_iter().flatten().collect())
    }

    async fn fetch_blob(
        &self,
        container: &Container,
        blob: BlobName,
        want: &Wanted,
        lacking: &Mutex<Vec<Lacking>>,
        trace: &Trace,
    ) -> Result<Vec<((BlobName, u16), Bytes)>, FetchError> {
        let placement = container.with(|state| state.placements.get(&blob.container).cloned());
        let placement = placement.ok_or(FetchError::Unreachable)?;
        let readers = self.nearest().readers(&placement, &want.missing);
        let mut readers = readers.into_iter();
        let mut asked = FuturesUnordered::new();
        let mut error = FetchError::NoIntactCopy(blob);
        loop {
            // Each turn follows a failed request, or one that has become slow.
            let next = readers.next();
            asked.extend(next.map(|member| self.read_from(member, blob, want, trace)));
            let answer = if asked.len() < MEMBERS_AT_ONCE && readers.len() > 0 {
                let delay = self.hedge_delay().get();
                match self.env.timeout(delay, asked.next()).await {
                    Ok(answer) => answer,
                    Err(_) => continue,
                }
            } else {
                asked.next().await
            };
            match answer.ok_or(error)? {
                (_, Fetched::Units(units)) => return Ok(units),
                (store, Fetched::Missing) if !want.missing.contains(&store) => {
                    let mut lacking = lacking.lock().expect("no panic under this lock");
                    lacking.push(Lacking { store, name: blob });
                }
                (_, Fetched::Missing | Fetched::Damaged) => {}
                (store, Fetched::Nothing) => {
                    error = FetchError::Unreachable;
                    event!(self.env, Debug, "proxy", "{blob}: no answer from {store}");
                }
            }
        }
    }

    async fn read_from(
        &self,
        PlacementMember { store, node, .. }: PlacementMember,
        blob: BlobName,
        want: &Wanted,
        trace: &Trace,
    ) -> (StoreId, Fetched) {
        let _wait = trace.wait(IoStage::Read, || Some(node));
        let Some(address) = self.groups.directory().address_of(node) else {
            self.refresh_directory().await;
            return (store, Fetched::Nothing);
        };
        let (peer, began) = (Peer::new(address, node), self.env.now());
        let fetched = self.read_units(&peer, store, blob, &want.units).await;
        if matches!(fetched, Fetched::Units(_)) {
            self.hedge_delay().record(self.env.now().since(began));
        }
        (store, fetched)
    }

    fn hedge_delay(&self) -> MutexGuard<'_, HedgeDelay> {
        self.hedge_delay.lock().expect("no panic under this lock")
    }

    /// Orders members by the present view of the cluster.
    pub(crate) fn nearest(&self) -> Nearest<impl Fn(NodeId) -> u32> {
        Nearest {
            view: self.groups.directory().view(),
            own: self.rpc.identity().node,
            // Powers of two of 128 microseconds.
            latency_class: |node| {
                let micros = self.rpc.latency(&node).map_or(0, |rtt| rtt.as_micros());
                u128::BITS - (micros / 128).leading_zeros()
            },
        }
    }

    async fn read_units(
        &self,
        peer: &Peer,
        store: StoreId,
        name: BlobName,
        wanted: &BTreeMap<u16, Digest>,
    ) -> Fetched {
        let units: Vec<u16> = wanted.keys().copied().collect();
        let request = HBlockRequest::Read { store, name, units };
        let Some(reply) = self.ask_member(peer, &request).await else {
            return Fetched::Nothing;
        };
        let records = match decode::<HBlockReply>(&reply.head) {
            Ok(HBlockReply::Units(records)) if records.len() == wanted.len() => records,
            Ok(HBlockReply::Refused(HBlockRefusal::Missing)) => return Fetched::Missing,
            Ok(HBlockReply::Refused(HBlockRefusal::Damaged)) => return Fetched::Damaged,
            Ok(_) | Err(_) => return Fetched::Nothing,
        };
        let mut at = 0;
        let mut decoded = Vec::with_capacity(records.len());
        for ((unit, digest), record) in wanted.iter().zip(&records) {
            let end = at + record.stored_bytes as usize;
            if end > reply.payload.len() {
                return Fetched::Nothing;
            }
            match decode_unit(record, reply.payload.slice(at..end), *digest) {
                Ok(plain) => decoded.push(((name, *unit), plain)),
                Err(error) => {
                    event!(
                        self.env,
                        Warn,
                        "proxy",
                        "{name} unit {unit} at {store}: {error}"
                    );
                    self.report_suspect(peer.clone(), store, name);
                    return Fetched::Damaged;
                }
            }
            at = end;
        }
        Fetched::Units(decoded)
    }

    async fn ask_member(&self, peer: &Peer, request: &HBlockRequest) -> Option<Message> {
        let message = Message::new(encode(request), Bytes::new());
        let options = CallOptions::within(MEMBER_TIMEOUT);
        self.rpc
            .call_with(peer, ServiceId(SERVICE_HBLOCK), message, options)
            .await
            .ok()
    }

    /// Tells a member that a copy of it looks damaged; it checks for itself.
    fn report_suspect(&self, peer: Peer, store: StoreId, name: BlobName) {
        let message = Message::new(
            encode(&HBlockRequest::Suspect { store, name }),
            Bytes::new(),
        );
        let options = CallOptions::within(MEMBER_TIMEOUT);
        let call = self
            .rpc
            .call_with(&peer, ServiceId(SERVICE_HBLOCK), message, options);
        self.env.spawn("proxy-suspect", async move {
            // Advice only: the member scrubs by itself when this is lost.
            drop(call.await);
        });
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

/// What a member answered to a read of units.
enum Fetched {
    /// Them, with the digests that the map has.
    Units(Vec<((BlobName, u16), Bytes)>),
    /// It does not have the blob.
    Missing,
    /// Its copy is damaged.
    Damaged,
    /// No answer, or none that says anything about its copy.
    Nothing,
}

/// What is wanted of one blob.
#[derive(Default)]
struct Wanted {
    units: BTreeMap<u16, Digest>,
    missing: BTreeSet<StoreId>,
}

/// Puts the range together; blocks that nothing refers to are zeros.
fn assemble(range: &Range<u32>, extents: &[KnownExtent], units: &Units) -> Bytes {
    let bytes = |blocks: u32| {
        usize::try_from(u64::from(blocks) * BLOCK_UNIT_BYTES).expect("a read fits memory")
    };
    let from = |offset: u16| bytes(u32::from(offset));
    if let [extent] = extents
        && let MapTarget::Data {
            blob,
            unit,
            unit_offset_blocks,
            ..
        } = extent.target
        && extent.first_block == range.start
        && extent.blocks == range.end - range.start
        && let Some(plain) = units.get(&(blob, unit))
    {
        let start = from(unit_offset_blocks);
        return plain.slice(start..start + bytes(extent.blocks));
    }
    let mut joined = BytesMut::zeroed(bytes(range.end - range.start));
    for extent in extents {
        let MapTarget::Data {
            blob,
            unit,
            unit_offset_blocks,
            ..
        } = extent.target
        else {
            continue;
        };
        let unit = unit_to_copy(units, blob, unit, Mutant::ReadCopiesFirstUnit);
        let plain = match units.get(&(blob, unit)) {
            None if active(Mutant::MissingUnitReadsAsZeros) => continue,
            plain => plain.expect("every unit was fetched"),
        };
        let at = bytes(extent.first_block - range.start);
        let start = from(unit_offset_blocks);
        let length = bytes(extent.blocks);
        joined[at..at + length].copy_from_slice(&plain[start..start + length]);
    }
    joined.freeze()
}

/// `unit`; with `mutant`, the first unit of `blob` that was fetched.
pub(crate) fn unit_to_copy(units: &Units, blob: BlobName, unit: u16, mutant: Mutant) -> u16 {
    if unit == 0 || !active(mutant) {
        return unit;
    }
    let first = units.range((blob, 0)..(blob, unit)).next();
    first.map_or(unit, |((_, first), _)| *first)
}
