//! [`Bitmap`]: the grains of a blob as one bit each, if all are whole and have one reference.
//!
//! Random overwrites leave most blobs so. As [`Runs`] such a blob takes three bytes for each grain,
//! and every overwrite reads and writes them all.

use std::ops::Range;

use hedgerow_protocol::{GRAIN_BLOCKS, GrainSet, UNIT_GRAINS_MAX};

use super::runs::{Run, Runs, SHORT_RUN_BYTES};
use super::{Grain, Span};
use crate::fields::{Put, Take};
use crate::state::StateError;

/// Fewer runs cost next to nothing, and stay as they are.
const RUNS_MIN: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Bitmap {
    /// The bits of each unit: 1 to 16.
    width: u32,
    /// The lowest bit first.
    bits: Vec<u8>,
    /// How many are set.
    live: u32,
    /// Grains that have died since the row was read. Stores still keep them.
    dying: u32,
}

impl Bitmap {
    /// The same grains as `runs`, if a bitmap can say that in fewer bytes.
    pub(super) fn of(runs: &Runs) -> Option<Self> {
        let is_plain = |run: &Run| run.blocks == GRAIN_BLOCKS && run.count == GRAIN_BLOCKS.into();
        if runs.iter().len() < RUNS_MIN || !runs.iter().all(is_plain) {
            return None;
        }
        let numbers = || runs.iter().flat_map(|run| run.numbers.clone());
        let mut bitmap = Self {
            width: numbers().map(|it| it % UNIT_GRAINS_MAX + 1).max()?,
            bits: Vec::new(),
            live: runs.iter().map(Run::length).sum(),
            dying: 0,
        };
        let (last_byte, _) = bitmap.place(numbers().next_back()?)?;
        if last_byte >= runs.iter().len() * SHORT_RUN_BYTES {
            return None;
        }
        bitmap.bits = vec![0; last_byte + 1];
        for number in numbers() {
            let (byte, mask) = bitmap.place(number)?;
            bitmap.bits[byte] |= mask;
        }
        Some(bitmap)
    }

    /// The byte and the mask of a grain's bit, if its unit has one for it.
    #[inline]
    fn place(&self, number: u32) -> Option<(usize, u8)> {
        let (unit, grain) = (number / UNIT_GRAINS_MAX, number % UNIT_GRAINS_MAX);
        let bit = unit * self.width + grain;
        (grain < self.width).then(|| (bit as usize / 8, 1 << (bit % 8)))
    }

    /// The grains of `span`, if it has only whole ones.
    pub(super) fn whole_grains(span: Span) -> Option<Range<u32>> {
        let offset_blocks = u32::from(span.offset_blocks);
        let first = u32::from(span.unit) * UNIT_GRAINS_MAX + offset_blocks / GRAIN_BLOCKS;
        let is_whole = (offset_blocks | span.blocks).is_multiple_of(GRAIN_BLOCKS);
        is_whole.then_some(first..first + span.blocks / GRAIN_BLOCKS)
    }

    /// The grain `number` loses its reference. `None` if it had none.
    pub(super) fn release(&mut self, number: u32) -> Option<()> {
        let (byte, mask) = self.place(number)?;
        *self.bits.get_mut(byte).filter(|bits| **bits & mask != 0)? &= !mask;
        (self.live, self.dying) = (self.live - 1, self.dying + 1);
        Some(())
    }

    /// Forgets the grains that nothing refers to.
    pub(super) fn drop_unused(&mut self) {
        self.dying = 0;
    }

    pub(super) fn kept_blocks(&self) -> u32 {
        (self.live + self.dying) * GRAIN_BLOCKS
    }

    pub(super) fn wasted_blocks(&self) -> u64 {
        (self.dying * GRAIN_BLOCKS).into()
    }

    /// The live grains, ascending.
    pub(super) fn grains(&self) -> impl Iterator<Item = Grain> {
        let bytes = (0..).step_by(8).zip(self.bits.iter().copied());
        let set = bytes.flat_map(|(first, mut bits): (u32, u8)| {
            std::iter::from_fn(move || {
                let bit = bits.lowest_one()?;
                bits &= bits - 1;
                Some(first + bit)
            })
        });
        set.map(|bit| Grain {
            number: bit / self.width * UNIT_GRAINS_MAX + bit % self.width,
            blocks: GRAIN_BLOCKS,
            count: GRAIN_BLOCKS.into(),
        })
    }

    pub(super) fn live(&self) -> GrainSet {
        let mut live = GrainSet::with_capacity((self.bits.len() * 8).div_ceil(self.width as usize));
        (self.grains()).for_each(|grain| live.add(grain.unit(), grain.mask()));
        live
    }

    pub(super) fn to_runs(&self) -> Runs {
        assert!(self.dying == 0, "dead grains are dropped at once");
        self.grains().map(Run::of).collect()
    }

    pub(super) fn put(&self, put: Put) -> Put {
        let put = put.reserve(self.bits.len() + 4).varint(self.width.into());
        put.varint(self.bits.len() as u64).bytes(&self.bits)
    }

    pub(super) fn take(take: &mut Take<'_>) -> Result<Self, StateError> {
        let (width, bytes) = (u32::from(take.u8()?), take.varint()?);
        let bits_max = u64::from(width) << u16::BITS;
        if !(1..=UNIT_GRAINS_MAX).contains(&width) || bytes > bits_max / 8 {
            return Err(take.damaged("names no grain"));
        }
        let bytes = usize::try_from(bytes).expect("it is bounded above");
        let bits = take.bytes(bytes)?;
        Ok(Self {
            width,
            bits: bits.to_vec(),
            live: bits.iter().map(|bits| bits.count_ones()).sum(),
            dying: 0,
        })
    }
}
