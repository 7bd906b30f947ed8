//! Grains: the parts of a unit that die one by one (docs/protocol/space.md).
//!
//! Invariants: a unit keeps its digest when it loses grains, because the checksum of each absent grain
//! stays; the bytes of the other grains never change.
//! Does not: decide which grains are dead (the shard does), or open seals.

mod excerpt;

use std::ops::Range;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName};
use serde::{Deserialize, Serialize};

pub use self::excerpt::GrainChecksums;
use crate::{BlobHeader, Digest, UnitEncoding, UnitRecord, digest};

/// The plain bytes of a grain. The last one of a unit may be shorter.
pub const GRAIN_BYTES: u32 = 4096;
/// The same in blocks of 512 bytes.
pub const GRAIN_BLOCKS: u32 = 8;
/// Most grains of a unit.
pub const UNIT_GRAINS_MAX: u32 = u16::BITS;
/// What stays of an absent grain: its XXH3-64.
const STUB_BYTES: usize = 8;

const _: () = assert!(GRAIN_BYTES * UNIT_GRAINS_MAX == crate::UNIT_BYTES_MAX);
const _: () = assert!(GRAIN_BLOCKS as u64 * BLOCK_UNIT_BYTES == GRAIN_BYTES as u64);

/// Some grains of one unit: bit 0 is the first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GrainMask(pub u16);

impl GrainMask {
    /// No grain.
    pub const NONE: Self = Self(0);
    /// Every grain.
    pub const ALL: Self = Self(u16::MAX);

    /// The grain `number` alone; none if a unit has no such grain.
    #[must_use]
    #[inline]
    pub fn of(number: u32) -> Self {
        Self(1_u16.checked_shl(number).unwrap_or(0))
    }

    /// The grains that hold any of `blocks` blocks, from the unit's block `first` on.
    #[must_use]
    #[inline]
    pub fn of_blocks(first: u32, blocks: u32) -> Self {
        let below = |grains: u32| 1_u16.checked_shl(grains).map_or(u16::MAX, |bit| bit - 1);
        let end = first.saturating_add(blocks).div_ceil(GRAIN_BLOCKS);
        match blocks {
            0 => Self::NONE,
            _ => Self(below(end) & !below(first / GRAIN_BLOCKS)),
        }
    }

    /// Whether a grain is in both.
    #[must_use]
    #[inline]
    pub fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// The grains of either.
    #[must_use]
    #[inline]
    pub fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Its grains that `other` lacks.
    #[must_use]
    #[inline]
    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

/// Some grains of one blob.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrainSet(Vec<GrainMask>);

impl GrainSet {
    /// An empty one, with memory for so many units.
    #[must_use]
    pub fn with_capacity(units: usize) -> Self {
        Self(Vec::with_capacity(units))
    }

    /// Those of `unit`.
    #[must_use]
    #[inline]
    pub fn of_unit(&self, unit: u16) -> GrainMask {
        self.0.get(usize::from(unit)).copied().unwrap_or_default()
    }

    /// Adds `grains` of `unit`.
    #[inline]
    pub fn add(&mut self, unit: u16, grains: GrainMask) {
        if grains != GrainMask::NONE {
            let at = usize::from(unit);
            self.0.resize(self.0.len().max(at + 1), GrainMask::NONE);
            self.0[at] = self.0[at].with(grains);
        }
    }

    /// Adds all of `other`.
    pub fn add_all(&mut self, other: &Self) {
        (other.units()).for_each(|(unit, grains)| self.add(unit, grains));
    }

    /// Its grains that `other` lacks.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let mut rest = Self::default();
        for (unit, grains) in self.units() {
            rest.add(unit, grains.without(other.of_unit(unit)));
        }
        rest
    }

    /// Whether it has no grain.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.units().next().is_none()
    }

    /// The units of which it has grains, ascending.
    pub fn units(&self) -> impl Iterator<Item = (u16, GrainMask)> {
        let all = (0..=u16::MAX).zip(self.0.iter().copied());
        all.filter(|(_, grains)| *grains != GrainMask::NONE)
    }

    /// About how many bytes it takes in a message.
    #[must_use]
    pub fn weight(&self) -> usize {
        3 * self.0.len()
    }
}

/// Some grains of a named blob.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobGrains {
    /// The blob.
    pub blob: BlobName,
    /// The grains.
    pub grains: GrainSet,
}

/// What a store can drop by itself: one grain, or a whole unit that is not cut into grains.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredGrain {
    /// Its place in the unit's plain bytes.
    pub mask: GrainMask,
    /// Its place in the unit's stored bytes.
    pub bytes: Range<usize>,
}

impl UnitRecord {
    /// The record of a unit of which nothing is stored.
    pub const TRIMMED: Self = Self {
        logical_bytes: 0,
        stored_bytes: 0,
        encoding: UnitEncoding::Trimmed,
        digest: Digest(0),
    };

    /// Whether none of `needed` was dropped.
    #[must_use]
    pub fn holds(&self, needed: GrainMask) -> bool {
        match self.encoding {
            UnitEncoding::Plain
            | UnitEncoding::Snappy
            | UnitEncoding::Zstd
            | UnitEncoding::Parity
            | UnitEncoding::Listed { .. } => true,
            UnitEncoding::Grains { absent } => !absent.intersects(needed),
            UnitEncoding::CompressedGrains { lengths, .. } => (0..self.grain_count())
                .all(|it| lengths[it as usize] > 0 || !needed.intersects(GrainMask::of(it))),
            UnitEncoding::Trimmed => false,
        }
    }

    /// Whether it is cut into grains, and its lengths agree with each other.
    #[must_use]
    #[inline]
    pub fn is_in_grains(&self) -> bool {
        match &self.encoding {
            UnitEncoding::Grains { .. } => self.grain_overhead().is_some(),
            UnitEncoding::CompressedGrains { lengths, .. } => self.has_lengths(lengths),
            _ => false,
        }
    }

    /// Whether a store can drop each of its grains by itself.
    #[must_use]
    pub fn loses_single_grains(&self) -> bool {
        self.logical_bytes <= GRAIN_BYTES || self.is_in_grains()
    }

    /// Whether `lengths` can be those of its compressed grains.
    fn has_lengths(&self, lengths: &[u16]) -> bool {
        let (own, beyond) = lengths.split_at(self.grain_count() as usize);
        let stored = |length: &u16| match usize::from(*length) {
            0 => STUB_BYTES,
            length => length,
        };
        own.iter().map(stored).sum::<usize>() == self.stored_bytes as usize
            && own.iter().any(|length| *length > 0)
            && beyond.iter().all(|length| *length == 0)
    }

    /// Its encoding once the `dead` grains are absent too.
    fn encoding_without(&self, dead: GrainMask) -> UnitEncoding {
        let mut encoding = self.encoding;
        match &mut encoding {
            UnitEncoding::Grains { absent } => *absent = absent.with(dead),
            UnitEncoding::CompressedGrains { lengths, .. } => {
                for (number, length) in (0..).zip(lengths) {
                    if dead.intersects(GrainMask::of(number))
                        && !active(Mutant::TrimKeepsGrainLength)
                    {
                        *length = 0;
                    }
                }
            }
            UnitEncoding::Plain
            | UnitEncoding::Snappy
            | UnitEncoding::Zstd
            | UnitEncoding::Parity
            | UnitEncoding::Listed { .. }
            | UnitEncoding::Trimmed => {}
        }
        encoding
    }

    /// The plain bytes of the grain `number`, within those of the unit.
    #[must_use]
    #[inline]
    pub fn plain_range(&self, number: u32) -> Range<usize> {
        let at = |grain: u32| grain.saturating_mul(GRAIN_BYTES).min(self.logical_bytes) as usize;
        at(number)..at(number + 1)
    }

    /// How many grains its plain bytes make.
    #[must_use]
    #[inline]
    pub fn grain_count(&self) -> u32 {
        (self.logical_bytes.div_ceil(GRAIN_BYTES)).min(UNIT_GRAINS_MAX)
    }

    /// What a seal adds to each uncompressed grain; `None` for other units, and if the lengths contradict
    /// each other.
    #[must_use]
    #[inline]
    pub fn grain_overhead(&self) -> Option<usize> {
        let UnitEncoding::Grains { absent } = self.encoding else {
            return None;
        };
        let count = self.grain_count();
        let kept = GrainMask::of_blocks(0, count * GRAIN_BLOCKS).without(absent);
        let present = kept.0.count_ones() as usize;
        let mut bytes = present * GRAIN_BYTES as usize + (count as usize - present) * STUB_BYTES;
        if kept.intersects(GrainMask::of(count.wrapping_sub(1))) {
            bytes -= (count * GRAIN_BYTES).saturating_sub(self.logical_bytes) as usize;
        }
        let extra = (self.stored_bytes as usize).checked_sub(bytes)?;
        (extra.checked_rem(present)? == 0).then(|| extra / present)
    }

    /// What is stored of it, in order. The checksums of absent grains follow the last.
    #[inline]
    pub fn stored_grains(&self) -> impl Iterator<Item = StoredGrain> + use<> {
        let is_cut = self.is_in_grains();
        StoredGrains {
            unit: *self,
            overhead: is_cut.then(|| self.grain_overhead().unwrap_or(0)),
            numbers: 0..if is_cut { self.grain_count() } else { 1 },
            end: 0,
        }
    }

    /// The digest that `stored` has as this unit. It equals the record's if they are intact.
    #[must_use]
    pub fn digest_of(&self, stored: &[u8]) -> Digest {
        self.digest_and_checksums(stored, |_| {})
    }

    /// As [`UnitRecord::digest_of`], and tells the checksum of each grain that has [`GRAIN_BYTES`] as
    /// it is stored, in order.
    #[must_use]
    pub fn digest_and_checksums(&self, stored: &[u8], mut tell: impl FnMut(u64)) -> Digest {
        if self.encoding == UnitEncoding::Trimmed && stored.is_empty() {
            return Digest(0);
        }
        if self.is_listed() && stored.is_empty() {
            return self.digest;
        }
        let Some(sums) = self.checksums(stored, GrainMask::ALL) else {
            return digest(stored);
        };
        for StoredGrain { mask, bytes } in self.stored_grains() {
            if bytes.len() == GRAIN_BYTES as usize {
                tell(u64::from_le_bytes(sums[mask.0.trailing_zeros() as usize]));
            }
        }
        digest(sums[..self.grain_count() as usize].as_flattened())
    }

    /// The checksums of the absent grains, and of the `wanted` among the others.
    fn checksums(&self, stored: &[u8], wanted: GrainMask) -> Option<Checksums> {
        if !self.is_in_grains() || stored.len() != self.stored_bytes as usize {
            return None;
        }
        let (mut sums, mut end) = (Checksums::default(), 0);
        for StoredGrain { mask, bytes } in self.stored_grains() {
            end = bytes.end;
            if wanted.intersects(mask) {
                sums[mask.0.trailing_zeros() as usize] =
                    crate::checksum(&stored[bytes]).to_le_bytes();
            }
        }
        if end == stored.len() {
            return Some(sums);
        }
        let absent = (0..self.grain_count()).filter(|number| !self.holds(GrainMask::of(*number)));
        for (number, stub) in absent.zip(stored[end..].as_chunks().0) {
            sums[number as usize] = *stub;
        }
        Some(sums)
    }

    /// Appends what is left of `stored` without the `dead` grains, and returns its record.
    fn trim(&self, stored: &[u8], dead: GrainMask, output: &mut Vec<u8>) -> Self {
        let kept = self.stored_grains();
        let mut kept = kept.filter(|one| !dead.intersects(one.mask)).peekable();
        if kept.peek().is_none() {
            return Self::TRIMMED;
        }
        let Some(sums) = self.checksums(stored, dead) else {
            output.extend_from_slice(stored);
            return *self;
        };
        let start = output.len();
        kept.for_each(|one| output.extend_from_slice(&stored[one.bytes]));
        let is_absent = |grain: GrainMask| dead.intersects(grain) || !self.holds(grain);
        for number in (0..self.grain_count()).filter(|one| is_absent(GrainMask::of(*one))) {
            output.extend_from_slice(&sums[number as usize]);
        }
        Self {
            stored_bytes: u32::try_from(output.len() - start).expect("it is about 64 KiB"),
            encoding: self.encoding_without(dead),
            ..*self
        }
    }
}

/// The grains of one unit that are still to come.
struct StoredGrains {
    unit: UnitRecord,
    /// What a seal adds to an uncompressed grain; `None` unless the unit is cut into grains.
    overhead: Option<usize>,
    numbers: Range<u32>,
    end: usize,
}

impl Iterator for StoredGrains {
    type Item = StoredGrain;

    #[inline]
    fn next(&mut self) -> Option<StoredGrain> {
        loop {
            let (number, unit) = (self.numbers.next()?, &self.unit);
            let own = GrainMask::of(number);
            let (mask, length) = match (self.overhead, &unit.encoding) {
                (Some(_), UnitEncoding::Grains { absent }) if absent.intersects(own) => continue,
                (Some(_), UnitEncoding::CompressedGrains { lengths, .. }) => {
                    (own, lengths[number as usize].into())
                }
                (Some(overhead), _) => (own, unit.plain_range(number).len() + overhead),
                (None, _) => (GrainMask::ALL, unit.stored_bytes as usize),
            };
            if length > 0 {
                self.end += length;
                let bytes = self.end - length..self.end;
                return Some(StoredGrain { mask, bytes });
            }
        }
    }
}

type Checksums = [[u8; STUB_BYTES]; UNIT_GRAINS_MAX as usize];

impl BlobHeader {
    /// What a store can drop of this copy, in the payload's order, each with its unit.
    pub fn stored_grains(&self) -> impl Iterator<Item = (u16, StoredGrain)> {
        let units = (0..=u16::MAX).zip(&self.units);
        units.flat_map(|(unit, record)| record.stored_grains().map(move |grain| (unit, grain)))
    }

    /// Whether this copy lacks grains. Only that of a committed blob does.
    #[must_use]
    pub fn is_trimmed(&self) -> bool {
        self.units.iter().any(|unit| !unit.holds(GrainMask::ALL))
    }

    /// This copy without the [`BlobHeader::stored_grains`] that are flagged in `dead`. It lists the ranges
    /// of which it keeps a grain, for a recovery. `None` if `payload` is not of this header.
    #[must_use]
    pub fn trim(&self, mut payload: &[u8], dead: &[bool]) -> Option<(Self, Vec<u8>)> {
        let (mut output, mut dead) = (Vec::with_capacity(payload.len()), dead.iter());
        let mut units = Vec::with_capacity(self.units.len());
        for record in &self.units {
            let stored = payload.split_off(..record.stored_bytes as usize)?;
            let grains = record.stored_grains().zip(dead.by_ref());
            let dead = grains.filter(|(_, is_dead)| **is_dead);
            let dead = dead.fold(GrainMask::NONE, |all, (grain, _)| all.with(grain.mask));
            units.push(record.trim(stored, dead, &mut output));
        }
        payload.is_empty().then(|| (self.with_units(units), output))
    }

    /// This copy without the `dead` units. Its payload is that of the others.
    #[must_use]
    pub fn without_units(&self, dead: &[u16]) -> Self {
        let mut units = self.units.clone();
        for unit in dead {
            units[usize::from(*unit)] = UnitRecord::TRIMMED;
        }
        self.with_units(units)
    }

    /// This copy with what is left of its units.
    fn with_units(&self, units: Vec<UnitRecord>) -> Self {
        let mut moved = self.ranges();
        moved.retain(|range| {
            let grains = GrainMask::of_blocks(range.unit_offset_blocks.into(), range.blocks);
            let record: Option<&UnitRecord> = units.get(usize::from(range.unit));
            record.is_some_and(|record| record.stored_grains().any(|it| it.mask.intersects(grains)))
        });
        // A proxy's blob has at most 16 units or lists its ranges, so this is only another sender's.
        if moved.len() > crate::MOVED_MAX {
            moved.clear();
        }
        Self {
            units,
            moved,
            ..*self
        }
    }

    /// Whether both can be copies of one blob, whatever either has lost.
    #[must_use]
    pub fn agrees_with(&self, other: &Self) -> bool {
        if !self.is_trimmed() && !other.is_trimmed() {
            return self == other;
        }
        let place = |one: &Self| (one.name, one.layer, one.first_block, one.version, one.key);
        let is_same = |(one, other): (&UnitRecord, &UnitRecord)| {
            one.digest == other.digest || [one, other].contains(&&UnitRecord::TRIMMED)
        };
        place(self) == place(other)
            && self.units.len() == other.units.len()
            && self.units.iter().zip(&other.units).all(is_same)
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{LayerId, Sequence, WriterId};

    use super::*;
    use crate::Version;

    /// A unit of two grains and a short one, each with `seal` more bytes, and a plain unit. Each grain
    /// is filled with its number, from 1 on.
    pub(super) fn blob(seal: u32) -> (BlobHeader, Vec<u8>) {
        let lengths = [4096 + seal, 4096 + seal, 1024 + seal, 512];
        let grains = (1..).zip(lengths);
        let payload = Vec::from_iter(grains.flat_map(|(byte, bytes)| vec![byte; bytes as usize]));
        let (cut, plain) = payload.split_at(payload.len() - 512);
        let record = |logical_bytes, stored: &[u8], encoding| {
            let mut record = UnitRecord {
                logical_bytes,
                stored_bytes: stored.len().try_into().unwrap(),
                encoding,
                digest: Digest(0),
            };
            record.digest = record.digest_of(stored);
            record
        };
        let absent = GrainMask::NONE;
        let header = BlobHeader {
            name: BlobName::default(),
            layer: LayerId(1),
            first_block: 0,
            version: Version {
                writer: WriterId(1),
                sequence: Sequence(1),
            },
            units: vec![
                record(9216, cut, UnitEncoding::Grains { absent }),
                record(512, plain, UnitEncoding::Plain),
            ],
            key: 0,
            moved: Vec::new(),
        };
        (header, payload)
    }

    #[test]
    fn masks_cover_the_grains_that_blocks_touch() {
        for (first, blocks, mask) in [(0, 8, 1), (7, 2, 3), (9, 0, 0), (120, 8, 0x8000)] {
            assert_eq!(GrainMask::of_blocks(first, blocks), GrainMask(mask));
        }
        assert_eq!(GrainMask::of_blocks(0, u32::MAX), GrainMask::ALL);
        assert_eq!(GrainMask::of_blocks(128, 8), GrainMask::NONE);
    }

    #[test]
    fn the_digest_is_that_of_the_grains_checksums() {
        let (header, payload) = blob(0);
        let sums = payload[..9216].chunks(4096).map(xxhash_rust::xxh3::xxh3_64);
        let sums: Vec<u8> = sums.flat_map(u64::to_le_bytes).collect();
        assert_eq!(header.units[0].digest, digest(&sums));
    }

    #[test]
    fn a_unit_keeps_its_digest_and_its_other_grains_through_two_trims() {
        for seal in [0, 45] {
            let (whole, payload) = blob(seal);
            let (once, payload) = whole.trim(&payload, &[false, true, false, false]).unwrap();
            let (twice, payload) = once.trim(&payload, &[true, false, true]).unwrap();
            let [unit, gone] = twice.units[..] else {
                panic!("{twice:?}")
            };
            assert_eq!(gone, UnitRecord::TRIMMED);
            assert_eq!(once.ranges(), whole.ranges());
            assert_eq!(twice.ranges(), whole.ranges()[..1]);
            assert_eq!(payload.len(), 1024 + seal as usize + 2 * STUB_BYTES);
            assert_eq!(unit.digest_of(&payload), whole.units[0].digest);
            assert!(unit.holds(GrainMask(4)) && !unit.holds(GrainMask(6)));
            let [(0, grain)] = &Vec::from_iter(twice.stored_grains())[..] else {
                panic!("{twice:?}")
            };
            assert!(payload[grain.bytes.clone()].iter().all(|byte| *byte == 3));
            assert!(twice.agrees_with(&whole) && once.agrees_with(&twice));
            assert!(!twice.agrees_with(&blob(seal + 1).0));
            for at in [0, payload.len() - 1] {
                let mut changed = payload.clone();
                changed[at] ^= 1;
                assert_ne!(unit.digest_of(&changed), unit.digest, "byte {at}");
            }
        }
    }

    #[test]
    fn lengths_that_contradict_each_other_fail_the_digest() {
        let (header, payload) = blob(0);
        let unit = header.units[0];
        for (logical_bytes, stored_bytes) in [(9216, 9215), (9216, 9217), (0, 9216), (u32::MAX, 0)]
        {
            let wrong = UnitRecord {
                logical_bytes,
                stored_bytes,
                ..unit
            };
            assert_ne!(
                wrong.digest_of(&payload[..stored_bytes as usize]),
                unit.digest
            );
        }
        assert_eq!(header.trim(&payload[1..], &[true]), None);
    }
}
