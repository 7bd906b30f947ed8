//! Reuse of dead pages: on flash, a blob of small whole pages goes into the holes that others have left.
//!
//! Such blobs are the drains of write logs. Their pages die one by one, so the cleaner would copy most of a segment
//! to free the rest. Instead a paged segment gets a *successor*, which lists the live pages where they are, and
//! then takes new blobs in the others.
//!
//! Invariants: those of the cleaner, but nothing is read or copied; a unit loses its pages only together;
//! a blob that finds no free pages in time is stored like any other.
//! Does not: touch a page (`extent::pages` does). Rules: `docs/protocol/space.md`.

use std::pin::pin;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use hedgerow_env::{DiskError, Phase, Timeslice};
use hedgerow_protocol::{EncodedUnits, LEVEL_SAFE_DEFAULTS, LOG_INDEX, UnitEncoding};
use tokio::sync::Notify;

use crate::blocking_file::Io;
use crate::cleaner;
use crate::codec::{narrow, wide};
use crate::extent::{Meta, Outgoing, PAGE_BYTES, Place, Stream};
use crate::grains::Moving;
use crate::index::{Garbage, Index, Location};
use crate::maintenance::{await_note, kill_doomed, note_progress, referenced, spill_index};
use crate::room::WriteClass;
use crate::store::{Inner, Store};

/// A blob is paged if its units have at most so many pages on average. Larger ones are read in order.
const UNIT_PAGES_MAX: usize = 4;
/// It takes at most one part in so many of a page file.
const FILE_SHARE_MAX: u64 = 4;
/// A blob waits so long for free pages. A write log closes if its drain waits for a second.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// What the writer of paged blobs and the worker share.
#[derive(Default)]
pub(crate) struct Reuse {
    /// What the owner has asked for.
    reuses_pages: OnceLock<bool>,
    /// The free pages that a blob waits for.
    wanted: AtomicUsize,
    /// There was neither a page file to reuse nor room for a new one. The cleaner makes that room.
    needs_room: AtomicBool,
    pub(crate) work: Notify,
    tried: Notify,
}

impl Reuse {
    pub(crate) fn is_wanted(&self) -> bool {
        self.wanted.load(Relaxed) > 0
    }

    pub(crate) fn needs_room(&self) -> bool {
        self.needs_room.load(Relaxed)
    }
}

impl Store {
    /// Soon gives the cleaner its own segment, and with `reuses_pages` lets small writes go into dead pages. No
    /// build below feature level 25 opens the pool afterwards.
    pub fn use_streams(&self, reuses_pages: bool) {
        if self.inner.reuse.reuses_pages.set(reuses_pages).is_ok() {
            self.inner.work.notify_one();
        }
    }
}

/// Does what [`Store::use_streams`] has asked for. While the journal is full, that is left to a later round.
pub(crate) async fn open_streams(inner: &Inner) {
    let (extents, journal) = (&inner.extents, &inner.journal);
    if extents.has_streams() || inner.reuse.reuses_pages.get().is_none() {
        return;
    }
    if inner.superblock.content().feature_level < LEVEL_SAFE_DEFAULTS.into() {
        if inner.raise_level(LEVEL_SAFE_DEFAULTS).await.is_err() {
            return;
        }
        extents.number_grains();
        extents.align_payloads();
    }
    if journal.carry_all_notes() || journal.noted().await.is_ok() && journal.carry_all_notes() {
        extents.open_streams();
    }
}

/// Whether a blob goes into a page file.
pub(crate) fn is_for_pages(inner: &Inner, meta: &Meta) -> bool {
    let bytes = u64::from(meta.payload_bytes);
    let is_eligible = inner.extents.has_streams()
        && inner.reuse.reuses_pages.get() == Some(&true)
        && meta.name.container.index != LOG_INDEX
        && meta.name.container.scheme().is_none()
        && (1..=inner.extents.page_file_bytes() / FILE_SHARE_MAX).contains(&bytes);
    let Some((_, units)) = EncodedUnits::of(&meta.header).filter(|_| is_eligible) else {
        return false;
    };
    let (mut count, mut stored) = (0, 0);
    for unit in units.filter(|unit| unit.encoding != UnitEncoding::Trimmed) {
        if !unit.stored_grains().all(|it| it.bytes.len() == PAGE_BYTES)
            || unit.stored_bytes != unit.logical_bytes
        {
            return false;
        }
        (count, stored) = (count + 1, stored + u64::from(unit.stored_bytes));
    }
    stored == bytes && bytes <= wide(count * UNIT_PAGES_MAX * PAGE_BYTES)
}

/// Waits until there are so many free pages, or the worker has not made them.
pub(crate) async fn await_pages(inner: &Inner, pages: usize) {
    if inner.extents.free_pages() >= pages {
        return;
    }
    let mut tried = pin!(inner.reuse.tried.notified());
    tried.as_mut().enable();
    inner.reuse.wanted.store(pages, Relaxed);
    inner.reuse.work.notify_one();
    inner.env.timeout(WAIT_MAX, tried).await.ok();
}

/// Replaces the open paged segment by one with more free pages, if it can. The caller holds the worker.
pub(crate) async fn supply(inner: &Inner) -> Result<(), DiskError> {
    if !inner.reuse.is_wanted() {
        return Ok(());
    }
    let supplied = replace_segment(inner).await;
    inner.reuse.wanted.store(0, Relaxed);
    inner.reuse.tried.notify_waiters();
    supplied?;
    inner.see_free(inner.env.disk().free_bytes(&inner.directory).await?);
    spill_index(inner).await
}

async fn replace_segment(inner: &Inner) -> Result<(), DiskError> {
    let extents = &inner.extents;
    kill_doomed(inner);
    if extents.awaits_reader() {
        return extents.remove_dead().await.map(drop);
    }
    if let Some(open) = extents.open_number(Stream::Paged) {
        extents.finish_if_open(open).await?;
    }
    extents.remove_dead().await?;
    let room = inner.room();
    let spare_bytes = (room.free(WriteClass::Client)).checked_sub(extents.page_file_bytes());
    let is_roomy = spare_bytes >= Some(2 * room.low_water()) && !extents.has_enough_page_files();
    let percent = inner.config.extent.compact_dead_percent_when_full;
    let victim = extents.to_reuse(percent, inner.reuse.wanted.load(Relaxed));
    let is_reused = match victim.filter(|_| !is_roomy) {
        Some(segment) => reuse(inner, segment).await?,
        None => false,
    };
    let may_begin = spare_bytes >= Some(room.low_water() / 2);
    (inner.reuse.needs_room).store(!is_reused && !may_begin, Relaxed);
    match (is_reused, may_begin) {
        (true, _) => Ok(()),
        (false, true) => (extents.begin_page_file(&mut extents.turn(Stream::Paged).await)).await,
        (false, false) => {
            inner.work.notify_one();
            Ok(())
        }
    }
}

/// Moves the entries of a paged segment to its successor, and removes it. False if that would free too little.
async fn reuse(inner: &Inner, segment: u64) -> Result<bool, DiskError> {
    let _phase = inner.env.phase(Phase::Compaction);
    let extents = &inner.extents;
    let Some(live) = inner.index.live_entries(segment).await else {
        return Ok(false);
    };
    let (mut moves, mut survivors) = (Vec::new(), Vec::new());
    let mut slice = Timeslice::new(&inner.env);
    for (ordinal, name) in live {
        if let Some((from, _, meta)) = referenced(inner, segment, ordinal, name).await {
            let (moving, survivor) = inner.begin_move_in_place(&meta, from);
            moves.push(moving);
            survivors.push(survivor);
            slice.spend_on(narrow(meta.payload_bytes.into())).await;
        }
    }
    let kept: usize = survivors.iter().map(|it| it.meta.sums.len()).sum();
    let freed = extents.page_count(segment) - kept;
    if 2 * wide(freed * PAGE_BYTES) < extents.dead_bytes_of(segment) {
        // Most of its dead pages are in units that are partly live, which only a copy frees.
        return cleaner::empty(inner, segment).await.map(|()| false);
    }
    if freed < inner.reuse.wanted.load(Relaxed) {
        return Ok(false);
    }
    let mut turn = extents.turn(Stream::Paged).await;
    let succeeded = extents.succeed(&mut turn, segment, &survivors).await;
    drop(turn);
    let places = match succeeded {
        // The cleaner reports the blobs of a lost file as damaged.
        Err(DiskError::NotFound { .. }) => {
            return cleaner::empty(inner, segment).await.map(|()| false);
        }
        places => places?,
    };
    note_progress(inner);
    for ((moving, survivor), to) in moves.iter().zip(survivors).zip(places) {
        switch(inner, moving, survivor, to).await;
    }
    // The entries that nothing refers to die once their deletions are durable.
    drop(inner.journal.flushed().await);
    await_note(inner).await?;
    kill_doomed(inner);
    extents.remove_dead().await.map(|_| true)
}

/// Has the index name the entry at `to`. A damaged blob stays marked, since its pages are the same.
async fn switch(inner: &Inner, moving: &Moving, survivor: Outgoing, to: Place) {
    let Meta { name, origin, .. } = survivor.meta;
    let switch = |index: &mut Index| {
        let location = index.get(name).map(|entry| entry.location);
        let moving = moving.wherever_marked(location);
        let garbage = inner.end_move(index, &moving, survivor.meta, to);
        if matches!(location, Some(Location::Lost(_))) {
            let (sound, damaged) = (Location::Extent(to), Location::Lost(Some(to)));
            index.relocate(name, origin, sound, damaged);
        }
        garbage
    };
    let garbage = inner.index.with(name, Io::Async, switch).await;
    // An index that cannot be read keeps the blob where it is.
    inner.discard(garbage.unwrap_or(Some(Garbage::Extent(to))));
}

#[cfg(test)]
#[path = "reuse_tests.rs"]
mod tests;
