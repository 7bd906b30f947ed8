//! [`Commits`]: the ranges of one container's outstanding commits, found by address.
//!
//! A drain has thousands of them, and each read looks for one that overlaps it.
//! Invariant: two commits that have overlapped are both poisoned.

use std::collections::BTreeMap;
use std::ops::Range;

use super::{Travelling, overlap};

/// A commit's first block, and a number of its own.
pub(super) type CommitKey = (u32, u64);

#[derive(Debug, Default)]
pub(super) struct Commits {
    by_start: BTreeMap<CommitKey, Travelling>,
    /// No range has been longer since there was none.
    longest_blocks: u32,
}

impl Commits {
    /// The keys of all commits that may overlap `range`.
    fn near(&self, range: &Range<u32>) -> Range<CommitKey> {
        let first = range.start.saturating_sub(self.longest_blocks);
        (first, 0)..(range.end.max(first), 0)
    }

    pub(super) fn overlaps(&self, range: &Range<u32>) -> bool {
        let mut near = self.by_start.range(self.near(range));
        near.any(|(_, commit)| overlap(&commit.range, range))
    }

    pub(super) fn begin(&mut self, number: u64, mut commit: Travelling) -> CommitKey {
        let (range, near) = (commit.range.clone(), self.near(&commit.range));
        for (_, other) in self.by_start.range_mut(near) {
            if overlap(&other.range, &range) {
                (other.poisoned, commit.poisoned) = (true, true);
            }
        }
        let blocks = range.end.saturating_sub(range.start);
        self.longest_blocks = self.longest_blocks.max(blocks);
        self.by_start.insert((range.start, number), commit);
        (range.start, number)
    }

    pub(super) fn end(&mut self, key: CommitKey) -> Option<Travelling> {
        let commit = self.by_start.remove(&key);
        if self.by_start.is_empty() {
            self.longest_blocks = 0;
        }
        commit
    }
}
