//! The cleaner: copies what lives in a segment to the cold stream, without its dead grains.
//!
//! Copies never lie among new writes, which die sooner. While space is short, old segments are thus cleaned
//! early and stay full afterwards, and young ones are left to die.
//!
//! Invariants: bytes are verified before they are copied; an index entry moves only if it is still where
//! the copy was read; a segment is removed only after the journal has noted its copies; an entry that
//! cannot be read is as damaged as one that reads wrong.
//! Does not: need anything but its own pool. It runs in the worker's rounds (`maintenance`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{DiskError, Instant, Phase, Timeslice};

use crate::blocking_file::Io;
use crate::codec::{narrow, wide};
use crate::extent::{FetchError, Meta, Outgoing, Place, Stream, chunks_match};
use crate::grains::Moving;
use crate::index::{Garbage, Index, Location};
use crate::maintenance::{
    await_note, batch_limits, kill_doomed, lose_and_tell, note_progress, referenced, spill_index,
};
use crate::room::WriteClass;
use crate::store::Inner;

/// A live entry of the segment that is being cleaned.
type Live = (Location, Place, Arc<Meta>);

/// While there is room, a segment is watched for so long before it is copied.
const WATCH_TIME: Duration = Duration::from_secs(5);
/// It is watched again if one part in so many of its live data has died meanwhile.
const DYING_SHARE: u64 = 8;
/// While there is room and data keeps dying, so much of a segment must be dead. Waiting then saves most copies.
const DEAD_PERCENT_WHILE_DYING: u64 = 80;
/// When writers are about to stop, this much is enough.
const ACUTE_DEAD_PERCENT: u64 = 1;
/// Segments that are watched at a time.
const WATCHED_MAX: usize = 64;

/// Keeps the cleaner from copying data that is about to die, as that ahead of a sequential overwrite is.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    segments: BTreeMap<u64, (Instant, u64)>,
    /// When a blob was last deleted.
    pub(crate) deleted: Option<Instant>,
}

impl Watch {
    /// Whether more data may be about to die.
    fn is_needed(&self, inner: &Inner) -> bool {
        let is_recent = |at| inner.env.now().since(at) < WATCH_TIME;
        inner.extents.is_busy() || self.deleted.is_some_and(is_recent)
    }

    /// The first of `candidates`, each with its live bytes, that has stopped dying.
    fn settled(&mut self, now: Instant, candidates: &[(u64, u64)]) -> Option<u64> {
        let (former, mut settled) = (std::mem::take(&mut self.segments), None);
        for &(segment, live_bytes) in candidates {
            let (since, before) = former.get(&segment).copied().unwrap_or((now, live_bytes));
            let is_dying = live_bytes < before - before / DYING_SHARE;
            let watched = if is_dying {
                (now, live_bytes)
            } else {
                (since, before)
            };
            self.segments.insert(segment, watched);
            settled = settled.or((now.since(watched.0) >= WATCH_TIME).then_some(segment));
        }
        settled
    }
}

/// How short of free space a pool is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shortage {
    None,
    /// Writers are paced.
    Low,
    /// They are about to stop.
    Acute,
}

fn shortage(inner: &Inner) -> Shortage {
    let (room, wanted) = (inner.room(), &inner.admission.wanted_bytes);
    let free = room.free(WriteClass::Client);
    if free < wanted.load(Ordering::Relaxed).max(room.low_water() / 4) {
        return Shortage::Acute;
    }
    wanted.store(0, Ordering::Relaxed);
    let for_pages = u64::from(inner.reuse.needs_room()) * inner.extents.page_file_bytes();
    match free < room.low_water() + for_pages {
        true => Shortage::Low,
        false => Shortage::None,
    }
}

/// Cleans up to `segments` segments, and asks for another round if more are worth it. Without `watch` it
/// does not wait for dying ones.
pub(crate) async fn clean(
    inner: &Inner,
    segments: u64,
    mut watch: Option<&mut Watch>,
) -> Result<(), DiskError> {
    let (mut emptied, mut kept) = (0, BTreeSet::new());
    loop {
        let shortage = shortage(inner);
        let mut victim = choose(inner, shortage, watch.as_deref_mut(), &kept);
        if victim.is_none() && shortage == Shortage::Acute {
            for open in inner.extents.open_and_dead(ACUTE_DEAD_PERCENT) {
                inner.extents.finish_if_open(open).await?;
            }
            if inner.extents.remove_dead().await? {
                continue;
            }
            victim = choose(inner, shortage, None, &kept);
        }
        inner.capacity().is_stuck = victim.is_none() && shortage == Shortage::Acute;
        let Some(segment) = victim else {
            return Ok(());
        };
        let is_needed_elsewhere = inner.reuse.is_wanted() || inner.is_flush_due(&inner.index());
        if emptied >= segments || emptied > 0 && is_needed_elsewhere {
            inner.work.notify_one();
            return Ok(());
        }
        empty(inner, segment).await?;
        // Damaged entries keep it until they are repaired, which may be never: the others do not wait for
        // that. So do, until a later round, those that nothing refers to and that are not dead yet.
        emptied += u64::from(!inner.extents.has_live_entries(segment));
        kept.insert(segment);
    }
}

/// The segment to clean next, but none of those that are `kept`.
fn choose(
    inner: &Inner,
    shortage: Shortage,
    watch: Option<&mut Watch>,
    kept: &BTreeSet<u64>,
) -> Option<u64> {
    let (config, extents) = (&inner.config.extent, &inner.extents);
    let emptiest = |percent| Some(extents.to_compact(percent, kept, 1).pop()?.0);
    match (shortage, watch.filter(|watch| watch.is_needed(inner))) {
        (Shortage::None, Some(watch)) => {
            let percent = config.compact_dead_percent.max(DEAD_PERCENT_WHILE_DYING);
            let candidates = extents.to_compact(percent, kept, WATCHED_MAX);
            watch.settled(inner.env.now(), &candidates)
        }
        (Shortage::None, None) => emptiest(config.compact_dead_percent),
        (Shortage::Low, _) if extents.has_streams() => {
            extents.to_compact_by_age(config.compact_dead_percent_when_full, kept)
        }
        (Shortage::Low, _) => emptiest(config.compact_dead_percent_when_full),
        (Shortage::Acute, _) => emptiest(ACUTE_DEAD_PERCENT),
    }
}

/// Copies what lives in a finished segment, and removes that if nothing is left.
pub(crate) async fn empty(inner: &Inner, segment: u64) -> Result<(), DiskError> {
    let before = inner.extents.progress();
    let cleaned = clean_segment(inner, segment).await;
    if inner.extents.progress() != before {
        await_note(inner).await?;
    }
    kill_doomed(inner);
    inner.extents.remove_dead().await?;
    inner.admission.copied_bytes.store(0, Ordering::Relaxed);
    cleaned
}

async fn clean_segment(inner: &Inner, segment: u64) -> Result<(), DiskError> {
    let _phase = inner.env.phase(Phase::Compaction);
    let Some(live) = inner.index.live_entries(segment).await else {
        return Ok(());
    };
    let (bytes_max, count_max) = batch_limits(inner);
    let (mut batch, mut batch_bytes) = (Vec::<Live>::new(), 0);
    let mut slice = Timeslice::new(&inner.env);
    for (ordinal, name) in live {
        slice.spend_on(0).await;
        let Some(entry) = referenced(inner, segment, ordinal, name).await else {
            continue;
        };
        let end = entry.1.offset + entry.1.span_bytes();
        // The names of a segment with a damaged footer come in any order.
        let is_beyond = |first: &Live| !(1..=bytes_max).contains(&end.wrapping_sub(first.1.offset));
        batch_bytes += u64::from(entry.1.bytes);
        if batch.len() >= count_max
            || batch_bytes > bytes_max
            || batch.first().is_some_and(is_beyond)
        {
            move_batch(inner, std::mem::take(&mut batch)).await?;
            batch_bytes = entry.1.bytes.into();
        }
        batch.push(entry);
    }
    move_batch(inner, batch).await
}

/// The payloads of `batch`, from few large reads; `None` where those do not show them intact.
async fn read_together(inner: &Inner, batch: &[Live]) -> Vec<Option<Bytes>> {
    let places = || batch.iter().map(|(_, place, _)| *place);
    let Some(first) = places().min() else {
        return Vec::new();
    };
    let read = if first.is_paged {
        let entries = Vec::from_iter(batch.iter().map(|(.., meta)| &**meta));
        inner.extents.read_scattered(first.segment, &entries).await
    } else {
        let ends = places().map(|place| place.offset + u64::from(place.bytes));
        let span = first.offset..ends.max().unwrap_or(first.offset);
        inner.extents.read_span(first.segment, span).await
    };
    let (mut payloads, mut slice) = (Vec::with_capacity(batch.len()), Timeslice::new(&inner.env));
    let mut end = 0;
    for (_, place, meta) in batch {
        let start = match first.is_paged {
            true => end,
            false => narrow(place.payload_at(meta) - first.offset),
        };
        end = start + narrow(meta.payload_bytes.into());
        let read = read.as_ref().filter(|read| end <= read.len());
        let payload = read.map(|read| read.slice(start..end));
        payloads.push(payload.filter(|payload| chunks_match(payload, &meta.sums)));
        slice.spend_on(end - start).await;
    }
    payloads
}

async fn move_batch(inner: &Inner, batch: Vec<Live>) -> Result<(), DiskError> {
    let (mut moves, mut outgoing) = (Vec::new(), Vec::new());
    let payloads = read_together(inner, &batch).await;
    let mut slice = Timeslice::new(&inner.env);
    for ((from, place, meta), payload) in batch.into_iter().zip(payloads) {
        let length = narrow(meta.payload_bytes.into());
        slice.spend_on(length).await;
        let read = match payload {
            Some(payload) => Ok(payload),
            None => inner.extents.read(place, &meta, 0, length).await,
        };
        match read {
            Ok(payload) => {
                let (moving, copy) = inner.begin_move(&meta, from, payload);
                moves.push(moving);
                outgoing.push(copy);
            }
            Err(FetchError::Moved) => {}
            // A sector that cannot be read must not stop the pool, at every start anew: other
            // members have the blob.
            Err(FetchError::Damaged | FetchError::Disk(_)) => {
                lose_and_tell(inner, &meta, Location::Extent(place)).await;
            }
        }
    }
    let copied = outgoing.iter().map(|copy| wide(copy.payload.len())).sum();
    (inner.admission.copied_bytes).fetch_add(copied, Ordering::Relaxed);
    (inner.admission.all_copied_bytes).fetch_add(copied, Ordering::Relaxed);
    append_copies(inner, moves, outgoing).await
}

/// Moves one entry to a later segment. Returns false if its payload does not read intact.
pub(crate) async fn move_entry(
    inner: &Inner,
    (from, place, meta): Live,
) -> Result<bool, DiskError> {
    let length = narrow(meta.payload_bytes.into());
    let Ok(payload) = inner.extents.read(place, &meta, 0, length).await else {
        return Ok(false);
    };
    // Of two entries that a crash leaves, that of the later segment counts.
    let open = [Stream::Cold, Stream::Fresh].map(|stream| inner.extents.open_number(stream));
    for open in open
        .into_iter()
        .flatten()
        .filter(|open| *open < place.segment)
    {
        inner.extents.finish_if_open(open).await?;
    }
    let (moving, copy) = inner.begin_move(&meta, from, payload);
    let appended = append_copies(inner, vec![moving], vec![copy]).await;
    await_note(inner).await?;
    appended.map(|()| true)
}

/// Where copies go.
fn stream(inner: &Inner) -> Stream {
    match inner.extents.has_streams() && !active(Mutant::CopiesAmongFresh) {
        true => Stream::Cold,
        false => Stream::Fresh,
    }
}

async fn append_copies(
    inner: &Inner,
    moves: Vec<Moving>,
    outgoing: Vec<Outgoing>,
) -> Result<(), DiskError> {
    let (mut places, mut appended) = inner.extents.append(stream(inner), &outgoing).await;
    if stream(inner) == Stream::Cold && matches!(appended, Err(DiskError::NoSpace { .. })) {
        // On a full file system the fresh segment may have the only room.
        let rest = &outgoing[places.len()..];
        let (more, outcome) = inner.extents.append(Stream::Fresh, rest).await;
        places.extend(more);
        appended = outcome;
    }
    note_progress(inner);
    for ((moving, to), copy) in moves.iter().zip(places).zip(outgoing) {
        let name = copy.meta.name;
        let switch = |index: &mut Index| inner.end_move(index, moving, copy.meta, to);
        let garbage = inner.index.with(name, Io::Async, switch).await;
        // An index that cannot be read keeps the blob where it is.
        inner.discard(garbage.unwrap_or(Some(Garbage::Extent(to))));
    }
    appended?;
    spill_index(inner).await
}

#[cfg(test)]
#[path = "ageing_tests.rs"]
mod ageing_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_is_copied_only_once_it_has_stopped_dying() {
        let mut watch = Watch::default();
        let mut look = |second: u64, live_bytes| {
            let now = Instant::from_nanoseconds(second * 1_000_000_000);
            watch.settled(now, &[(1, live_bytes), (2, 800 - second)])
        };
        let chosen = [look(0, 800), look(4, 600), look(8, 590), look(9, 580)];
        assert_eq!(chosen, [None, None, Some(2), Some(1)]);
    }
}
