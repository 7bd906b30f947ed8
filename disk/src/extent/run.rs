//! [`Run`]: entries that lie together in the open segment, from their layout until they count.
//!
//! Invariant: runs are recorded in the order of their offsets, and only once they are synced.
//! Does not: write (`append` does).

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BlobName, File};

use super::format::{BATCH_ALIGNMENT, DATA_AT, encode_meta};
use super::{Extents, GrainNumbers, Outgoing, Place, Segment, zeros};
use crate::codec::{align_up, word};

/// Entries that share a write.
pub(crate) struct Run {
    pub(super) file: Arc<dyn File>,
    pub(super) start: u64,
    /// Its bytes, until they are written.
    pub(super) parts: Vec<Bytes>,
    pub(super) is_synced: bool,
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
        (segment, file): (u64, Arc<dyn File>),
        start: u64,
        first_ordinal: usize,
        grains: GrainNumbers,
    ) -> Self {
        Self {
            file,
            start,
            parts: Vec::new(),
            is_synced: false,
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
    /// As many of `batch` as the open segment `number` takes, at least one.
    pub(super) fn lay_out(&self, number: u64, batch: &[Outgoing]) -> Run {
        let mut run = {
            let state = self.state();
            let open = state.open.as_ref().expect("the caller opened a segment");
            let segment = &state.segments[&number];
            Run::empty(
                (number, segment.writer()),
                open.end,
                segment.entries,
                open.grains,
            )
        };
        self.push(&mut run, &batch[0]);
        self.fill(&mut run, &batch[1..]);
        run
    }

    /// As many of `batch` as fit behind `before`, if any does.
    pub(super) fn lay_out_after(&self, before: &Run, batch: &[Outgoing]) -> Option<Run> {
        let mut run = Run::empty(
            (before.segment, Arc::clone(&before.file)),
            align_up(before.end, BATCH_ALIGNMENT),
            before.first_ordinal + before.count(),
            before.grains,
        );
        self.fill(&mut run, batch);
        (run.count() > 0).then_some(run)
    }

    fn fill(&self, run: &mut Run, batch: &[Outgoing]) {
        for outgoing in batch {
            let bytes = Place::of(run.segment, 0, run.end, &outgoing.meta).bytes;
            if run.end + u64::from(bytes) > DATA_AT + self.config.segment_bytes
                || !self.has_numbers(run.first_ordinal + run.count(), run.grains)
            {
                return;
            }
            self.push(run, outgoing);
        }
    }

    fn push(&self, run: &mut Run, outgoing: &Outgoing) {
        let ordinal = word(run.first_ordinal + run.count());
        let mut place = Place::of(run.segment, ordinal, run.end, &outgoing.meta);
        if self.numbers_grains() {
            place.first_grain = run.grains.take(outgoing.grains);
        }
        let (meta, length) = (
            encode_meta(self.store, place, &outgoing.meta),
            u64::from(place.bytes),
        );
        run.metas.extend_from_slice(&meta);
        let padding = zeros(length - outgoing.meta.entry_bytes());
        (run.parts).extend([meta.into(), outgoing.payload.clone(), padding]);
        run.entries.push((outgoing.meta.name, place));
        run.end += length;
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
        };
        (state.change(run.segment, push)).expect("the open segment is never removed");
        let open = state.open.as_mut().expect("one task appends at a time");
        (open.end, open.grains) = (align_up(run.end, BATCH_ALIGNMENT), run.grains);
        open.footer.extend_from_slice(&run.metas);
        run.entries.into_iter().map(|(_, place)| place).collect()
    }
}
