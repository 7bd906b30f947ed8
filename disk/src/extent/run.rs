//! [`Run`]: entries that lie together in an open segment, from their layout until they count.
//!
//! Invariant: runs are recorded in the order of their offsets, and only once they are synced.
//! Does not: write (`append` does).

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BlobName, File};

use super::format::{BATCH_ALIGNMENT, DATA_AT, encode_meta};
use super::{Extents, GrainNumbers, Outgoing, Place, Segment, Stream, zeros};
use crate::codec::{align_up, wide, word};

/// A payload of this size is aligned: a direct write then needs no copy of it, and a grain is one page.
/// The padding takes 3 % of it at most.
const ALIGNED_BYTES_MIN: usize = 256 << 10;

/// Entries that share a write.
pub(crate) struct Run {
    pub(super) file: Arc<dyn File>,
    pub(super) start: u64,
    /// Its bytes, until they are written.
    pub(super) parts: Vec<Bytes>,
    pub(super) is_synced: bool,
    stream: Stream,
    segment: u64,
    end: u64,
    first_ordinal: usize,
    /// What is left after it.
    grains: GrainNumbers,
    /// Its part of the footer.
    metas: Vec<u8>,
    entries: Vec<(BlobName, Place)>,
}

impl Run {
    fn empty(
        (stream, segment, file): (Stream, u64, Arc<dyn File>),
        start: u64,
        first_ordinal: usize,
        grains: GrainNumbers,
    ) -> Self {
        Self {
            file,
            start,
            parts: Vec::new(),
            is_synced: false,
            stream,
            segment,
            end: start,
            first_ordinal,
            grains,
            metas: Vec::new(),
            entries: Vec::new(),
        }
    }

    /// How many entries it has.
    pub(crate) fn count(&self) -> usize {
        self.entries.len()
    }
}

impl Extents {
    /// The offset and size of `outgoing`, if entries may begin from `offset` on.
    pub(super) fn place_from(&self, offset: u64, outgoing: &Outgoing) -> Place {
        let is_aligned = outgoing.payload.len() >= ALIGNED_BYTES_MIN
            && outgoing.may_align
            && self.aligns_payloads();
        let offset = align_up(offset, if is_aligned { BATCH_ALIGNMENT } else { 1 });
        Place::of(0, 0, offset, &outgoing.meta).aligned_if(is_aligned, &outgoing.meta)
    }

    /// As many of `batch` as the open segment of `stream` takes, and the first in any case.
    pub(super) fn lay_out(&self, stream: Stream, batch: &[Outgoing]) -> Run {
        let mut run = {
            let state = self.state();
            let open = state.open[stream].as_ref();
            let open = open.expect("the caller opened a segment");
            let segment = &state.segments[&open.number];
            let own = (stream, open.number, segment.writer());
            Run::empty(own, open.end, segment.entries, open.grains)
        };
        if let Some((first, rest)) = batch.split_first() {
            let place = self.place_from(run.end, first);
            self.push(&mut run, place, first);
            self.fill(&mut run, rest);
        }
        run
    }

    /// As many of `batch` as fit behind `before`, if any does.
    pub(super) fn lay_out_after(&self, before: &Run, batch: &[Outgoing]) -> Option<Run> {
        let mut run = Run::empty(
            (before.stream, before.segment, Arc::clone(&before.file)),
            align_up(before.end, BATCH_ALIGNMENT),
            before.first_ordinal + before.count(),
            before.grains,
        );
        self.fill(&mut run, batch);
        (run.count() > 0).then_some(run)
    }

    fn fill(&self, run: &mut Run, batch: &[Outgoing]) {
        for outgoing in batch {
            let place = self.place_from(run.end, outgoing);
            if place.offset + place.span_bytes() > DATA_AT + self.config.segment_bytes
                || !self.has_numbers(run.stream, run.first_ordinal + run.count(), run.grains)
            {
                return;
            }
            self.push(run, place, outgoing);
        }
    }

    fn push(&self, run: &mut Run, mut place: Place, outgoing: &Outgoing) {
        (place.segment, place.ordinal) = (run.segment, word(run.first_ordinal + run.count()));
        if self.numbers_grains() {
            place.first_grain = run.grains.take(outgoing.grains);
        }
        let (meta, length) = (&outgoing.meta, place.span_bytes());
        let header = encode_meta(self.store, place, meta);
        run.metas.extend_from_slice(&header);
        let gap = zeros(place.offset - run.end);
        let before = zeros(place.head_bytes(meta) - wide(header.len()));
        let after = zeros(length - place.entry_bytes(meta));
        let parts = [gap, header.into(), before, outgoing.payload.clone(), after];
        (run.parts).extend(parts.into_iter().filter(|part| !part.is_empty()));
        run.entries.push((meta.name, place));
        run.end = place.offset + length;
    }

    /// Adds a synced run to its segment, and returns its places.
    pub(super) fn record(&self, run: Run) -> Vec<Place> {
        let mut state = self.state();
        let push = |segment: &mut Segment| {
            assert_eq!(
                segment.entries, run.first_ordinal,
                "one task appends at a time"
            );
            (run.entries.iter()).for_each(|(name, place)| segment.push(*name, *place));
            segment.file_bytes = segment.file_bytes.max(run.end);
        };
        (state.change(run.segment, push)).expect("the open segment is never removed");
        state.advance(run.segment);
        let open = state.open[run.stream].as_mut();
        let open = open.expect("one task appends at a time");
        (open.end, open.grains) = (align_up(run.end, BATCH_ALIGNMENT), run.grains);
        open.footer.extend_from_slice(&run.metas);
        run.entries.into_iter().map(|(_, place)| place).collect()
    }
}
