//! [`GrainCounts`]: how many blocks refer to each grain of one blob.
//!
//! Invariants: a count never rises from zero once the blob is committed; a grain stays listed for as
//! long as a store has to keep its bytes.
//! Does not: know how units are stored. A blob with fewer stored than plain bytes is taken to lose
//! only whole units, unless its commit has the flag `STORED_IN_GRAINS`.

mod runs;

use std::ops::Range;

use hedgerow_env::BLOCK_UNIT_BYTES;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{GRAIN_BLOCKS, GrainMask, GrainSet, UNIT_GRAINS_MAX};

use self::runs::{Run, Runs};
use crate::fields::{Put, Take};
use crate::state::StateError;

const IS_COMPRESSED: u8 = 1;
const IS_TRIMMED: u8 = 2;
const IS_CODED: u8 = 4;

/// Blocks of one unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) unit: u16,
    pub(super) offset_blocks: u16,
    pub(super) blocks: u32,
}

impl Span {
    /// The number of each grain that it touches, and with how many blocks.
    pub(super) fn parts(self) -> impl Iterator<Item = (u32, u32)> {
        let first = u32::from(self.offset_blocks);
        let end = first + self.blocks;
        (first / GRAIN_BLOCKS..end.div_ceil(GRAIN_BLOCKS)).map(move |grain| {
            let start = grain * GRAIN_BLOCKS;
            let blocks = end.min(start + GRAIN_BLOCKS) - first.max(start);
            (u32::from(self.unit) * UNIT_GRAINS_MAX + grain, blocks)
        })
    }

    /// The same as at most three ranges of grains, in each of which it has equally many blocks.
    fn stretches(self) -> impl Iterator<Item = (Range<u32>, u32)> {
        let (mut first, base) = (
            u32::from(self.offset_blocks),
            u32::from(self.unit) * UNIT_GRAINS_MAX,
        );
        let end = first + self.blocks;
        std::iter::from_fn(move || {
            let (grain, left) = (base + first / GRAIN_BLOCKS, end - first);
            let blocks = left.min(GRAIN_BLOCKS - first % GRAIN_BLOCKS);
            let grains = if blocks == GRAIN_BLOCKS {
                left / GRAIN_BLOCKS
            } else {
                1
            };
            first += grains * blocks;
            (blocks > 0).then_some((grain..grain + grains, blocks))
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Grain {
    /// 16 times its unit, and its place there.
    pub(super) number: u32,
    /// Its length, 1 to 8.
    pub(super) blocks: u32,
    /// Blocks of entries and history rows that refer to it, and its length for each pin.
    pub(super) count: u64,
}

impl Grain {
    fn unit(self) -> u16 {
        u16::try_from(self.number / UNIT_GRAINS_MAX).expect("it was a unit's number")
    }

    fn mask(self) -> GrainMask {
        GrainMask::of(self.number % UNIT_GRAINS_MAX)
    }

    pub(super) fn is_in(self, set: &GrainSet) -> bool {
        set.of_unit(self.unit()).intersects(self.mask())
    }
}

/// The grains of a blob that was committed at feature level 12 or later.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct GrainCounts {
    runs: Runs,
    /// Its units are compressed as a whole.
    pub(super) is_compressed: bool,
    /// Some grain is dead.
    pub(super) is_trimmed: bool,
    /// It is stored as fragments, which keep their dead grains.
    is_coded: bool,
    /// One has died since the row was read.
    has_died: bool,
}

impl GrainCounts {
    /// Of a new blob that holds `written`, of which the map has `taken`. `stored_bytes` is as in its commit,
    /// where the flag makes it larger than any blob.
    pub(super) fn new(written: &[Span], taken: &[Span], stored_bytes: u32) -> Self {
        let mut ends: Vec<(u16, u32)> = (written.iter())
            .map(|span| (span.unit, u32::from(span.offset_blocks) + span.blocks))
            .collect();
        ends.sort_unstable();
        let longest = ends.chunk_by(|one, next| one.0 == next.0);
        let whole = longest.filter_map(<[_]>::last).map(|&(unit, blocks)| Span {
            unit,
            offset_blocks: 0,
            blocks,
        });
        let runs = whole
            .flat_map(Span::stretches)
            .map(|(numbers, blocks)| Run {
                numbers,
                blocks,
                count: 0,
            });
        let mut counts = Self {
            runs: runs.collect(),
            is_compressed: false,
            is_trimmed: false,
            is_coded: false,
            has_died: false,
        };
        let plain_bytes = u64::from(counts.kept_blocks()) * BLOCK_UNIT_BYTES;
        counts.is_compressed = u64::from(stored_bytes) < plain_bytes;
        for (numbers, blocks) in taken.iter().copied().flat_map(Span::stretches) {
            let counted = counts
                .runs
                .change(numbers, |count| Some(count + u64::from(blocks)));
            counted.expect("what is taken was written");
        }
        let has_died = counts.runs.iter().any(|run| run.count == 0);
        counts.has_died = has_died;
        counts
    }

    /// The same of an erasure-coded blob.
    pub(super) fn coded(written: &[Span], taken: &[Span]) -> Self {
        Self {
            is_coded: true,
            ..Self::new(written, taken, u32::MAX)
        }
    }

    /// Of the grains that one write refers to through a pin.
    pub(super) fn of_references(taken: &[Span]) -> Self {
        let mut counts = Self::new(taken, taken, u32::MAX);
        counts.drop_dead();
        counts
    }

    /// More blocks refer to `span`. `None` if a grain of it is dead.
    pub(super) fn share(&mut self, span: Span) -> Option<()> {
        span.stretches().try_for_each(|(numbers, blocks)| {
            (self.runs).change(numbers, |count| {
                (count > 0).then(|| count + u64::from(blocks))
            })
        })
    }

    /// Fewer blocks refer to `span`. `None` if they were not counted.
    pub(super) fn release(&mut self, span: Span) -> Option<()> {
        span.stretches().try_for_each(|(numbers, blocks)| {
            self.runs.change(numbers, |count| {
                let count = count.checked_sub(blocks.into())?;
                let dies = count == 0 || active(Mutant::GrainDiesEarly);
                self.has_died |= dies;
                Some(if dies { 0 } else { count })
            })
        })
    }

    /// Pins those of `wanted` that are live, and returns them.
    pub(super) fn pin(&mut self, wanted: &GrainSet) -> GrainSet {
        let (mut pinned, mut grains) = (GrainSet::default(), Vec::from_iter(self.all()));
        for grain in &mut grains {
            if grain.count > 0 && grain.is_in(wanted) {
                grain.count +=
                    u64::from(grain.blocks) * u64::from(!active(Mutant::PinnedGrainDies));
                pinned.add(grain.unit(), grain.mask());
            }
        }
        self.runs = grains.into_iter().map(Run::of).collect();
        pinned
    }

    /// Undoes [`GrainCounts::pin`]. `None` if a grain was not counted.
    pub(super) fn unpin(&mut self, pinned: &GrainSet) -> Option<()> {
        let mut grains = Vec::from_iter(self.all());
        for grain in grains.iter_mut().filter(|grain| grain.is_in(pinned)) {
            grain.count = grain.count.checked_sub(grain.blocks.into())?;
            self.has_died |= grain.count == 0;
        }
        self.runs = grains.into_iter().map(Run::of).collect();
        Some(())
    }

    /// Forgets what stores need not keep any more. True if a grain has died since the row was read.
    pub(super) fn drop_dead(&mut self) -> bool {
        if !std::mem::take(&mut self.has_died) || self.is_coded && !active(Mutant::FragmentTrimmed)
        {
            return false;
        }
        if self.is_compressed {
            let live = self.live();
            let kept = self
                .all()
                .filter(|it| live.of_unit(it.unit()) != GrainMask::NONE);
            self.runs = kept.map(Run::of).collect();
        } else {
            self.runs.drop_unused();
        }
        self.is_trimmed = true;
        true
    }

    pub(super) fn live(&self) -> GrainSet {
        let mut live = GrainSet::default();
        // From the end, so that the set grows once.
        for run in self.runs.iter().rev().filter(|run| run.count > 0) {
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

    /// Ascending.
    pub(super) fn all(&self) -> impl Iterator<Item = Grain> {
        self.runs.iter().flat_map(Run::grains)
    }

    /// The plain blocks that stores have to keep.
    pub(super) fn kept_blocks(&self) -> u32 {
        self.runs.iter().map(|run| run.length() * run.blocks).sum()
    }

    /// Those of them that nothing refers to: only a rewrite frees them.
    pub(super) fn wasted_blocks(&self) -> u64 {
        let wasted =
            |run: &Run| u64::from(run.blocks).saturating_sub(run.count) * u64::from(run.length());
        self.runs.iter().map(wasted).sum()
    }

    /// Flags, then the runs.
    pub(super) fn put(&self, put: Put) -> Put {
        let flags = (u8::from(self.is_compressed) * IS_COMPRESSED)
            | (u8::from(self.is_trimmed) * IS_TRIMMED)
            | (u8::from(self.is_coded) * IS_CODED);
        self.runs.put(put.u8(flags))
    }

    pub(super) fn take(take: &mut Take<'_>) -> Result<Self, StateError> {
        let flags = take.u8()?;
        Ok(Self {
            runs: Runs::take(take)?,
            is_compressed: flags & IS_COMPRESSED != 0,
            is_trimmed: flags & IS_TRIMMED != 0,
            is_coded: flags & IS_CODED != 0,
            has_died: false,
        })
    }
}

/// The value of a pin's row: a unit and a mask for each unit of which it keeps grains.
pub(super) fn encode_set(set: &GrainSet) -> Vec<u8> {
    let put = |put: Put, (unit, grains): (u16, GrainMask)| put.u16(unit).u16(grains.0);
    set.units().fold(Put::value(), put).done()
}

pub(super) fn decode_set(value: &[u8]) -> Result<GrainSet, StateError> {
    let (mut take, mut set) = (Take::new(value, "pin"), GrainSet::default());
    while !take.clone().rest().is_empty() {
        set.add(take.u16()?, GrainMask(take.u16()?));
    }
    Ok(set)
}
