//! [`LockedRanges`]: the byte-range locks of one owner on one file, with the rules of POSIX.
//!
//! Invariant: the ranges ascend and do not overlap, and two that touch differ in type.

use super::wire::{Outcome, Status};

/// A lock, or a request for one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ByteLock {
    pub(crate) first: u64,
    /// Inclusive.
    pub(crate) last: u64,
    pub(crate) is_write: bool,
}

impl ByteLock {
    /// A `length` of all ones reaches the end of any file (RFC 8881 18.10.3).
    pub(super) fn new(offset: u64, length: u64, is_write: bool) -> Outcome<Self> {
        let last = match length {
            0 => return Err(Status::INVAL),
            u64::MAX => u64::MAX,
            _ => offset.checked_add(length).ok_or(Status::INVAL)? - 1,
        };
        Ok(Self {
            first: offset,
            last,
            is_write,
        })
    }

    /// The length, as [`ByteLock::new`] takes it.
    pub(super) fn length(self) -> u64 {
        match self.last {
            u64::MAX => u64::MAX,
            last => last - self.first + 1,
        }
    }
}

/// A set of locks.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct LockedRanges(Vec<ByteLock>);

impl LockedRanges {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &ByteLock> {
        self.0.iter()
    }

    /// The first lock that keeps another owner from getting `wanted`.
    pub(super) fn conflict(&self, wanted: ByteLock) -> Option<ByteLock> {
        let start = self.0.partition_point(|held| held.last < wanted.first);
        (self.0[start..].iter().copied())
            .take_while(|held| held.first <= wanted.last)
            .find(|held| held.is_write || wanted.is_write)
    }

    /// These locks, with `range` unlocked.
    pub(super) fn without(&self, range: ByteLock) -> Self {
        let mut rest = Vec::with_capacity(self.0.len() + 2);
        for held in &self.0 {
            if held.first < range.first {
                let last = held.last.min(range.first - 1);
                rest.push(ByteLock { last, ..*held });
            }
            if held.last > range.last {
                let first = held.first.max(range.last + 1);
                rest.push(ByteLock { first, ..*held });
            }
        }
        rest.shrink_to(rest.len() + 1);
        Self(rest)
    }

    /// These locks, with `new` in place of whatever it overlaps.
    pub(super) fn with(&self, new: ByteLock) -> Self {
        let Self(mut locks) = self.without(new);
        locks.insert(locks.partition_point(|held| held.first < new.first), new);
        locks.dedup_by(|next, held| {
            let joins = held.is_write == next.is_write && held.last + 1 == next.first;
            if joins {
                held.last = next.last;
            }
            joins
        });
        Self(locks)
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::Random;

    use super::*;

    #[test]
    fn locks_and_unlocks_agree_with_a_map_of_bytes() {
        // The last element stands for every byte from there on.
        const BYTES: usize = 12;
        let mut random = Random::from_seed(1);
        let (mut ranges, mut model) = (LockedRanges::default(), [None::<bool>; BYTES]);
        for _ in 0..2000 {
            let first = random.index(BYTES);
            let last = first + random.index(BYTES - first);
            let length = if last == BYTES - 1 {
                u64::MAX
            } else {
                (last - first + 1) as u64
            };
            let lock = ByteLock::new(first as u64, length, random.chance(1, 2)).unwrap();
            assert_eq!(lock.length(), length);
            let mut held = model[first..=last].iter().flatten();
            let conflicts = held.any(|is_write| *is_write || lock.is_write);
            assert_eq!(ranges.conflict(lock).is_some(), conflicts);

            let is_lock = random.chance(2, 3);
            ranges = if is_lock {
                ranges.with(lock)
            } else {
                ranges.without(lock)
            };
            model[first..=last].fill(is_lock.then_some(lock.is_write));
            let runs = model.chunk_by(|a, b| a == b).filter(|run| run[0].is_some());
            assert_eq!(ranges.len(), runs.count());
        }
    }

    #[test]
    fn an_empty_or_overflowing_range_is_invalid() {
        assert_eq!(ByteLock::new(5, 0, true), Err(Status::INVAL));
        assert_eq!(ByteLock::new(5, u64::MAX - 4, true), Err(Status::INVAL));
    }
}
