//! Excerpts: a few grains of a unit, which a reader can check against the digest of the whole.
//!
//! An excerpt has the form of a trimmed copy, in which all other grains are absent.

use std::ops::Range;

use super::{Checksums, GRAIN_BLOCKS, GrainMask, STUB_BYTES};
use crate::{Digest, UnitRecord, digest};

/// The checksums of all grains of one unit. They were checked against its digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GrainChecksums {
    digest: Digest,
    sums: Checksums,
}

impl UnitRecord {
    /// Where `wanted` lie in its stored bytes. `None` unless all are stored there, side by side, and
    /// take at most half of them.
    #[must_use]
    pub fn excerpt_range(&self, wanted: GrainMask) -> Option<Range<usize>> {
        let mut grains = self.stored_grains().filter(|it| it.mask.intersects(wanted));
        let mut joined = grains.next()?;
        for next in grains {
            (next.bytes.start == joined.bytes.end).then_some(())?;
            (joined.mask, joined.bytes.end) = (joined.mask.with(next.mask), next.bytes.end);
        }
        let is_small = joined.bytes.len() <= self.stored_bytes as usize / 2;
        (joined.mask == wanted && is_small).then_some(joined.bytes)
    }

    /// `None` if it is not cut into grains, or `stored` is damaged.
    #[must_use]
    pub fn grain_checksums(&self, stored: &[u8]) -> Option<GrainChecksums> {
        let sums = self.checksums(stored, GrainMask::ALL)?;
        let digest = digest(sums[..self.grain_count() as usize].as_flattened());
        (digest == self.digest).then_some(GrainChecksums { digest, sums })
    }

    /// The same from the `checksums` of all its grains. `None` if they are not this unit's.
    #[must_use]
    pub fn grain_checksums_from(&self, checksums: &[u64]) -> Option<GrainChecksums> {
        let mut sums = Checksums::default();
        let own = sums.get_mut(..checksums.len())?;
        for (sum, checksum) in own.iter_mut().zip(checksums) {
            *sum = checksum.to_le_bytes();
        }
        let digest = digest(own.as_flattened());
        (digest == self.digest).then_some(GrainChecksums { digest, sums })
    }

    /// The record and the stored bytes of the excerpt of `wanted`. `grains` are the bytes at
    /// [`UnitRecord::excerpt_range`]. `None` if the checksums are another unit's.
    #[must_use]
    pub fn excerpt(
        &self,
        wanted: GrainMask,
        grains: &[u8],
        checksums: &GrainChecksums,
    ) -> Option<(Self, Vec<u8>)> {
        (checksums.digest == self.digest).then_some(())?;
        let count = self.grain_count();
        let absent = GrainMask::of_blocks(0, count * GRAIN_BLOCKS).without(wanted);
        let mut stored = Vec::with_capacity(grains.len() + count as usize * STUB_BYTES);
        stored.extend_from_slice(grains);
        for number in (0..count).filter(|it| absent.intersects(GrainMask::of(*it))) {
            stored.extend_from_slice(&checksums.sums[number as usize]);
        }
        let record = Self {
            stored_bytes: u32::try_from(stored.len()).ok()?,
            encoding: self.encoding_without(absent),
            ..*self
        };
        Some((record, stored))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::blob;
    use super::*;

    #[test]
    fn an_excerpt_is_the_copy_that_has_lost_all_other_grains() {
        for (seal, grain) in [(0, 0), (0, 2), (45, 1), (45, 2)] {
            let (header, payload) = blob(seal);
            let (record, wanted) = (header.units[0], GrainMask::of(grain));
            let stored = &payload[..record.stored_bytes as usize];
            let checksums = record.grain_checksums(stored).unwrap();
            let grains = &stored[record.excerpt_range(wanted).unwrap()];
            let (excerpt, bytes) = record.excerpt(wanted, grains, &checksums).unwrap();
            let dead = [0, 1, 2, 3].map(|other| other != grain);
            let (trimmed, left) = header.trim(&payload, &dead).unwrap();
            assert_eq!((excerpt, &bytes), (trimmed.units[0], &left));
            assert_eq!(excerpt.digest_of(&bytes), record.digest);
        }
    }

    #[test]
    fn gaps_absent_grains_damage_and_whole_units_give_no_excerpt() {
        let (header, mut payload) = blob(0);
        let record = header.units[0];
        for wanted in [0, 0b101, 0b011, 0b1100] {
            assert_eq!(record.excerpt_range(GrainMask(wanted)), None, "{wanted:b}");
        }
        assert_eq!(header.units[1].excerpt_range(GrainMask::of(0)), None);
        let dead = [false, false, true, false];
        let (trimmed, _) = header.trim(&payload, &dead).unwrap();
        assert_eq!(trimmed.units[0].excerpt_range(GrainMask::of(2)), None);

        payload.truncate(record.stored_bytes as usize);
        let checksums = record.grain_checksums(&payload).unwrap();
        let other = UnitRecord {
            digest: Digest(1),
            ..record
        };
        assert_eq!(other.excerpt(GrainMask::of(0), &[], &checksums), None);
        payload[5000] ^= 1;
        assert_eq!(record.grain_checksums(&payload), None);
    }
}
