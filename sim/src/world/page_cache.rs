//! [`PageCache`]: which pages of one file the operating system has in memory, and the rot that they hide.
//!
//! A resident page equals the drive's, except for the bits that have flipped on the drive since it was
//! read or written. So only those bits are stored.
//!
//! Invariant: every hidden bit lies in a resident page.
//! Does not: change how long a call takes, or which faults strike it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::cached_file::PAGE_BYTES;

/// The numbers of the pages that overlap these bytes.
pub(super) fn pages_of(offset: u64, length: usize) -> Range<u64> {
    let end = offset.saturating_add(length as u64);
    match length {
        0 => 0..0,
        _ => offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES),
    }
}

/// See the file's head.
#[derive(Debug, Clone, Default)]
pub(super) struct PageCache {
    resident: BTreeSet<u64>,
    /// The flipped bits of each byte, by its offset.
    hidden: BTreeMap<u64, u8>,
}

impl PageCache {
    pub(super) fn bytes(&self) -> u64 {
        self.resident.len() as u64 * PAGE_BYTES
    }

    /// Turns the drive's `bytes` at `offset` into what a cached read returns, and makes their pages resident.
    pub(super) fn read(&mut self, offset: u64, bytes: &mut [u8]) {
        for (at, mask) in self.hidden.range(offset..offset + bytes.len() as u64) {
            bytes[usize::try_from(at - offset).expect("within a buffer")] ^= mask;
        }
        self.resident.extend(pages_of(offset, bytes.len()));
    }

    /// Makes `pages` resident. A page is written back whole, so this returns the bits that flip back.
    pub(super) fn write(&mut self, pages: Range<u64>) -> Vec<(u64, u8)> {
        let offsets = pages.start * PAGE_BYTES..pages.end * PAGE_BYTES;
        self.resident.extend(pages);
        self.hidden.extract_if(offsets, |_, _| true).collect()
    }

    /// Bits have flipped on the drive.
    pub(super) fn note_rot(&mut self, offset: u64, mask: u8) {
        if self.resident.contains(&(offset / PAGE_BYTES)) {
            *self.hidden.entry(offset).or_default() ^= mask;
        }
    }

    /// Drops those of `pages` that `is_dropped` chooses.
    pub(super) fn evict(&mut self, pages: Range<u64>, is_dropped: impl Fn(u64) -> bool) {
        let Self { resident, hidden } = self;
        (resident.extract_if(pages, |page| is_dropped(*page))).for_each(drop);
        hidden.retain(|offset, _| resident.contains(&(offset / PAGE_BYTES)));
    }
}
