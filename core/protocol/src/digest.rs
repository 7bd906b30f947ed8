//! The 128-bit digest of stored bytes: XXH3-128. It finds damage; it is no defence against malice
//! (that is the seal's work) and no fingerprint for deduplication.

use std::fmt;

use serde::{Deserialize, Serialize};

/// XXH3-128 of a unit's stored bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Digest(pub u128);

impl fmt::Debug for Digest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:032x}", self.0)
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:032x}", self.0)
    }
}

/// The digest of `bytes`.
#[must_use]
pub fn digest(bytes: &[u8]) -> Digest {
    Digest(twox_hash::XxHash3_128::oneshot(bytes))
}

/// XXH3-64 of `bytes`, with the vector instructions that the processor has.
#[must_use]
pub fn checksum(bytes: &[u8]) -> u64 {
    twox_hash::XxHash3_64::oneshot(bytes)
}

/// The [`checksum`] of `first` followed by `second`.
#[must_use]
pub fn checksum_of_two(first: &[u8], second: &[u8]) -> u64 {
    use std::hash::Hasher as _;
    use twox_hash::xxhash3_64::{RawHasher, SecretBuffer};

    let mut hasher = RawHasher::new(SecretBuffer::default());
    hasher.write(first);
    hasher.write(second);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_parts_have_the_checksum_of_the_whole() {
        let bytes = Vec::from_iter((0..9_000_u32).map(|at| (at * 31).to_le_bytes()[0]));
        for length in [0, 3, 16, 129, 240, 241, 256, 257, 1024, 1025, 4096, 9_000] {
            for cut in [0, length / 3, length] {
                let (first, second) = bytes[..length].split_at(cut);
                let whole = xxhash_rust::xxh3::xxh3_64(&bytes[..length]);
                assert_eq!(checksum_of_two(first, second), whole);
            }
        }
    }
}
