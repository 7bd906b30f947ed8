//! Reads units of an erasure-coded blob: sends the requests that a [`StripeRead`] asks for.

use std::sync::Mutex;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hedgerow_env::{BlobName, Scheme, StoreId, event};
use hedgerow_erasure::{Source, StripeRead, locate};
use hedgerow_net::{Message, Peer};
use hedgerow_protocol::{
    HBlockRefusal, HBlockReply, HBlockRequest, IoStage, PlacementMember, UnitRecord, decode, encode,
};

use super::assemble::{Plain, Reply};
use super::{FetchError, Fetched, Fetcher, Wanted};
use crate::container::Container;
use crate::metrics::{Trace, corruption_stage};
use crate::read::suspects::Lacking;
use crate::timeouts::REFRESH_TIMEOUT;
use crate::transport::by_distance;

/// A member of the companion.
#[derive(Clone, Copy)]
struct Reader {
    member: PlacementMember,
    position: u8,
    is_doubtful: bool,
}

impl Fetcher {
    pub(super) async fn fetch_coded(
        &self,
        container: &Container,
        (want, scheme): (&Wanted, Scheme),
        lacking: &Mutex<Vec<Lacking>>,
        trace: &Trace,
    ) -> Result<Reply, FetchError> {
        let mut readers = self
            .coded_readers(container, want)
            .ok_or(FetchError::Unreachable)?;
        if let Some(reply) = self.read_excerpt((want, scheme), &mut readers, trace).await {
            return Ok(reply);
        }
        let wanted = Vec::from_iter(
            want.units
                .iter()
                .map(|(unit, (digest, _))| (*unit, *digest)),
        );
        let sources = readers
            .iter()
            .map(|it| Source::new(it.position, it.is_doubtful));
        let mut read = StripeRead::new(scheme, &wanted, sources.collect());
        let (mut asked, mut error) = (FuturesUnordered::new(), FetchError::NoIntactCopy(want.blob));
        while read.units().is_none() {
            for (source, rows) in read.requests() {
                let answer = self.read_rows(readers[source].member, want.blob, rows.clone(), trace);
                asked.push(async move { (source, rows, answer.await) });
            }
            let delay = self.hedging().late.get();
            let Ok(next) = self.env.timeout(delay, asked.next()).await else {
                read.hedge();
                continue;
            };
            let (source, rows, answer) = next.ok_or(error)?;
            let store = readers[source].member.store;
            match answer {
                Ok((records, payload)) => {
                    if !read.answered(source, &rows, &records, payload) {
                        self.report_damaged(store, want.blob);
                    }
                }
                Err(failure) => {
                    read.failed(source, &rows);
                    self.note_failure((store, failure), want, lacking, &mut error);
                }
            }
        }
        if read.has_decoded() {
            container.with(|state| state.decodes.note());
            let help = "Reads of erasure-coded blobs that were decoded from parity.";
            self.env
                .metrics()
                .counter("hedgerow_decoded_reads_total", help, &[])
                .increment();
        }
        self.open_all(want, &read)
            .ok_or(FetchError::NoIntactCopy(want.blob))
    }

    /// The best first; `None` if the placement is not known.
    fn coded_readers(&self, container: &Container, want: &Wanted) -> Option<Vec<Reader>> {
        let (placement, nearest) = (
            container.placement_of(want.blob.container)?,
            by_distance(&self.rpc, &self.groups),
        );
        let reader = |member: PlacementMember| {
            let (position, is_doubtful) = (
                placement.position_of(member.store)?,
                !nearest.is_healthy(&member),
            );
            Some(Reader {
                member,
                position,
                is_doubtful,
            })
        };
        nearest
            .readers(&placement, &want.missing)
            .into_iter()
            .map(reader)
            .collect()
    }

    /// A small read asks the member with its unit for just the grains, as it would ask a copy.
    async fn read_excerpt(
        &self,
        (want, scheme): (&Wanted, Scheme),
        readers: &mut [Reader],
        trace: &Trace,
    ) -> Option<Reply> {
        let (position, _) = locate(scheme, want.excerpt().and(want.units.first())?.0);
        let reader = readers
            .iter_mut()
            .find(|it| it.position == position && !it.is_doubtful)?;
        let delay = self.hedging().late.get();
        match self
            .env
            .timeout(delay, self.read_from(reader.member, want, trace))
            .await
        {
            Ok((_, Fetched::Units(reply))) => return Some(reply),
            // It is asked once more, and its answer is then followed up.
            Ok((_, Fetched::Missing)) => {}
            Ok(_) | Err(_) => reader.is_doubtful = true,
        }
        None
    }

    /// The unverified units of `member`'s fragment in these rows.
    async fn read_rows(
        &self,
        PlacementMember { store, node, .. }: PlacementMember,
        name: BlobName,
        units: Vec<u16>,
        trace: &Trace,
    ) -> Result<(Vec<UnitRecord>, Bytes), Fetched> {
        let wait = trace.wait(IoStage::Read, || Some(node));
        let Some(address) = self.groups.directory().address_of(node) else {
            self.groups.refresh(self.env.now() + REFRESH_TIMEOUT).await;
            return Err(Fetched::Nothing);
        };
        let (peer, began) = (Peer::new(address, node), self.env.now());
        let message = Message::new(
            encode(&HBlockRequest::Read { store, name, units }),
            Bytes::new(),
        );
        let reply = self
            .ask_member(&peer, message)
            .await
            .ok_or(Fetched::Nothing)?;
        match decode::<HBlockReply>(&reply.head) {
            Ok(HBlockReply::Units(records)) => {
                self.hedging().late.record(self.env.now().since(began));
                Ok((records, reply.payload))
            }
            Ok(HBlockReply::Refused(HBlockRefusal::Missing)) => Err(Fetched::Missing),
            Ok(HBlockReply::Refused(HBlockRefusal::Damaged)) => {
                wait.restage(corruption_stage(&self.groups));
                Err(Fetched::Damaged)
            }
            Ok(_) | Err(_) => Err(Fetched::Nothing),
        }
    }

    fn report_damaged(&self, store: StoreId, name: BlobName) {
        event!(
            self.env,
            Warn,
            "proxy",
            "the fragment of {name} at {store} is damaged"
        );
        if let Some(peer) = self.groups.directory().peer_of_store(store) {
            self.report_suspect(peer, store, name);
        }
    }

    /// Decrypts and decompresses the units of a finished read.
    fn open_all(&self, want: &Wanted, read: &StripeRead) -> Option<Reply> {
        let (blob, mut units) = (want.blob, Vec::with_capacity(want.units.len()));
        for (unit, (_, needed)) in &want.units {
            let (record, stored) = read.units()?.get(unit)?;
            let plain = self
                .keys
                .open_verified((blob, *unit), record, stored.clone(), *needed);
            let plain = plain
                .map_err(|error| event!(self.env, Warn, "proxy", "{blob} unit {unit}: {error}"));
            units.push((*unit, Plain::Decompressed(plain.ok()?)));
            self.fill_cache(want, *unit, record, stored);
        }
        Some(Reply {
            blob,
            payload: Bytes::new(),
            units,
        })
    }
}
