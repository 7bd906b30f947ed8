//! Opens segments that the index does not list: reads footers, scans those that have none, and finishes them.
//!
//! Without room for its footer, a stream's last segment stays the one being written, and any other is left to compaction.
//!
//! Invariants: an entry without a footer is verified whole before it is believed, because its sync
//! may never have happened; a file that never had an entry is removed; where entries are gone and not
//! even their names are known, that is told, also of the last ones, which the journal has counted;
//! and told at every start until somebody has seen to it;
//! what is torn beyond that count was never acknowledged, and is no damage;
//! nothing is written back that was not read whole; what a device cannot read is as damaged as what rotted.
//! Does not: decide which of two copies of a name counts.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{DiskError, Env, File, OpenMode, Phase, StoreId};
use xxhash_rust::xxh3::xxh3_64;

use super::format::{
    BATCH_ALIGNMENT, DATA_AT, DEAD_SLOT_AT, DEAD_SLOT_BYTES, DeadMap, ENTRIES_MAX, TRAILER_BYTES,
    decode_dead, decode_meta, decode_trailer, encode_flagged, verify_footer,
};
use super::open_files::OpenFiles;
use super::pages::{Route, read_pages};
use super::streams::{Kind, PageFile};
use super::trims::GrainNumbers;
use super::{
    ByStream, ExtentConfig, Extents, Footer, Found, Open, Progress, Segment, State, chunks_match,
};
use crate::codec::{align_up, narrow, wide};
use crate::descriptors;
use crate::direct::is_direct_origin;
use crate::index::Budget;
use crate::read_around::Around;

/// The file that stands in the extents' directory while there is something to be done about lost names.
const NAMES_LOST: &str = "names-lost";

/// How often what does not read whole is read before it counts as damaged.
const LOOKS: usize = 3;
/// The same of a segment that reads otherwise every time.
const UNSTEADY_LOOKS: usize = 32;
/// The same of a dead map: it is short, and without it deleted blobs are back. Also of the pages of an entry.
const DEAD_LOOKS: usize = 16;

impl Extents {
    /// Lists the segments in `directory`, of which `noted` is known. The caller opens each of them.
    pub(crate) async fn open(
        env: &Env,
        directory: &str,
        store: StoreId,
        config: ExtentConfig,
        (noted, witness): (ByStream<Progress>, Arc<dyn File>),
    ) -> Result<(Self, Listing), DiskError> {
        let files = OpenFiles::new(config.open_segments(env.disk().descriptor_limit()));
        let extents = Self {
            env: env.clone(),
            directory: directory.to_owned(),
            store,
            config,
            entries_max: (Budget::new(env.tuning()).segment_entries().min(ENTRIES_MAX)).into(),
            witness,
            numbers_grains: false.into(),
            aligns_payloads: false.into(),
            has_streams: false.into(),
            state: Mutex::new(State {
                segments: BTreeMap::new(),
                kinds: BTreeMap::new(),
                by_birth: BTreeSet::new(),
                ranks: super::Ranks::default(),
                dirty: BTreeSet::new(),
                unindexed: BTreeSet::new(),
                file_bytes: 0,
                dead_bytes: 0,
                trimmed_bytes: 0,
                overestimate_bytes: 0,
                files,
                spares: super::spares::Spares::default(),
                open: ByStream::default(),
                progress: ByStream::default(),
                last_listed: ByStream(noted.0.map(|it| it.segment)),
                // No number comes twice: what was noted of the first file would be said of the second.
                next_number: noted.newest_segment() + 1,
                names_lost: false,
                logged: None,
            }),
            dead_log: tokio::sync::Mutex::default(),
            turns: ByStream::default(),
        };
        let mut listing = Listing::default();
        for name in descriptors::list(env, directory).await? {
            listing.names_lost |= name == NAMES_LOST;
            match Kind::of_name(&name) {
                Some((number, kind)) => {
                    listing.segments.push(number);
                    let state = &mut *extents.state();
                    state.set_kind(number, kind);
                    state.last_listed[kind.stream()] = state.last_listed[kind.stream()].max(number);
                }
                None => listing.other_files.push(name),
            }
        }
        listing.segments.sort_unstable();
        if listing.names_lost {
            // A start that was killed may have left it in the cache alone.
            extents.sync_directory().await?;
            extents.state().names_lost = true;
        }
        if let Some(last) = listing.segments.last() {
            extents.state().next_number = noted.newest_segment().max(*last) + 1;
        }
        extents.remove_unlisted_page_files(&listing).await?;
        Ok((extents, listing))
    }

    /// Removes the page files that no listed segment has, as a crash leaves them.
    async fn remove_unlisted_page_files(&self, listing: &Listing) -> Result<(), DiskError> {
        let owned =
            BTreeSet::from_iter(self.state().kinds.values().filter_map(|it| it.page_file()));
        let files = listing.other_files.iter();
        let files = files.filter_map(|name| PageFile::of_name(name));
        let unowned = Vec::from_iter(files.filter(|file| !owned.contains(file)));
        if !unowned.is_empty() {
            // A start that was killed may have removed their segments in the cache alone.
            self.sync_directory().await?;
        }
        self.remove_page_files(unowned).await
    }

    /// What the journal has noted of the stream of segment `number`.
    pub(super) fn noted_for(&self, number: u64, noted: ByStream<Progress>) -> Progress {
        match active(Mutant::StreamsShareNote) {
            true => noted.0.into_iter().max().unwrap_or_default(),
            false => noted[self.state().kind(number).stream()],
        }
    }

    /// Removes a segment that never had an entry, and its page file unless that has another.
    async fn remove_empty(&self, number: u64) -> Result<(), DiskError> {
        self.env.disk().remove(&self.path(number)).await?;
        // Its number may come again, with another name.
        self.sync_directory().await?;
        let file = self.state().kinds.remove(&number).and_then(Kind::page_file);
        let has_other = self.state().kinds.values().any(|it| it.page_file() == file);
        self.remove_page_files(file.filter(|_| !has_other).into_iter().collect())
            .await
    }

    /// Verifies the pages of the entries from ordinal `from` on, which may never have been synced, and syncs them.
    async fn check_pages(&self, scanned: &mut Scanned, from: u64) -> Result<(), DiskError> {
        let is_unsure = |it: &&mut Found| it.place.is_paged && u64::from(it.place.ordinal) >= from;
        let unsure = Vec::from_iter(scanned.found.iter_mut().filter(is_unsure));
        let Some(first) = unsure.first() else {
            return Ok(());
        };
        let file = match self.page_file(first.place.segment).await {
            Err(DiskError::NotFound { .. }) => {
                unsure.into_iter().for_each(|found| found.bad = true);
                scanned.has_lost_pages = true;
                return Ok(());
            }
            file => file?,
        };
        for Found { meta, bad, .. } in unsure {
            let is_whole = |pages: &Bytes| wide(pages.len()) == u64::from(meta.payload_bytes);
            let mut is_unreadable = true;
            for _ in 0..DEAD_LOOKS {
                let read = read_pages(&*file, meta, 0..meta.sums.len(), Route::Drive).await;
                is_unreadable &= read.is_err();
                *bad = !read.is_ok_and(|pages| is_whole(&pages) && meta.pages_match(0, &pages));
                if !*bad {
                    break;
                }
            }
            scanned.has_lost_pages |= is_unreadable;
        }
        file.sync().await
    }

    /// Opens a segment by its footer, or by a scan. Returns its live entries, and whether there were more
    /// of which not even the names are known.
    pub(crate) async fn open_existing(
        &self,
        number: u64,
        noted: ByStream<Progress>,
    ) -> Result<(Vec<Found>, bool), DiskError> {
        let noted = self.noted_for(number, noted);
        let file = self.open_file(number, OpenMode::Existing).await?;
        let length = file.length().await?;
        let around = Around::with(&*file, &*self.witness);
        let indexed = read_footer(around, self.store, number, length).await?;
        let checksum = indexed.as_ref().map_or(0, |footer| footer.checksum);
        let names_lost;
        let mut torn_from = u64::MAX;
        let (found, unfinished) = match indexed {
            Some(footer) => {
                let entries: Vec<Found> = footer.entries().collect();
                // An earlier start may have finished it as it found it, and died before that was told.
                names_lost = number == noted.segment && progress(number, &entries) < noted;
                self.note_lost_names(names_lost).await?;
                (entries, None)
            }
            None => {
                let mut scanned = read_scanned(around, self.store, (number, noted), length).await?;
                (self.check_pages(&mut scanned, first_unnoted(number, noted))).await?;
                if self.is_direct() && !scanned.has_lost_pages {
                    torn_from = first_unnoted(number, noted);
                }
                // Only a stream's last one has no footer yet.
                let has_unnamed = scanned.first_unnamed().is_some_and(|at| at < torn_from);
                names_lost = has_unnamed || progress(number, &scanned.found) < noted;
                self.note_lost_names(names_lost).await?;
                if scanned.found.is_empty() && !names_lost {
                    self.remove_empty(number).await?;
                    return Ok((scanned.found, false));
                }
                (std::mem::take(&mut scanned.found), Some(scanned))
            }
        };
        let kept = self.state().files.insert(number, Arc::clone(&file));
        let mut segment = Segment::new(unfinished.is_some().then_some(kept), length);
        segment.footer_checksum = checksum;
        for entry in &found {
            segment.push(entry.meta.name, entry.place);
            segment.bad.extend(entry.bad.then_some(entry.place.ordinal));
        }
        if let Some(map) = read_dead(around, self.store, number).await? {
            segment.apply_dead(map, &found);
        }
        let has_torn = kill_torn(&mut segment, &found, torn_from);
        let alive = |entry: &Found| !segment.is_dead(entry.place.ordinal);
        let (live, dead): (Vec<_>, Vec<_>) = found.into_iter().partition(alive);
        self.state().add(number, segment);
        if has_torn {
            // Before the footer, which would list them as damaged.
            self.sync_dead().await?;
        }
        if let Some(scanned) = unfinished {
            self.finish_scanned(number, &scanned, &live, dead).await?;
        }
        Ok((live, names_lost))
    }

    /// Notes that names were lost before the segment is finished as if they had never been.
    async fn note_lost_names(&self, are_lost: bool) -> Result<(), DiskError> {
        if !are_lost || std::mem::replace(&mut self.state().names_lost, true) {
            return Ok(());
        }
        let path = format!("{}/{NAMES_LOST}", self.directory);
        match descriptors::open(&self.env, &path, OpenMode::Create)
            .await
            .map(drop)
        {
            Ok(()) => self.sync_directory().await,
            // Who tells it at this start is not held up.
            Err(DiskError::NoSpace { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Whoever was told of lost names has seen to them, durably.
    pub(crate) async fn forget_lost_names(&self) -> Result<(), DiskError> {
        if !std::mem::take(&mut self.state().names_lost) {
            return Ok(());
        }
        let path = format!("{}/{NAMES_LOST}", self.directory);
        match self.env.disk().remove(&path).await {
            Err(DiskError::NotFound { .. }) => Ok(()),
            removed => removed,
        }
    }

    /// Gives a scanned segment its footer. What was read may have come from a cache, so the entries
    /// are written again and synced first: those that were read whole, for where one was not, the
    /// device may hold better than it said.
    async fn finish_scanned(
        &self,
        number: u64,
        scanned: &Scanned,
        live: &[Found],
        dead: Vec<Found>,
    ) -> Result<(), DiskError> {
        let _phase = self.env.phase(Phase::Seal);
        let file = self.state().segments[&number].writer();
        let end = scanned.end;
        let mut entries: Vec<&Found> = live.iter().chain(&dead).collect();
        entries.sort_by_key(|found| found.place.ordinal);
        for run in sound_runs(&entries, end) {
            let bytes = scanned.bytes.slice(narrow(run.start)..narrow(run.end));
            file.write_at(run.start, vec![bytes]).await?;
        }
        // Synced apart: a footer that outlived a crash without its entries would be believed.
        if !active(Mutant::FooterBeforeEntries) {
            file.sync().await?;
        }
        let encoded: Vec<u8> = entries
            .into_iter()
            .flat_map(|found| encode_flagged(self.store, found.place, &found.meta, found.bad))
            .collect();
        let stream = self.state().kind(number).stream();
        let is_last = self.state().last_listed[stream] == number;
        match self.finish(number, end, &encoded).await {
            Err(DiskError::NoSpace { .. }) if !is_last => {
                let mark =
                    |segment: &mut Segment| (segment.writer, segment.is_unsound) = (None, true);
                self.state().change(number, mark);
                Ok(())
            }
            Err(DiskError::NoSpace { .. }) => {
                // What follows is appended as if nothing had happened since it was written.
                self.state().open[stream] = Some(Open {
                    number,
                    end: align_up(end, BATCH_ALIGNMENT),
                    footer: encoded,
                    grains: GrainNumbers::NONE,
                    holes: None,
                });
                Ok(())
            }
            finished => finished,
        }
    }
}

/// The files of the extents' directory.
#[derive(Default)]
pub(crate) struct Listing {
    /// Ascending.
    pub(crate) segments: Vec<u64>,
    pub(crate) other_files: Vec<String>,
    /// An earlier start found that names were lost.
    pub(crate) names_lost: bool,
}

impl Listing {
    pub(crate) fn has_segment(&self, number: u64) -> bool {
        self.segments.binary_search(&number).is_ok()
    }
}

/// A segment without a footer, as far as it could be read.
pub(super) struct Scanned {
    bytes: Bytes,
    pub(super) found: Vec<Found>,
    /// Where the last entry ends.
    end: u64,
    /// A page could not be read, which never passes for a torn write.
    has_lost_pages: bool,
}

impl Scanned {
    fn of(store: StoreId, number: u64, (bytes, lost): (Bytes, Vec<Range<u64>>)) -> Self {
        let (found, end) = scan(store, number, &bytes);
        Self {
            bytes,
            found,
            end,
            has_lost_pages: !lost.is_empty(),
        }
    }

    /// The ordinal of the first entry that the scan did not find: it is missing between those that are
    /// there, or there is something and no entry in it. A batch that a crash tore may look the same.
    fn first_unnamed(&self) -> Option<u64> {
        let mut expected = 0;
        for entry in &self.found {
            if entry.place.ordinal != expected {
                return Some(u64::from(expected));
            }
            expected = entry.place.ordinal + 1;
        }
        let data = self.bytes.get(narrow(DATA_AT)..).unwrap_or_default();
        (self.found.is_empty() && data.iter().any(|byte| *byte != 0)).then_some(0)
    }

    /// Whether anything follows the last entry. That may be a further entry whose header was read wrong.
    fn has_tail(&self) -> bool {
        let tail = self.bytes.get(narrow(self.end)..).unwrap_or_default();
        tail.iter().any(|byte| *byte != 0)
    }

    /// Takes over what another look read better.
    fn mend(&mut self, again: Self) {
        let mut bytes = BytesMut::from(&self.bytes[..]);
        for entry in again.found {
            let ordinal = |found: &Found| found.place.ordinal;
            let at = match self.found.binary_search_by_key(&ordinal(&entry), ordinal) {
                Ok(at) if self.found[at].bad && !entry.bad => Some(at),
                Ok(_) => None,
                Err(at) => {
                    self.found.insert(at, entry.clone());
                    Some(at)
                }
            };
            if let Some(at) = at {
                let range = narrow(entry.place.offset)..narrow(end_of(&entry));
                let range = range.start..range.end.min(bytes.len());
                bytes[range.clone()].copy_from_slice(&again.bytes[range]);
                self.found[at] = entry;
            }
        }
        self.end = self.end.max(again.end);
        self.has_lost_pages |= again.has_lost_pages;
        self.bytes = bytes.freeze();
    }
}

/// How far the entries that were found in a segment go.
fn progress(segment: u64, found: &[Found]) -> Progress {
    let last = found.last();
    let entries = last.map_or(0, |last| u64::from(last.place.ordinal) + 1);
    Progress { segment, entries }
}

/// The first ordinal of a segment that the journal has not counted.
fn first_unnoted(segment: u64, noted: Progress) -> u64 {
    match segment.cmp(&noted.segment) {
        Ordering::Less => u64::MAX,
        Ordering::Equal => noted.entries,
        Ordering::Greater => 0,
    }
}

/// Kills the direct writes from ordinal `from` on that a crash has torn. Returns whether there were any.
fn kill_torn(segment: &mut Segment, found: &[Found], from: u64) -> bool {
    let bad = found
        .iter()
        .filter(|entry| entry.bad && is_direct_origin(entry.meta.origin));
    let mut has_torn = false;
    for entry in bad.filter(|entry| u64::from(entry.place.ordinal) >= from) {
        segment.kill(entry.place);
        has_torn = true;
    }
    has_torn
}

fn end_of(entry: &Found) -> u64 {
    entry.place.offset + entry.place.span_bytes()
}

/// Reads a segment without a footer, and again where it does not read whole: a device may read wrong
/// what it holds well, and has shown what it holds only when it has said the same twice.
pub(super) async fn read_scanned(
    around: Around<'_>,
    store: StoreId,
    (number, noted): (u64, Progress),
    length: u64,
) -> Result<Scanned, DiskError> {
    let length = narrow(length);
    let look = around.read_telling(0, length).await?;
    let mut said = BTreeSet::from([xxh3_64(&look.0)]);
    let mut scanned = Scanned::of(store, number, look);
    for looks in 1..UNSTEADY_LOOKS {
        let is_short = progress(number, &scanned.found) < noted;
        let is_bad = scanned.found.iter().any(|entry| entry.bad);
        let is_steady = looks >= LOOKS && said.len() < looks;
        let has_gap = scanned.first_unnamed().is_some();
        if is_steady || !(is_short || is_bad || has_gap || scanned.has_tail()) {
            break;
        }
        let look = around.read_telling(0, length).await?;
        said.insert(xxh3_64(&look.0));
        scanned.mend(Scanned::of(store, number, look));
    }
    Ok(scanned)
}

/// The blocks below `end` that hold something of an entry that was read whole, without what they hold
/// of one that was not.
fn sound_runs(entries: &[&Found], end: u64) -> Vec<Range<u64>> {
    let mut runs: Vec<Range<u64>> = Vec::new();
    for (at, entry) in entries.iter().enumerate().filter(|(_, entry)| !entry.bad) {
        let mut start = (entry.place.offset / BATCH_ALIGNMENT * BATCH_ALIGNMENT).max(DATA_AT);
        let mut until = align_up(end_of(entry), BATCH_ALIGNMENT).min(end);
        if let Some(before) = entries[..at].last().filter(|before| before.bad) {
            start = start.max(end_of(before));
        }
        if let Some(after) = entries.get(at + 1).filter(|after| after.bad) {
            until = until.min(after.place.offset);
        }
        match runs.last_mut() {
            Some(last) if start <= last.end => last.end = last.end.max(until),
            _ => runs.push(start..until),
        }
    }
    runs
}

/// The entries that a footer names, if there is one. There is none only if [`LOOKS`] reads in a row
/// agree: taking a misread footer for lost would make the store unsure of all that it holds.
pub(super) async fn read_footer(
    around: Around<'_>,
    store: StoreId,
    number: u64,
    length: u64,
) -> Result<Option<Footer>, DiskError> {
    let (mut last, mut agreeing) = (None, 0);
    for _ in 0..UNSTEADY_LOOKS {
        let read = match look_for_footer(around, store, number, length).await? {
            Ok(footer) => return Ok(Some(footer)),
            Err(read) => read,
        };
        agreeing = if last == Some(read) { agreeing + 1 } else { 1 };
        last = Some(read);
        if agreeing == LOOKS {
            break;
        }
    }
    Ok(None)
}

/// The footer, or a hash of the bytes that are none.
async fn look_for_footer(
    around: Around<'_>,
    store: StoreId,
    number: u64,
    length: u64,
) -> Result<Result<Footer, u64>, DiskError> {
    let Some(trailer_at) = length.checked_sub(wide(TRAILER_BYTES)) else {
        return Ok(Err(0));
    };
    let trailer = around.read(trailer_at, TRAILER_BYTES).await?;
    let fits = |(at, bytes): &(u64, u64)| at.checked_add(*bytes).is_some_and(|end| end <= length);
    let Some((at, bytes)) = decode_trailer(store, number, &trailer).filter(fits) else {
        return Ok(Err(xxh3_64(&trailer)));
    };
    let entries = around.read(at, narrow(bytes)).await?;
    Ok(match verify_footer(&entries, &trailer) {
        Some(checksum) => Ok(Footer {
            store,
            segment: number,
            bytes: entries,
            checksum,
        }),
        None => Err(xxh3_64(&trailer) ^ xxh3_64(&entries)),
    })
}

pub(super) async fn read_dead(
    around: Around<'_>,
    store: StoreId,
    number: u64,
) -> Result<Option<DeadMap>, DiskError> {
    let mut best: Option<DeadMap> = None;
    for offset in DEAD_SLOT_AT {
        for _ in 0..DEAD_LOOKS {
            let bytes = around.read(offset, DEAD_SLOT_BYTES).await?;
            let read = decode_dead(store, number, &bytes);
            let is_blank = bytes.iter().all(|byte| *byte == 0);
            let is_final = read.is_some() || is_blank;
            if let Some(map) = read
                && best
                    .as_ref()
                    .is_none_or(|best| map.sequence > best.sequence)
            {
                best = Some(map);
            }
            if is_final {
                break;
            }
        }
    }
    Ok(best)
}

/// Every entry of a segment without a footer, and where the last one ends.
fn scan(store: StoreId, number: u64, bytes: &Bytes) -> (Vec<Found>, u64) {
    let mut found: Vec<Found> = Vec::new();
    let mut at = DATA_AT;
    let mut end = DATA_AT;
    while at < wide(bytes.len()) {
        let rest = &bytes[narrow(at)..];
        let entry = decode_meta(store, number, rest).filter(|entry| {
            let (place, meta) = (entry.place, &entry.meta);
            let expected = found.last().map_or(0, |last| last.place.ordinal + 1);
            place.offset == at
                && place.ordinal >= expected
                && narrow(u64::from(place.ordinal)) < ENTRIES_MAX
                && place.entry_bytes(meta) <= wide(rest.len())
        });
        let Some(mut entry) = entry else {
            let next = align_up(at + 1, BATCH_ALIGNMENT);
            at = next;
            continue;
        };
        let (place, meta) = (entry.place, &entry.meta);
        let payload = &rest[narrow(place.head_bytes(meta))..narrow(place.entry_bytes(meta))];
        entry.bad = !place.is_paged && !chunks_match(payload, &meta.sums);
        at += place.span_bytes();
        end = at;
        found.push(entry);
    }
    (found, end.min(align_up(wide(bytes.len()), BATCH_ALIGNMENT)))
}
