//! [`BlockCopy`]: cuts one member's changed ranges into batches, and knows how far all are done.
//!
//! Invariants: every listed byte is in exactly one batch; every change before
//! [`BlockCopy::position`] is done; the bytes in flight follow the link's speed.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use hedgerow_protocol::{ChangedRange, MIRROR_RANGES_MAX, MIRROR_READ_BYTES_MAX};

/// The smallest batch. Ranges are cut at its multiples, which suit every block size.
const BATCH_BYTES_MIN: u64 = 64 << 10;
/// A window has at least so many batches, so that reading, sending and writing overlap.
const BATCHES_MIN: u64 = 4;
/// Enough for 100 MB/s if a batch takes 150 ms.
const BATCHES_MAX: usize = 16;
/// The window shrinks while batches take longer. Far below the time-out of a request.
const LATENCY_MAX: Duration = Duration::from_secs(2);

/// Changes that are applied together.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Batch {
    /// Its first byte, which names it.
    pub start: u64,
    /// What is read from the peer.
    pub data: Vec<Range<u64>>,
    /// The length of all of `data`.
    pub data_bytes: u64,
    /// What is zeroed.
    pub zeros: Vec<Range<u64>>,
}

/// The copy of one member's blocks.
#[derive(Debug)]
pub struct BlockCopy {
    size_bytes: u64,
    /// Where the next page of changes begins; `size_bytes` after the last.
    listed_until: u64,
    is_listing: bool,
    queue: VecDeque<ChangedRange>,
    /// The bytes of each batch in flight, by its start.
    in_flight: BTreeMap<u64, u64>,
    window_bytes: u64,
}

impl BlockCopy {
    /// A copy of the changes within `bytes`, which ends where the disk does.
    #[must_use]
    pub const fn new(bytes: Range<u64>) -> Self {
        Self {
            size_bytes: bytes.end,
            listed_until: bytes.start,
            is_listing: false,
            queue: VecDeque::new(),
            in_flight: BTreeMap::new(),
            window_bytes: BATCHES_MIN * BATCH_BYTES_MIN,
        }
    }

    /// Where the page begins that is to be asked for now.
    pub fn next_page(&mut self) -> Option<u64> {
        let has_room = !self.is_listing && self.queue.len() <= MIRROR_RANGES_MAX;
        let is_wanted = has_room && self.listed_until < self.size_bytes;
        self.is_listing |= is_wanted;
        is_wanted.then_some(self.listed_until)
    }

    /// Takes that page.
    ///
    /// # Errors
    /// The ranges are not ascending, or not within the page.
    pub fn listed(&mut self, ranges: Vec<ChangedRange>, next: Option<u64>) -> Result<(), String> {
        let end = ranges.iter().try_fold(self.listed_until, |end, range| {
            let is_next = range.offset >= end && range.length > 0;
            range.offset.checked_add(range.length).filter(|_| is_next)
        });
        let next = next.unwrap_or(self.size_bytes);
        if end.is_none_or(|end| end > next) || next > self.size_bytes {
            return Err("the peer's list of changes is out of order".into());
        }
        self.queue.extend(ranges);
        (self.listed_until, self.is_listing) = (next, false);
        Ok(())
    }

    /// The batch that is to begin now.
    pub fn next_batch(&mut self) -> Option<Batch> {
        let bytes: u64 = self.in_flight.values().sum();
        if self.in_flight.len() >= BATCHES_MAX || bytes >= self.window_bytes {
            return None;
        }
        let limit = (self.window_bytes / BATCHES_MIN).clamp(BATCH_BYTES_MIN, MIRROR_READ_BYTES_MAX);
        let mut batch = Batch {
            start: self.queue.front()?.offset,
            ..Batch::default()
        };
        while let Some(range) = self.queue.front_mut() {
            let room = limit - batch.data_bytes;
            let length = match range.is_zero || range.length <= room {
                true => range.length,
                false => room - room % BATCH_BYTES_MIN,
            };
            if length == 0 || batch.data.len() + batch.zeros.len() == MIRROR_RANGES_MAX {
                break;
            }
            let taken = range.offset..range.offset + length;
            if range.is_zero {
                batch.zeros.push(taken);
            } else {
                batch.data.push(taken);
                batch.data_bytes += length;
            }
            (range.offset, range.length) = (range.offset + length, range.length - length);
            if range.length == 0 {
                self.queue.pop_front();
            }
        }
        self.in_flight.insert(batch.start, batch.data_bytes);
        Some(batch)
    }

    /// The batch at `start` is durable, `latency` after it began. Returns its bytes of data.
    pub fn done(&mut self, start: u64, latency: Duration) -> u64 {
        let bytes = self.in_flight.remove(&start).unwrap_or(0);
        let window_bytes = match latency <= LATENCY_MAX {
            true => self.window_bytes + bytes,
            false => self.window_bytes.saturating_sub(bytes / 2),
        };
        let most = BATCHES_MAX as u64 * MIRROR_READ_BYTES_MAX;
        self.window_bytes = window_bytes.clamp(BATCH_BYTES_MIN, most);
        bytes
    }

    /// The byte from which an interrupted copy goes on.
    #[must_use]
    pub fn position(&self) -> u64 {
        let queued = self.queue.front().map(|range| range.offset);
        let first = self.in_flight.keys().next().copied().or(queued);
        first.unwrap_or(self.listed_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn range(offset: u64, length: u64, is_zero: bool) -> ChangedRange {
        ChangedRange {
            offset,
            length,
            is_zero,
        }
    }

    fn copy_of(ranges: &[ChangedRange]) -> BlockCopy {
        let mut copy = BlockCopy::new(0..GIB);
        assert_eq!((copy.next_page(), copy.next_page()), (Some(0), None));
        copy.listed(ranges.to_vec(), None).unwrap();
        copy
    }

    #[test]
    fn the_position_never_passes_an_unfinished_batch() {
        let mut copy = copy_of(&[range(4096, 128 << 10, false), range(1 << 20, 1 << 29, true)]);
        let (first, second) = (copy.next_batch().unwrap(), copy.next_batch().unwrap());
        assert_eq!((first.data[0].end, second.zeros.len()), (second.start, 1));
        copy.done(second.start, Duration::ZERO);
        assert_eq!(copy.position(), 4096);
        copy.done(first.start, Duration::ZERO);
        assert_eq!((copy.position(), copy.next_batch()), (GIB, None));
    }

    #[test]
    fn the_window_follows_the_link() {
        let mut copy = copy_of(&[range(0, GIB, false)]);
        let mut settle = |latency| {
            let mut bytes = 0;
            for _ in 0..12 {
                let batches = Vec::from_iter(std::iter::from_fn(|| copy.next_batch()));
                bytes = batches.iter().map(|it| copy.done(it.start, latency)).sum();
            }
            bytes
        };
        assert_eq!(settle(Duration::from_millis(50)), 16 << 20);
        assert_eq!(settle(Duration::from_secs(5)), BATCH_BYTES_MIN);
    }

    #[test]
    fn a_malformed_page_is_refused() {
        for ranges in [
            vec![range(4096, 4096, false), range(0, 4096, false)],
            vec![range(GIB, 4096, false)],
            vec![range(4096, u64::MAX, true)],
            vec![range(0, 0, false)],
        ] {
            assert!(BlockCopy::new(0..GIB).listed(ranges, None).is_err());
        }
    }
}
