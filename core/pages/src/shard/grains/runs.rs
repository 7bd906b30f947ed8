//! [`Runs`]: a blob's grains as its row stores them, with neighbours that are alike in one run.
//!
//! Invariant: runs ascend, none is empty, and none goes on where the one before ends with the same counts.

use std::ops::Range;

use hedgerow_protocol::{GRAIN_BLOCKS, GrainMask, GrainSet, UNIT_GRAINS_MAX};

use super::Grain;
use crate::fields::{Put, Take};
use crate::state::StateError;

/// The bytes of a run whose numbers are all small.
pub(super) const SHORT_RUN_BYTES: usize = 3;

/// Grains that follow each other and are alike.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) numbers: Range<u32>,
    /// As in [`Grain`].
    pub(super) blocks: u32,
    pub(super) count: u64,
}

impl Run {
    pub(super) fn of(grain: Grain) -> Self {
        Self {
            numbers: grain.number..grain.number + 1,
            blocks: grain.blocks,
            count: grain.count,
        }
    }

    #[inline]
    pub(super) fn length(&self) -> u32 {
        self.numbers.end - self.numbers.start
    }

    pub(super) fn grains(&self) -> impl Iterator<Item = Grain> {
        let (blocks, count) = (self.blocks, self.count);
        self.numbers.clone().map(move |number| Grain {
            number,
            blocks,
            count,
        })
    }

    #[inline]
    fn is_continued_by(&self, next: &Self) -> bool {
        (self.numbers.end, self.blocks, self.count) == (next.numbers.start, next.blocks, next.count)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Runs(Vec<Run>);

impl FromIterator<Run> for Runs {
    /// They must ascend.
    fn from_iter<I: IntoIterator<Item = Run>>(all: I) -> Self {
        let mut runs = Vec::<Run>::new();
        for run in all {
            match runs.last_mut() {
                Some(last) if last.is_continued_by(&run) => last.numbers.end = run.numbers.end,
                _ => runs.push(run),
            }
        }
        Self(runs)
    }
}

impl Runs {
    #[inline]
    pub(super) fn iter(&self) -> std::slice::Iter<'_, Run> {
        self.0.iter()
    }

    /// Splits the run that has the grain `number` before that. Returns the position of the first run from there on.
    fn split_at(&mut self, number: u32) -> usize {
        let at = self.0.partition_point(|run| run.numbers.end <= number);
        let Some(run) = self.0.get_mut(at).filter(|run| run.numbers.start < number) else {
            return at;
        };
        let numbers = number..std::mem::replace(&mut run.numbers.end, number);
        let tail = Run { numbers, ..*run };
        self.0.insert(at + 1, tail);
        at + 1
    }

    /// Gives the grains `numbers` the counts that `change` makes of theirs. `None` if it makes none, or if one
    /// of them is not listed.
    pub(super) fn change(
        &mut self,
        numbers: Range<u32>,
        mut change: impl FnMut(u64) -> Option<u64>,
    ) -> Option<()> {
        let (start, end) = (self.split_at(numbers.start), self.split_at(numbers.end));
        let mut listed = 0;
        for run in &mut self.0[start..end] {
            run.count = change(run.count)?;
            listed += run.length();
        }
        for at in (start.max(1)..(end + 1).min(self.0.len())).rev() {
            if self.0[at - 1].is_continued_by(&self.0[at]) {
                self.0[at - 1].numbers.end = self.0.remove(at).numbers.end;
            }
        }
        (listed == numbers.end - numbers.start).then_some(())
    }

    /// Forgets the grains that nothing refers to.
    pub(super) fn drop_unused(&mut self) {
        self.0.retain(|run| run.count > 0);
    }

    pub(super) fn live(&self) -> GrainSet {
        let mut live = GrainSet::default();
        // From the end, so that the set grows once.
        for run in self.iter().rev().filter(|run| run.count > 0) {
            let Range { mut start, end } = run.numbers;
            while start < end {
                let (unit, first) = (start / UNIT_GRAINS_MAX, start % UNIT_GRAINS_MAX);
                let grains = (end - start).min(UNIT_GRAINS_MAX - first);
                let mask = GrainMask::of_blocks(first * GRAIN_BLOCKS, grains * GRAIN_BLOCKS);
                live.add(u16::try_from(unit).expect("it was a unit's number"), mask);
                start += grains;
            }
        }
        live
    }

    pub(super) fn kept_blocks(&self) -> u32 {
        self.iter().map(|run| run.length() * run.blocks).sum()
    }

    pub(super) fn wasted_blocks(&self) -> u64 {
        let wasted =
            |run: &Run| u64::from(run.blocks).saturating_sub(run.count) * u64::from(run.length());
        self.iter().map(wasted).sum()
    }

    pub(super) fn put(&self, put: Put) -> Put {
        let put = put.reserve((self.0.len() + 8) * SHORT_RUN_BYTES);
        let (mut put, mut end) = (put.varint(self.0.len() as u64), 0);
        for run in &self.0 {
            put = put.varints([
                (run.numbers.start - end).into(),
                run.length().into(),
                run.count << 3 | u64::from(run.blocks - 1),
            ]);
            end = run.numbers.end;
        }
        put
    }

    pub(super) fn take(take: &mut Take<'_>) -> Result<Self, StateError> {
        let (count, mut end) = (take.varint()?, 0_u64);
        let most = take.clone().rest().len() / SHORT_RUN_BYTES;
        // An overwrite often splits a run in three.
        let mut runs =
            Vec::with_capacity(usize::try_from(count).map_or(most, |it| it.min(most)) + 2);
        for _ in 0..count {
            let [gap, length, alike] = take.varints()?;
            let first = end.saturating_add(gap);
            end = first.saturating_add(length);
            let numbers = u32::try_from(first).ok().zip(u32::try_from(end).ok());
            let numbers =
                numbers.filter(|(first, end)| first < end && *end <= UNIT_GRAINS_MAX << u16::BITS);
            let (first, end) = numbers.ok_or_else(|| take.damaged("names no grain"))?;
            runs.push(Run {
                numbers: first..end,
                blocks: u32::from(alike.to_le_bytes()[0] & 7) + 1,
                count: alike >> 3,
            });
        }
        Ok(Self(runs))
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::Random;

    use super::*;

    #[test]
    fn runs_change_as_single_grains_would_and_stay_joined() {
        let mut random = Random::from_seed(1);
        let grain = |number| Grain {
            number,
            blocks: if number == 39 { 3 } else { 8 },
            count: 8,
        };
        let mut model = Vec::from_iter((0..40).filter(|number| *number != 20).map(grain));
        let mut runs: Runs = model.iter().copied().map(Run::of).collect();
        for _ in 0..2_000 {
            let first = u32::try_from(random.below(40)).unwrap();
            let numbers = first..first + 1 + u32::try_from(random.below(5)).unwrap();
            let count = random.below(3) * 200;
            let mut listed = 0;
            for grain in model.iter_mut().filter(|it| numbers.contains(&it.number)) {
                (grain.count, listed) = (count, listed + 1);
            }
            let changed = runs.change(numbers.clone(), |_| Some(count));
            assert_eq!(changed.is_some(), listed == numbers.len());
            assert_eq!(runs, model.iter().copied().map(Run::of).collect());
            let encoded = runs.put(Put::value()).done();
            assert_eq!(Runs::take(&mut Take::new(&encoded, "runs")).unwrap(), runs);
        }
    }
}
