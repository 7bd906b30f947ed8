//! Writes that repeat the bytes of earlier ones, on any disk and at any place. Pure.
//!
//! A tag's top 16 bits say how many blocks away from its own place a block's bytes were written
//! first. The model takes such a tag as it takes any other.
//!
//! Invariant: at one block, different tags are different bytes, so a block that is read from a
//! wrong place still has a tag that nobody wrote there.

use std::collections::VecDeque;
use std::ops::Range;

use hedgerow_env::Random;

use crate::plan::contents::{Contents, GARBAGE};

/// Writes that may be repeated. Many are overwritten or deleted by then, which races with the copy.
const ORIGINALS_MAX: usize = 12;
const DISTANCE_SHIFT: u32 = 48;
const NUMBER_MASK: u64 = (1 << DISTANCE_SHIFT) - 1;

/// The bytes of `block` under `tag`.
pub(super) fn block(tag: u64, block: u64, size: usize) -> Vec<u8> {
    let distance = tag.cast_signed() >> DISTANCE_SHIFT;
    Contents::Mixed.block(tag & NUMBER_MASK, block.wrapping_add_signed(distance), size)
}

/// The tag of the bytes that were read at `block`: 0 for zeros, or [`GARBAGE`].
pub(super) fn tag_of(bytes: &[u8], block: u64) -> u64 {
    let first_at = u64::from_le_bytes(bytes[8..16].try_into().expect("eight bytes"));
    match Contents::Mixed.tag_of(bytes, first_at) {
        0 => 0,
        number if number <= NUMBER_MASK => moved(number, first_at, block),
        _ => GARBAGE,
    }
}

/// The tag under which block `to` has what write `number` put into block `from`.
fn moved(number: u64, from: u64, to: u64) -> u64 {
    number | from.wrapping_sub(to) << DISTANCE_SHIFT
}

/// The newest writes of new bytes.
#[derive(Default)]
pub(super) struct Originals(VecDeque<(u64, Range<u64>)>);

impl Originals {
    pub(super) fn add(&mut self, number: u64, blocks: Range<u64>) {
        if self.0.len() == ORIGINALS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((number, blocks));
    }

    /// A tag under which `blocks` begin with some part of an original. Those beyond its end are new.
    pub(super) fn copy(&self, random: &mut Random, blocks: &Range<u64>) -> Option<u64> {
        let (number, original) = self.0.get(random.index(self.0.len().max(1)))?;
        let skipped = random.below(original.end - original.start) * random.below(2);
        Some(moved(*number, original.start + skipped, blocks.start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_has_the_bytes_of_its_original_and_a_tag_of_its_own() {
        let mut originals = Originals::default();
        let mut random = Random::from_seed(1);
        assert_eq!(originals.copy(&mut random, &(0..1)), None);
        originals.add(7, 20..21);
        let bytes = block(7, 20, 4096);
        assert_eq!(tag_of(&bytes, 20), 7);
        for place in [3, 40] {
            let tag = originals.copy(&mut random, &(place..place + 1)).unwrap();
            assert_eq!(block(tag, place, 4096), bytes);
            assert_eq!(tag_of(&bytes, place), tag);
            assert_ne!(tag_of(&bytes, place + 1), tag);
        }
        assert_eq!(tag_of(&[0; 4096], 5), 0);
        assert_eq!(tag_of(&[9; 4096], 5), GARBAGE);
    }
}
