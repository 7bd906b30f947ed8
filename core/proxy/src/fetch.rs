//! [`Fetcher`]: reads the units that map extents name, and checks their digests.
//!
//! Invariants: *missing* or damaged at one member sends the reader to another; a slow member is not
//! waited for alone. Does not: look anything up, or know whether the extents are still current.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::try_join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, Env, Instant, NodeId, Phase, StoreId, event};
use hedgerow_net::{CallOptions, GroupClient, Message, Peer, Rpc, ServiceId};
use hedgerow_protocol::{
    Digest, HBlockRefusal, HBlockReply, HBlockRequest, IoStage, MapTarget, PlacementMember,
    SERVICE_HBLOCK, decode, encode,
};

use crate::container::Container;
use crate::hedge::HedgeDelay;
use crate::metacache::KnownExtent;
use crate::metrics::Trace;
use crate::nearest::Nearest;
use crate::suspects::{Lacking, suspects};
use crate::unit::decode_unit;

/// How long peers are asked for a newer shard table and topology.
pub(crate) const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// One member is given this long to answer a read.
const MEMBER_TIMEOUT: Duration = Duration::from_millis(800);
/// Members asked for one blob at once: hedging at most doubles the load.
const MEMBERS_AT_ONCE: usize = 2;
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

/// Since when each blob that one read's fresh look-ups name has had no intact copy.
#[derive(Default)]
pub(crate) struct DamageWatch(BTreeMap<BlobName, Instant>);

impl DamageWatch {
    /// Notes that `blob` has no intact copy; true once that has lasted for [`DAMAGE_TIMEOUT`].
    pub(crate) fn is_lasting(&mut self, blob: BlobName, now: Instant) -> bool {
        now.since(*self.0.entry(blob).or_insert(now)) >= DAMAGE_TIMEOUT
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
    hedge_delay: Mutex<HedgeDelay>,
}

impl Fetcher {
    pub(crate) fn new(env: Env, rpc: Rpc, groups: GroupClient) -> Self {
        Self {
            env,
            rpc,
            groups,
            hedge_delay: Mutex::default(),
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
            self.groups.refresh(self.env.now() + REFRESH_TIMEOUT).await;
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
