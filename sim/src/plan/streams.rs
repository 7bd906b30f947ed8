//! The random streams of a seed. Each has a label, so that one part of a run shifts no other.

use hedgerow_env::Random;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The seed of a decision that belongs to the thing named by `label` and `identity` alone.
pub(crate) fn identity_seed<const N: usize>(seed: u64, label: &str, identity: [u64; N]) -> u64 {
    let labelled = xxh3_64_with_seed(label.as_bytes(), seed);
    identity.iter().fold(labelled, |key, word| {
        xxh3_64_with_seed(&word.to_le_bytes(), key)
    })
}

pub(crate) fn stream(seed: u64, label: u64) -> Random {
    // Streams of one seed differ by an odd multiple; StdRng scatters them.
    Random::from_seed(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ label.rotate_left(32))
}

/// One of `items`, if there are any.
pub(crate) fn any<'a, T: Clone + 'a>(
    random: &mut Random,
    items: impl Iterator<Item = &'a T>,
) -> Option<T> {
    let items: Vec<&T> = items.collect();
    (!items.is_empty()).then(|| items[random.index(items.len())].clone())
}
