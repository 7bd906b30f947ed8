//! What a pool does in the background: flush, dead maps, compaction, removal, scrub.
//!
//! One worker does all of it, one thing after the other.
//!
//! Invariants: bytes are verified before they are copied and carry their first checksums; an index
//! entry moves only if it is still where the copy was read; a deletion's record is released only
//! after a dead-map sync that began after its kill; a full disk pauses the flush, and what was moved
//! before it was met stays moved; an entry that
//! cannot be read is as damaged as one that reads wrong, any other disk failure stops the pool.
//! Does not: decide what is deleted, or rate-limit scrubbing (the caller gives the budget).

use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, BoxFuture, DiskError, Phase, event};
use tokio::sync::mpsc;

use crate::blocking_file::Io;
use crate::codec::{narrow, word};
use crate::extent::{FetchError, Meta, Outgoing, Place, chunks_match};
use crate::incarnation::Tombstones;
use crate::index::{Garbage, Index, Location};
use crate::journal::{CopyForward, JournalReadError, Position};
use crate::store::{Inner, ScrubReport, StoreError};
use crate::store_config::copy_batch_bytes;

/// Segments compacted in a round that flushed nothing, so that a flush never waits long.
const COMPACTIONS_PER_ROUND: u64 = 4;

/// From so many percent of the pool in use, so many percent of dead data are worth a compaction: space is
/// reclaimed before writers have to slow down.
const DEAD_PERCENT_BY_USE: [(u64, u64); 2] = [(85, 10), (75, 25)];

/// Pause after a round that found no space. Whoever is refused asks for a round, which frees nothing
/// by itself: without a pause a full disk would be a busy one.
const FULL_PAUSE: Duration = Duration::from_millis(500);

/// What the worker remembers between rounds.
#[derive(Debug, Default)]
pub(crate) struct Worker {
    scrub_segment: u64,
    scrub_ordinal: u32,
    /// The entries of that segment from there on.
    scrub_entries: VecDeque<(u32, BlobName)>,
}

/// The background task. `unchecked` are the segments whose footers the open did not read.
pub(crate) async fn run(
    inner: Arc<Inner>,
    requests: mpsc::Receiver<CopyForward>,
    unchecked: Vec<u64>,
) {
    select(
        pin!(rounds(&inner, requests)),
        pin!(inner.index.run(unchecked)),
    )
    .await;
}

async fn rounds(inner: &Inner, mut requests: mpsc::Receiver<CopyForward>) {
    loop {
        let sleep = inner.env.sleep(inner.config.flush_interval);
        let work = pin!(inner.work.notified());
        let asked = pin!(requests.recv());
        // Order is a decision: space first, then volume, then age.
        match select(asked, select(work, sleep)).await {
            Either::Left((Some(_), _)) | Either::Right(_) => {}
            Either::Left((None, _)) => return,
        }
        let mut worker = inner.worker.lock().await;
        if inner.journal.is_stopped().is_some() {
            return;
        }
        if let Err(error) = round(inner, &mut worker).await {
            event!(inner.env, Error, "disk", "{}: {error}", inner.directory);
            inner.journal.stop(&error.to_string());
            return;
        }
        drop(worker);
        if inner.capacity().refused {
            inner.env.sleep(FULL_PAUSE).await;
        }
    }
}

/// One round now, for callers that want it done.
pub(crate) async fn flush_all(inner: &Inner) -> Result<(), StoreError> {
    inner.journal.flushed().await?;
    let mut worker = inner.worker.lock().await;
    if let Some(stopped) = inner.journal.is_stopped() {
        return Err(stopped.into());
    }
    if let Err(error) = round(inner, &mut worker).await {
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
#[inline(never)]
fn round<'a>(inner: &'a Inner, _worker: &'a mut Worker) -> BoxFuture<'a, Result<(), DiskError>> {
    Box::pin(async move {
        // A compaction frees half a segment or more, so a round can free as much as it flushes.
        let segments = inner.index().unflushed_bytes() / inner.config.extent.segment_bytes;
        let compactions = COMPACTIONS_PER_ROUND + 2 * segments;
        let flushed = tolerate_full(flush(inner).await)?;
        sync_deletions(inner).await?;
        // Whole dead segments first: they give space without needing any.
        inner.extents.remove_dead().await?;
        let before = inner.extents.progress();
        let compacted = tolerate_full(compact(inner, compactions).await)?;
        if inner.extents.progress() != before {
            await_note(inner).await?;
        }
        sync_deletions(inner).await?;
        inner.extents.remove_dead().await?;
        spill_index(inner).await?;
        inner.index.merge_soon();
        let free_bytes = inner.env.disk().free_bytes(&inner.directory).await?;
        inner.see_free(free_bytes);
        inner.capacity().refused = !(flushed && compacted);
        Ok(())
    })
}

/// What was copied dies on disk only after this: nothing but the note tells of copies that never arrived.
async fn await_note(inner: &Inner) -> Result<(), DiskError> {
    let noted = inner.journal.noted().await;
    noted.map_err(|stopped| DiskError::Device {
        path: inner.directory.clone(),
        operation: "compact",
        reason: stopped.to_string(),
    })
}

/// Moves finished segments' entries from the memtable to a run, if there are enough of them.
async fn spill_index(inner: &Inner) -> Result<(), DiskError> {
    if !inner.index.is_run_due() {
        return Ok(());
    }
    // A run that is ahead of the dead maps on disk would be of no use after a crash.
    await_note(inner).await?;
    sync_deletions(inner).await?;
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
async fn flush(inner: &Inner) -> Result<(), DiskError> {
    let _phase = inner.env.phase(Phase::Flush);
    let durable = inner.journal.durable();
    loop {
        let metas = inner.index().oldest_unflushed(batch_limits(inner), durable);
        if metas.is_empty() {
            return Ok(());
        }
        let mut batch = Vec::with_capacity(metas.len());
        for meta in metas {
            let mut read = inner.journal.read(meta.origin).await;
            if read.as_ref().map_or_else(is_damage, |record| {
                !chunks_match(&record.payload, &meta.sums)
            }) {
                // A device may read wrong once what it holds well.
                read = inner.journal.read(meta.origin).await;
            }
            match read {
                Ok(record) if chunks_match(&record.payload, &meta.sums) => batch.push(Outgoing {
                    meta: Meta::clone(&meta),
                    payload: record.payload,
                }),
                Ok(_) | Err(JournalReadError::Damaged(_)) => {
                    lose_and_tell(inner, &meta, Location::Journal).await;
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
        let (places, appended) = inner.extents.append(&batch).await;
        note_progress(inner);
        for (outgoing, place) in batch.iter().zip(places) {
            let Meta { name, origin, .. } = outgoing.meta;
            let to = Location::Extent(place);
            let garbage = inner.index().relocate(name, origin, Location::Journal, to);
            inner.discard(garbage);
        }
        appended?;
        spill_index(inner).await?;
    }
}

/// The payload, and the number, of blobs that are copied and synced at once.
fn batch_limits(inner: &Inner) -> (u64, usize) {
    let bytes = copy_batch_bytes(inner.env.tuning());
    (bytes, inner.index.budget.batch_entries())
}

/// Moves a blob in the index if it is still at `from`, and discards what is then garbage.
async fn relocate(inner: &Inner, meta: &Meta, from: Location, to: Location) {
    let relocate = |index: &mut Index| index.relocate(meta.name, meta.origin, from, to);
    let garbage = inner.index.with(meta.name, Io::Async, relocate).await;
    // An index that cannot be read keeps the blob where it is.
    inner.discard(garbage.unwrap_or(match to {
        Location::Extent(place) => Some(Garbage::Extent(place)),
        Location::Journal | Location::Lost(_) => None,
    }));
}

/// Before the first copies of what was appended to the extents are let go: if the last entries there got
/// lost nothing else would tell that there had been any.
fn note_progress(inner: &Inner) {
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
    relocate(inner, meta, from, Location::Lost(kept)).await;
}

/// The same where nobody has asked for the blob: the next scrub may be days away.
async fn lose_and_tell(inner: &Inner, meta: &Meta, from: Location) {
    lose(inner, meta, from).await;
    let mut untold = inner.untold.lock().expect("no panic under this lock");
    untold.insert(meta.name);
    inner.to_tell.notify_one();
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
    let doomed: Vec<_> = inner
        .doomed()
        .extract_if(.., |(at, _)| is_due(at))
        .collect();
    for (_, place) in doomed {
        inner.extents.kill(place);
    }
    let is_live = |place: Place| inner.extents.is_live(place.segment, place.ordinal);
    inner.index().forget_dead(is_live);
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

/// How much of a segment has to be dead for it to be compacted.
fn dead_percent(inner: &Inner) -> u64 {
    let config = &inner.config.extent;
    if inner.is_full(0) {
        return config.compact_dead_percent_when_full;
    }
    let used = inner.extent_file_bytes() + inner.journal_file_bytes();
    let capacity = *inner.capacity();
    let used_percent = (used + capacity.others.used_bytes) / (capacity.capacity_bytes / 100).max(1);
    let tighter = DEAD_PERCENT_BY_USE
        .iter()
        .find(|(from, _)| used_percent >= *from);
    let tighter = tighter.filter(|_| inner.env.tuning().merge_blobs);
    let usual = config.compact_dead_percent;
    tighter.map_or(usual, |(_, percent)| usual.min(*percent))
}

/// Moves what lives out of at most `segments` mostly dead segments.
async fn compact(inner: &Inner, segments: u64) -> Result<(), DiskError> {
    let (mut last, mut emptied, mut kept) = (None, 0, BTreeSet::new());
    while emptied < segments {
        let Some(segment) = inner.extents.to_compact(dead_percent(inner), &kept) else {
            return Ok(());
        };
        // What lives there is not referred to and not dead yet: that takes a later round.
        if last.replace(segment) == Some(segment) {
            return Ok(());
        }
        if compact_segment(inner, segment).await? {
            emptied += 1;
        } else {
            // Damaged entries keep it until they are repaired, which may be never: the others do not wait for that.
            kept.insert(segment);
        }
    }
    inner.work.notify_one();
    Ok(())
}

/// Returns whether the segment is now without live entries.
async fn compact_segment(inner: &Inner, segment: u64) -> Result<bool, DiskError> {
    let _phase = inner.env.phase(Phase::Compaction);
    let Some(live) = inner.index.live_entries(segment).await else {
        return Ok(false);
    };
    let (bytes_max, count_max) = batch_limits(inner);
    let mut batch: Vec<(Location, Outgoing)> = Vec::new();
    let mut bytes = 0;
    let mut emptied = true;
    for (ordinal, name) in live {
        let Some((from, place, meta)) = referenced(inner, segment, ordinal, name).await else {
            continue;
        };
        let length = narrow(u64::from(meta.payload_bytes));
        match inner.extents.read(place, &meta, 0, length).await {
            Ok(payload) => {
                bytes += meta.entry_bytes();
                let meta = Meta::clone(&meta);
                batch.push((from, Outgoing { meta, payload }));
            }
            Err(FetchError::Moved) => {}
            // A sector that cannot be read must not stop the pool, at every start anew: other
            // members have the blob.
            Err(FetchError::Damaged | FetchError::Disk(_)) => {
                emptied = false;
                lose_and_tell(inner, &meta, Location::Extent(place)).await;
            }
        }
        if bytes >= bytes_max || batch.len() >= count_max {
            move_batch(inner, std::mem::take(&mut batch)).await?;
            bytes = 0;
        }
    }
    move_batch(inner, batch).await?;
    Ok(emptied)
}

/// The blob, if the index still names this entry, and how it names it: an entry that was found
/// damaged may read sound again. An entry that nothing names dies in its time.
async fn referenced(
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

async fn move_batch(inner: &Inner, batch: Vec<(Location, Outgoing)>) -> Result<(), DiskError> {
    let (from, outgoing): (Vec<Location>, Vec<Outgoing>) = batch.into_iter().unzip();
    let (to, appended) = inner.extents.append(&outgoing).await;
    note_progress(inner);
    for ((from, to), outgoing) in from.into_iter().zip(to).zip(&outgoing) {
        relocate(inner, &outgoing.meta, from, Location::Extent(to)).await;
    }
    appended?;
    spill_index(inner).await
}

/// The next live entry in disk order. A segment whose names cannot be read now is left to the next pass.
async fn next_to_scrub(inner: &Inner, worker: &mut Worker) -> Option<(u64, u32, BlobName)> {
    loop {
        while let Some((ordinal, name)) = worker.scrub_entries.pop_front() {
            worker.scrub_ordinal = ordinal + 1;
            if inner.extents.is_live(worker.scrub_segment, ordinal) {
                return Some((worker.scrub_segment, ordinal, name));
            }
        }
        let (segment, entries) = inner.extents.next_segment(worker.scrub_segment)?;
        if segment != worker.scrub_segment {
            (worker.scrub_segment, worker.scrub_ordinal) = (segment, 0);
        }
        if worker.scrub_ordinal < word(entries) {
            let mut live = inner.index.live_entries(segment).await.unwrap_or_default();
            live.retain(|(ordinal, _)| *ordinal >= worker.scrub_ordinal);
            worker.scrub_entries = live.into();
        }
        if worker.scrub_entries.is_empty() {
            (worker.scrub_segment, worker.scrub_ordinal) = (segment + 1, 0);
        }
    }
}

/// Verifies stored blobs in disk order until the budget is used.
pub(crate) async fn scrub(inner: &Inner, budget_bytes: u64) -> Result<ScrubReport, StoreError> {
    let _phase = inner.env.phase(Phase::Scrub);
    let mut worker = inner.worker.lock().await;
    if let Some(stopped) = inner.journal.is_stopped() {
        return Err(stopped.into());
    }
    let mut report = ScrubReport::default();
    while report.bytes < budget_bytes {
        let Some((segment, ordinal, name)) = next_to_scrub(inner, &mut worker).await else {
            *worker = Worker::default();
            report.wrapped = true;
            return Ok(report);
        };
        let Some((_, place, meta)) = referenced(inner, segment, ordinal, name).await else {
            continue;
        };
        report.bytes += meta.entry_bytes();
        match inner.extents.verify(place, &meta).await {
            Ok(()) | Err(FetchError::Moved) => {}
            // A sector that cannot be read is as bad as one that reads wrong.
            Err(FetchError::Damaged | FetchError::Disk(_)) => {
                lose(inner, &meta, Location::Extent(place)).await;
                report.bad.push(name);
            }
        }
    }
    Ok(report)
}
