//! [`Fetcher`]: reads the units that map extents name, and checks their digests.
//!
//! Invariants: *missing* or damaged at one member sends the reader to another; a slow member is not
//! waited for alone. Does not: look anything up, or know whether the extents are still current.

mod assemble;
mod by_unit;
mod cached;
mod coded;
pub(crate) mod salvage;
mod together;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::pin::{Pin, pin};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, FutureExt, join_all, poll_immediate, try_join, try_join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use hedgerow_env::metrics::Counter;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, Env, Instant, Phase, StoreId, event};
use hedgerow_net::{CallOptions, GroupClient, Message, Peer, Rpc, ServiceId};
use hedgerow_protocol::{
    Digest, GrainMask, HBlockRefusal, HBlockReply, HBlockRequest, IoStage, MapTarget,
    PlacementMember, SERVICE_HBLOCK, UNIT_BYTES_MAX, UnitEncoding, UnitRecord, decode, encode,
};

use self::assemble::{Plain, Reply, assemble};
use super::hedge::HedgeDelay;
use super::hedge::{EarlyHedges, SizeClass};
use super::suspects::{Lacking, suspects};
use crate::cache::DiskCache;
use crate::cipher::Keys;
use crate::container::{Container, KnownExtent};
use crate::metrics::{Trace, corruption_stage};
use crate::timeouts::REFRESH_TIMEOUT;
use crate::transport::by_distance;
use crate::unit::{UnitError, check, is_stored_plain};

/// One member is given this long to answer a read.
const MEMBER_TIMEOUT: Duration = Duration::from_millis(800);
/// Members asked for one blob at once: hedging at most doubles the load.
const MEMBERS_AT_ONCE: usize = 2;
/// A read of up to half a unit asks only for its grains.
const EXCERPT_BLOCKS_MAX: u32 = UNIT_BYTES_MAX / 1024;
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

/// The plain bytes of units, by (blob, unit). Grains that no extent named may be zeros.
pub(crate) type Units = BTreeMap<(BlobName, u16), Bytes>;

/// Since when each blob that one read's fresh look-ups name has had no intact copy.
#[derive(Default)]
pub(crate) struct DamageWatch(BTreeMap<BlobName, Instant>);

impl DamageWatch {
    /// Notes that `blob` has no intact copy; true once that has lasted for [`DAMAGE_TIMEOUT`].
    pub(crate) fn is_lasting(&mut self, blob: BlobName, now: Instant) -> bool {
        now.since(*self.0.entry(blob).or_insert(now)) >= DAMAGE_TIMEOUT
    }

    pub(crate) fn is_watching(&self) -> bool {
        !self.0.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

/// Fetches the blobs of one disk or snapshot.
pub(crate) struct Fetcher {
    env: Env,
    rpc: Rpc,
    groups: GroupClient,
    keys: Arc<Keys>,
    hedging: Mutex<Hedging>,
    hedged_reads: OnceLock<Counter>,
    /// Set for a client's attachment at a node that has a client cache.
    cache: Option<Arc<DiskCache>>,
}

#[derive(Default)]
struct Hedging {
    late: HedgeDelay,
    early: EarlyHedges,
}

impl Fetcher {
    pub(crate) fn new(
        env: Env,
        rpc: Rpc,
        groups: GroupClient,
        keys: Arc<Keys>,
        cache: Option<Arc<DiskCache>>,
    ) -> Self {
        Self {
            env,
            rpc,
            groups,
            keys,
            hedging: Mutex::default(),
            hedged_reads: OnceLock::new(),
            cache,
        }
    }

    /// Fetches what the extents name and puts it together.
    pub(crate) async fn fetch(
        &self,
        container: &Container,
        range: &Range<u32>,
        extents: &[KnownExtent],
        lacking: &Mutex<Vec<Lacking>>,
        trace: &Trace,
    ) -> Result<Bytes, FetchError> {
        let _phase = self.env.phase(Phase::Read);
        if let Some(cache) = self.cache.as_deref().filter(|cache| cache.is_on()) {
            // Boxed, so that the future of other disks' reads stays small.
            let replies = Box::pin(self.fetch_cached(cache, container, extents, lacking, trace));
            return Ok(assemble(range, extents, &replies.await?));
        }
        let mut wanted = wanted(extents, self.env.tuning().hedge_by_member);
        wanted.iter_mut().for_each(|want| want.takes_grains = true);
        let replies = self.fetch_blobs(container, &wanted, lacking, trace).await?;
        Ok(assemble(range, extents, &replies))
    }

    /// Fetches every unit that the extents name, checked against their digests, for background work.
    pub(crate) async fn fetch_units(
        &self,
        container: &Container,
        extents: &[KnownExtent],
        lacking: &Mutex<Vec<Lacking>>,
        trace: &Trace,
    ) -> Result<Units, FetchError> {
        let (wanted, mut units) = (wanted(extents, false), Units::new());
        for reply in self.fetch_blobs(container, &wanted, lacking, trace).await? {
            for (number, unit) in &reply.units {
                let (buffer, within) = reply.locate(unit);
                units.insert((reply.blob, *number), buffer.slice(within));
            }
        }
        Ok(units)
    }

    async fn fetch_blobs(
        &self,
        container: &Container,
        wanted: &[Wanted],
        lacking: &Mutex<Vec<Lacking>>,
        trace: &Trace,
    ) -> Result<Vec<Reply>, FetchError> {
        let fetch = |want| async move {
            match self.fetch_blob(container, want, lacking, trace).await {
                Err(_) if active(Mutant::MissingUnitReadsAsZeros) => Ok(None),
                fetched => fetched.map(Some),
            }
        };
        if let [want] = wanted {
            return Ok(Vec::from_iter(fetch(want).await?));
        }
        // Boxed, so that the future of a read from one blob stays small.
        Box::pin(async {
            let (batches, alone) = self.batches(container, wanted);
            let batches = batches.iter().map(|it| self.fetch_batch(it, trace, fetch));
            let batches = join_all(Vec::from_iter(batches)).map(Ok);
            let alone = try_join_all(Vec::from_iter(alone.into_iter().map(fetch)));
            let (batches, alone) = try_join(batches, alone).await?;
            let mut replies = Vec::with_capacity(wanted.len());
            replies.extend(alone.into_iter().flatten());
            for (together, others) in batches {
                replies.extend(together);
                for other in others {
                    replies.extend(other?);
                }
            }
            replies.sort_unstable_by_key(|reply| reply.blob);
            Ok(replies)
        })
        .await
    }

    /// Damaged copies may have all of `want` between them.
    async fn fetch_blob(
        &self,
        container: &Container,
        want: &Wanted,
        lacking: &Mutex<Vec<Lacking>>,
        trace: &Trace,
    ) -> Result<Reply, FetchError> {
        match self.fetch_at_once(container, want, lacking, trace).await {
            Err(_) if want.units.len() > 1 && want.met_damage.load(Relaxed) => {
                Box::pin(self.fetch_by_unit(container, want, lacking, trace)).await
            }
            fetched => fetched,
        }
    }

    /// Asks each member for all that `want` needs of it in one request.
    async fn fetch_at_once(
        &self,
        container: &Container,
        want: &Wanted,
        lacking: &Mutex<Vec<Lacking>>,
        trace: &Trace,
    ) -> Result<Reply, FetchError> {
        if let Some(scheme) = want.blob.container.scheme() {
            return Box::pin(self.fetch_coded(container, (want, scheme), lacking, trace)).await;
        }
        let (blob, readers) = (want.blob, self.readers(container, want));
        let readers = readers.ok_or(FetchError::Unreachable)?;
        let mut error = FetchError::NoIntactCopy(blob);
        let first = want.hedges_early.then(|| readers.first()).flatten();
        let first = pin!(first.map(|member| self.read_from(*member, want, trace)));
        let mut left = readers[usize::from(first.is_some())..].iter();
        // Nearly every read ends here, without the allocations and the extra wake-up of a set of futures.
        let mut slow = None;
        if let Some(mut first) = first.as_pin_mut() {
            match self.wait_alone(first.as_mut(), &readers, want.size()).await {
                Some((_, Fetched::Units(reply))) => return Ok(reply),
                Some(failed) => self.note_failure(failed, want, lacking, &mut error),
                None => slow = Some(Either::Left(first)),
            }
        }
        let mut asked = FuturesUnordered::from_iter(slow);
        loop {
            // Each turn follows a failed request, or one that has become slow.
            let next = left.next();
            asked.extend(next.map(|member| Either::Right(self.read_from(*member, want, trace))));
            let answer = if asked.len() < MEMBERS_AT_ONCE && left.len() > 0 {
                let delay = self.hedging().late.get();
                match self.env.timeout(delay, asked.next()).await {
                    Ok(answer) => answer,
                    Err(_) => {
                        self.count_hedge();
                        continue;
                    }
                }
            } else {
                asked.next().await
            };
            match answer.ok_or(error)? {
                (_, Fetched::Units(reply)) => return Ok(reply),
                failed => self.note_failure(failed, want, lacking, &mut error),
            }
        }
    }

    /// The members to ask, in order; `None` if the placement is not known.
    fn readers(&self, container: &Container, want: &Wanted) -> Option<Vec<PlacementMember>> {
        let nearest = by_distance(&self.rpc, &self.groups);
        container.with(|state| {
            let placement = state.placements.get(&want.blob.container)?;
            let mut missing = want.missing.clone();
            if want.hedges_early {
                // A member that missed a write's quorum has it a moment later. Asking one on this
                // node costs no message.
                for own in placement
                    .members
                    .iter()
                    .filter(|one| one.node == nearest.own)
                {
                    missing.remove(&own.store);
                }
            }
            Some(nearest.readers(placement, &missing))
        })
    }

    /// Awaits `read`, which went to the first of `readers`. `None`: the second is to be asked as well.
    async fn wait_alone<F: Future>(
        &self,
        mut read: Pin<&mut F>,
        readers: &[PlacementMember],
        size: Option<SizeClass>,
    ) -> Option<F::Output> {
        let [first, second, ..] = readers else {
            return Some(read.await);
        };
        // A store on this node may answer from memory, and then no timer is needed.
        if let Some(answer) = poll_immediate(read.as_mut()).await {
            return Some(answer);
        }
        let began = self.env.now();
        let (early, late) = {
            let hedging = self.hedging();
            let early = size.and_then(|size| hedging.early.delay(first.store, size));
            (early, hedging.late.get())
        };
        let mut is_hedged = false;
        if let Some(early) = early.filter(|early| *early < late) {
            if let Ok(answer) = self.env.deadline(began + early, read.as_mut()).await {
                return Some(answer);
            }
            is_hedged = by_distance(&self.rpc, &self.groups).is_stand_in(first, second)
                && self.hedging().early.spend();
        }
        if !is_hedged && let Ok(answer) = self.env.deadline(began + late, read).await {
            return Some(answer);
        }
        self.count_hedge();
        None
    }

    fn count_hedge(&self) {
        let counter = self.hedged_reads.get_or_init(|| {
            let help = "Reads that went to a second member because the first was slow.";
            let metrics = self.env.metrics();
            metrics.counter("hedgerow_hedged_reads_total", help, &[])
        });
        counter.increment();
    }

    /// Takes in an answer without the units.
    fn note_failure(
        &self,
        (store, answer): (StoreId, Fetched),
        want: &Wanted,
        lacking: &Mutex<Vec<Lacking>>,
        error: &mut FetchError,
    ) {
        let name = want.blob;
        match answer {
            Fetched::Missing if !want.missing.contains(&store) => {
                let mut lacking = lacking.lock().expect("no panic under this lock");
                lacking.push(Lacking { store, name });
            }
            Fetched::Nothing => {
                *error = FetchError::Unreachable;
                event!(self.env, Debug, "proxy", "{name}: no answer from {store}");
            }
            Fetched::Damaged => want.met_damage.store(true, Relaxed),
            Fetched::Missing | Fetched::Trimmed | Fetched::Units(_) => {}
        }
    }

    async fn read_from(
        &self,
        PlacementMember { store, node, .. }: PlacementMember,
        want: &Wanted,
        trace: &Trace,
    ) -> (StoreId, Fetched) {
        let wait = trace.wait(IoStage::Read, || Some(node));
        let Some(address) = self.groups.directory().address_of(node) else {
            self.groups.refresh(self.env.now() + REFRESH_TIMEOUT).await;
            return (store, Fetched::Nothing);
        };
        let (peer, began) = (Peer::new(address, node), self.env.now());
        let fetched = self.read_units(&peer, store, want).await;
        if matches!(fetched, Fetched::Units(_)) {
            self.record_latency(store, want.size(), self.env.now().since(began));
        } else if matches!(fetched, Fetched::Damaged) {
            wait.restage(corruption_stage(&self.groups));
        }
        (store, fetched)
    }

    fn record_latency(&self, store: StoreId, size: Option<SizeClass>, latency: Duration) {
        let mut hedging = self.hedging();
        hedging.late.record(latency);
        if let Some(size) = size {
            hedging.early.record(store, size, latency);
        }
    }

    fn hedging(&self) -> MutexGuard<'_, Hedging> {
        self.hedging.lock().expect("no panic under this lock")
    }

    async fn read_units(&self, peer: &Peer, store: StoreId, want: &Wanted) -> Fetched {
        let (name, units) = (want.blob, want.rows());
        let request = HBlockRequest::Read { store, name, units };
        let message = Message::new(encode(&request), want.hint());
        let Some(reply) = self.ask_member(peer, message).await else {
            return Fetched::Nothing;
        };
        match decode::<HBlockReply>(&reply.head) {
            Ok(HBlockReply::Units(records)) => {
                self.open_units((peer, store), want, &records, reply.payload)
            }
            Ok(HBlockReply::Refused(HBlockRefusal::Missing)) => Fetched::Missing,
            Ok(HBlockReply::Refused(HBlockRefusal::Damaged)) => Fetched::Damaged,
            Ok(_) | Err(_) => Fetched::Nothing,
        }
    }

    /// Verifies what a member has sent for `want`.
    fn open_units(
        &self,
        (peer, store): (&Peer, StoreId),
        want: &Wanted,
        records: &[UnitRecord],
        payload: Bytes,
    ) -> Fetched {
        let (name, wanted) = (want.blob, &want.units);
        if records.len() != wanted.len() {
            return Fetched::Nothing;
        }
        let mut at = 0;
        let mut decoded = Vec::with_capacity(records.len());
        for (wanted @ (unit, _), record) in wanted.iter().zip(records) {
            let end = at + record.stored_bytes as usize;
            if end > payload.len() {
                return Fetched::Nothing;
            }
            match self.open(want, wanted, record, (&payload, at..end)) {
                Err(UnitError::Trimmed) => return Fetched::Trimmed,
                Ok(plain) => decoded.push((*unit, plain)),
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
            self.fill_cache(want, *unit, record, &payload[at..end]);
            at = end;
        }
        Fetched::Units(Reply {
            blob: name,
            payload,
            units: decoded,
        })
    }

    /// Verifies the unit that lies at `within` in a reply's `payload`. Plain bytes stay where they are.
    fn open(
        &self,
        want: &Wanted,
        &(unit, (digest, needed)): &(u16, (Digest, GrainMask)),
        record: &UnitRecord,
        (payload, within): (&Bytes, Range<usize>),
    ) -> Result<Plain, UnitError> {
        let is_sealed = self.keys.is_sealing();
        if let UnitEncoding::Grains { absent } = record.encoding
            && want.takes_grains
            && !is_sealed
            && record.grain_overhead() == Some(0)
        {
            check(record, &payload[within.clone()], digest, needed)?;
            return Ok(Plain::Grains { absent, within });
        }
        let stored = payload.slice(within.clone());
        let plain = (self.keys).open((want.blob, unit), record, stored, (digest, needed))?;
        Ok(match is_stored_plain(record) && !is_sealed {
            true => Plain::Stored(within),
            false => Plain::Decompressed(plain),
        })
    }

    async fn ask_member(&self, peer: &Peer, message: Message) -> Option<Message> {
        let options = CallOptions::within(MEMBER_TIMEOUT);
        self.rpc
            .call_with(peer, ServiceId(SERVICE_HBLOCK), message, options)
            .await
            .ok()
    }

    /// Tells those of `lacking` that should have their blob, going by the `fresh` look-up.
    pub(crate) fn report_lacking(
        &self,
        container: &Container,
        lacking: &[Lacking],
        fresh: &[KnownExtent],
    ) {
        let placements = container.with(|state| state.placements.clone());
        for Lacking { store, name } in suspects(lacking, fresh, &placements) {
            event!(
                self.env,
                Warn,
                "proxy",
                "{store} should have {name} and has not"
            );
            if let Some(peer) = self.groups.directory().peer_of_store(store) {
                self.report_suspect(peer, store, name);
            }
        }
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

/// What a member answered to a read of units.
enum Fetched {
    /// Them, with the digests that the map has.
    Units(Reply),
    /// It does not have the blob.
    Missing,
    /// It has dropped a grain as dead: the extents are out of date.
    Trimmed,
    /// Its copy is damaged.
    Damaged,
    /// No answer, or none that says anything about its copy.
    Nothing,
}

/// What is wanted of one blob.
struct Wanted {
    blob: BlobName,
    /// Ascending, each with its digest and the grains that are needed.
    units: Vec<(u16, (Digest, GrainMask))>,
    blocks: u32,
    missing: BTreeSet<StoreId>,
    hedges_early: bool,
    fills_cache: bool,
    /// Its reader needs only the named grains, and not their units' other bytes in their places.
    takes_grains: bool,
    /// Some member's copy of it is damaged.
    met_damage: AtomicBool,
}

impl Wanted {
    /// `None` unless it is hedged early.
    fn size(&self) -> Option<SizeClass> {
        self.hedges_early.then(|| SizeClass::of(self.blocks))
    }

    /// The numbers of its units at a member. In a fragment, a unit has the number of its row.
    fn rows(&self) -> Vec<u16> {
        let row_units = u16::from(self.blob.container.read_quorum());
        (self.units.iter().map(|(unit, _)| unit / row_units)).collect()
    }

    /// Its grains, if it is a small part of one unit.
    fn excerpt(&self) -> Option<GrainMask> {
        match self.units[..] {
            [(_, (_, grains))] if self.takes_grains && self.blocks <= EXCERPT_BLOCKS_MAX => {
                Some(grains)
            }
            _ => None,
        }
    }

    /// The payload of its request.
    fn hint(&self) -> Bytes {
        let encode = |grains: GrainMask| Bytes::copy_from_slice(&grains.0.to_le_bytes());
        self.excerpt().map(encode).unwrap_or_default()
    }
}

/// What `extents` need of each blob, ascending by name.
fn wanted(extents: &[KnownExtent], hedges_early: bool) -> Vec<Wanted> {
    let mut wanted: Vec<Wanted> = Vec::with_capacity(1);
    for extent in extents {
        let MapTarget::Data {
            blob,
            unit,
            unit_offset_blocks,
            digest,
        } = extent.target
        else {
            continue;
        };
        let found = wanted.binary_search_by_key(&blob, |want| want.blob);
        let at = found.unwrap_or_else(|at| {
            let want = Wanted {
                blob,
                units: Vec::new(),
                blocks: 0,
                missing: BTreeSet::new(),
                hedges_early,
                fills_cache: false,
                takes_grains: false,
                met_damage: AtomicBool::new(false),
            };
            wanted.insert(at, want);
            at
        });
        let want = &mut wanted[at];
        let grains = GrainMask::of_blocks(unit_offset_blocks.into(), extent.blocks);
        match want.units.binary_search_by_key(&unit, |(unit, _)| *unit) {
            Ok(at) => {
                let (_, (_, needed)) = &mut want.units[at];
                *needed = needed.with(grains);
            }
            Err(at) => want.units.insert(at, (unit, (digest, grains))),
        }
        want.blocks += extent.blocks;
        want.missing
            .extend(extent.missing.iter().flat_map(|missing| missing.iter()));
    }
    wanted
}

/// `unit`; with `mutant`, the first unit of `blob` that was fetched.
pub(crate) fn unit_to_copy(units: &Units, blob: BlobName, unit: u16, mutant: Mutant) -> u16 {
    if unit == 0 || !active(mutant) {
        return unit;
    }
    let first = units.range((blob, 0)..(blob, unit)).next();
    first.map_or(unit, |((_, first), _)| *first)
}
