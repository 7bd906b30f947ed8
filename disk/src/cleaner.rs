//! The cleaner: copies what lives in the emptiest segment to the open one, without its dead grains.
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
use hedgerow_env::{DiskError, Instant, Phase, Timeslice};

use crate::blocking_file::Io;
use crate::codec::{narrow, wide};
use crate::extent::{FetchError, Meta, Outgoing, Place, chunks_match};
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
    match free < room.low_water() {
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
    let (config, mut emptied, mut kept) = (&inner.config.extent, 0, BTreeSet::new());
    loop {
        let shortage = shortage(inner);
        let dead_percent = match shortage {
            Shortage::None => config.compact_dead_percent,
            Shortage::Low => config.compact_dead_percent_when_full,
            Shortage::Acute => 1,
        };
        let candidates = inner.extents.to_compact(dead_percent, &kept, WATCHED_MAX);
        let victim = match &mut watch {
            Some(watch) if shortage == Shortage::None && watch.is_needed(inner) => {
                watch.settled(inner.env.now(), &candidates)
            }
            _ => candidates.first().map(|(segment, _)| *segment),
        };
        inner.capacity().is_stuck = victim.is_none() && shortage == Shortage::Acute;
        let Some(segment) = victim else {
            return Ok(());
        };
        if emptied >= segments || emptied > 0 && inner.is_flush_due(&inner.index()) {
            inner.work.notify_one();
            return Ok(());
        }
        let before = inner.extents.progress();
        let cleaned = clean_segment(inner, segment).await;
        if inner.extents.progress() != before {
            await_note(inner).await?;
        }
        kill_doomed(inner);
        inner.extents.remove_dead().await?;
        inner.admission.copied_bytes.store(0, Ordering::Relaxed);
        cleaned?;
        // Damaged entries keep it until they are repaired, which may be never: the others do not wait for
        // that. So do, until a later round, those that nothing refers to and that are not dead yet.
        emptied += u64::from(!inner.extents.has_live_entries(segment));
        kept.insert(segment);
    }
}

async fn clean_segment(inner: &Inner, segment: u64) -> Result<(), DiskError> {
    let _phase = inner.env.phase(Phase::Compaction);
    let Some(live) = inner.index.live_entries(segment).await else {
        return Ok(());
    };
    let (bytes_max, count_max) = batch_limits(inner);
    let (mut batch, mut slice) = (Vec::<Live>::new(), Timeslice::new(&inner.env));
    for (ordinal, name) in live {
        slice.spend_on(0).await;
        let Some(entry) = referenced(inner, segment, ordinal, name).await else {
            continue;
        };
        let end = entry.1.offset + u64::from(entry.1.bytes);
        // The names of a segment with a damaged footer come in any order.
        let is_beyond = |first: &Live| !(1..=bytes_max).contains(&end.wrapping_sub(first.1.offset));
        if batch.len() >= count_max || batch.first().is_some_and(is_beyond) {
            move_batch(inner, std::mem::take(&mut batch)).await?;
        }
        batch.push(entry);
    }
    move_batch(inner, batch).await
}

/// The payloads of `batch`, from one sequential read; `None` where that does not show them intact.
async fn read_together(inner: &Inner, batch: &[Live]) -> Vec<Option<Bytes>> {
    let places = || batch.iter().map(|(_, place, _)| *place);
    let Some(first) = places().min() else {
        return Vec::new();
    };
    let ends = places().map(|place| place.offset + u64::from(place.bytes));
    let span = first.offset..ends.max().unwrap_or(first.offset);
    let read = inner.extents.read_span(first.segment, span).await;
    let (mut payloads, mut slice) = (Vec::with_capacity(batch.len()), Timeslice::new(&inner.env));
    for (_, place, meta) in batch {
        let start = narrow(place.payload_at(meta) - first.offset);
        let end = start + narrow(meta.payload_bytes.into());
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
    append_copies(inner, moves, outgoing).await
}

/// Moves one entry to the open segment. Returns false if its payload does not read intact.
pub(crate) async fn move_entry(
    inner: &Inner,
    (from, place, meta): Live,
) -> Result<bool, DiskError> {
    let length = narrow(meta.payload_bytes.into());
    let Ok(payload) = inner.extents.read(place, &meta, 0, length).await else {
        return Ok(false);
    };
    let (moving, copy) = inner.begin_move(&meta, from, payload);
    let appended = append_copies(inner, vec![moving], vec![copy]).await;
    await_note(inner).await?;
    appended.map(|()| true)
}

async fn append_copies(
    inner: &Inner,
    moves: Vec<Moving>,
    outgoing: Vec<Outgoing>,
) -> Result<(), DiskError> {
    let (places, appended) = inner.extents.append(&outgoing).await;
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
