//! [`GrainCounts`]: how many blocks refer to each grain of one blob.
//!
//! Invariants: a count never rises from zero once the blob is committed; a grain stays listed for as
//! long as a store has to keep its bytes.
//! Does not: know how units are stored. A blob with fewer stored than plain bytes is taken to lose
//! only whole units, unless its commit has the flag `STORED_IN_GRAINS`.

use hedgerow_env::BLOCK_UNIT_BYTES;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{GRAIN_BLOCKS, GrainMask, GrainSet, UNIT_GRAINS_MAX};

use crate::StateError;
use crate::fields::{Put, Take};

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
    /// Ascending.
    grains: Vec<Grain>,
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
        let grains = whole.flat_map(Span::parts).map(|(number, blocks)| Grain {
            number,
            blocks,
            count: 0,
        });
        let mut counts = Self {
            grains: grains.collect(),
            is_compressed: false,
            is_trimmed: false,
            is_coded: false,
            has_died: false,
        };
        let plain_bytes = u64::from(counts.kept_blocks()) * BLOCK_UNIT_BYTES;
        counts.is_compressed = u64::from(stored_bytes) < plain_bytes;
        for (number, blocks) in taken.iter().copied().flat_map(Span::parts) {
            let grain = counts.find(number).expect("what is taken was written");
            grain.count += u64::from(blocks);
        }
        counts.has_died = counts.grains.iter().any(|grain| grain.count == 0);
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

    fn find(&mut self, number: u32) -> Option<&mut Grain> {
        let at = self.grains.binary_search_by_key(&number, |one| one.number);
        Some(&mut self.grains[at.ok()?])
    }

    /// More blocks refer to `span`. `None` if a grain of it is dead.
    pub(super) fn share(&mut self, span: Span) -> Option<()> {
        for (number, blocks) in span.parts() {
            self.find(number).filter(|grain| grain.count > 0)?.count += u64::from(blocks);
        }
        Some(())
    }

    /// Fewer blocks refer to `span`. `None` if they were not counted.
    pub(super) fn release(&mut self, span: Span) -> Option<()> {
        for (number, blocks) in span.parts() {
            let grain = self.find(number)?;
            grain.count = grain.count.checked_sub(blocks.into())?;
            if grain.count > 0 && active(Mutant::GrainDiesEarly) {
                grain.count = 0;
            }
            self.has_died |= grain.count == 0;
        }
        Some(())
    }

    /// Pins those of `wanted` that are live, and returns them.
    pub(super) fn pin(&mut self, wanted: &GrainSet) -> GrainSet {
        let mut pinned = GrainSet::default();
        for grain in &mut self.grains {
            if grain.count > 0 && grain.is_in(wanted) {
                grain.count +=
                    u64::from(grain.blocks) * u64::from(!active(Mutant::PinnedGrainDies));
                pinned.add(grain.unit(), grain.mask());
            }
        }
        pinned
    }

    /// Undoes [`GrainCounts::pin`]. `None` if a grain was not counted.
    pub(super) fn unpin(&mut self, pinned: &GrainSet) -> Option<()> {
        for grain in self.grains.iter_mut().filter(|grain| grain.is_in(pinned)) {
            grain.count = grain.count.checked_sub(grain.blocks.into())?;
            self.has_died |= grain.count == 0;
        }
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
            (self.grains).retain(|grain| live.of_unit(grain.unit()) != GrainMask::NONE);
        } else {
            self.grains.retain(|grain| grain.count > 0);
        }
        self.is_trimmed = true;
        true
    }

    pub(super) fn live(&self) -> GrainSet {
        let mut live = GrainSet::default();
        for grain in self.grains.iter().filter(|grain| grain.count > 0) {
            live.add(grain.unit(), grain.mask());
        }
        live
    }

    pub(super) fn all(&self) -> &[Grain] {
        &self.grains
    }

    /// The plain blocks that stores have to keep.
    pub(super) fn kept_blocks(&self) -> u32 {
        self.grains.iter().map(|grain| grain.blocks).sum()
    }

    /// Those of them that nothing refers to: only a rewrite frees them.
    pub(super) fn wasted_blocks(&self) -> u64 {
        let wasted = |grain: &Grain| u64::from(grain.blocks).saturating_sub(grain.count);
        self.grains.iter().map(wasted).sum()
    }

    /// Flags, then runs of neighbours that are alike.
    pub(super) fn put(&self, put: Put) -> Put {
        let flags = (u8::from(self.is_compressed) * IS_COMPRESSED)
            | (u8::from(self.is_trimmed) * IS_TRIMMED)
            | (u8::from(self.is_coded) * IS_CODED);
        let runs = self.grains.chunk_by(|one, next| {
            (one.number + 1, one.blocks, one.count) == (next.number, next.blocks, next.count)
        });
        let (mut put, mut end) = (put.u8(flags).varint(runs.clone().count() as u64), 0);
        for run in runs {
            let (first, length) = (run[0], run.len() as u64);
            put = (put.varint(u64::from(first.number) - end).varint(length))
                .varint(first.count << 3 | u64::from(first.blocks - 1));
            end = u64::from(first.number) + length;
        }
        put
    }

    pub(super) fn take(take: &mut Take<'_>) -> Result<Self, StateError> {
        let (flags, mut grains, mut end) = (take.u8()?, Vec::new(), 0_u64);
        for _ in 0..take.varint()? {
            let first = end.saturating_add(take.varint()?);
            end = first.saturating_add(take.varint()?);
            let alike = take.varint()?;
            let numbers = u32::try_from(first).ok().zip(u32::try_from(end).ok());
            let numbers = numbers.filter(|(_, end)| *end <= UNIT_GRAINS_MAX << u16::BITS);
            let (first, end) = numbers.ok_or_else(|| take.damaged("names no grain"))?;
            grains.extend((first..end).map(|number| Grain {
                number,
                blocks: u32::from(alike.to_le_bytes()[0] & 7) + 1,
                count: alike >> 3,
            }));
        }
        Ok(Self {
            grains,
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
