//! Direct writes: a large blob goes straight to the open extent segment, and is written once.
//!
//! One task appends what is queued as a batch with one sync; blobs that arrive meanwhile form the
//! next batch, which is written beside that sync. The journal then notes how far the extents go, while the blobs are acknowledged.
//! Blobs for page files (`reuse`) have a queue of their own, so that no large write waits for free pages.
//!
//! Invariants: a blob is indexed and acknowledged only after its sync; its origin lies above every
//! earlier journal record of its name and below every later one, and is odd, which no record's is;
//! its name takes no put or deletion meanwhile; queued bytes count against the pool's room.
//! Does not: replace blobs, or refuse any: what cannot go this way goes through the journal.
//! Layout and recovery: `docs/format/extent.md`.

use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use futures_util::future::{Either, join, select};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{AbortOnDrop, BlobName, DiskError, Knob, Phase, event};
use hedgerow_protocol::{GRAIN_BYTES, LEVEL_FAN_OUT, LEVEL_READ_MANY, checksum};
use tokio::sync::{Notify, OnceCell, oneshot};

use crate::blob_record::PROGRESS;
use crate::blocking_file::Io;
use crate::codec::{wide, word};
use crate::extent::{
    ByStream, Meta, Outgoing, PAGE_BYTES, Place, Progress, Stream, chunk_sums, chunk_sums_of_grains,
};
use crate::index::{Index, Location};
use crate::journal::{Position, Record, StreamTag};
use crate::reuse;
use crate::room::WriteClass;
use crate::store::{Inner, Store, StoreError};

/// Payload that shares one sync. A slow disk writes it well within a write's wait for its quorum.
const BATCH_BYTES_MAX: u64 = 8 << 20;
/// Batches after which flush and cleaner get their turn.
const BATCHES_PER_TURN: usize = 4;
/// Blobs that wait for their batch. Their owner's budget in bytes normally ends long before.
const QUEUED_MAX: usize = 4096;

const UNPOISONED: &str = "nobody panics while holding the direct writes";

/// Names that are being written directly. A crash may leave such a blob, though it was never indexed.
pub(crate) type Arriving = Arc<Mutex<BTreeSet<BlobName>>>;

/// The blobs that wait for one stream.
#[derive(Default)]
struct Queue {
    blobs: Mutex<VecDeque<(Outgoing, oneshot::Sender<bool>)>>,
    work: Notify,
}

/// The direct writes of one pool. Its locks are taken after the index's.
#[derive(Default)]
pub(crate) struct Direct {
    fresh: Queue,
    paged: Queue,
    pub(crate) arriving: Arriving,
    /// Deletions that may not be durable yet, oldest first.
    deletions: Mutex<VecDeque<(Position, BlobName)>>,
    /// Payload that is admitted, and that the pool's free space does not reflect yet.
    bytes: AtomicU64,
    /// The superblock allows chunk sums that are made of those of grains.
    level_raised: OnceCell<()>,
}

fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().expect(UNPOISONED)
}

impl Direct {
    pub(crate) fn queued_bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Refuses a put or deletion of a name that is being written. The caller holds the index.
    pub(crate) fn check_idle(&self, name: BlobName) -> Result<(), StoreError> {
        match locked(&self.arriving).contains(&name) {
            true => Err(StoreError::Busy),
            false => Ok(()),
        }
    }

    /// Remembers a deletion until it is durable. The caller holds the index.
    pub(crate) fn deleted(&self, name: BlobName, position: Position, durable: Position) {
        let mut deletions = locked(&self.deletions);
        let settled = deletions.partition_point(|(at, _)| *at < durable);
        deletions.drain(..settled);
        deletions.push_back((position, name));
    }

    /// Whether `name` has a deletion that would hide a blob whose origin is below `durable`.
    fn is_being_deleted(&self, name: BlobName, durable: Position) -> bool {
        let deletions = locked(&self.deletions);
        let pending = deletions.iter().rev();
        let mut pending = pending.take_while(|(at, _)| *at >= durable);
        pending.any(|(_, deleted)| *deleted == name)
    }
}

impl Queue {
    fn len(&self) -> usize {
        locked(&self.blobs).len()
    }

    /// The queued blobs after the first `skipped`, up to [`BATCH_BYTES_MAX`] but at least one if there is any.
    fn batch_after(&self, skipped: usize) -> Vec<Outgoing> {
        let queue = locked(&self.blobs);
        let mut bytes = 0;
        let later = queue.iter().skip(skipped).map(|(outgoing, _)| outgoing);
        let fitting = later.take_while(|outgoing| {
            let is_first = bytes == 0;
            bytes += wide(outgoing.payload.len());
            is_first || bytes <= Knob::DirectBatchBytes.of(BATCH_BYTES_MAX)
        });
        fitting.cloned().collect()
    }
}

/// Whether a blob of this origin was written directly. Records lie at multiples of 8.
pub(crate) fn is_direct_origin(origin: Position) -> bool {
    origin.0 % 2 == 1
}

impl Store {
    /// Aligns the large payloads that reach a segment from now on. No build below feature level 24 opens the
    /// pool afterwards.
    ///
    /// # Errors
    /// As [`Store::raise_level`].
    pub async fn enable_alignment(&self) -> Result<(), StoreError> {
        if !self.inner.extents.aligns_payloads() {
            self.raise_level(LEVEL_READ_MANY).await?;
            self.inner.extents.align_payloads();
        }
        Ok(())
    }

    /// Stores a large blob durably without a copy in the journal. It can be read once this returns.
    ///
    /// False if nothing was stored, and [`Store::put_blob`] is to be used: the blob is smaller than
    /// `Tuning::direct_blob_bytes` or larger than a segment, its name is in use, or space is short.
    /// The write goes on if the future is dropped.
    ///
    /// # Errors
    /// [`StoreError::TooLarge`]; or [`StoreError::Stopped`], and the outcome is unknown.
    pub async fn put_direct(
        &self,
        name: BlobName,
        header: Bytes,
        payload: Bytes,
    ) -> Result<bool, StoreError> {
        self.put_direct_as(WriteClass::Client, name, header, payload, &[])
            .await
    }

    /// As [`Store::put_direct`], with the room that `class` may take. If `grain_sums` has the XXH3-64 of each 4 KiB
    /// of the payload, that is not hashed again, and no build below feature level 13 opens the pool afterwards.
    ///
    /// # Errors
    /// See there.
    pub async fn put_direct_as(
        &self,
        class: WriteClass,
        name: BlobName,
        header: Bytes,
        payload: Bytes,
        grain_sums: &[u64],
    ) -> Result<bool, StoreError> {
        let inner = &self.inner;
        let bytes = wide(payload.len());
        let threshold = inner.env.tuning().direct_blob_bytes;
        if threshold.is_none_or(|threshold| bytes < u64::from(threshold)) {
            return Ok(false);
        }
        inner.check_blob_size(header.len(), payload.len())?;
        let mut meta = Meta {
            name,
            origin: Position(0),
            header,
            sums: Vec::new(),
            payload_bytes: word(payload.len()),
            is_paged: false,
        };
        let has_grain_sums = wide(grain_sums.len()) * u64::from(GRAIN_BYTES) == bytes;
        let page_sums = match (reuse::is_for_pages(inner, &meta), has_grain_sums) {
            (false, _) => Vec::new(),
            (true, true) => grain_sums.to_vec(),
            (true, false) => payload.chunks(PAGE_BYTES).map(checksum).collect(),
        };
        meta.sums = if !page_sums.is_empty() {
            chunk_sums_of_grains(&page_sums)
        } else if has_grain_sums {
            let raising = || self.raise_level(LEVEL_FAN_OUT);
            inner.direct.level_raised.get_or_try_init(raising).await?;
            chunk_sums_of_grains(grain_sums)
        } else {
            chunk_sums(&payload)
        };
        if meta.entry_bytes() > inner.config.extent.segment_bytes
            || inner.check_room(class, bytes).is_err()
        {
            return Ok(false);
        }
        let grains = crate::grains::grain_sizes(&meta).len();
        let outgoing = Outgoing {
            page_sums,
            ..Outgoing::inline(meta, payload, grains, true)
        };
        let enqueue = |index: &mut Index| enqueue(inner, index, outgoing);
        let Some(done) = inner.index.with(name, Io::Async, enqueue).await? else {
            return Ok(false);
        };
        match select(done, pin!(inner.journal.stopped())).await {
            Either::Left((Ok(is_stored), _)) => Ok(is_stored),
            Either::Left((Err(_), stopped)) => Err(stopped.await.into()),
            Either::Right((stopped, _)) => Err(stopped.into()),
        }
    }
}

/// Gives the blob its origin and queues it, unless the journal has to order it among others of its name.
fn enqueue(
    inner: &Inner,
    index: &Index,
    mut outgoing: Outgoing,
) -> Option<oneshot::Receiver<bool>> {
    let (direct, name) = (&inner.direct, outgoing.meta.name);
    let durable = inner.journal.durable();
    if index.contains(name) || direct.is_being_deleted(name, durable) {
        return None;
    }
    let queue = match outgoing.page_sums.is_empty() {
        true => &direct.fresh,
        false => &direct.paged,
    };
    if queue.len() >= QUEUED_MAX || !locked(&direct.arriving).insert(name) {
        return None;
    }
    // A position that is not durable yet could be given to another record after a crash.
    outgoing.meta.origin = Position(durable.0 - 1);
    let bytes = wide(outgoing.payload.len());
    direct.bytes.fetch_add(bytes, Ordering::Relaxed);
    let (sender, done) = oneshot::channel();
    locked(&queue.blobs).push_back((outgoing, sender));
    queue.work.notify_one();
    Some(done)
}

/// Starts the task that writes, if direct writes are on. `noted` is the journal's note at open.
pub(crate) fn start(inner: &Arc<Inner>, noted: ByStream<Progress>) -> Option<AbortOnDrop> {
    inner.env.tuning().direct_blob_bytes?;
    // The last session may have ended between a sync and its note.
    if inner.extents.progress().is_beyond(noted) {
        note_progress(inner);
    }
    let own = Arc::clone(inner);
    let streams = async move {
        join(run(&own, Stream::Fresh), run(&own, Stream::Paged)).await;
    };
    let task = inner.env.spawn("store-direct", streams);
    Some(task.abort_on_drop())
}

async fn run(inner: &Inner, stream: Stream) {
    let (mut bytes_since_round, is_paged) = (0, stream == Stream::Paged);
    let queue = [&inner.direct.fresh, &inner.direct.paged][usize::from(is_paged)];
    while inner.journal.is_stopped().is_none() {
        if queue.len() == 0 {
            queue.work.notified().await;
            continue;
        }
        let written = match is_paged {
            true => write_paged(inner).await,
            false => write_batches(inner).await,
        };
        match written {
            Ok(bytes) => bytes_since_round += bytes,
            Err(error) => {
                event!(inner.env, Error, "disk", "{}: {error}", inner.directory);
                inner.journal.stop(&error.to_string());
            }
        }
        // Dead space is reclaimed in the flush's rounds, which have to keep up with these writes too.
        if bytes_since_round >= inner.config.flush_bytes {
            bytes_since_round = 0;
            inner.work.notify_one();
        }
    }
}

/// Writes, indexes and acknowledges the batches of one turn. Returns the bytes of their payloads.
async fn write_batches(inner: &Inner) -> Result<u64, DiskError> {
    let mut turn = inner.extents.turn(Stream::Fresh).await;
    if inner.journal.is_stopped().is_some() {
        return Ok(0);
    }
    let _phase = inner.env.phase(Phase::Flush);
    let (extents, queue) = (&inner.extents, &inner.direct.fresh);
    let (batch, segment) = (queue.batch_after(0), extents.open_number(Stream::Fresh));
    let (mut bytes, mut is_full) = (0, false);
    // Only the journal finds out that a disk hangs, and only while it writes.
    inner.journal.measure();
    let mut written = extents.begin_run(&mut turn, &batch).await.map(Some);
    for number in 1.. {
        let run = match written {
            Ok(Some(run)) => run,
            Ok(None) => break,
            Err(DiskError::NoSpace { .. }) if turn.check().is_ok() => {
                let refused = queue.len().min(batch.len());
                bytes += answer(inner, queue, vec![None; refused]);
                is_full = true;
                break;
            }
            Err(error) => return Err(error),
        };
        let (count, may_go_on) = (run.count(), number < BATCHES_PER_TURN);
        let next = async {
            while may_go_on && queue.len() == count {
                queue.work.notified().await;
            }
            match may_go_on {
                true => queue.batch_after(count),
                false => Vec::new(),
            }
        };
        let finished = extents.finish_run(&mut turn, run, next).await;
        written = finished.map(|(places, following)| {
            note_progress(inner);
            bytes += answer(inner, queue, places.into_iter().map(Some).collect());
            following
        });
    }
    drop(turn);
    if is_full || extents.open_number(Stream::Fresh) != segment {
        inner.see_free(inner.env.disk().free_bytes(&inner.directory).await?);
    }
    inner.direct.bytes.fetch_sub(bytes, Ordering::Relaxed);
    Ok(bytes)
}

/// The same for one batch of paged blobs. If there are no free pages, all that are queued go to the fresh stream.
async fn write_paged(inner: &Inner) -> Result<u64, DiskError> {
    let (direct, queue) = (&inner.direct, &inner.direct.paged);
    let pages = locked(&queue.blobs)[0].0.page_sums.len();
    reuse::await_pages(inner, pages).await;
    let mut turn = inner.extents.turn(Stream::Paged).await;
    if inner.journal.is_stopped().is_some() {
        return Ok(0);
    }
    let (_phase, batch) = (inner.env.phase(Phase::Flush), queue.batch_after(0));
    inner.journal.measure();
    let entries = match inner.extents.append_paged(&mut turn, &batch).await {
        Err(DiskError::NoSpace { .. }) if turn.check().is_ok() => Vec::new(),
        entries => entries?,
    };
    if entries.is_empty() {
        let blobs = std::mem::take(&mut *locked(&queue.blobs));
        locked(&direct.fresh.blobs).extend(blobs);
        direct.fresh.work.notify_one();
        return Ok(0);
    }
    note_progress(inner);
    let mut places = Vec::with_capacity(entries.len());
    for ((outgoing, _), (meta, place)) in locked(&queue.blobs).iter_mut().zip(entries) {
        outgoing.meta = meta;
        places.push(Some(place));
    }
    let bytes = answer(inner, queue, places);
    direct.bytes.fetch_sub(bytes, Ordering::Relaxed);
    Ok(bytes)
}

/// Indexes and answers the oldest queued blobs, which have these places. Returns the bytes of their payloads.
fn answer(inner: &Inner, queue: &Queue, places: Vec<Option<Place>>) -> u64 {
    let blobs = Vec::from_iter(locked(&queue.blobs).drain(..places.len()));
    let mut bytes = 0;
    for ((Outgoing { meta, .. }, waiter), place) in blobs.into_iter().zip(places) {
        let name = meta.name;
        bytes += u64::from(meta.payload_bytes);
        let mut index = inner.index();
        if let Some(place) = place {
            let replaced = index.insert(Arc::new(meta), Location::Extent(place));
            assert!(replaced.is_none(), "{name} was put during its direct write");
        }
        locked(&inner.direct.arriving).remove(&name);
        drop(index);
        // A writer that went away needs no answer.
        let _gone = waiter.send(place.is_some());
    }
    bytes
}

/// Has the next frame say how far the extents go, so that entries lost from their end are missed.
///
/// The empty record causes that frame at once, and unlike a mark it advances the position by which
/// peers detect a store that was rolled back.
fn note_progress(inner: &Inner) {
    if !active(Mutant::ProgressNotNoted) {
        inner.journal.note(inner.extents.progress().encode());
    }
    let record = Record::new(StreamTag::BLOBS, PROGRESS, Bytes::new());
    match inner.journal.append_data(record) {
        Ok(receipt) => inner.journal.release(receipt.position()),
        // A busy journal has frames to come, and a full one writes marks as it frees space.
        Err(_) => inner.work.notify_one(),
    }
}

#[cfg(test)]
#[path = "direct_tests.rs"]
mod tests;
