//! Where the blocks in use lie on the workload's disks: in windows across the borders of containers.
//!
//! Blocks are numbered through all windows. A disk ends after one of them, so resizes cut windows.

use std::ops::Range;

use hedgerow_env::Random;

/// The least that the root allows.
pub(super) const CONTAINER_BYTES: u64 = 1 << 20;
/// A multiple of the logical block size of every disk of the workload.
pub(super) const BLOCK_BYTES: u64 = 4096;
/// A write of a window makes two blobs of 8 blocks; one with two live blocks left is compacted.
const WINDOW_BLOCKS: u64 = 16;
/// The blocks of a new disk, which has three containers.
pub(super) const FIRST_BLOCKS: u64 = 2 * WINDOW_BLOCKS;
/// The blocks of the largest disk.
pub(super) const BLOCKS_MAX: u64 = 3 * WINDOW_BLOCKS;

/// Where a block begins, in bytes.
pub(super) fn offset(block: u64) -> u64 {
    let border = (block / WINDOW_BLOCKS + 1) * CONTAINER_BYTES;
    border - WINDOW_BLOCKS / 2 * BLOCK_BYTES + block % WINDOW_BLOCKS * BLOCK_BYTES
}

/// The offset and the length in bytes of some blocks of one window.
pub(super) fn span(blocks: &Range<u64>) -> (u64, u64) {
    (
        offset(blocks.start),
        (blocks.end - blocks.start) * BLOCK_BYTES,
    )
}

/// The size of a disk that ends after `blocks` blocks.
pub(super) fn size_bytes(blocks: u64) -> u64 {
    offset(blocks - 1) + BLOCK_BYTES
}

/// How many blocks a disk of this size has.
pub(super) fn blocks_within(size_bytes: u64) -> u64 {
    let beyond = (0..BLOCKS_MAX).find(|block| offset(*block) >= size_bytes);
    beyond.unwrap_or(BLOCKS_MAX)
}

/// The blocks of a disk of this size, a window at a time.
pub(super) fn windows(size_bytes: u64) -> Vec<Range<u64>> {
    let end = blocks_within(size_bytes);
    let firsts = (0..end).filter(|block| block.is_multiple_of(WINDOW_BLOCKS));
    firsts
        .map(|first| first..end.min(first + WINDOW_BLOCKS))
        .collect()
}

/// One of the windows.
pub(super) fn any_window(random: &mut Random, size_bytes: u64) -> Range<u64> {
    let mut windows = windows(size_bytes);
    windows.swap_remove(random.index(windows.len()))
}

/// A whole window, or any part of one, or a few blocks.
pub(super) fn any_range(random: &mut Random, size_bytes: u64) -> Range<u64> {
    let window = any_window(random, size_bytes);
    let first = window.start + random.below(window.end - window.start);
    let room = window.end - first;
    match random.below(6) {
        0 => window,
        1 | 2 => first..first + 1 + random.below(room),
        _ => first..first + 1 + random.below(room.min(3)),
    }
}
