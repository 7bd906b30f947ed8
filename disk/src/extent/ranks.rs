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

fn parts_of(percent: u64) -> u64 {
    percent.max(1) * PARTS / 100
}

/// Where a finished segment stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rank {
    dead_parts: u64,
    bytes: u64,
    is_paged: bool,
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
            (false, false) => segment.dead_bytes() * PARTS / segment.size_bytes().max(1),
        };
        (segment.is_finished()).then_some(Self {
            dead_parts,
            bytes: segment.data.bytes,
            is_paged: segment.page_bytes > 0,
        })
    }
}

/// Each set has the segments' numbers behind the figure.
#[derive(Default)]
pub(super) struct Ranks {
    by_dead: BTreeSet<(u64, u64)>,
    paged_by_dead: BTreeSet<(u64, u64)>,
    by_size: BTreeSet<(u64, u64)>,
}

impl Ranks {
    pub(super) fn change(&mut self, number: u64, before: Option<Rank>, after: Option<Rank>) {
        if before == after {
            return;
        }
        if let Some(rank) = before {
            self.by_dead.remove(&(rank.dead_parts, number));
            self.paged_by_dead.remove(&(rank.dead_parts, number));
            self.by_size.remove(&(rank.bytes, number));
        }
        if let Some(rank) = after {
            self.by_dead.insert((rank.dead_parts, number));
            (self.paged_by_dead).extend(rank.is_paged.then_some((rank.dead_parts, number)));
            self.by_size.insert((rank.bytes, number));
        }
    }

    /// The segments in which something lives and `percent` is dead, the emptiest first.
    pub(super) fn victims(&self, percent: u64) -> impl Iterator<Item = u64> {
        let victims = self.by_dead.range((parts_of(percent), 0)..(ALL_DEAD, 0));
        victims.rev().map(|(_, number)| *number)
    }

    /// The paged ones among them that have at least half of the dead share of the emptiest.
    pub(super) fn paged_victims(&self, percent: u64) -> impl Iterator<Item = u64> {
        let emptiest = self.by_dead.range(..(ALL_DEAD, 0)).next_back();
        let least = parts_of(percent).max(emptiest.map_or(0, |(parts, _)| parts / 2));
        let victims = self.paged_by_dead.range((least, 0)..(ALL_DEAD, 0));
        victims.rev().map(|(_, number)| *number)
    }

    pub(super) fn paged_count(&self) -> usize {
        self.paged_by_dead.len()
    }

    /// The victim with the highest dead share, times the square root of its age, over its live share. Its age is
    /// how far its number is below `next`. Data that is old dies slowly, so waiting for that gains little.
    pub(super) fn by_age(&self, percent: u64, kept: &BTreeSet<u64>, next: u64) -> Option<u64> {
        // Of the segments with one share, only the oldest can be the best.
        let oldest_from = |parts: u64| {
            let mut victims = self.by_dead.range((parts, 0)..(ALL_DEAD, 0));
            victims.find(|(_, number)| !kept.contains(number)).copied()
        };
        let first = oldest_from(parts_of(percent));
        let oldest = std::iter::successors(first, |(parts, _)| oldest_from(parts + 1));
        let squared_gain = |(dead, number): &(u64, u64)| {
            let age = match active(Mutant::CleanerIgnoresAge) {
                true => 1,
                false => u128::from(next - number),
            };
            ((u128::from(dead * dead) * age) << 32) / u128::from(PARTS + 1 - dead).pow(2)
        };
        oldest.max_by_key(squared_gain).map(|(_, number)| number)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_segment_is_cleaned_before_a_young_one_that_is_emptier() {
        let mut ranks = Ranks::default();
        for (number, percent) in [(1, 4), (2, 20), (3, 20), (98, 50), (99, 55)] {
            let rank = Rank {
                dead_parts: parts_of(percent),
                bytes: 1,
                is_paged: false,
            };
            ranks.change(number, None, Some(rank));
        }
        let chosen = |kept: &[u64]| ranks.by_age(5, &kept.iter().copied().collect(), 100);
        let expected = [Some(2), Some(3), Some(98), None];
        assert_eq!(
            [&[][..], &[2], &[2, 3], &[2, 3, 98, 99]].map(chosen),
            expected
        );
        assert_eq!(ranks.victims(5).next(), Some(99));
    }
}
