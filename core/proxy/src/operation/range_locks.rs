//! [`RangeLocks`]: the ranges of one disk that are being changed, and who waits for whom.
//!
//! Invariants: of two locks that overlap, and of which one at least is exclusive, only the older one
//! goes; a lock waits only for older ones, so the oldest of all always goes.
//! Does not: wait, or know what becomes of a change.

use std::collections::BTreeMap;
use std::ops::Range;

/// Whether a lock tolerates others on its range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sharing {
    /// Changes of this kind overlap as they like: none of them is ever done twice.
    Shared,
    /// A change that may be done anew: nothing else may have changed the range in between.
    Exclusive,
}

/// Locks up to this length are found by their start. Longer ones are few, and are all searched.
const SHORT_BYTES_MAX: u64 = 64 << 10;

/// Names a lock within its [`RangeLocks`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LockId {
    /// The start of a short lock.
    start: Option<u64>,
    /// Older locks have lower numbers.
    number: u64,
}

impl LockId {
    /// Sorts after the long locks and the short ones that begin before `start`.
    fn before(start: u64) -> Self {
        Self {
            start: Some(start),
            number: 0,
        }
    }
}

#[derive(Debug)]
struct LockedRange {
    range: Range<u64>,
    sharing: Sharing,
}

impl LockedRange {
    fn excludes(&self, other: &Self) -> bool {
        let exclusive = [self.sharing, other.sharing].contains(&Sharing::Exclusive);
        let overlap = self.range.start < other.range.end && other.range.start < self.range.end;
        exclusive && overlap
    }
}

/// The locks of one disk.
#[derive(Debug, Default)]
pub(crate) struct RangeLocks {
    next: u64,
    held: BTreeMap<LockId, LockedRange>,
}

impl RangeLocks {
    /// Locks `range` (bytes), behind everybody who locked some of it before.
    pub(crate) fn enter(&mut self, range: Range<u64>, sharing: Sharing) -> LockId {
        let is_short = range.end.saturating_sub(range.start) <= SHORT_BYTES_MAX;
        let id = LockId {
            start: is_short.then_some(range.start),
            number: self.next,
        };
        self.next += 1;
        self.held.insert(id, LockedRange { range, sharing });
        id
    }

    /// Whether nothing that is older excludes this lock.
    pub(crate) fn may_go(&self, id: LockId) -> bool {
        let own = &self.held[&id];
        let from = LockId::before(own.range.start.saturating_sub(SHORT_BYTES_MAX));
        let to = LockId::before(own.range.end).max(from);
        let near = self.held.range(from..to);
        let mut others = self.held.range(..LockId::before(0)).chain(near);
        !others.any(|(other, held)| other.number < id.number && held.excludes(own))
    }

    /// The change has ended: its outcome is known, or nobody asks for it any more.
    pub(crate) fn leave(&mut self, id: LockId) {
        let left = self.held.remove(&id);
        assert!(left.is_some(), "a lock is left once");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Locks by letter: `x0-8` exclusive, `s4-8` shared; answers who may go, in that order.
    fn going(range_locks: &str, left: &[usize]) -> String {
        let mut all = RangeLocks::default();
        let mut tickets = Vec::new();
        for lock in range_locks.split_whitespace() {
            let (from, to) = lock[1..].split_once('-').unwrap();
            let sharing = match &lock[..1] {
                "x" => Sharing::Exclusive,
                _ => Sharing::Shared,
            };
            tickets.push(all.enter(from.parse().unwrap()..to.parse().unwrap(), sharing));
        }
        for index in left {
            all.leave(tickets[*index]);
        }
        let rest = (0..tickets.len()).filter(|index| !left.contains(index));
        rest.map(|index| if all.may_go(tickets[index]) { '+' } else { '-' })
            .collect()
    }

    #[test]
    fn an_exclusive_claim_and_what_overlaps_it_go_one_after_another() {
        for (range_locks, left, told) in [
            ("x0-8 x8-16 x4-12", &[][..], "++-"),
            ("x0-8 x8-16 x4-12", &[0], "+-"),
            ("x0-8 x8-16 x4-12", &[0, 1], "+"),
            ("x0-8 s4-8 s0-4 s8-16", &[], "+--+"),
            ("s0-8 s4-8 x0-4", &[], "++-"),
            ("s0-8 s4-8 x0-4", &[0], "++"),
            // Who waits is waited for: nobody is overtaken for ever.
            ("x0-4 x0-8 x4-8", &[], "+--"),
            // The longest short lock, and long ones.
            ("x8-65544 x65543-65544 x65544-65545", &[], "+-+"),
            ("x0-900000 x800000-800008 x900000-900008", &[], "+-+"),
            ("x800000-800008 x0-900000 x0-8", &[], "+--"),
            ("x0-900000 x800000-990000", &[], "+-"),
        ] {
            assert_eq!(
                going(range_locks, left),
                told,
                "{range_locks} without {left:?}"
            );
        }
    }
}
