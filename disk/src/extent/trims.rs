//! Which grains of the entries of a segment are dead.
//!
//! An entry with several grains gets consecutive numbers for them when it is appended, and the segment
//! has one bit for each number.
//!
//! Invariant: a bit is set only for a grain that its owner has called dead. Losing a bit costs only space,
//! so a dead map is not written for a few of them.
//! Does not: know what a grain is (`crate::grains` does).

use super::{Extents, Place};
use crate::codec::{narrow, word};

/// A dead map is written for trims once they come to one part in so many of its segment.
const UNWRITTEN_SHARE: u64 = 64;

/// The trims of one segment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Trims {
    /// The stored bytes of the dead grains.
    pub(crate) bytes: u32,
    /// By grain number less one, lowest first.
    pub(crate) bits: Vec<u8>,
}

impl Trims {
    /// Sets a bit to `is_dead`, and returns what it was.
    fn replace(&mut self, bit: usize, is_dead: bool) -> bool {
        let (byte, mask) = (bit / 8, 1 << (bit % 8));
        let was_dead = self.has(bit);
        if was_dead != is_dead {
            self.bits.resize(self.bits.len().max(byte + 1), 0);
            self.bits[byte] ^= mask;
        }
        was_dead
    }

    fn has(&self, bit: usize) -> bool {
        (self.bits.get(bit / 8)).is_some_and(|byte| byte & (1 << (bit % 8)) != 0)
    }
}

/// The bit of the entry's first grain, if its grains have numbers.
fn first_bit(place: Place) -> Option<usize> {
    usize::from(place.first_grain).checked_sub(1)
}

impl Extents {
    /// Marks the grains of the entry at `place` that are flagged in `dead`. They have these `sizes`.
    pub(crate) fn trim(&self, place: Place, sizes: &[u32], dead: &[bool]) {
        let Some(first) = first_bit(place) else {
            return;
        };
        self.state().change(place.segment, |segment| {
            if !segment.is_live(place.ordinal) {
                return;
            }
            for (at, (size, _)) in (sizes.iter().zip(dead).enumerate()).filter(|(_, one)| *one.1) {
                if !segment.trims.replace(first + at, true) {
                    segment.trims.bytes = segment.trims.bytes.saturating_add(*size);
                    segment.unwritten_trim_bytes += u64::from(*size);
                }
            }
            segment.dead_dirty |=
                segment.unwritten_trim_bytes > segment.data.bytes / UNWRITTEN_SHARE;
        });
    }

    /// Which of the `count` grains of the entry at `place` are dead.
    pub(crate) fn trimmed(&self, place: Place, count: usize) -> Vec<bool> {
        let state = self.state();
        let found = first_bit(place).zip(state.segments.get(&place.segment));
        let is_dead = |at| found.is_some_and(|(first, segment)| segment.trims.has(first + at));
        (0..count).map(is_dead).collect()
    }

    /// Forgets the trims of an entry that is about to die whole, so that no byte counts twice. Returns
    /// what they were.
    pub(crate) fn take_trims(&self, place: Place, sizes: &[u32]) -> Vec<bool> {
        let mut dead = vec![false; sizes.len()];
        if let Some(first) = first_bit(place) {
            self.state().change(place.segment, |segment| {
                for (at, (size, dead)) in sizes.iter().zip(&mut dead).enumerate() {
                    *dead = segment.trims.replace(first + at, false);
                    let bytes = size * u32::from(*dead);
                    segment.trims.bytes = segment.trims.bytes.saturating_sub(bytes);
                }
            });
        }
        dead
    }
}

/// Hands out the numbers of the open segment's grains.
#[derive(Debug, Clone, Copy)]
pub(super) struct GrainNumbers {
    /// `None` in a segment of an earlier start, whose dead map may have bits of entries that were lost.
    used: Option<u16>,
}

impl GrainNumbers {
    pub(super) const FRESH: Self = Self { used: Some(0) };
    pub(super) const NONE: Self = Self { used: None };

    /// The first of `count` numbers; 0 for an entry that can only die whole.
    pub(super) fn take(&mut self, count: usize) -> u16 {
        let Some(used) = self.used.filter(|_| count > 1) else {
            return 0;
        };
        let Ok(end) = u16::try_from(u32::from(used) + word(count)) else {
            return 0;
        };
        self.used = Some(end);
        used + 1
    }

    pub(super) fn used(self) -> usize {
        narrow(self.used.unwrap_or(0).into())
    }
}
