//! What a pool does in the background: flush, dead maps, cleaning (`cleaner`), reuse (`reuse`), removal.
//!
//! One worker does all of it, one thing after the other.
//!
//! Invariants: bytes are verified before they are copied, and damaged ones keep their checksums;
//! a deletion's record is released only
//! after a dead-map sync that began after its kill; a full disk pauses the flush, and what was moved
//! before it was met stays moved; any disk failure but that of a read stops the pool.
//! Does not: decide what is deleted.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, BoxFuture, DiskError, Instant, Phase, Timeslice, event};
use tokio::sync::mpsc;

use crate::blocking_file::Io;
use crate::cleaner;
use crate::extent::{Meta, Place, Stream, chunks_match};
use crate::incarnation::Tombstones;
use crate::index::{Index, Location};
use crate::journal::{CopyForward, JournalReadError, Position};
use crate::reuse;
use crate::room::{CLEANER_SEGMENTS, WriteClass};
use crate::store::{Inner, StoreError};

/// Segments compacted in a round that flushed nothing, so that a flush never waits long.
const COMPACTIONS_PER_ROUND: u64 = 4;

/// A device writes this in a few milliseconds.
const SMALL_BATCH_BYTES: u64 = 512 << 10;

/// Pause after a round that found no space. Whoever is refused asks for a round, which frees nothing
/// by itself: without a pause a full disk would be a busy one.
const FULL_PAUSE: Duration = Duration::from_millis(500);
/// The same after a round that had nothing to flush or clean: paced writers ask for rounds too.
const IDLE_PAUSE: Duration = Duration::from_millis(20);

/// What the worker remembers between rounds.
#[derive(Debug, Default)]
pub(crate) struct Worker {
    /// When the last round began that flushed and wrote the dead maps.
    flushed: Instant,
    watch: cleaner::Watch,
    pub(crate) scrub: crate::scrub::Cursor,
}

/// Which blobs a flush moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    All,
    /// The blobs of write logs die within seconds, so they stay in the journal while it has room.
    WithoutLogs,
}

impl Scope {
    /// `is_asked`: the journal wants a segment back, or the pool is idle.
    fn of(inner: &Inner, is_asked: bool) -> Self {
        let needs_memory = inner.needs_memory(&inner.index());
        match is_asked || needs_memory || inner.journal.usage().pressure {
            true => Self::All,
            false => Self::WithoutLogs,
        }
    }
}

/// The background task. `unchecked` are the segments whose footers the open did not read.
pub(crate) async fn run(
    inner: Arc<Inner>,
    requests: mpsc::Receiver<CopyForward>,
    unchecked: Vec<u64>,
) {
    let (rounds, reclaims) = (pin!(rounds(&inner, requests)), pin!(reclaims(&inner)));
    let (supplies, index) = (pin!(supplies(&inner)), pin!(inner.index.run(unchecked)));
    select(select(rounds, reclaims), select(supplies, index)).await;
}

/// Finds free pages between rounds, for the blobs that wait for them.
async fn supplies(inner: &Inner) {
    loop {
        inner.reuse.work.notified().await;
        let _worker = inner.worker.lock().await;
        if inner.journal.is_stopped().is_some() {
            return;
        }
        if let Err(error) = tolerate_full(reuse::supply(inner).await) {
            return stop(inner, &error);
        }
    }
}

/// Removes dead segments between rounds. A whole round for each would flush blobs before their time.
async fn reclaims(inner: &Inner) {
    loop {
        inner.reclaim.notified().await;
        let mut worker = inner.worker.lock().await;
        worker.watch.deleted = Some(inner.env.now());
        if inner.journal.is_stopped().is_some() {
            return;
        }
        if let Err(error) = remove_dead_segments(inner).await {
            return stop(inner, &error);
        }
    }
}

/// Removes the segments in which nothing lives. Returns whether there were any.
async fn remove_dead(inner: &Inner) -> Result<bool, DiskError> {
    kill_doomed(inner);
    for segment in inner.extents.open_and_dead(100) {
        tolerate_full(inner.extents.finish_if_open(segment).await.map(drop))?;
    }
    inner.extents.remove_dead().await
}

async fn remove_dead_segments(inner: &Inner) -> Result<(), DiskError> {
    if remove_dead(inner).await? {
        inner.see_free(inner.env.disk().free_bytes(&inner.directory).await?);
    }
    Ok(())
}

fn stop(inner: &Inner, error: &DiskError) {
    event!(inner.env, Error, "disk", "{}: {error}", inner.directory);
    inner.journal.stop(&error.to_string());
}

async fn rounds(inner: &Inner, mut requests: mpsc::Receiver<CopyForward>) {
    loop {
        let sleep = inner.env.sleep(inner.config.flush_interval);
        let work = pin!(inner.work.notified());
        let asked = pin!(requests.recv());
        // Order is a decision: space first, then volume, then age.
        let is_asked = match select(asked, select(work, sleep)).await {
            Either::Left((None, _)) => return,
            Either::Left((Some(_), _)) | Either::Right((Either::Right(_), _)) => true,
            Either::Right((Either::Left(_), _)) => false,
        };
        let mut worker = inner.worker.lock().await;
        if inner.journal.is_stopped().is_some() {
            return;
        }
        let (before, flushes) = (
            inner.extents.progress(),
            is_asked || flushes(inner, &worker),
        );
        let scope = flushes.then(|| Scope::of(inner, is_asked));
        if let Err(error) = round(inner, &mut worker, scope, true).await {
            return stop(inner, &error);
        }
        drop(worker);
        if inner.capacity().refused {
            inner.env.sleep(FULL_PAUSE).await;
        } else if !flushes && inner.extents.progress() == before {
            inner.env.sleep(IDLE_PAUSE).await;
        }
    }
}

/// Whether a round that was woken flushes too. While space is short, rounds follow each other for the
/// cleaner's sake, and each would write a small batch and most dead maps.
fn flushes(inner: &Inner, worker: &Worker) -> bool {
    let room = inner.room();
    room.free(WriteClass::Client) >= room.low_water()
        || room.capacity.refused
        || inner.env.now().since(worker.flushed) >= inner.config.flush_interval
        || inner.is_flush_due(&inner.index())
        || inner.tombstones().len() >= inner.index.budget().deletions() / 3
        || inner.journal.usage().pressure
}

/// One round now, for callers that want it done.
pub(crate) async fn flush_all(inner: &Inner) -> Result<(), StoreError> {
    inner.journal.flushed().await?;
    let mut worker = inner.worker.lock().await;
    if let Some(stopped) = inner.journal.is_stopped() {
        return Err(stopped.into());
    }
    if let Err(error) = round(inner, &mut worker, Some(Scope::All), false).await {
        inner.journal.stop(&error.to_string());
        return Err(error.into());
    }
    if inner.capacity().refused {
        Err(StoreError::Full)
    } else {
        Ok(())
    }
}

/// Everything that is due. A full disk is no error here: the journal keeps what could not be moved.
/// A round that `is_patient` leaves dying segments alone, and keeps spare files.
#[inline(never)]
fn round<'a>(
    inner: &'a Inner,
    worker: &'a mut Worker,
    scope: Option<Scope>,
    is_patient: bool,
) -> BoxFuture<'a, Result<(), DiskError>> {
    Box::pin(async move {
        reuse::open_streams(inner).await;
        // With room to spare, cleaning frees half a segment or more: a round can free what it flushes.
        let segments = inner.index().unflushed_bytes() / inner.config.extent.segment_bytes;
        let compactions = COMPACTIONS_PER_ROUND + 2 * segments;
        let mut flushed = true;
        if let Some(scope) = scope {
            worker.flushed = inner.env.now();
            flushed = tolerate_full(flush(inner, scope).await)?;
            sync_deletions(inner).await?;
        }
        // Whole dead segments first: they give space without needing any.
        remove_dead(inner).await?;
        let watch = is_patient.then_some(&mut worker.watch);
        let compacted = tolerate_full(cleaner::clean(inner, compactions, watch).await)?;
        spill_index(inner).await?;
        inner.index.merge_soon();
        let free_bytes = inner.env.disk().free_bytes(&inner.directory).await?;
        inner.see_free(free_bytes);
        inner.capacity().refused = !(flushed && compacted);
        let room_bytes = spare_room(inner, free_bytes) * u64::from(is_patient);
        inner.extents.limit_spares(room_bytes).await
    })
}

/// The room that spare files may take: what writers could, but never the last of the file system.
fn spare_room(inner: &Inner, free_bytes: u64) -> u64 {
    let room = inner.room();
    let kept_free =
        (CLEANER_SEGMENTS + 2) * room.capacity.segment_bytes + room.capacity.others.growth_bytes;
    let on_file_system = (free_bytes + inner.extents.spare_bytes()).saturating_sub(kept_free);
    on_file_system.min(room.free(WriteClass::Client))
}

/// What was copied dies on disk only after this. Until then a start takes a damaged copy for a torn one.
pub(crate) async fn await_note(inner: &Inner) -> Result<(), DiskError> {
    let noted = inner.journal.noted().await;
    let is_noted = noted.map_err(|stopped| DiskError::Device {
        path: inner.directory.clone(),
        operation: "compact",
        reason: stopped.to_string(),
    })?;
    if !is_noted {
        // A footer also proves that the copies were synced, and needs no room in the journal.
        let open = Stream::ALL.map(|it| inner.extents.open_number(it));
        for open in open.into_iter().flatten() {
            inner.extents.finish_if_open(open).await?;
        }
    }
    Ok(())
}

/// Moves finished segments' entries from the memtable to a run, if there are enough of them.
pub(crate) async fn spill_index(inner: &Inner) -> Result<(), DiskError> {
    if !inner.index.is_run_due() {
        return Ok(());
    }
    // A run that is ahead of the dead maps on disk would be of no use after a crash.
    await_note(inner).await?;
    kill_doomed(inner);
    inner.extents.sync_dead_of_unindexed().await?;
    inner.index.write_due_runs().await
}

/// Whether there was space; other failures pass through.
fn tolerate_full(outcome: Result<(), DiskError>) -> Result<bool, DiskError> {
    match outcome {
        Ok(()) => Ok(true),
        Err(DiskError::NoSpace { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Moves every blob that is durable in the journal now to the extents, oldest first. Later ones wait
/// for the next round: otherwise a steady writer would keep deletions and compaction from running.
async fn flush(inner: &Inner, scope: Scope) -> Result<(), DiskError> {
    let _phase = inner.env.phase(Phase::Flush);
    let durable = inner.journal.durable();
    loop {
        let limits = flush_limits(inner);
        let metas = inner
            .index()
            .oldest_unflushed(limits, durable, scope == Scope::All);
        if metas.is_empty() {
            return Ok(());
        }
        let (mut moves, mut batch) = (Vec::new(), Vec::with_capacity(metas.len()));
        let (mut damaged, mut slice) = (Vec::new(), Timeslice::new(&inner.env));
        for meta in metas {
            slice.spend_on(meta.payload_bytes as usize).await;
            let is_intact = |read: &Result<crate::journal::Record, _>| {
                (read.as_ref()).is_ok_and(|record| chunks_match(&record.payload, &meta.sums))
            };
            let mut read = inner.journal.read(meta.origin).await;
            let mut was_intact = is_intact(&read);
            if !was_intact && read.as_ref().err().is_none_or(is_damage) {
                // A drive may read wrong once what it holds well, and the page cache keeps the result.
                read = inner.journal.read_from_device(meta.origin).await;
                was_intact = is_intact(&read);
            }
            match read {
                Ok(record) if was_intact => {
                    let (moving, copy) = inner.begin_move(&meta, Location::Journal, record.payload);
                    moves.push(moving);
                    batch.push(copy);
                }
                Ok(_) | Err(JournalReadError::Damaged(_)) => {
                    let Some(payload) = damaged_payload(inner, &meta).await else {
                        lose_and_tell(inner, &meta, Location::Journal).await;
                        continue;
                    };
                    let (moving, copy) = inner.begin_damaged_move(&meta, payload);
                    moves.push(moving);
                    batch.push(copy);
                    damaged.push(meta);
                }
                // Deleted or replaced meanwhile.
                Err(JournalReadError::Missing(_)) => assert!(
                    !inner.index().is_unflushed(meta.origin),
                    "{}: its segment was freed",
                    meta.name
                ),
                Err(JournalReadError::Disk(error)) => return Err(error),
            }
        }
        let (places, appended) = inner.extents.append(Stream::Fresh, &batch).await;
        note_progress(inner);
        for ((moving, to), copy) in moves.iter().zip(places).zip(batch) {
            let damaged = damaged.iter().find(|it| it.origin == copy.meta.origin);
            let garbage = inner.end_move(&mut inner.index(), moving, copy.meta, to);
            inner.discard(garbage);
            if let Some(meta) = damaged {
                lose_and_tell(inner, meta, Location::Extent(to)).await;
            }
        }
        appended?;
        spill_index(inner).await?;
    }
}

/// The payload of a damaged record as the drive returns it. A repair may need its intact units.
async fn damaged_payload(inner: &Inner, meta: &Meta) -> Option<bytes::Bytes> {
    let length = crate::codec::narrow(meta.payload_bytes.into());
    let lengths = (crate::blob_record::put_header_bytes(meta), length);
    let read = (inner.journal).read_unverified(meta.origin, lengths, 0..length);
    read.await.filter(|payload| payload.len() == length)
}

/// A client's write to the journal waits behind a whole batch where they share the device. So batches are
/// small, unless the flush is falling behind.
fn flush_limits(inner: &Inner) -> (u64, usize) {
    let ((bytes, entries), has_pressure) = (batch_limits(inner), inner.journal.usage().pressure);
    let index = inner.index();
    let is_behind = has_pressure
        || index.unflushed_bytes() / 3 > inner.config.flush_bytes / 2
        || index.unflushed_memory_bytes() > inner.index.budget().unflushed_bytes() / 2;
    match is_behind {
        true => (bytes, entries),
        false => (bytes.min(SMALL_BATCH_BYTES), entries),
    }
}

/// The payload, and the number, of blobs that are copied and synced at once.
pub(crate) fn batch_limits(inner: &Inner) -> (u64, usize) {
    let bytes = (inner.copy_batch_bytes).load(std::sync::atomic::Ordering::Relaxed);
    (bytes, inner.index.budget().batch_entries())
}

/// Before the first copies of what was appended to the extents are let go: if the last entries there got
/// lost nothing else would tell that there had been any.
pub(crate) fn note_progress(inner: &Inner) {
    if !active(Mutant::ProgressNotNoted) {
        inner.journal.note(inner.extents.progress().encode());
    }
}

fn is_damage(error: &JournalReadError) -> bool {
    matches!(error, JournalReadError::Damaged(_))
}

/// Remembers that a blob's only copy here is damaged.
pub(crate) async fn lose(inner: &Inner, meta: &Meta, from: Location) {
    let kept = match from {
        Location::Extent(place) => Some(place),
        Location::Journal | Location::Lost(_) => None,
    };
    event!(
        inner.env,
        Warn,
        "disk",
        "{}: {} is damaged",
        inner.directory,
        meta.name
    );
    inner.damage.fetch_add(1, Ordering::Relaxed);
    let to = Location::Lost(kept);
    let relocate = |index: &mut Index| index.relocate(meta.name, meta.origin, from, to);
    let garbage = inner.index.with(meta.name, Io::Async, relocate).await;
    // An index that cannot be read keeps the blob where it is.
    inner.discard(garbage.ok().flatten());
}

/// The same where nobody has asked for the blob: the next scrub may be days away.
pub(crate) async fn lose_and_tell(inner: &Inner, meta: &Meta, from: Location) {
    lose(inner, meta, from).await;
    let mut untold = inner.untold.lock().expect("no panic under this lock");
    untold.insert(meta.name);
    inner.to_tell.notify_one();
}

/// Kills the entries whose deletions and replacements are durable in the journal.
pub(crate) fn kill_doomed(inner: &Inner) {
    let durable = inner.journal.durable();
    let doomed = Vec::from_iter(inner.doomed().extract_if(.., |(at, _)| *at < durable));
    for (_, place) in doomed {
        inner.extents.kill(place);
        (inner.doomed_bytes).fetch_sub(place.bytes.into(), Ordering::Relaxed);
    }
    let is_live = |place: Place| inner.extents.is_live(place.segment, place.ordinal);
    inner.index().forget_dead(is_live);
}

/// Makes deletions and replacements durable in the extents, then lets the deletions' records go.
async fn sync_deletions(inner: &Inner) -> Result<(), DiskError> {
    let durable = inner.journal.durable();
    let is_due = |position: &Position| *position < durable;
    // The tombstones first: what they doomed is on the other list by then.
    let tombstones: Vec<_> = inner
        .tombstones()
        .extract_if(.., |(at, _)| is_due(at))
        .collect();
    kill_doomed(inner);
    if active(Mutant::DeletionForgotten) {
        inner.journal.release_all(positions(tombstones));
        return Ok(());
    }
    let synced = inner.extents.sync_dead().await;
    if synced.is_err() {
        inner.tombstones().extend(tombstones);
        return synced;
    }
    inner.journal.release_all(positions(tombstones));
    Ok(())
}

fn positions(tombstones: Tombstones) -> impl Iterator<Item = Position> {
    tombstones.into_iter().map(|(position, _)| position)
}

/// The blob, if the index still names this entry, and how it names it: an entry that was found
/// damaged may read sound again. An entry that nothing names dies in its time.
pub(crate) async fn referenced(
    inner: &Inner,
    segment: u64,
    ordinal: u32,
    name: BlobName,
) -> Option<(Location, Place, Arc<Meta>)> {
    let entry = inner.index.get(name, Io::Async).await.ok()??;
    let place = entry.location.place()?;
    let is_named = (place.segment, place.ordinal) == (segment, ordinal);
    is_named.then_some((entry.location, place, entry.meta))
}
