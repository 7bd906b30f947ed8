//! [`ReadAhead`]: how much of the map is looked up when a read misses the metacache.
//!
//! A look-up costs a round trip and a leader's check, beside which a few hundred rows are cheap. A
//! random miss therefore fetches its whole page while the cache has room, and sequential misses fetch
//! ever more, up to about [`ROWS_TARGET`] rows.

use std::ops::Range;

use hedgerow_env::Knob;

use super::table::PAGE_BLOCKS;

/// What a random miss is rounded to once the cache is full, when most rows would be evicted unused: one
/// unit of 64 KiB.
const NARROW_BLOCKS: u32 = 128;
/// Rows that a shard reads in about a millisecond, during which the reader waits.
const ROWS_TARGET: u64 = 1024;
/// 16 MiB. Where the map is denser than expected, that is 4,096 rows of 4 KiB.
const BLOCKS_MAX: u32 = 16 * PAGE_BLOCKS;
/// Each sequential look-up is at most so many times as long as the last.
const GROWTH: u64 = 4;

/// The last widened look-up in one container.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead {
    last: Range<u32>,
    rows: usize,
}

impl ReadAhead {
    /// The range to look up for a miss of `range`, in a container of `container_blocks`.
    pub(crate) fn widen(
        &self,
        range: &Range<u32>,
        container_blocks: u32,
        has_room: bool,
    ) -> Range<u32> {
        let is_sequential = !self.last.is_empty() && range.contains(&self.last.end);
        let (start, end) = if is_sequential {
            let last_blocks = self.last.len() as u64;
            let by_density =
                last_blocks * Knob::ReadAheadRows.of(ROWS_TARGET) / (self.rows as u64).max(1);
            let blocks = by_density.min(last_blocks * GROWTH).min(BLOCKS_MAX.into());
            let blocks = u32::try_from(blocks).expect("at most BLOCKS_MAX");
            (range.start, round_up(self.last.end, blocks, NARROW_BLOCKS))
        } else {
            let step = if has_room { PAGE_BLOCKS } else { NARROW_BLOCKS };
            (range.start / step * step, round_up(range.end, 0, step))
        };
        if range.len() > BLOCKS_MAX as usize {
            return range.clone();
        }
        start..end.min(container_blocks).max(range.end)
    }

    /// The look-up of `range` returned so many rows.
    pub(crate) fn looked_up(&mut self, range: Range<u32>, rows: usize) {
        *self = Self { last: range, rows };
    }
}

/// `block + more`, rounded up to a multiple of `step`.
fn round_up(block: u32, more: u32, step: u32) -> u32 {
    let end = block.saturating_add(more);
    end.checked_next_multiple_of(step).unwrap_or(end)
}
