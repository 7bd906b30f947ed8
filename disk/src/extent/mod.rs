//! The extent store of a pool: blobs in large segments that are written front to back.
//!
//! A batch is written, synced and only then indexed. A finished segment ends in a footer from which
//! the index is rebuilt; the one unfinished segment is scanned and verified, then finished, at
//! open. Which entries are dead is a small map in the segment itself, kept twice and written
//! alternately.
//!
//! Invariants: durable bytes are never overwritten except dead maps; a segment's file is removed
//! only when all its entries are dead or moved and no read pins it; a full disk costs no entry that
//! was written before it was met, and no file is made that is known not to fit; the number of open
//! files does not grow with the number of segments.
//! Does not: hold the index of names (`index` does) or decide when to flush.
//! Layout: `docs/format/extent.md`.

mod append;
mod check;
mod dead_log;
pub(crate) mod format;
mod indexed;
mod open;
mod open_files;
mod ranks;
mod run;
mod segment;
mod spares;
mod trims;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hedgerow_env::{DiskError, Env, File, OpenMode, Phase, StoreId};

use self::format::{
    BATCH_ALIGNMENT, DATA_AT, TRAILER_BYTES, encode_dead, encode_footer, encode_segment_header,
    footer_checksum, segment_path,
};
pub(crate) use self::format::{
    CHUNK_BYTES, DEAD_SLOT_AT, Found, Meta, Place, chunk_sums, chunk_sums_of_grains, chunks_match,
};
pub(crate) use self::indexed::{Footer, SegmentLoad};
pub(crate) use self::open::Listing;
use self::open_files::OpenFiles;
use self::ranks::{Rank, Ranks};
use self::segment::Segment;
pub(crate) use self::segment::{Size, Summary};
use self::trims::GrainNumbers;
use crate::codec::{align_up, narrow, wide};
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
}

impl Default for ExtentConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            compact_dead_percent: 50,
            compact_dead_percent_when_full: 5,
            // 256 GiB of data. A miss costs one more system call.
            open_segments_max: 4096,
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

/// How far entries were appended: what the journal notes before it lets their first copies go.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Progress {
    pub(crate) segment: u64,
    /// Of that segment.
    pub(crate) entries: u64,
}

impl Progress {
    const SEGMENT: u64 = 1 << 20;

    pub(crate) fn encode(self) -> u64 {
        self.segment * Self::SEGMENT + self.entries
    }

    pub(crate) fn decode(note: u64) -> Self {
        Self {
            segment: note / Self::SEGMENT,
            entries: note % Self::SEGMENT,
        }
    }
}

struct Open {
    number: u64,
    /// Where the next batch begins.
    end: u64,
    /// The encoded entries so far: the footer's contents.
    footer: Vec<u8>,
    grains: GrainNumbers,
}

struct State {
    segments: BTreeMap<u64, Segment>,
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
    open: Option<Open>,
    next_number: u64,
    /// There is a note that names were lost.
    names_lost: bool,
    /// While the pool opens: the maps of the dead log, if it has one.
    logged: Option<dead_log::Logged>,
}

impl State {
    fn add(&mut self, number: u64, segment: Segment) {
        if segment.dead_dirty {
            self.dirty.insert(number);
        }
        if segment.names.is_some() {
            self.unindexed.insert(number);
        }
        self.file_bytes += segment.file_bytes;
        self.dead_bytes += segment.dead_bytes();
        self.trimmed_bytes += u64::from(segment.trims.bytes);
        self.ranks.change(number, None, Rank::of(&segment));
        self.segments.insert(number, segment);
    }

    fn remove(&mut self, number: u64) {
        if let Some(segment) = self.segments.remove(&number) {
            self.ranks.change(number, Rank::of(&segment), None);
            self.file_bytes -= segment.file_bytes;
            self.dead_bytes -= segment.dead_bytes();
            self.trimmed_bytes -= u64::from(segment.trims.bytes);
            self.overestimate_bytes += segment.live_payload_bytes();
        }
        self.dirty.remove(&number);
        self.unindexed.remove(&number);
    }

    /// Changes a segment, unless it was removed, and the sums and its rank with it.
    fn change<T>(&mut self, number: u64, act: impl FnOnce(&mut Segment) -> T) -> Option<T> {
        let segment = self.segments.get_mut(&number)?;
        self.dead_bytes -= segment.dead_bytes();
        self.trimmed_bytes -= u64::from(segment.trims.bytes);
        let before = Rank::of(segment);
        let result = act(segment);
        self.ranks.change(number, before, Rank::of(segment));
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
    state: Mutex<State>,
    /// Held while dead maps are written.
    dead_log: tokio::sync::Mutex<dead_log::DeadLog>,
    /// See [`append::Turn`].
    turn: tokio::sync::Mutex<Option<DiskError>>,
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
        let path = segment_path(&self.directory, number);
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
    fn pin(&self, number: u64) -> Result<Arc<()>, FetchError> {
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

    /// Keeps no more than `files` segments open.
    pub(crate) fn limit_open_files(&self, files: usize) {
        self.state().files.lower_limit(files);
    }

    /// Finishes segments at `entries`, if that is fewer than so far.
    pub(crate) fn limit_entries(&self, entries: usize) {
        self.entries_max.fetch_min(entries, Ordering::Relaxed);
    }

    /// Whether a segment with so many entries and grains takes another entry.
    fn has_numbers(&self, entries: usize, grains: GrainNumbers) -> bool {
        entries < self.entries_max.load(Ordering::Relaxed)
            && (grains.used() == 0 || entries + grains.used() < DEAD_BITS_MAX)
    }

    /// The number of a segment with room for at least one entry of `bytes`.
    async fn open_segment(&self, bytes: u64) -> Result<u64, DiskError> {
        let full = {
            let state = self.state();
            match &state.open {
                None => None,
                Some(open) => {
                    let entries = state.segments[&open.number].entries;
                    let begun = open.end > DATA_AT;
                    let too_long = begun && open.end + bytes > DATA_AT + self.config.segment_bytes;
                    if !too_long && self.has_numbers(entries, open.grains) {
                        return Ok(open.number);
                    }
                    Some(open.number)
                }
            }
        };
        if full.is_some() {
            self.finish_open().await?;
        }
        self.create_segment(bytes).await
    }

    /// Creates the file of the new segment `number`, durably.
    async fn allocate_file(&self, number: u64, length: u64) -> Result<Arc<dyn File>, DiskError> {
        let path = segment_path(&self.directory, number);
        // A file that is made and removed in vain leaves two names to be synced, each time.
        if self.env.disk().free_bytes(&self.directory).await? < length {
            return Err(DiskError::NoSpace { path });
        }
        // Left behind by a crash or a full disk before its first batch.
        match self.env.disk().remove(&path).await {
            Ok(()) | Err(DiskError::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
        let file = self.create_file(number).await?;
        let prepared = async {
            file.resize(length).await?;
            file.write_at(0, vec![encode_segment_header(self.store, number)])
                .await?;
            file.sync().await?;
            self.sync_directory().await
        };
        if let Err(error) = prepared.await {
            if matches!(error, DiskError::NoSpace { .. }) {
                self.env.disk().remove(&path).await?;
            }
            return Err(error);
        }
        Ok(file)
    }

    async fn create_segment(&self, bytes: u64) -> Result<u64, DiskError> {
        let number = self.state().next_number;
        let length = DATA_AT + (self.config.segment_bytes).max(align_up(bytes, BATCH_ALIGNMENT));
        let file = match self.reuse_spare(number, length).await? {
            Some(file) => file,
            None => self.allocate_file(number, length).await?,
        };
        let mut state = self.state();
        state.spares.last_begun = Some(self.env.now());
        state.next_number = number + 1;
        // Reads go through the page cache, so a direct file serves none.
        let file = match self.is_direct() {
            true => file,
            false => state.files.insert(number, file),
        };
        state.add(number, Segment::new(Some(file), length));
        state.open = Some(Open {
            number,
            end: DATA_AT,
            footer: Vec::new(),
            grains: GrainNumbers::FRESH,
        });
        Ok(number)
    }

    /// Writes the open segment's footer and gives back what it did not use.
    async fn finish_open(&self) -> Result<(), DiskError> {
        let _phase = self.env.phase(Phase::Seal);
        let open = self.state().open.take();
        let Some(open) = open else { return Ok(()) };
        let finished = self.finish(open.number, open.end, &open.footer).await;
        if finished.is_err() {
            self.state().open = Some(open);
        }
        finished
    }

    async fn finish(&self, number: u64, end: u64, footer: &[u8]) -> Result<(), DiskError> {
        let file = self.state().segments[&number].writer();
        let at = align_up(end, BATCH_ALIGNMENT);
        let footer = encode_footer(self.store, number, at, footer);
        let length = at + wide(footer.len());
        let trailer = &footer[footer.len() - TRAILER_BYTES..];
        let checksum = footer_checksum(self.store, number, trailer).expect("it was just encoded");
        file.write_at(at, vec![footer]).await?;
        file.resize(length).await?;
        file.sync().await?;
        let mut state = self.state();
        let finish = |segment: &mut Segment| {
            (segment.writer, segment.footer_checksum) = (None, checksum);
            std::mem::replace(&mut segment.file_bytes, length)
        };
        let before = (state.change(number, finish)).expect("an open segment is not removed");
        state.file_bytes = state.file_bytes - before + length;
        Ok(())
    }

    /// How far entries were appended and synced: the last segment's number, and how many it has.
    pub(crate) fn progress(&self) -> Progress {
        let state = self.state();
        let last = state.segments.last_key_value();
        last.map_or_else(Progress::default, |(number, segment)| Progress {
            segment: *number,
            entries: wide(segment.entries),
        })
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

    /// The file of the entry at `place`, and where in it the payload begins.
    pub(crate) fn payload_place(&self, place: Place, meta: &Meta) -> (String, u64) {
        let path = segment_path(&self.directory, place.segment);
        (path, place.payload_at(meta))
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
        let live_bytes = |segment: &Segment| segment.data.bytes - segment.dead_bytes();
        let victims = victims.map(|number| (number, live_bytes(&state.segments[&number])));
        victims.take(limit).collect()
    }

    pub(crate) fn has_live_entries(&self, number: u64) -> bool {
        (self.state().segments.get(&number)).is_some_and(|segment| !segment.is_all_dead())
    }

    /// Removes finished segments in which nothing lives and that no read pins.
    pub(crate) async fn remove_dead(&self) -> Result<bool, DiskError> {
        // Chosen and forgotten under one lock: a read that pinned one in between would find no
        // file to open.
        let (dead, files) = {
            let mut state = self.state();
            let dead = state.ranks.all_dead().map(|it| (it, &state.segments[&it]));
            let unused = dead.filter(|(_, segment)| !segment.is_pinned());
            let dead = Vec::from_iter(unused.map(|(number, it)| (number, it.file_bytes)));
            let mut files = Vec::new();
            for (number, _) in &dead {
                state.remove(*number);
                files.push(state.files.remove(*number));
            }
            (dead, files)
        };
        drop(files);
        if dead.is_empty() {
            return Ok(false);
        }
        self.retire_files(dead).await.map(|()| true)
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

    /// The same without what the open one has not used yet, and their data that nothing refers to.
    pub(crate) fn written_and_dead_bytes(&self) -> (u64, u64) {
        let state = self.state();
        let unused = state.open.as_ref().map_or(0, |open| {
            let written = open.end + wide(open.footer.len());
            (state.segments[&open.number].file_bytes).saturating_sub(written)
        });
        (state.file_bytes - unused, state.dead_bytes)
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
        let open = state.open.as_ref();
        let open = open.map_or(0, |open| state.segments[&open.number].data.bytes);
        (state.ranks.largest_bytes().max(open)).max(self.config.segment_bytes)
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
