//! The extent store of a pool: blobs in large segments that are written front to back.
//!
//! A batch is written, synced and only then indexed. A finished segment ends in a footer from which
//! the index is rebuilt; the unfinished ones, one for each [`Stream`], are scanned and verified, then finished, at
//! open. Which entries are dead is a small map in the segment itself, kept twice and written
//! alternately.
//!
//! Invariants: durable bytes are never overwritten except dead maps and dead pages (`pages`); a segment's file is removed
//! only when all its entries are dead or moved and no read pins it; a full disk costs no entry that
//! was written before it was met, and no file is made that is known not to fit; the number of open
//! files does not grow with the number of segments.
//! Does not: hold the index of names (`index` does) or decide when to flush.
//! Layout: `docs/format/extent.md`.

mod append;
mod check;
mod dead_log;
mod files;
pub(crate) mod format;
mod indexed;
mod open;
mod open_files;
mod pages;
mod ranks;
mod run;
mod segment;
mod spares;
mod streams;
mod trims;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hedgerow_env::{DiskError, Env, File, OpenMode, StoreId};

use self::format::encode_dead;
pub(crate) use self::format::{
    CHUNK_BYTES, DEAD_SLOT_AT, Found, Meta, PAGE_BYTES, Place, chunk_sums, chunk_sums_of_grains,
    chunks_match, sum_count,
};
pub(crate) use self::indexed::{Footer, SegmentLoad};
pub(crate) use self::open::Listing;
use self::open_files::OpenFiles;
use self::pages::{Holes, Route};
use self::ranks::{Rank, Ranks};
use self::segment::Segment;
pub(crate) use self::segment::{Size, Summary};
use self::streams::Kind;
pub(crate) use self::streams::{ByStream, Progress, Stream};
use self::trims::GrainNumbers;
use crate::codec::{narrow, wide};
use crate::descriptors;

/// A pool keeps open at most one in so many of the process's descriptors: four pools take a
/// quarter, and the rest is for journals, metadata and connections. More pools share that quarter.
const DESCRIPTOR_SHARE: u64 = 16;
/// A segment is finished at so many entries and grains together: its dead map has a bit for each, and
/// room for those of one more blob.
const DEAD_BITS_MAX: usize = 63_000;
/// Dead maps that are written and synced at once.
const DEAD_MAPS_IN_FLIGHT: usize = 8;

/// How the extent store is sized.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExtentConfig {
    /// Bytes of data after which a segment is finished.
    pub segment_bytes: u64,
    /// A finished segment is compacted once this share of its data is dead.
    pub compact_dead_percent: u64,
    /// The share that is enough while space is short.
    pub compact_dead_percent_when_full: u64,
    /// How many segment files stay open; fewer when the process has a low descriptor limit.
    pub open_segments_max: usize,
    /// A pool with so many page files reuses their dead pages even while it has room for another.
    pub page_files_enough: usize,
}

impl Default for ExtentConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            compact_dead_percent: 50,
            compact_dead_percent_when_full: 5,
            // 256 GiB of data. A miss costs one more system call.
            open_segments_max: 4096,
            page_files_enough: usize::MAX,
        }
    }
}

impl ExtentConfig {
    /// Small segments for tests and simulation.
    #[must_use]
    pub fn small() -> Self {
        Self {
            segment_bytes: 256 << 10,
            open_segments_max: 2,
            page_files_enough: 1,
            ..Self::default()
        }
    }

    /// How many segment files stay open in a process with this limit on descriptors.
    fn open_segments(&self, descriptor_limit: Option<u64>) -> usize {
        let share = descriptor_limit.map_or(usize::MAX, |limit| narrow(limit / DESCRIPTOR_SHARE));
        self.open_segments_max.min(share)
    }
}

/// A blob to be written.
#[derive(Debug, Clone)]
pub(crate) struct Outgoing {
    pub(crate) meta: Meta,
    pub(crate) payload: Bytes,
    /// How many grains it has.
    pub(crate) grains: usize,
    /// False for a copy of an entry that is not aligned: cleaning must not make it larger.
    pub(crate) may_align: bool,
    /// The checksum of each page, if it is to go into a page file.
    pub(crate) page_sums: Vec<u64>,
}

impl Outgoing {
    /// A blob whose payload follows its header.
    pub(crate) fn inline(meta: Meta, payload: Bytes, grains: usize, may_align: bool) -> Self {
        Self {
            meta,
            payload,
            grains,
            may_align,
            page_sums: Vec::new(),
        }
    }

    /// What a segment has of a paged blob.
    pub(crate) fn head(meta: Meta, grains: usize) -> Self {
        Self::inline(meta, Bytes::new(), grains, false)
    }
}

/// Why stored bytes could not be returned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FetchError {
    /// The bytes fail their checksum.
    #[error("damaged")]
    Damaged,
    /// The segment is gone: look the name up again.
    #[error("moved")]
    Moved,
    /// The device failed the read.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

struct Open {
    number: u64,
    /// Where the next batch begins.
    end: u64,
    /// The encoded entries so far: the footer's contents.
    footer: Vec<u8>,
    grains: GrainNumbers,
    /// Of a paged segment that this start has begun.
    holes: Option<Holes>,
}

struct State {
    segments: BTreeMap<u64, Segment>,
    /// Of those that are not fresh. While the pool opens, also of those that are only listed.
    kinds: BTreeMap<u64, Kind>,
    /// The numbers of the segments, each behind its [`Kind::birth`].
    by_birth: BTreeSet<(u64, u64)>,
    ranks: Ranks,
    /// The segments whose dead map changed since it was written.
    dirty: BTreeSet<u64>,
    /// The segments that no run of the index lists.
    unindexed: BTreeSet<u64>,
    /// Of all segments, like the next two.
    file_bytes: u64,
    dead_bytes: u64,
    trimmed_bytes: u64,
    /// The payload that removed segments still called live, because their dead bytes were estimated.
    overestimate_bytes: i64,
    files: OpenFiles,
    spares: spares::Spares,
    open: ByStream<Option<Open>>,
    /// How far entries were appended and synced.
    progress: ByStream<Progress>,
    /// The last segment of each stream that was listed or noted when the pool opened.
    last_listed: ByStream<u64>,
    next_number: u64,
    /// There is a note that names were lost.
    names_lost: bool,
    /// While the pool opens: the maps of the dead log, if it has one.
    logged: Option<dead_log::Logged>,
}

impl State {
    fn kind(&self, number: u64) -> Kind {
        self.kinds.get(&number).copied().unwrap_or_default()
    }

    fn set_kind(&mut self, number: u64, kind: Kind) {
        match kind {
            Kind::Fresh => self.kinds.remove(&number),
            Kind::Cold | Kind::Paged(_) => self.kinds.insert(number, kind),
        };
    }

    /// The stream of segment `number` has reached its end.
    fn advance(&mut self, number: u64) {
        let (stream, entries) = (self.kind(number).stream(), self.segments[&number].entries);
        self.progress[stream] = self.progress[stream].max(Progress {
            segment: number,
            entries: wide(entries),
        });
    }

    fn add(&mut self, number: u64, mut segment: Segment) {
        let kind = self.kind(number);
        segment.page_bytes = kind.page_file().map_or(0, streams::PageFile::bytes);
        self.by_birth.insert((kind.birth(number), number));
        if segment.dead_dirty {
            self.dirty.insert(number);
        }
        if segment.names.is_some() {
            self.unindexed.insert(number);
        }
        self.file_bytes += segment.file_bytes + segment.page_bytes;
        self.dead_bytes += segment.dead_bytes();
        self.trimmed_bytes += u64::from(segment.trims.bytes);
        self.ranks.change(number, None, Rank::of(&segment));
        self.segments.insert(number, segment);
        self.advance(number);
    }

    fn remove(&mut self, number: u64) {
        if let Some(segment) = self.segments.remove(&number) {
            self.ranks.change(number, Rank::of(&segment), None);
            self.file_bytes -= segment.file_bytes + segment.page_bytes;
            self.dead_bytes -= segment.dead_bytes();
            self.trimmed_bytes -= u64::from(segment.trims.bytes);
            self.overestimate_bytes += segment.live_payload_bytes();
        }
        let kind = self.kinds.remove(&number).unwrap_or_default();
        self.by_birth.remove(&(kind.birth(number), number));
        self.dirty.remove(&number);
        self.unindexed.remove(&number);
    }

    /// Changes a segment, unless it was removed, and the sums and its rank with it.
    fn change<T>(&mut self, number: u64, act: impl FnOnce(&mut Segment) -> T) -> Option<T> {
        let segment = self.segments.get_mut(&number)?;
        self.file_bytes -= segment.file_bytes;
        self.dead_bytes -= segment.dead_bytes();
        self.trimmed_bytes -= u64::from(segment.trims.bytes);
        let before = Rank::of(segment);
        let result = act(segment);
        self.ranks.change(number, before, Rank::of(segment));
        self.file_bytes += segment.file_bytes;
        self.dead_bytes += segment.dead_bytes();
        self.trimmed_bytes += u64::from(segment.trims.bytes);
        if segment.dead_dirty {
            self.dirty.insert(number);
        }
        Some(result)
    }
}

/// The extent segments of one pool.
pub(crate) struct Extents {
    env: Env,
    directory: String,
    store: StoreId,
    config: ExtentConfig,
    /// A segment is finished at so many entries, which are in memory until then.
    entries_max: AtomicUsize,
    /// Shows the device to work where a segment of a few pages has lost them all.
    witness: Arc<dyn File>,
    /// Whether new entries get grain numbers.
    numbers_grains: AtomicBool,
    /// Whether new entries with large payloads are aligned.
    aligns_payloads: AtomicBool,
    /// Whether streams other than the fresh one may have segments.
    has_streams: AtomicBool,
    state: Mutex<State>,
    /// Held while dead maps are written.
    dead_log: tokio::sync::Mutex<dead_log::DeadLog>,
    /// See [`append::Turn`].
    turns: ByStream<tokio::sync::Mutex<Option<DiskError>>>,
}

impl Extents {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state
            .lock()
            .expect("nobody panics while holding the extents' lock")
    }

    /// The file of a segment that cannot be removed meanwhile; opened again if it was evicted.
    async fn file(&self, number: u64) -> Result<Arc<dyn File>, DiskError> {
        if let Some(file) = self.state().files.get(number) {
            return Ok(file);
        }
        let file = self.open_file(number, OpenMode::Existing).await?;
        Ok(self.state().files.insert(number, file))
    }

    async fn open_file(&self, number: u64, mode: OpenMode) -> Result<Arc<dyn File>, DiskError> {
        let path = self.path(number);
        let open = || self.env.disk().open(&path, mode);
        descriptors::retry(&self.env, open, || self.close_idle_files()).await
    }

    pub(crate) async fn sync_directory(&self) -> Result<(), DiskError> {
        let sync = || self.env.disk().sync_directory(&self.directory);
        descriptors::retry(&self.env, sync, || self.close_idle_files()).await
    }

    fn close_idle_files(&self) {
        self.state().files.shrink_to(0);
    }

    /// Keeps the segment from being removed until the result is dropped.
    pub(crate) fn pin(&self, number: u64) -> Result<Arc<()>, FetchError> {
        let state = self.state();
        let segment = state.segments.get(&number).ok_or(FetchError::Moved)?;
        Ok(Arc::clone(&segment.pin))
    }

    pub(crate) fn numbers_grains(&self) -> bool {
        self.numbers_grains.load(Ordering::Relaxed)
    }

    /// Call it once the superblock keeps older builds out.
    pub(crate) fn number_grains(&self) {
        self.numbers_grains.store(true, Ordering::Relaxed);
    }

    /// Call it once the superblock keeps older builds out.
    pub(crate) fn align_payloads(&self) {
        self.aligns_payloads.store(true, Ordering::Relaxed);
    }

    pub(crate) fn aligns_payloads(&self) -> bool {
        self.aligns_payloads.load(Ordering::Relaxed)
    }

    /// Call it once the superblock keeps older builds out, and the journal carries the notes of all streams.
    pub(crate) fn open_streams(&self) {
        self.has_streams.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_streams(&self) -> bool {
        self.has_streams.load(Ordering::Relaxed)
    }

    /// Keeps no more than `files` segments open.
    pub(crate) fn limit_open_files(&self, files: usize) {
        self.state().files.lower_limit(files);
    }

    /// Finishes segments at `entries`, if that is fewer than so far.
    pub(crate) fn limit_entries(&self, entries: usize) {
        self.entries_max.fetch_min(entries, Ordering::Relaxed);
    }

    /// The entries that the open segment of `stream` may keep in memory. The streams share one budget.
    fn entries_max(&self, stream: Stream) -> usize {
        let all = self.entries_max.load(Ordering::Relaxed);
        match stream {
            Stream::Fresh if !self.has_streams() => all,
            Stream::Fresh => all / 2,
            Stream::Cold | Stream::Paged => all / 4,
        }
    }

    /// Whether a segment with so many entries and grains takes another entry.
    fn has_numbers(&self, stream: Stream, entries: usize, grains: GrainNumbers) -> bool {
        entries < self.entries_max(stream).max(1)
            && (grains.used() == 0 || entries + grains.used() < DEAD_BITS_MAX)
    }

    /// How far entries were appended and synced: each stream's last segment, and how many it has.
    pub(crate) fn progress(&self) -> ByStream<Progress> {
        self.state().progress
    }

    /// Marks an entry dead in memory; [`Extents::sync_dead`] makes it durable.
    pub(crate) fn kill(&self, place: Place) {
        self.state()
            .change(place.segment, |segment| segment.kill(place));
    }

    /// Makes every entry killed so far durably dead.
    pub(crate) async fn sync_dead(&self) -> Result<(), DiskError> {
        let dirty = Vec::from_iter(self.state().dirty.iter().copied());
        self.sync_dead_of(dirty).await
    }

    /// The same in the segments that no run lists yet.
    pub(crate) async fn sync_dead_of_unindexed(&self) -> Result<(), DiskError> {
        let unindexed = Vec::from_iter(self.state().unindexed.iter().copied());
        self.sync_dead_of(unindexed).await
    }

    async fn sync_dead_of(&self, numbers: Vec<u64>) -> Result<(), DiskError> {
        let mut log = self.dead_log.lock().await;
        for batch in numbers.chunks(dead_log::BATCH_MAPS) {
            let maps = Vec::from_iter(batch.iter().filter_map(|it| self.next_dead_map(*it)));
            if maps.is_empty() {
                continue;
            }
            let logged = maps.iter().map(|(number, map, _)| (*number, Some(map)));
            self.log_dead_maps(&mut log, logged.collect()).await?;
            let writes = stream::iter(maps).map(|(number, map, pin)| async move {
                let _pin = pin;
                let offset = DEAD_SLOT_AT[narrow(map.sequence % 2)];
                let bytes = encode_dead(self.store, number, &map);
                self.write_dead_map(number, offset, bytes).await
            });
            let outcomes: Vec<_> = writes.buffered(DEAD_MAPS_IN_FLIGHT).collect().await;
            if let Some(error) = outcomes.into_iter().find_map(Result::err) {
                // Where the log stays, the pool stops, and this is its last batch.
                self.give_dead_log_up(&mut log, &error).await.ok();
                return Err(error);
            }
        }
        self.rewrite_dead_log_if_due(&mut log).await
    }

    /// The map to write of a segment, if it has changed, with a pin that keeps the segment's file.
    fn next_dead_map(&self, number: u64) -> Option<(u64, format::DeadMap, Arc<()>)> {
        let mut state = self.state();
        let is_dirty = state.dirty.remove(&number);
        let segment = state.segments.get_mut(&number).filter(|_| is_dirty)?;
        Some((number, segment.next_dead_map(), Arc::clone(&segment.pin)))
    }

    /// Reads and verifies `length` bytes at `offset` of the payload of the entry at `place`.
    pub(crate) async fn read(
        &self,
        place: Place,
        meta: &Meta,
        offset: usize,
        length: usize,
    ) -> Result<Bytes, FetchError> {
        if place.is_paged {
            let (range, first) = (offset..offset + length, offset / PAGE_BYTES);
            let pages = self.read_paged((place, meta), range, Route::Cache).await?;
            let wanted = pages.slice(offset % PAGE_BYTES..offset % PAGE_BYTES + length);
            return (meta.pages_match(first, &pages).then_some(wanted)).ok_or(FetchError::Damaged);
        }
        let _pin = self.pin(place.segment)?;
        let file = self.file(place.segment).await?;
        read_chunks(&*file, place.payload_at(meta), meta, offset, length).await
    }

    /// `range` of the payload of the entry at `place`, as the device returns it.
    pub(crate) async fn read_unverified(
        &self,
        place: Place,
        meta: &Meta,
        range: Range<usize>,
    ) -> Option<Bytes> {
        if place.is_paged {
            let (start, length) = (range.start % PAGE_BYTES, range.len());
            let pages = self.read_paged((place, meta), range, Route::Cache).await;
            return Some(pages.ok()?.slice(start..start + length));
        }
        let at = place.payload_at(meta) + wide(range.start);
        (self.read_span(place.segment, at..at + wide(range.len()))).await
    }

    /// `span` of a segment's file, as the device returns it.
    pub(crate) async fn read_span(&self, segment: u64, span: Range<u64>) -> Option<Bytes> {
        let _pin = self.pin(segment).ok()?;
        let file = self.file(segment).await.ok()?;
        let length = narrow(span.end - span.start);
        file.read_at(span.start, length).await.ok()
    }

    /// The file that has the payload of the entry at `place`, and where in it the byte `at` of that lies.
    pub(crate) fn payload_place(
        &self,
        place: Place,
        meta: &Meta,
        at: u64,
    ) -> Option<(String, u64)> {
        match place.is_paged {
            true => self.page_place(place, meta, at),
            false => Some((self.path(place.segment), place.payload_at(meta) + at)),
        }
    }

    /// Up to `limit` finished segments of which `percent` is dead, but for those that are `kept`: the emptiest
    /// first, each with its live bytes.
    pub(crate) fn to_compact(
        &self,
        percent: u64,
        kept: &BTreeSet<u64>,
        limit: usize,
    ) -> Vec<(u64, u64)> {
        let state = self.state();
        let victims = state.ranks.victims(percent).filter(|it| !kept.contains(it));
        let live_bytes = |segment: &Segment| segment.size_bytes() - segment.dead_bytes();
        let victims = victims.map(|number| (number, live_bytes(&state.segments[&number])));
        victims.take(limit).collect()
    }

    /// Of the same segments, the one whose cleaning frees the most for the longest time.
    pub(crate) fn to_compact_by_age(&self, percent: u64, kept: &BTreeSet<u64>) -> Option<u64> {
        let state = self.state();
        state.ranks.by_age(percent, kept, state.next_number)
    }

    pub(crate) fn has_live_entries(&self, number: u64) -> bool {
        (self.state().segments.get(&number)).is_some_and(|segment| !segment.is_all_dead())
    }

    pub(crate) fn dead_bytes_of(&self, number: u64) -> u64 {
        (self.state().segments.get(&number)).map_or(0, Segment::dead_bytes)
    }

    /// See [`Kind::birth`].
    pub(crate) fn birth(&self, number: u64) -> u64 {
        self.state().kind(number).birth(number)
    }

    /// The lowest birth from `from` on, and the segments that have it.
    pub(crate) fn born_from(&self, from: u64) -> Option<(u64, Vec<u64>)> {
        let state = self.state();
        let (birth, _) = *state.by_birth.range((from, 0)..).next()?;
        let born = state.by_birth.range((birth, 0)..(birth + 1, 0));
        Some((birth, born.map(|(_, number)| *number).collect()))
    }

    /// The lowest segment from `from` on, and how many entries it has.
    pub(crate) fn next_segment(&self, from: u64) -> Option<(u64, usize)> {
        let state = self.state();
        let (number, segment) = state.segments.range(from..).next()?;
        Some((*number, segment.entries))
    }

    /// What the segments take on disk.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.state().file_bytes
    }

    /// The same without what the open ones have not used yet, and their data that nothing refers to.
    pub(crate) fn written_and_dead_bytes(&self) -> (u64, u64) {
        let state = self.state();
        let unused = state.open.0.iter().flatten().map(|open| {
            let written = open.end + wide(open.footer.len());
            (state.segments[&open.number].file_bytes).saturating_sub(written)
        });
        (state.file_bytes - unused.sum::<u64>(), state.dead_bytes)
    }

    /// What the index counts as live payload and is not: the dead grains of live entries, and the
    /// error of the estimates that no footer can correct any more.
    pub(crate) fn overcounted_bytes(&self) -> i64 {
        let state = self.state();
        (state.overestimate_bytes).saturating_add_unsigned(state.trimmed_bytes)
    }

    /// The most that cleaning one segment can copy.
    pub(crate) fn largest_segment_bytes(&self) -> u64 {
        let state = self.state();
        let open = state.open.0.iter().flatten();
        let open = open.map(|open| state.segments[&open.number].data.bytes);
        open.fold(
            state.ranks.largest_bytes().max(self.config.segment_bytes),
            u64::max,
        )
    }
}

fn zeros(length: u64) -> Bytes {
    static ZEROS: [u8; hedgerow_env::DIRECT_ALIGNMENT] = [0; _];
    Bytes::from_static(&ZEROS[..narrow(length)])
}

/// Reads the chunks that cover a range of a payload, verifies them, and cuts the range out.
async fn read_chunks(
    file: &dyn File,
    payload_at: u64,
    meta: &Meta,
    offset: usize,
    length: usize,
) -> Result<Bytes, FetchError> {
    let payload = narrow(u64::from(meta.payload_bytes));
    assert!(
        offset + length <= payload,
        "the store checks ranges before it reads"
    );
    let first = offset / CHUNK_BYTES;
    let start = first * CHUNK_BYTES;
    let end = (offset + length).next_multiple_of(CHUNK_BYTES).min(payload);
    let bytes = file.read_at(payload_at + wide(start), end - start).await?;
    if bytes.len() != end - start || !chunks_match(&bytes, &meta.sums[first..]) {
        return Err(FetchError::Damaged);
    }
    Ok(bytes.slice(offset - start..offset - start + length))
}
