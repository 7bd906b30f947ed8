//! [`EncodedUnits`]: walks the unit records of an encoded [`BlobHeader`] (docs/format/envelope.md).
//!
//! The header of a batch has hundreds of records and as many ranges. A read wants one record, and a trim
//! only their lengths.
//! Does not: check what follows the last record.

use hedgerow_env::{
    BlobName, ContainerId, ContainerIndex, FamilyId, Sequence, VirtualDiskId, WriterId,
};

use crate::{
    BlobHeader, Codec, Digest, Envelope, GRAIN_BYTES, GrainMask, UnitEncoding, UnitRecord,
};

/// The unit records of a header, in order. It ends early at one that does not decode.
#[derive(Debug, Clone)]
pub struct EncodedUnits<'a> {
    rest: &'a [u8],
    left: usize,
}

impl<'a> EncodedUnits<'a> {
    /// The blob's name and its records; `None` if `header` does not begin like a [`BlobHeader`].
    #[must_use]
    pub fn of(header: &'a [u8]) -> Option<(BlobName, Self)> {
        let mut units = Self {
            rest: header,
            left: 0,
        };
        let envelope = [units.array()?, units.array()?].map(u16::from_le_bytes);
        (envelope == [BlobHeader::KIND, BlobHeader::VERSION]).then_some(())?;
        let name = BlobName {
            container: ContainerId {
                family: FamilyId(units.number()?),
                disk: VirtualDiskId(units.number()?),
                index: ContainerIndex(units.word()?),
            },
            writer: WriterId(units.number()?),
            sequence: Sequence(units.number()?),
        };
        // The layer, the first block, and the two parts of the version.
        for _ in 0..4 {
            units.number()?;
        }
        units.left = units.number()?.try_into().ok()?;
        Some((name, units))
    }

    /// How many records the header says are still to come.
    #[must_use]
    pub fn left(&self) -> usize {
        self.left
    }

    /// Passes `count` records, and returns their stored bytes together.
    pub fn skip_units(&mut self, count: usize) -> Option<usize> {
        self.left = self.left.checked_sub(count)?;
        let mut bytes = 0;
        for _ in 0..count {
            // Most of a batch's are whole plain grains, and nearly every digest takes all its bytes.
            if let [251, _, _, 251, low, high, 0, 254, rest @ ..] = self.rest
                && let Some(rest) = rest.get(size_of::<Digest>()..)
            {
                bytes += usize::from(u16::from_le_bytes([*low, *high]));
                self.rest = rest;
            } else {
                bytes += self.unit()?.stored_bytes as usize;
            }
        }
        Some(bytes)
    }

    /// Tells `each` the unit, the place and the stored bytes of every grain that is stored, in order. Returns the
    /// stored bytes of all units.
    #[inline]
    pub fn walk_grains(mut self, mut each: impl FnMut(u16, GrainMask, u32)) -> Option<u64> {
        let mut bytes = 0;
        for unit in 0..self.left {
            let unit = u16::try_from(unit).ok()?;
            // Each overwritten block costs a walk over a drain's units, which are plain grains or trimmed.
            if let [251, 0, 16, 251, 0, 16, 0, 254, rest @ ..] = self.rest {
                self.rest = rest.get(size_of::<Digest>()..)?;
                bytes += u64::from(GRAIN_BYTES);
                each(unit, GrainMask::ALL, GRAIN_BYTES);
            } else if let [0, 0, 3, 0, rest @ ..] = self.rest {
                self.rest = rest;
            } else {
                let record = self.unit()?;
                bytes += u64::from(record.stored_bytes);
                for grain in record.stored_grains() {
                    each(unit, grain.mask, grain.bytes.len().try_into().ok()?);
                }
            }
        }
        Some(bytes)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(*taken)
    }

    /// A variable-length integer.
    #[inline]
    fn number(&mut self) -> Option<u64> {
        Some(match self.array()? {
            [small @ 0..=250] => small.into(),
            [251] => u16::from_le_bytes(self.array()?).into(),
            [252] => u32::from_le_bytes(self.array()?).into(),
            [253] => u64::from_le_bytes(self.array()?),
            [254 | 255] => return None,
        })
    }

    #[inline]
    fn word<T: TryFrom<u64>>(&mut self) -> Option<T> {
        self.number()?.try_into().ok()
    }

    #[inline]
    fn digest(&mut self) -> Option<Digest> {
        let [254, rest @ ..] = self.rest else {
            return Some(Digest(self.number()?.into()));
        };
        self.rest = rest;
        Some(Digest(u128::from_le_bytes(self.array()?)))
    }

    fn compressed_grains(&mut self) -> Option<UnitEncoding> {
        let codec = Codec::from_number(self.word()?)?;
        let mut lengths = [0; _];
        for length in &mut lengths {
            *length = self.word()?;
        }
        Some(UnitEncoding::CompressedGrains { codec, lengths })
    }

    #[inline]
    fn unit(&mut self) -> Option<UnitRecord> {
        Some(UnitRecord {
            logical_bytes: self.word()?,
            stored_bytes: self.word()?,
            encoding: match self.number()? {
                0 => UnitEncoding::Plain,
                1 => UnitEncoding::Snappy,
                2 => UnitEncoding::Grains {
                    absent: GrainMask(self.word()?),
                },
                3 => UnitEncoding::Trimmed,
                4 => self.compressed_grains()?,
                5 => UnitEncoding::Zstd,
                6 => UnitEncoding::Parity,
                7 => UnitEncoding::Listed {
                    position: self.array::<1>()?[0],
                },
                _ => return None,
            },
            digest: self.digest()?,
        })
    }
}

impl Iterator for EncodedUnits<'_> {
    type Item = UnitRecord;

    #[inline]
    fn next(&mut self) -> Option<UnitRecord> {
        let left = self.left.checked_sub(1)?;
        let unit = self.unit()?;
        self.left = left;
        Some(unit)
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::LayerId;

    use super::*;
    use crate::{Version, encode};

    #[test]
    fn a_walk_finds_the_grains_of_the_decoded_header() {
        let unit = |bytes, encoding, digest| UnitRecord {
            logical_bytes: bytes,
            stored_bytes: bytes,
            encoding,
            digest: Digest(digest),
        };
        let absent = GrainMask::NONE;
        let (writer, sequence) = (WriterId(3), Sequence(300));
        let container = ContainerId {
            family: FamilyId(1),
            disk: VirtualDiskId(2),
            index: ContainerIndex(0),
        };
        let header = BlobHeader {
            name: BlobName {
                container,
                writer,
                sequence,
            },
            layer: LayerId(1),
            first_block: 0,
            version: Version { writer, sequence },
            units: vec![
                unit(4096, UnitEncoding::Plain, u128::MAX),
                UnitRecord::TRIMMED,
                unit(4096, UnitEncoding::Plain, 7),
                unit(512, UnitEncoding::Plain, u128::MAX),
                unit(12_288, UnitEncoding::Grains { absent }, u128::MAX),
            ],
            key: 0,
            moved: Vec::new(),
        };
        let (encoded, mut found) = (encode(&header), Vec::new());
        let (_, units) = EncodedUnits::of(&encoded).unwrap();
        let bytes = units.walk_grains(|unit, mask, size| found.push((unit, mask, size as usize)));
        let decoded = header.stored_grains();
        let decoded = decoded.map(|(unit, grain)| (unit, grain.mask, grain.bytes.len()));
        assert_eq!(found, Vec::from_iter(decoded));
        assert_eq!((found.len(), bytes), (6, Some(header.payload_bytes())));
    }
}
