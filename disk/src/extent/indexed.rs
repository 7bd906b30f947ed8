//! What the index on disk needs of segments: summaries, footers, and opening one without its footer.
//!
//! Invariants: a segment is opened from a summary only if its dead map includes the summary's and,
//! unless that comes from the dead log, its length and its footer's checksum are the same; a footer that cannot be read marks its segment for
//! compaction.
//! Does not: know the layout of runs.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, DiskError, File, OpenMode, StoreId, event};

use super::format::{TRAILER_BYTES, decode_meta, encode_flagged, footer_checksum};
use super::open::{read_dead, read_footer, read_scanned};
use super::segment::{Segment, Size, Summary};
use super::{ByStream, Extents, FetchError, Found, Progress};
use crate::blocking_file::{self, Io};
use crate::codec::{narrow, wide};
use crate::read_around::Around;

/// The entries of a finished segment, encoded.
pub(crate) struct Footer {
    pub(super) store: StoreId,
    pub(super) segment: u64,
    pub(super) bytes: Bytes,
    pub(super) checksum: u64,
}

impl Footer {
    pub(crate) fn entries(&self) -> impl Iterator<Item = Found> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || {
            let found = decode_meta(self.store, self.segment, rest)?;
            rest = &rest[found.meta.encoded_bytes()..];
            Some(found)
        })
    }
}

/// How much a segment puts into the index.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SegmentLoad {
    pub(crate) number: u64,
    pub(crate) entries: u64,
    pub(crate) live_entries: u64,
    /// An upper bound.
    pub(crate) footer_bytes: u64,
}

fn load(number: u64, segment: &Segment) -> SegmentLoad {
    SegmentLoad {
        number,
        entries: wide(segment.entries),
        live_entries: wide(segment.entries - segment.dead_entries),
        footer_bytes: segment.data.bytes - segment.data.payload_bytes,
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).expect("a segment is far smaller")
}

impl Extents {
    pub(crate) fn directory(&self) -> &str {
        &self.directory
    }

    pub(crate) fn store(&self) -> StoreId {
        self.store
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        self.config.segment_bytes
    }

    pub(crate) fn path(&self, segment: u64) -> String {
        self.state().kind(segment).path(&self.directory, segment)
    }

    /// Opens a segment by its dead map alone. Returns its live entries and an estimate of their payload,
    /// or `None` if it does not fit `summary`.
    pub(crate) async fn open_indexed(
        &self,
        summary: Summary,
        noted: ByStream<Progress>,
    ) -> Result<Option<(i64, i64)>, DiskError> {
        let number = summary.number;
        let noted = self.noted_for(number, noted);
        let logged = self.take_logged(number).filter(|_| number < noted.segment);
        if let Some(segment) = logged.and_then(|map| Segment::from_summary(summary.clone(), map)) {
            return Ok(Some(self.add_indexed(number, segment)));
        }
        let is_short = number == noted.segment && u64::from(summary.entries) < noted.entries;
        let file = self.open_file(number, OpenMode::Existing).await?;
        let around = Around::with(&*file, &*self.witness);
        // One byte more is returned only if the file has grown.
        let trailer_at = summary.file_bytes.saturating_sub(wide(TRAILER_BYTES));
        let trailer = around.read(trailer_at, TRAILER_BYTES + 1).await?;
        if is_short
            || footer_checksum(self.store, number, &trailer) != Some(summary.footer_checksum)
        {
            return Ok(None);
        }
        let mut map = (read_dead(around, self.store, number).await?).unwrap_or_default();
        if active(Mutant::IndexKeepsDeleted) {
            map.bits.clone_from(&summary.dead_bits);
        }
        let segment = Segment::from_summary(summary, map);
        Ok(segment.map(|segment| self.add_indexed(number, segment)))
    }

    fn add_indexed(&self, number: u64, segment: Segment) -> (i64, i64) {
        let live = load(number, &segment).live_entries;
        let payload = segment.live_payload_bytes();
        self.state().add(number, segment);
        (signed(live), payload)
    }

    /// Whether a segment's dead bytes were estimated when it was opened.
    pub(crate) fn is_estimated(&self, number: u64) -> bool {
        (self.state().segments.get(&number)).is_some_and(|segment| segment.is_estimated)
    }

    /// Replaces the estimate of a segment's dead bytes. Returns how much more payload is live.
    pub(crate) fn recount(&self, footer: &Footer) -> i64 {
        let places: Vec<_> = footer.entries().map(|found| found.place).collect();
        let recount = |segment: &mut Segment| {
            let mut dead = Size::default();
            for place in places.iter().filter(|place| segment.is_dead(place.ordinal)) {
                dead.add(*place);
            }
            segment.is_estimated = false;
            let estimate = std::mem::replace(&mut segment.dead, dead);
            signed(estimate.payload_bytes) - signed(dead.payload_bytes)
        };
        self.state().change(footer.segment, recount).unwrap_or(0)
    }

    /// Reads and verifies the footer of a finished segment.
    pub(crate) async fn footer(&self, number: u64, io: Io) -> Result<Footer, FetchError> {
        let _pin = self.pin(number)?;
        let (length, checksum) = {
            let segment = &self.state().segments[&number];
            (segment.file_bytes, segment.footer_checksum)
        };
        let (file, witness) = self.file_with_witness(number, io).await?;
        let around = Around::with(&*file, &*witness);
        let footer = read_footer(around, self.store, number, length).await?;
        if let Some(footer) = footer.filter(|footer| footer.checksum == checksum) {
            return Ok(footer);
        }
        let mark = |segment: &mut Segment| std::mem::replace(&mut segment.is_unsound, true);
        let was_unsound = self.state().change(number, mark);
        if !was_unsound.ok_or(FetchError::Moved)? {
            let path = self.path(number);
            event!(
                self.env,
                Warn,
                "disk",
                "{path}: the footer is damaged; moving its blobs"
            );
        }
        Err(FetchError::Damaged)
    }

    /// What a damaged footer said, from the entries themselves. Damaged if a live one is not found.
    pub(crate) async fn scan_for_footer(&self, number: u64, io: Io) -> Result<Footer, FetchError> {
        let _pin = self.pin(number)?;
        let (length, entries) = {
            let segment = &self.state().segments[&number];
            (segment.file_bytes, wide(segment.entries))
        };
        let (file, witness) = self.file_with_witness(number, io).await?;
        let around = Around::with(&*file, &*witness);
        let all = Progress {
            segment: number,
            entries,
        };
        let scanned = read_scanned(around, self.store, (number, all), length).await?;
        let state = self.state();
        let segment = &state.segments[&number];
        let is_live = |found: &&Found| segment.is_live(found.place.ordinal);
        let live: Vec<&Found> = scanned.found.iter().filter(is_live).collect();
        if live.len() < segment.entries - segment.dead_entries {
            return Err(FetchError::Damaged);
        }
        let encode =
            |found: &Found| encode_flagged(self.store, found.place, &found.meta, found.bad);
        Ok(Footer {
            store: self.store,
            segment: number,
            bytes: live.into_iter().flat_map(encode).collect(),
            checksum: segment.footer_checksum,
        })
    }

    async fn file_with_witness(
        &self,
        number: u64,
        io: Io,
    ) -> Result<(Arc<dyn File>, Arc<dyn File>), DiskError> {
        match io {
            Io::Async => Ok((self.file(number).await?, Arc::clone(&self.witness))),
            Io::Blocking => {
                let file = blocking_file::open(&self.env, &self.path(number))?;
                Ok((Arc::clone(&file), file))
            }
        }
    }

    pub(crate) fn is_live(&self, segment: u64, ordinal: u32) -> bool {
        let state = self.state();
        (state.segments.get(&segment)).is_some_and(|segment| segment.is_live(ordinal))
    }

    /// The segments that a run could list and none does.
    pub(crate) fn unindexed(&self) -> Vec<SegmentLoad> {
        let state = self.state();
        let waiting = state.unindexed.iter();
        let waiting = waiting.map(|number| (*number, &state.segments[number]));
        let ready = waiting.filter(|(_, segment)| segment.can_be_indexed());
        ready.map(|(number, it)| load(number, it)).collect()
    }

    fn each<T>(&self, numbers: &[u64], of: impl Fn(u64, &Segment) -> T) -> Vec<T> {
        let state = self.state();
        let one = |number: &u64| Some(of(*number, state.segments.get(number)?));
        numbers.iter().filter_map(one).collect()
    }

    /// Of those of `numbers` that were not removed.
    pub(crate) fn loads(&self, numbers: &[u64]) -> Vec<SegmentLoad> {
        self.each(numbers, load)
    }

    /// As [`Extents::loads`].
    pub(crate) fn summaries(&self, numbers: &[u64]) -> Vec<Summary> {
        self.each(numbers, |number, segment| segment.summary(number))
    }

    /// Those of `numbers` that were not removed.
    pub(crate) fn existing(&self, numbers: &[u64]) -> Vec<u64> {
        self.each(numbers, |number, _| number)
    }

    /// A run lists these segments, so their names leave memory. True if that is new for any.
    pub(crate) fn set_indexed(&self, numbers: &[u64]) -> bool {
        let mut state = self.state();
        let mut is_new = false;
        for number in numbers {
            if state.unindexed.remove(number) {
                let segment = state.segments.get_mut(number);
                segment.expect("a removed segment is not waiting").names = None;
                is_new = true;
            }
        }
        is_new
    }

    /// Keeps the names of a segment whose footer no longer has them.
    pub(crate) fn set_names(&self, number: u64, live: Vec<(u32, BlobName)>) {
        if let Some(segment) = self.state().segments.get_mut(&number) {
            let mut names = vec![BlobName::default(); segment.entries];
            for (ordinal, name) in live {
                names[narrow(u64::from(ordinal))] = name;
            }
            segment.names = Some(names);
        }
    }

    /// Ordinals and names of a segment's live entries, if the names are in memory.
    pub(crate) fn live_entries(&self, number: u64) -> Option<Vec<(u32, BlobName)>> {
        self.state().segments.get(&number)?.live_entries()
    }

    /// Heap bytes of the table of segments and of the open segments' footers.
    pub(crate) fn table_bytes(&self) -> u64 {
        let state = self.state();
        let footers = state
            .open
            .0
            .iter()
            .flatten()
            .map(|open| open.footer.capacity());
        let segments = state.segments.values().map(Segment::bytes);
        wide(footers.chain(segments).sum::<usize>())
    }
}
