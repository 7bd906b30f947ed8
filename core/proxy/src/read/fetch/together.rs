//! Fetches the small pieces of a range with one request to each store, however many blobs hold them.
//!
//! Invariant: it is only a first try. What it does not bring is fetched blob by blob, which finds out why.

use std::collections::BTreeMap;
use std::pin::pin;

use bytes::Bytes;
use futures_util::future::{Either, join_all, select};
use hedgerow_net::{Message, Peer};
use hedgerow_protocol::{
    BLOB_BYTES_MAX, BlobToRead, HBlockReply, HBlockRequest, IoStage, PlacementMember,
    READ_BLOBS_MAX, decode, encode,
};

use super::assemble::Reply;
use super::{Fetched, Fetcher, Wanted};
use crate::container::Container;
use crate::metrics::Trace;
use crate::read::hedge::SizeClass;

/// A blob of which so much is wanted has a request of its own: copying it would cost more than that.
const ALONE_BLOCKS_MIN: u32 = (256 << 10) / 512;
/// What one request asks for, at most.
const REQUEST_BLOCKS_MAX: u32 = BLOB_BYTES_MAX / 512;

/// The blobs of one request.
pub(super) struct Batch<'a> {
    /// The members to ask, in order.
    readers: Vec<PlacementMember>,
    /// Ascending by name, which is nearly their order on the drive.
    pub(super) wanted: Vec<&'a Wanted>,
    blocks: u32,
}

impl Batch<'_> {
    fn takes(&self, want: &Wanted) -> bool {
        self.wanted.len() < READ_BLOBS_MAX && self.blocks + want.blocks <= REQUEST_BLOCKS_MAX
    }
}

/// A member's answers to the first blobs that it was asked for.
type Answers = Vec<Option<Reply>>;

impl Fetcher {
    /// Divides `wanted` into batches of several blobs, and the blobs that go alone.
    pub(super) fn batches<'a>(
        &self,
        container: &Container,
        wanted: &'a [Wanted],
    ) -> (Vec<Batch<'a>>, Vec<&'a Wanted>) {
        let (mut batches, mut alone) = (Vec::<Batch<'a>>::new(), Vec::new());
        let mut known = BTreeMap::new();
        for want in wanted {
            let may_share =
                want.blocks < ALONE_BLOCKS_MIN && want.blob.container.scheme().is_none();
            let readers = (known.entry((want.blob.container, &want.missing)))
                .or_insert_with(|| self.readers(container, want).unwrap_or_default());
            let Some(first) = readers.first().filter(|_| may_share) else {
                alone.push(want);
                continue;
            };
            let mut newest = batches.iter_mut().rev();
            match newest.find(|it| it.readers[0].store == first.store && it.takes(want)) {
                Some(batch) => {
                    batch.wanted.push(want);
                    batch.blocks += want.blocks;
                }
                None => batches.push(Batch {
                    readers: readers.clone(),
                    wanted: vec![want],
                    blocks: want.blocks,
                }),
            }
        }
        let single = batches.extract_if(.., |batch| batch.wanted.len() == 1);
        alone.extend(single.flat_map(|batch| batch.wanted));
        (batches, alone)
    }

    /// Fetches each blob of `batch`; by `alone` where the batch's request does not bring it.
    pub(super) async fn fetch_batch<'a, T, F: Future<Output = T>>(
        &self,
        batch: &Batch<'a>,
        trace: &Trace,
        alone: impl Fn(&'a Wanted) -> F,
    ) -> (Vec<Reply>, Vec<T>) {
        let mut answers = Answers::with_capacity(batch.wanted.len());
        while answers.len() < batch.wanted.len() {
            let rest = &batch.wanted[answers.len()..];
            match self.ask_any(&batch.readers, rest, trace).await {
                Some(some) => answers.extend(some),
                None => answers.resize_with(batch.wanted.len(), || None),
            }
        }
        let answered = batch.wanted.iter().zip(&answers);
        let lacking = answered.filter(|(_, answer)| answer.is_none());
        let others = join_all(Vec::from_iter(lacking.map(|(want, _)| alone(want)))).await;
        (answers.into_iter().flatten().collect(), others)
    }

    /// Asks `readers` two at a time, until one answers.
    async fn ask_any(
        &self,
        readers: &[PlacementMember],
        wanted: &[&Wanted],
        trace: &Trace,
    ) -> Option<Answers> {
        for pair in readers.chunks(2) {
            if let Some(answers) = self.ask_hedged(pair, wanted, trace).await {
                return Some(answers);
            }
        }
        None
    }

    /// Asks the first of `readers`, and also the second if that is slow or fails.
    async fn ask_hedged(
        &self,
        readers: &[PlacementMember],
        wanted: &[&Wanted],
        trace: &Trace,
    ) -> Option<Answers> {
        let size = (wanted[0].hedges_early).then(|| SizeClass::of_batch(wanted.len()));
        let mut first = pin!(self.ask_for_many(readers[0], wanted, size, trace));
        let alone = self.wait_alone(first.as_mut(), readers, size).await;
        if let Some(Some(answers)) = alone {
            return Some(answers);
        }
        let second = pin!(self.ask_for_many(*readers.get(1)?, wanted, size, trace));
        if alone.is_some() {
            return second.await;
        }
        match select(first, second).await {
            Either::Left((Some(answers), _)) | Either::Right((Some(answers), _)) => Some(answers),
            Either::Left((None, other)) | Either::Right((None, other)) => other.await,
        }
    }

    async fn ask_for_many(
        &self,
        PlacementMember { store, node, .. }: PlacementMember,
        wanted: &[&Wanted],
        size: Option<SizeClass>,
        trace: &Trace,
    ) -> Option<Answers> {
        let _wait = trace.wait(IoStage::Read, || Some(node));
        let peer = Peer::new(self.groups.directory().address_of(node)?, node);
        let blob = |want: &&Wanted| BlobToRead::new(want.blob, want.rows(), want.excerpt());
        let blobs = wanted.iter().map(blob).collect();
        let request = encode(&HBlockRequest::ReadMany { store, blobs });
        let began = self.env.now();
        let reply = self.ask_member(&peer, Message::new(request, Bytes::new()));
        let Message { head, mut payload } = reply.await?;
        let Ok(HBlockReply::UnitsOfMany(all)) = decode(&head) else {
            return None;
        };
        (1..=wanted.len()).contains(&all.len()).then_some(())?;
        self.record_latency(store, size, self.env.now().since(began));
        let mut answers = Answers::with_capacity(all.len());
        for (want, records) in wanted.iter().zip(all) {
            let records = records.unwrap_or_default();
            let bytes = records.iter().map(|it| it.stored_bytes as usize).sum();
            let stored = (bytes <= payload.len()).then(|| payload.split_to(bytes))?;
            answers.push(
                match self.open_units((&peer, store), want, &records, stored) {
                    Fetched::Units(reply) => Some(reply),
                    _ => None,
                },
            );
        }
        Some(answers)
    }
}
