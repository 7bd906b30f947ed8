//! Checks what a segment has on the drive: entries, the dead map, and what lists the entries at the next start.
//!
//! Invariants: no check reads the page cache; a segment that was removed counts as sound.
//! Does not: repair. It marks a segment, and the worker's next round (`maintenance`) rewrites what is damaged.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::DiskError;
use hedgerow_env::mutants::{Mutant, active};

use super::format::{DEAD_SLOT_AT, DEAD_SLOT_BYTES, decode_dead, encode_meta};
use super::open::read_footer;
use super::pages::Route;
use super::segment::Segment;
use super::{Extents, FetchError, Footer, Found, Meta, Place, chunks_match};
use crate::codec::{narrow, wide};
use crate::read_around::Around;
use crate::structures::Checked;
use crate::uncached_file::UncachedFile;

/// The entry headers of the open segment that begin within so many bytes are read at once.
const HEADER_SPAN_BYTES: u64 = 1 << 20;
/// The most of its footer that is copied for that. It exceeds the largest entry header.
const FOOTER_PART_BYTES: usize = 128 << 10;

impl Extents {
    /// `span` of a segment's file, as the drive has it.
    pub(crate) async fn read_uncached(
        &self,
        segment: u64,
        span: Range<u64>,
    ) -> Result<Bytes, FetchError> {
        let _pin = self.pin(segment)?;
        let (file, length) = (self.file(segment).await?, narrow(span.end - span.start));
        match active(Mutant::BlobCheckReadsCache) {
            true => Ok(file.read_at(span.start, length).await?),
            false => Ok(file.read_uncached(span.start, length).await?),
        }
    }

    /// Verifies everything that the drive has for the entry at `place`.
    pub(crate) async fn verify(&self, place: Place, meta: &Meta) -> Result<(), FetchError> {
        let span = place.offset..place.offset + place.entry_bytes(meta);
        let stored = self.read_uncached(place.segment, span).await?;
        let is_intact = self.is_intact(place, meta, &stored).await;
        is_intact.then_some(()).ok_or(FetchError::Damaged)
    }

    /// Whether `stored` begins with the whole entry at `place`, and the drive has the pages of a paged one.
    pub(crate) async fn is_intact(&self, place: Place, meta: &Meta, stored: &[u8]) -> bool {
        if !stored.starts_with(&encode_meta(self.store, place, meta)) {
            return false;
        }
        if place.is_paged {
            let route = match active(Mutant::BlobCheckReadsCache) {
                true => Route::Cache,
                false => Route::Drive,
            };
            let all = 0..narrow(meta.payload_bytes.into());
            let pages = self.read_paged((place, meta), all, route).await;
            return pages.is_ok_and(|pages| meta.pages_match(0, &pages));
        }
        let payload = stored.get(narrow(place.head_bytes(meta))..narrow(place.entry_bytes(meta)));
        payload.is_some_and(|payload| chunks_match(payload, &meta.sums))
    }

    /// Drops the entry at `place` from the page cache.
    pub(crate) async fn evict(&self, place: Place, meta: &Meta) {
        let Ok(_pin) = self.pin(place.segment) else {
            return;
        };
        if let Ok(file) = self.file(place.segment).await {
            file.evict(place.offset, narrow(place.span_bytes())).await;
        }
        if place.is_paged {
            self.evict_pages(place, meta).await;
        }
    }

    /// The file of a pinned segment, and the witness that shows the drive to work.
    async fn uncached_files(&self, number: u64) -> Result<[UncachedFile; 2], DiskError> {
        Ok([self.file(number).await?, Arc::clone(&self.witness)].map(UncachedFile))
    }

    /// Checks the newest dead map of a segment. The other copy is the next to be overwritten.
    pub(crate) async fn check_dead_map(&self, number: u64) -> Result<Checked<()>, DiskError> {
        let _no_writes = self.dead_log.lock().await;
        let Ok(_pin) = self.pin(number) else {
            return Ok(Checked::whole(0, true));
        };
        let sequence = self.state().segments[&number].dead_sequence;
        if sequence == 0 {
            return Ok(Checked::whole(0, true));
        }
        let [file, witness] = self.uncached_files(number).await?;
        let offset = DEAD_SLOT_AT[narrow(sequence % 2)];
        let read = Around::with(&file, &witness).read(offset, DEAD_SLOT_BYTES);
        let map = decode_dead(self.store, number, &read.await?);
        let is_sound = map.is_some_and(|map| map.sequence == sequence);
        Ok(Checked::whole(wide(DEAD_SLOT_BYTES), is_sound))
    }

    /// Has the next round write the dead map of a segment again.
    pub(crate) fn mark_dead_map_damaged(&self, number: u64) {
        let mark = |segment: &mut Segment| segment.dead_dirty = true;
        self.state().change(number, mark);
    }

    /// Checks what would list a segment's entries at the next start. That is its footer or, while it has
    /// none, the entries' own headers, here from byte `from` of the future footer on. The headers of dead
    /// entries count too: a scan that cannot read one loses the rest of its batch.
    pub(crate) async fn check_listing(
        &self,
        number: u64,
        from: usize,
    ) -> Result<Checked<usize>, DiskError> {
        let Ok(_pin) = self.pin(number) else {
            return Ok(Checked::whole(0, true));
        };
        let [file, witness] = self.uncached_files(number).await?;
        let around = Around::with(&file, &witness);
        if let Some((headers, footer_bytes)) = self.open_headers(number, from).await {
            let (Some(first), Some(last)) = (headers.first(), headers.last()) else {
                return Ok(Checked::whole(0, true));
            };
            let start = |found: &Found| narrow(found.place.offset - first.place.offset);
            let length = start(last) + last.meta.encoded_bytes();
            let stored = around.read(first.place.offset, length).await?;
            let is_stored = |found: &Found| {
                let header = encode_meta(self.store, found.place, &found.meta);
                (stored.get(start(found)..)).is_some_and(|rest| rest.starts_with(&header))
            };
            let sizes = headers.iter().map(|found| found.meta.encoded_bytes());
            let next = from + sizes.sum::<usize>();
            return Ok(Checked {
                bytes: wide(length),
                is_sound: headers.iter().all(is_stored),
                rest: (next < footer_bytes).then_some(next),
            });
        }
        let (length, checksum) = {
            let segment = &self.state().segments[&number];
            (segment.file_bytes, segment.footer_checksum)
        };
        let footer = read_footer(around, self.store, number, length).await?;
        let footer = footer.filter(|footer| footer.checksum == checksum);
        let bytes = footer.as_ref().map_or(0, |footer| wide(footer.bytes.len()));
        Ok(Checked::whole(bytes, footer.is_some()))
    }

    /// Some entries from byte `from` of the future footer on, and its length. `None` if the segment is finished.
    async fn open_headers(&self, number: u64, from: usize) -> Option<(Vec<Found>, usize)> {
        if self.state().segments[&number].is_finished() {
            return None;
        }
        // While its footer is being written, a segment is neither open nor finished.
        let stream = self.state().kind(number).stream();
        let _turn = self.turn(stream).await;
        let state = self.state();
        let open = state.open[stream]
            .as_ref()
            .filter(|open| open.number == number)?;
        let part = &open.footer[from..open.footer.len().min(from + FOOTER_PART_BYTES)];
        let part = Footer {
            store: self.store,
            segment: number,
            bytes: Bytes::copy_from_slice(part),
            checksum: 0,
        };
        let mut headers = Vec::from_iter(part.entries());
        let first = headers.first().map_or(0, |found| found.place.offset);
        headers.retain(|found| found.place.offset - first < HEADER_SPAN_BYTES);
        Some((headers, open.footer.len()))
    }

    /// Makes what [`Extents::check_listing`] found damaged unnecessary. An open segment gets its footer from
    /// memory, and a finished one is marked for compaction. The caller holds the worker.
    pub(crate) async fn replace_listing(&self, number: u64) -> Result<(), DiskError> {
        if !self.finish_if_open(number).await? {
            let mark = |segment: &mut Segment| segment.is_unsound = true;
            self.state().change(number, mark);
        }
        Ok(())
    }
}
