//! [`Space`]: which pages of a sorted file are free.
//!
//! Invariants: free ranges never touch; the last one reaches to the highest page number.
//! Does not: persist. The manifest says what is in use, and all else is free.

use std::collections::BTreeMap;
use std::ops::Range;

/// The pages at the beginning of the file that hold the two roots.
pub(super) const ROOT_PAGES: u32 = 2;
/// An allocation skips gaps below this fraction of it, so it has few extents.
const GAP_SHARE: u32 = 8;

/// The allocator of one file.
#[derive(Debug)]
pub(super) struct Space {
    /// The end of each free range, by its start.
    free: BTreeMap<u32, u32>,
    used_pages: u32,
}

impl Space {
    pub(super) fn new() -> Self {
        Self {
            free: BTreeMap::from([(ROOT_PAGES, u32::MAX)]),
            used_pages: 0,
        }
    }

    pub(super) fn used_pages(&self) -> u32 {
        self.used_pages
    }

    /// The page behind the last one in use.
    pub(super) fn end(&self) -> u32 {
        *self.free.keys().next_back().expect("the tail is free")
    }

    /// Takes the lowest free pages. Returns their extents, ascending.
    pub(super) fn allocate(&mut self, pages: u32) -> Vec<Range<u32>> {
        let (mut extents, mut left) = (Vec::new(), pages);
        for (start, end) in &self.free {
            let length = (end - start).min(left);
            if length > 0 && length >= left.min(pages.div_ceil(GAP_SHARE)) {
                extents.push(*start..start + length);
                left -= length;
            }
            if left == 0 {
                break;
            }
        }
        for extent in &extents {
            self.claim(extent).expect("it was free");
        }
        extents
    }

    /// Takes `extent`. `None` unless all of it is free.
    pub(super) fn claim(&mut self, extent: &Range<u32>) -> Option<()> {
        let (&start, &end) = self.free.range(..=extent.start).next_back()?;
        (extent.start < extent.end && extent.end <= end && extent.end < u32::MAX).then_some(())?;
        self.free.remove(&start);
        let rests = [(start, extent.start), (extent.end, end)];
        (self.free).extend(rests.into_iter().filter(|(start, end)| start < end));
        self.used_pages += extent.end - extent.start;
        Some(())
    }

    pub(super) fn release(&mut self, extent: &Range<u32>) {
        self.used_pages -= extent.end - extent.start;
        let end = self.free.remove(&extent.end).unwrap_or(extent.end);
        let before = self.free.range(..extent.start).next_back();
        let start = before.filter(|(_, end)| **end == extent.start);
        (self.free).insert(start.map_or(extent.start, |(start, _)| *start), end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocations_fill_the_lowest_large_gaps_and_releases_coalesce() {
        let mut space = Space::new();
        let all = [1, 5, 4, 5].map(|pages| space.allocate(pages).remove(0));
        assert_eq!(all, [2..3, 3..8, 8..12, 12..17]);
        space.release(&all[0]);
        space.release(&all[2]);
        assert_eq!(space.allocate(16), [8..12, 17..29]);
        assert_eq!(space.claim(&(2..4)), None);
        for extent in [17..29, 3..8, 12..17, 8..12] {
            space.release(&extent);
        }
        assert_eq!((space.end(), space.used_pages()), (ROOT_PAGES, 0));
    }
}
