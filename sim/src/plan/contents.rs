//! What clients write: bytes that name their write and their block.
//!
//! Invariant: every byte of a block is a function of the write's tag and the block's number, so a
//! misplaced, torn or damaged block never passes for one that was written.

use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::Plan;
use super::streams::identity_seed;

/// What a block reads as when its bytes are no content that was ever written.
pub(crate) const GARBAGE: u64 = u64::MAX;

/// Bytes of the header that starts every block. Block sizes are multiples of it.
const HEADER_BYTES: usize = 16;
/// A mixed write alternates at random between stretches of one of these lengths. Short stretches
/// make units that compress in part; long ones put compressed and plain units into one blob.
const STRETCH_BYTES: [u64; 3] = [12 << 10, 100 << 10, 300 << 10];

/// How blocks are filled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Contents {
    /// Every block repeats its header.
    Compressible,
    /// Some stretches of blocks have noise after their headers.
    Mixed,
    /// Writes with nearby tags put the same bytes into different blocks. Those of one block still
    /// differ from write to write, so its history is judged as any other.
    Shared,
}

impl Contents {
    /// How the blocks of the plan's first disk are filled.
    pub(crate) fn of(plan: &Plan) -> Self {
        // Garbage is easier to explain where blocks only repeat their headers, so some seeds keep those.
        let has_noise = plan.wide_draws && !plan.seed.is_multiple_of(5);
        match plan.large_io || has_noise {
            _ if plan.policy.deduplication => Self::Shared,
            true => Self::Mixed,
            false => Self::Compressible,
        }
    }

    /// The `size` bytes that the write `tag` puts into `block`.
    pub(crate) fn block(self, tag: u64, block: u64, size: usize) -> Vec<u8> {
        if self == Self::Shared {
            return Self::Mixed.block(tag.wrapping_add(block.wrapping_mul(step(tag))), 0, size);
        }
        let header = (u128::from(tag) | u128::from(block) << 64).to_le_bytes();
        let mut bytes = header.repeat(size / HEADER_BYTES);
        if self == Self::Mixed && is_noise(tag, block, size) {
            let seed = identity_seed(tag, "noise", [block]);
            let (words, _) = bytes[HEADER_BYTES..].as_chunks_mut::<HEADER_BYTES>();
            for (number, word) in (0_u64..).zip(words) {
                let noise = xxh3_128_with_seed(&number.to_le_bytes(), seed);
                *word = noise.to_le_bytes();
            }
        }
        bytes
    }

    /// The tag of a block's bytes: 0 for zeros, [`GARBAGE`] for anything never written there.
    pub(crate) fn tag_of(self, bytes: &[u8], block: u64) -> u64 {
        match u64::from_le_bytes(bytes[..8].try_into().expect("eight bytes")) {
            // All bytes equal the first; comparing slices is as fast as memory.
            0 if bytes[1..] == bytes[..bytes.len() - 1] => 0,
            shared @ 1.. if self == Self::Shared => {
                let tag = shared.wrapping_sub(block.wrapping_mul(step(shared)));
                let is_whole = tag != 0 && bytes == self.block(tag, block, bytes.len());
                if is_whole { tag } else { GARBAGE }
            }
            tag @ 1.. if bytes == self.block(tag, block, bytes.len()) => tag,
            _ => GARBAGE,
        }
    }
}

/// By how much the shared contents of a [tag](super::operations::ClientId::tag) advance from block
/// to block. A client with an odd number repeats its own writes, and one with an even number those
/// of its namesakes on other nodes.
fn step(tag: u64) -> u64 {
    match tag >> 40 & 1 {
        1 => 1,
        _ => 1 << 48,
    }
}

fn is_noise(tag: u64, block: u64, size: usize) -> bool {
    let choice = usize::try_from(identity_seed(tag, "stretches", []) % 3).expect("below 3");
    // Garbage can name any block.
    let offset = block.wrapping_mul(u64::try_from(size).expect("usize fits 64 bits"));
    identity_seed(tag, "stretch", [offset / STRETCH_BYTES[choice]]).is_multiple_of(2)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use hedgerow_protocol::UnitEncoding;

    use super::*;

    #[test]
    fn any_wrong_byte_or_place_makes_a_block_garbage() {
        for contents in [Contents::Compressible, Contents::Mixed] {
            assert_eq!(contents.tag_of(&[0; 512], 3), 0);
            for tag in 1..20 {
                let sound = contents.block(tag, 3, 512);
                assert_eq!(contents.tag_of(&sound, 3), tag);
                assert_eq!(contents.tag_of(&sound, 4), GARBAGE);
                for (mut bytes, at) in [(sound.clone(), 0), (sound, 511), (vec![0; 512], 300)] {
                    bytes[at] ^= 0x40;
                    assert_eq!(contents.tag_of(&bytes, 3), GARBAGE);
                }
            }
        }
    }

    #[test]
    fn shared_contents_repeat_across_blocks_and_never_within_one() {
        use crate::plan::operations::ClientId;
        use crate::world::NodeIndex;
        let tag = |node, client, number| {
            let node = NodeIndex(node);
            ClientId { node, client }.tag(number)
        };
        let bytes = |tag, block| Contents::Shared.block(tag, block, 4_096);
        assert_eq!(bytes(tag(0, 1, 5), 3), bytes(tag(0, 1, 6), 2));
        assert_eq!(bytes(tag(0, 2, 5), 3), bytes(tag(1, 2, 5), 2));
        for one in [tag(0, 1, 5), tag(0, 1, 6), tag(0, 2, 5), tag(1, 2, 5)] {
            let mut sound = bytes(one, 3);
            assert_eq!(Contents::Shared.tag_of(&sound, 3), one);
            assert_ne!(Contents::Shared.tag_of(&sound, 4), one);
            sound[4_000] ^= 1;
            assert_eq!(Contents::Shared.tag_of(&sound, 3), GARBAGE);
        }
    }

    #[test]
    fn a_mixed_blob_has_compressed_and_plain_units() {
        let has_both = |tag| {
            let blocks = (0..256).flat_map(|block| Contents::Mixed.block(tag, block, 4_096));
            let (units, _) = hedgerow_proxy::encode_units(&blocks.collect(), true);
            let plain = units
                .iter()
                .map(|unit| unit.encoding == UnitEncoding::Plain);
            plain.collect::<BTreeSet<_>>().len() == 2
        };
        assert!((1..10).any(has_both));
    }
}
