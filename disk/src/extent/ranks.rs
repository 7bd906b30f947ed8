//! [`Ranks`]: the finished segments by how much of them is dead and by size, so that no round looks at all.
//!
//! Invariant: it has the [`Rank`] of each segment as that is now.

use std::collections::BTreeSet;

use hedgerow_env::mutants::{Mutant, active};

use super::segment::Segment;

/// The unit of a dead share. Near the end of the room, segments differ by less than a percent.
const PARTS: u64 = 4000;
/// The share of a segment that only has to be removed.
const ALL_DEAD: u64 = u64::MAX;

/// Where a finished segment stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rank {
    dead_parts: u64,
    bytes: u64,
}

impl Rank {
    /// `None` while it is written.
    pub(super) fn of(segment: &Segment) -> Option<Self> {
        let is_dead = segment.is_all_dead()
            || segment.dead_entries + 1 == segment.entries
                && active(Mutant::MostlyDeadExtentRemoved);
        let dead_parts = match (is_dead, segment.is_unsound) {
            (true, _) => ALL_DEAD,
            (false, true) => PARTS,
            (false, false) => segment.dead_bytes() * PARTS / segment.data.bytes.max(1),
        };
        let bytes = segment.data.bytes;
        (segment.is_finished()).then_some(Self { dead_parts, bytes })
    }
}

/// Each set has the segments' numbers behind the figure.
#[derive(Default)]
pub(super) struct Ranks {
    by_dead: BTreeSet<(u64, u64)>,
    by_size: BTreeSet<(u64, u64)>,
}

impl Ranks {
    pub(super) fn change(&mut self, number: u64, before: Option<Rank>, after: Option<Rank>) {
        if before == after {
            return;
        }
        if let Some(rank) = before {
            self.by_dead.remove(&(rank.dead_parts, number));
            self.by_size.remove(&(rank.bytes, number));
        }
        if let Some(rank) = after {
            self.by_dead.insert((rank.dead_parts, number));
            self.by_size.insert((rank.bytes, number));
        }
    }

    /// The segments in which something lives and `percent` is dead, the emptiest first.
    pub(super) fn victims(&self, percent: u64) -> impl Iterator<Item = u64> {
        let least = (percent.max(1) * PARTS / 100, 0);
        let victims = self.by_dead.range(least..(ALL_DEAD, 0));
        victims.rev().map(|(_, number)| *number)
    }

    /// Those in which nothing lives.
    pub(super) fn all_dead(&self) -> impl Iterator<Item = u64> {
        let dead = self.by_dead.range((ALL_DEAD, 0)..);
        dead.map(|(_, number)| *number)
    }

    pub(super) fn largest_bytes(&self) -> u64 {
        self.by_size.last().map_or(0, |(bytes, _)| *bytes)
    }
}
