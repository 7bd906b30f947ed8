//! [`Batcher`]: which of the small writes that wait for one container go together, and when.
//!
//! One batch is stored at a time, so the next collects all that arrives meanwhile.
//!
//! Invariants: the writes of a batch ascend and do not overlap; a batch fits one blob; a write waits
//! for another batch no longer than [`HOLD_MAX`], and not at all if none is being stored; while writes
//! wait, exactly one collector is responsible for them.
//! Does not: perform I/O, or bound the waiting writes (the gateways bound their requests).

use std::ops::Range;
use std::time::Duration;

use hedgerow_env::{Instant, Knob};
use hedgerow_protocol::{BLOB_BYTES_MAX, MOVED_MAX, UNIT_BYTES_MAX};

/// The largest write that shares a blob: one unit.
pub(crate) const SMALL_BLOCKS_MAX: u32 = UNIT_BYTES_MAX / 512;
/// Writes in one batch. More would save little, and each read of the blob decodes its whole header.
const BATCH_WRITES_MAX: usize = 64;
const BATCH_BLOCKS_MAX: u32 = BLOB_BYTES_MAX / 512;
/// How long a batch holds the next one back. A busy local quorum answers within it. Behind a distant
/// or stalled one, batches leave at this interval and overlap in flight.
const HOLD_MAX: Duration = Duration::from_millis(4);

const _: () = assert!(BATCH_WRITES_MAX <= MOVED_MAX);

/// What the caller of [`Batcher::join`] has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Joined {
    StartCollector,
    /// The batch is full.
    WakeCollector,
    Wait,
}

/// The writes of one batch.
#[derive(Debug)]
pub(crate) struct Taken<T> {
    /// For [`Batcher::stored`].
    pub(crate) number: u64,
    pub(crate) writes: Vec<(Range<u32>, T)>,
    /// Some writes did not fit, and need a new collector.
    pub(crate) has_rest: bool,
}

/// The small writes that wait for one container.
#[derive(Debug)]
pub(crate) struct Batcher<T> {
    /// In order of arrival.
    waiting: Vec<(Range<u32>, T)>,
    waiting_blocks: u32,
    /// The number of the newest batch.
    newest: u64,
    /// Until when that batch holds the waiting writes back.
    held_until: Option<Instant>,
    /// That batch had several writes.
    was_shared: bool,
}

impl<T> Default for Batcher<T> {
    fn default() -> Self {
        Self {
            waiting: Vec::new(),
            waiting_blocks: 0,
            newest: 0,
            held_until: None,
            was_shared: false,
        }
    }
}

impl<T> Batcher<T> {
    /// Queues a write of these blocks.
    pub(crate) fn join(&mut self, range: Range<u32>, write: T) -> Joined {
        let blocks = range.end - range.start;
        assert!((1..=SMALL_BLOCKS_MAX).contains(&blocks), "one unit");
        self.waiting.push((range, write));
        self.waiting_blocks += blocks;
        match self.waiting.len() {
            1 => Joined::StartCollector,
            _ if self.is_full() => Joined::WakeCollector,
            _ => Joined::Wait,
        }
    }

    fn is_full(&self) -> bool {
        self.waiting.len() >= Knob::BatchWrites.of(BATCH_WRITES_MAX)
            || self.waiting_blocks >= BATCH_BLOCKS_MAX
    }

    /// Until when the next batch waits at most; `None` if it may go now.
    pub(crate) fn held_until(&self, now: Instant) -> Option<Instant> {
        self.held_until
            .filter(|until| now < *until && !self.is_full())
    }

    /// How many writes wait, if more are likely to be on their way and would fit.
    pub(crate) fn growing(&self) -> Option<usize> {
        let is_concurrent = self.was_shared || self.waiting.len() > 1;
        (is_concurrent && !self.is_full()).then_some(self.waiting.len())
    }

    /// Takes the next batch, oldest writes first.
    pub(crate) fn take(&mut self, now: Instant) -> Taken<T> {
        let mut writes: Vec<(Range<u32>, T)> = Vec::with_capacity(self.waiting.len());
        let mut taken_blocks = 0;
        let mut rest = Vec::new();
        for (range, write) in self.waiting.drain(..) {
            let at = writes.partition_point(|(other, _)| other.end <= range.start);
            let overlaps = writes
                .get(at)
                .is_some_and(|(next, _)| next.start < range.end);
            let blocks = taken_blocks + (range.end - range.start);
            if overlaps
                || writes.len() == Knob::BatchWrites.of(BATCH_WRITES_MAX)
                || blocks > BATCH_BLOCKS_MAX
            {
                rest.push((range, write));
            } else {
                taken_blocks = blocks;
                writes.insert(at, (range, write));
            }
        }
        let has_rest = !rest.is_empty();
        self.waiting.append(&mut rest);
        self.waiting_blocks -= taken_blocks;
        self.newest += 1;
        // The rest has had its wait.
        self.held_until = (!has_rest).then(|| now + HOLD_MAX);
        self.was_shared = writes.len() > 1;
        Taken {
            number: self.newest,
            writes,
            has_rest,
        }
    }

    /// The batch holds no other back any more. True if a collector waits for that.
    pub(crate) fn stored(&mut self, number: u64) -> bool {
        let was_holding = number == self.newest && self.held_until.take().is_some();
        was_holding && !self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant::from_nanoseconds(0);

    fn ranges(taken: &Taken<()>) -> Vec<Range<u32>> {
        let writes = taken.writes.iter();
        writes.map(|(range, ())| range.clone()).collect()
    }

    #[test]
    fn a_batch_ascends_and_leaves_overlapping_writes_to_the_next() {
        let mut batcher = Batcher::default();
        for range in [16..24, 0..8, 20..28, 8..16, 4..5, 32..40, 30..50] {
            batcher.join(range, ());
        }
        let first = batcher.take(START);
        assert_eq!(ranges(&first), [0..8, 8..16, 16..24, 32..40]);
        assert!(first.has_rest);
        assert_eq!(batcher.held_until(START), None);
        let second = batcher.take(START);
        assert_eq!(ranges(&second), [4..5, 20..28, 30..50]);
        assert!(!second.has_rest);
    }

    #[test]
    fn writes_wait_for_the_newest_batch_until_it_is_stored_or_overdue() {
        let mut batcher = Batcher::default();
        assert_eq!(batcher.join(0..8, ()), Joined::StartCollector);
        assert_eq!((batcher.held_until(START), batcher.growing()), (None, None));
        let stalled = batcher.take(START);
        assert_eq!(batcher.join(8..16, ()), Joined::StartCollector);
        assert_eq!(batcher.join(16..24, ()), Joined::Wait);
        let due = START + HOLD_MAX;
        assert_eq!(batcher.held_until(START), Some(due));
        assert_eq!(batcher.held_until(due), None);
        let newest = batcher.take(due);
        batcher.join(24..32, ());
        assert!(!batcher.stored(stalled.number));
        assert!(batcher.held_until(due).is_some());
        assert!(batcher.stored(newest.number));
        assert_eq!(batcher.held_until(due), None);
    }

    #[test]
    fn a_full_batch_goes_at_once_and_fits_one_blob() {
        for (blocks, fitting) in [(8, 64), (SMALL_BLOCKS_MAX, 16), (100, 20)] {
            let mut batcher = Batcher::default();
            batcher.join(0..1, ());
            batcher.take(START);
            let joined = (0..70).map(|at| batcher.join(at * blocks..(at + 1) * blocks, ()));
            assert_eq!(Vec::from_iter(joined)[fitting], Joined::WakeCollector);
            assert_eq!(batcher.held_until(START), None);
            assert_eq!(batcher.take(START).writes.len(), fitting);
        }
    }
}
