//! [`GrainCounts`]: how many blocks refer to each grain of one blob.
//!
//! Invariants: a count never rises from zero once the blob is committed; a grain stays listed for as
//! long as a store has to keep its bytes.
//! Does not: know how units are stored. A blob with fewer stored than plain bytes is taken to lose
//! only whole units, unless its commit has the flag `STORED_IN_GRAINS`.

mod bitmap;
mod runs;

use std::ops::Range;

use hedgerow_env::BLOCK_UNIT_BYTES;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{GRAIN_BLOCKS, GrainMask, GrainSet, UNIT_GRAINS_MAX};

use self::bitmap::Bitmap;
use self::runs::{Run, Runs};
use crate::fields::{Put, Take};
use crate::state::StateError;

const IS_COMPRESSED: u8 = 1;
const IS_TRIMMED: u8 = 2;
const IS_CODED: u8 = 4;
const IS_BITMAP: u8 = 8;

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

/// How a row lists its grains.
#[derive(Debug, Clone, PartialEq, Eq)]
enum List {
    Runs(Runs),
    /// From feature level 25 on. It turns back into runs when it cannot take a change.
    Bitmap(Bitmap),
}

impl List {
    fn runs_mut(&mut self) -> &mut Runs {
        if let Self::Bitmap(bitmap) = self {
            *self = Self::Runs(bitmap.to_runs());
        }
        match self {
            Self::Runs(runs) => runs,
            Self::Bitmap(_) => unreachable!("it was replaced"),
        }
    }
}

/// The grains of a blob that was committed at feature level 12 or later.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct GrainCounts {
    list: List,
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
        let mut runs: Runs = runs.collect();
        for (numbers, blocks) in taken.iter().copied().flat_map(Span::stretches) {
            let counted = runs.change(numbers, |count| Some(count + u64::from(blocks)));
            counted.expect("what is taken was written");
        }
        let plain_bytes = u64::from(runs.kept_blocks()) * BLOCK_UNIT_BYTES;
        let has_died = runs.iter().any(|run| run.count == 0);
        Self {
            list: List::Runs(runs),
            is_compressed: u64::from(stored_bytes) < plain_bytes,
            is_trimmed: false,
            is_coded: false,
            has_died,
        }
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
            self.list.runs_mut().change(numbers, |count| {
                (count > 0).then(|| count + u64::from(blocks))
            })
        })
    }

    /// Fewer blocks refer to `spans`. `None` if they were not counted.
    pub(super) fn release(&mut self, spans: &[Span]) -> Option<()> {
        let whole = || spans.iter().copied().map(Bitmap::whole_grains);
        if let List::Bitmap(bitmap) = &mut self.list
            && whole().all(|numbers| numbers.is_some())
        {
            self.has_died |= !spans.is_empty();
            let mut numbers = whole().flatten().flatten();
            return numbers.try_for_each(|number| bitmap.release(number));
        }
        let mut stretches = spans.iter().copied().flat_map(Span::stretches);
        stretches.try_for_each(|(numbers, blocks)| {
            self.list.runs_mut().change(numbers, |count| {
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
        self.list = List::Runs(grains.into_iter().map(Run::of).collect());
        pinned
    }

    /// Undoes [`GrainCounts::pin`]. `None` if a grain was not counted.
    pub(super) fn unpin(&mut self, pinned: &GrainSet) -> Option<()> {
        let mut grains = Vec::from_iter(self.all());
        for grain in grains.iter_mut().filter(|grain| grain.is_in(pinned)) {
            grain.count = grain.count.checked_sub(grain.blocks.into())?;
            self.has_died |= grain.count == 0;
        }
        self.list = List::Runs(grains.into_iter().map(Run::of).collect());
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
            self.list = List::Runs(kept.map(Run::of).collect());
        } else {
            match &mut self.list {
                List::Runs(runs) => runs.drop_unused(),
                List::Bitmap(bitmap) => bitmap.drop_unused(),
            }
        }
        self.is_trimmed = true;
        true
    }

    /// Lists its grains as a bitmap, where that is shorter. Only from feature level 25 on.
    pub(super) fn pack(&mut self) {
        // These two keep dead grains listed.
        if !(self.is_compressed || self.is_coded)
            && let List::Runs(runs) = &self.list
            && let Some(bitmap) = Bitmap::of(runs)
        {
            self.list = List::Bitmap(bitmap);
        }
    }

    pub(super) fn live(&self) -> GrainSet {
        match &self.list {
            List::Runs(runs) => runs.live(),
            List::Bitmap(bitmap) => bitmap.live(),
        }
    }

    /// Ascending.
    pub(super) fn all(&self) -> impl Iterator<Item = Grain> {
        let (runs, bitmap) = match &self.list {
            List::Runs(runs) => (Some(runs), None),
            List::Bitmap(bitmap) => (None, Some(bitmap)),
        };
        let of_runs = runs.into_iter().flat_map(Runs::iter).flat_map(Run::grains);
        of_runs.chain(bitmap.into_iter().flat_map(Bitmap::grains))
    }

    /// The plain blocks that stores have to keep.
    pub(super) fn kept_blocks(&self) -> u32 {
        match &self.list {
            List::Runs(runs) => runs.kept_blocks(),
            List::Bitmap(bitmap) => bitmap.kept_blocks(),
        }
    }

    /// Those of them that nothing refers to: only a rewrite frees them.
    pub(super) fn wasted_blocks(&self) -> u64 {
        match &self.list {
            List::Runs(runs) => runs.wasted_blocks(),
            List::Bitmap(bitmap) => bitmap.wasted_blocks(),
        }
    }

    /// Flags, then the list.
    pub(super) fn put(&self, put: Put) -> Put {
        let flags = (u8::from(self.is_compressed) * IS_COMPRESSED)
            | (u8::from(self.is_trimmed) * IS_TRIMMED)
            | (u8::from(self.is_coded) * IS_CODED);
        match &self.list {
            List::Runs(runs) => runs.put(put.u8(flags)),
            List::Bitmap(bitmap) => bitmap.put(put.u8(flags | IS_BITMAP)),
        }
    }

    pub(super) fn take(take: &mut Take<'_>) -> Result<Self, StateError> {
        let flags = take.u8()?;
        Ok(Self {
            list: match flags & IS_BITMAP {
                0 => List::Runs(Runs::take(take)?),
                _ => List::Bitmap(Bitmap::take(take)?),
            },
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

#[cfg(test)]
mod tests {
    use hedgerow_env::Random;

    use super::*;

    fn stored(counts: &GrainCounts) -> (GrainCounts, usize) {
        let row = counts.put(Put::value()).done();
        let read = GrainCounts::take(&mut Take::new(&row, "blob"));
        (read.unwrap(), row.len())
    }

    fn span(unit: u16, offset_blocks: u16, blocks: u32) -> Span {
        Span {
            unit,
            offset_blocks,
            blocks,
        }
    }

    #[test]
    fn a_blob_of_small_writes_has_a_short_row() {
        let spans = Vec::from_iter((0..256).map(|unit| span(unit, 0, 8)));
        let mut counts = GrainCounts::new(&spans, &spans, 1 << 20);
        assert_eq!(stored(&counts).1, 771);
        counts.pack();
        assert_eq!(stored(&counts).1, 35);
    }

    #[test]
    fn a_bitmap_counts_as_runs_do() {
        let mut random = Random::from_seed(1);
        let mut below = |end: u16| u16::try_from(random.below(end.into())).unwrap();
        let mut packed_steps = 0;
        for widest in [1, 2, 5, 16].repeat(20) {
            let lengths = (0..40).map(|unit| (unit, 8 * (1 + below(widest))));
            let spans = Vec::from_iter(lengths.map(|(unit, it)| span(unit, 0, it.into())));
            let mut plain = GrainCounts::new(&spans, &spans, u32::MAX);
            let mut packed = plain.clone();
            for _ in 0..100 {
                packed.pack();
                packed = stored(&packed).0;
                packed_steps += usize::from(matches!(packed.list, List::Bitmap(_)));
                let (kind, unit, offset_blocks) = (below(100), below(42), 8 * below(widest));
                let change = |counts: &GrainCounts| {
                    let mut counts = counts.clone();
                    match kind {
                        0 => counts.share(span(unit, offset_blocks, 8)),
                        1 => counts.release(&[span(0, 0, 8), span(unit, offset_blocks, 3)]),
                        2..30 => counts.release(&[span(unit, 0, 16)]),
                        _ => counts.release(&[span(unit, offset_blocks, 8)]),
                    }?;
                    let dying = (counts.kept_blocks(), counts.wasted_blocks());
                    let has_died = counts.drop_dead();
                    let all = Vec::from_iter(counts.all());
                    let seen = (dying, has_died, all, counts.kept_blocks(), counts.live());
                    Some((counts, seen))
                };
                match (change(&plain), change(&packed)) {
                    (Some(one), Some(other)) => {
                        assert_eq!(one.1, other.1);
                        (plain, packed) = (one.0, other.0);
                    }
                    (one, other) => assert_eq!(one, other),
                }
            }
        }
        assert!(packed_steps > 2_000, "{packed_steps}");
    }
}
