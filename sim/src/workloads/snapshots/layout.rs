//! Where the blocks in use lie on the workload's disks: in windows across the borders of containers.
//!
//! Blocks are numbered through all windows. A disk ends after one of them, so resizes cut windows.

use std::ops::Range;

use hedgerow_env::Random;

use crate::plan::Plan;

/// The least that the root allows.
pub(super) const CONTAINER_BYTES: u64 = 1 << 20;
/// A multiple of the logical block size of every disk of the workload.
pub(super) const BLOCK_BYTES: u64 = 4096;

/// The layout of all disks of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Layout {
    window_blocks: u64,
}

impl Layout {
    /// A write of a window makes two blobs of 8 blocks; one with two live blocks left is compacted.
    pub(super) const SMALL: Self = Self { window_blocks: 16 };
    /// Each of the two blobs has two units and a half.
    pub(super) const LARGE: Self = Self { window_blocks: 80 };

    /// Only the journals of a plan with large operations are certain to hold large blobs.
    pub(super) fn of(plan: &Plan) -> Self {
        match plan.wide_draws && plan.large_io {
            true => Self::LARGE,
            false => Self::SMALL,
        }
    }

    /// Whoever reads whole windows pauses longer for large ones, since a run's cost is in their bytes.
    pub(super) fn pause_ms(self, usual_ms: u64) -> u64 {
        usual_ms * if self == Self::LARGE { 2 } else { 1 }
    }

    /// The blocks of a new disk, which has three containers.
    pub(super) fn first_blocks(self) -> u64 {
        2 * self.window_blocks
    }

    /// The blocks of the largest disk.
    pub(super) fn blocks_max(self) -> u64 {
        3 * self.window_blocks
    }

    /// Where a block begins, in bytes.
    pub(super) fn offset(self, block: u64) -> u64 {
        let border = (block / self.window_blocks + 1) * CONTAINER_BYTES;
        border - self.window_blocks / 2 * BLOCK_BYTES + block % self.window_blocks * BLOCK_BYTES
    }

    /// The offset and the length in bytes of some blocks, with the unused bytes between their windows.
    pub(super) fn span(self, blocks: &Range<u64>) -> (u64, u64) {
        let offset = self.offset(blocks.start);
        (offset, self.size_bytes(blocks.end) - offset)
    }

    /// The size of a disk that ends after `blocks` blocks.
    pub(super) fn size_bytes(self, blocks: u64) -> u64 {
        self.offset(blocks - 1) + BLOCK_BYTES
    }

    /// How many blocks a disk of this size has.
    pub(super) fn blocks_within(self, size_bytes: u64) -> u64 {
        let beyond = (0..self.blocks_max()).find(|block| self.offset(*block) >= size_bytes);
        beyond.unwrap_or(self.blocks_max())
    }

    /// The blocks of a disk of this size, a window at a time.
    pub(super) fn windows(self, size_bytes: u64) -> Vec<Range<u64>> {
        let end = self.blocks_within(size_bytes);
        let firsts = (0..end).filter(|block| block.is_multiple_of(self.window_blocks));
        firsts
            .map(|first| first..end.min(first + self.window_blocks))
            .collect()
    }

    /// One of the windows.
    pub(super) fn any_window(self, random: &mut Random, size_bytes: u64) -> Range<u64> {
        let mut windows = self.windows(size_bytes);
        windows.swap_remove(random.index(windows.len()))
    }

    /// A whole window, or any part of one, or a few blocks.
    pub(super) fn any_range(self, random: &mut Random, size_bytes: u64) -> Range<u64> {
        let window = self.any_window(random, size_bytes);
        let first = window.start + random.below(window.end - window.start);
        let room = window.end - first;
        match random.below(6) {
            0 => window,
            1 | 2 => first..first + 1 + random.below(room),
            _ => first..first + 1 + random.below(room.min(3)),
        }
    }

    /// From the first window to the last, so that it covers whole containers.
    pub(super) fn any_long_range(self, random: &mut Random, size_bytes: u64) -> Range<u64> {
        let end = self.blocks_within(size_bytes);
        let margin = (end / 2).min(self.window_blocks / 2);
        random.below(margin)..end - random.below(margin)
    }
}
