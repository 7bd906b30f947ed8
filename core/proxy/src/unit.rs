//! Units: cutting a piece into at most 64 KiB, compressing each where that saves, digesting.
//!
//! Invariant: what [`decode_unit`] returns has the digest that the map entry names, and the length
//! that the unit's record names; no grain that its caller needs is one that a store has dropped.

use bytes::{Bytes, BytesMut};
use hedgerow_env::Scheme;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{
    Codec, Digest, GRAIN_BYTES, GrainMask, UNIT_BYTES_MAX, UnitEncoding, UnitRecord,
};

use crate::codecs;

/// A unit is stored compressed only when that saves at least an eighth.
const WORTHWHILE_EIGHTHS: usize = 7;

/// Why a unit's bytes cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnitError {
    /// This copy is damaged: read another member.
    #[error("digest mismatch")]
    Digest,
    /// The digest is right and the bytes do not decode: a broken invariant.
    #[error("undecodable bytes under the right digest")]
    Encoding,
    /// This copy was changed, or belongs elsewhere: read another member.
    #[error("its seal is not authentic")]
    Seal,
    /// A grain that is needed is dead: look the range up again.
    #[error("trimmed")]
    Trimmed,
}

/// How new units are encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Format {
    pub(crate) compression: bool,
    pub(crate) codec: Codec,
    /// Uncompressed units are cut into grains.
    pub(crate) grains: bool,
    /// Each grain is compressed by itself, so that stores can drop it.
    pub(crate) compresses_grains: bool,
    /// The blob is to be erasure-coded, so its units fill the rows evenly.
    pub(crate) scheme: Option<Scheme>,
}

impl Format {
    /// The most plain bytes in one unit of a blob of `plain_bytes`.
    pub(crate) fn unit_bytes(self, plain_bytes: usize) -> usize {
        let even = |scheme| hedgerow_erasure::even_unit_bytes(scheme, plain_bytes);
        self.scheme.map_or(UNIT_BYTES_MAX as usize, even)
    }
}

/// Cuts `data` into units and encodes them; answers their records and their stored bytes in order.
#[must_use]
pub fn encode_units(data: &Bytes, compression: bool) -> (Vec<UnitRecord>, Bytes) {
    let format = Format {
        compression,
        ..Format::default()
    };
    compress_units(data, format, true)
}

/// As [`encode_units`]. Without `digests` they are left to the caller.
pub(crate) fn compress_units(
    data: &Bytes,
    format: Format,
    digests: bool,
) -> (Vec<UnitRecord>, Bytes) {
    let unit_bytes = format.unit_bytes(data.len());
    let mut records = Vec::with_capacity(data.len().div_ceil(unit_bytes));
    let mut compressor = format.compression.then(|| Compressor::new(format.codec));
    // Stays empty while every unit is plain.
    let mut stored = BytesMut::new();
    for start in (0..data.len()).step_by(unit_bytes) {
        let plain = &data[start..data.len().min(start + unit_bytes)];
        let in_grains = format.compresses_grains && length(plain) > GRAIN_BYTES;
        let (compressed, packed) = (compressor.as_mut())
            .and_then(|one| one.compress(plain, in_grains))
            .unzip();
        let encoding = if let Some(encoding) = compressed {
            encoding
        } else if format.grains && length(plain) > GRAIN_BYTES {
            let absent = GrainMask::NONE;
            UnitEncoding::Grains { absent }
        } else {
            UnitEncoding::Plain
        };
        let bytes = packed.unwrap_or(plain);
        let mut record = UnitRecord {
            logical_bytes: length(plain),
            stored_bytes: length(bytes),
            encoding,
            digest: Digest::default(),
        };
        if digests {
            record.digest = record.digest_of(bytes);
        }
        records.push(record);
        if packed.is_some() && stored.is_empty() {
            stored.extend_from_slice(&data[..start]);
        }
        if packed.is_some() || !stored.is_empty() {
            stored.extend_from_slice(bytes);
        }
    }
    let payload = if stored.is_empty() {
        data.clone()
    } else {
        stored.freeze()
    };
    (records, payload)
}

/// A codec and its buffer, for all units of one piece.
struct Compressor {
    codec: Codec,
    buffer: Vec<u8>,
}

impl Compressor {
    fn new(codec: Codec) -> Self {
        Self {
            codec,
            buffer: Vec::new(),
        }
    }

    /// The encoding and the bytes of a unit, if compressing it saves enough.
    fn compress(&mut self, plain: &[u8], in_grains: bool) -> Option<(UnitEncoding, &[u8])> {
        if !in_grains {
            let end = self.compress_at(0, plain)?;
            let encoding = match self.codec {
                Codec::Snappy => UnitEncoding::Snappy,
                Codec::Zstd => UnitEncoding::Zstd,
            };
            return Some((encoding, &self.buffer[..end]));
        }
        let (mut lengths, mut end) = ([0; _], 0);
        for (grain, length) in plain.chunks(GRAIN_BYTES as usize).zip(&mut lengths) {
            let bytes = self.compress_at(end, grain).unwrap_or_else(|| {
                self.buffer[end..end + grain.len()].copy_from_slice(grain);
                grain.len()
            });
            *length = u16::try_from(bytes).expect("a grain has at most 4 KiB");
            end += bytes;
        }
        let codec = self.codec;
        let encoding = UnitEncoding::CompressedGrains { codec, lengths };
        (end < plain.len()).then(|| (encoding, &self.buffer[..end]))
    }

    /// Compresses `plain` into the buffer at `start`. Returns the length, if that saves enough.
    fn compress_at(&mut self, start: usize, plain: &[u8]) -> Option<usize> {
        let room = start + codecs::compressed_bytes_max(plain.len());
        self.buffer.resize(room.max(self.buffer.len()), 0);
        let bytes = codecs::compress(self.codec, plain, &mut self.buffer[start..])?;
        (bytes <= plain.len() / 8 * WORTHWHILE_EIGHTHS).then_some(bytes)
    }
}

fn length(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).expect("a unit is at most 64 KiB")
}

/// Checks and decodes a unit's stored bytes against the digest that the map names.
///
/// # Errors
/// [`UnitError`].
pub fn decode_unit(
    record: &UnitRecord,
    stored: Bytes,
    expected: Digest,
) -> Result<Bytes, UnitError> {
    check(record, &stored, expected, GrainMask::ALL)?;
    decompress(record, stored, GrainMask::ALL)
}

/// Whether `stored` has the `expected` digest, and the `needed` grains.
pub(crate) fn check(
    record: &UnitRecord,
    stored: &[u8],
    expected: Digest,
    needed: GrainMask,
) -> Result<(), UnitError> {
    let is_planted = || record.stored_bytes > 0 && active(Mutant::TrimmedGrainReadsAsZeros);
    if !record.holds(needed) && !is_planted() {
        return Err(UnitError::Trimmed);
    }
    let differs =
        record.digest != expected || record.is_listed() || record.digest_of(stored) != expected;
    if differs && !active(Mutant::DigestUnchecked) {
        return Err(UnitError::Digest);
    }
    Ok(())
}

/// Puts the `needed` grains of a unit in their places, after `unseal` and decompression. Zeros stand for
/// the others.
pub(crate) fn join_grains(
    record: &UnitRecord,
    (stored, needed): (&Bytes, GrainMask),
    mut unseal: impl FnMut(u32, Bytes) -> Result<Bytes, UnitError>,
) -> Result<Bytes, UnitError> {
    let is_coherent = record.is_in_grains() && record.logical_bytes <= UNIT_BYTES_MAX;
    if !is_coherent || stored.len() != record.stored_bytes as usize {
        return Err(UnitError::Encoding);
    }
    let mut plain = vec![0; record.logical_bytes as usize];
    for grain in record
        .stored_grains()
        .filter(|it| it.mask.intersects(needed))
    {
        let number = grain.mask.0.trailing_zeros();
        let place = &mut plain[record.plain_range(number)];
        let bytes = unseal(number, stored.slice(grain.bytes))?;
        let is_filled = match record.encoding {
            _ if bytes.len() == place.len() => {
                place.copy_from_slice(&bytes);
                true
            }
            UnitEncoding::CompressedGrains { codec, .. } => {
                codecs::decompress(codec, &bytes, place)
            }
            _ => false,
        };
        if !is_filled {
            return Err(UnitError::Encoding);
        }
    }
    Ok(plain.into())
}

/// Whether the stored bytes of a unit without a seal are its plain ones.
pub(crate) fn is_stored_plain(record: &UnitRecord) -> bool {
    matches!(
        record.encoding,
        UnitEncoding::Plain | UnitEncoding::Grains { .. }
    ) && record.holds(GrainMask::ALL)
}

fn decompress_whole(codec: Codec, record: &UnitRecord, stored: &[u8]) -> Result<Bytes, UnitError> {
    let mut plain = vec![0; record.logical_bytes.min(UNIT_BYTES_MAX) as usize];
    match codecs::decompress(codec, stored, &mut plain) {
        true => Ok(plain.into()),
        false => Err(UnitError::Encoding),
    }
}

/// The plain bytes of a unit that has no seal, or no longer. Only the `needed` grains are sure to be valid.
pub(crate) fn decompress(
    record: &UnitRecord,
    stored: Bytes,
    needed: GrainMask,
) -> Result<Bytes, UnitError> {
    let plain = match record.encoding {
        UnitEncoding::Plain => stored,
        UnitEncoding::Grains { .. } if is_stored_plain(record) => stored,
        UnitEncoding::Grains { .. } | UnitEncoding::CompressedGrains { .. } => {
            join_grains(record, (&stored, needed), |_, grain| Ok(grain))?
        }
        UnitEncoding::Trimmed => return Err(UnitError::Trimmed),
        UnitEncoding::Snappy => decompress_whole(Codec::Snappy, record, &stored)?,
        UnitEncoding::Parity | UnitEncoding::Listed { .. } => return Err(UnitError::Digest),
        UnitEncoding::Zstd => decompress_whole(Codec::Zstd, record, &stored)?,
    };
    if plain.len() == record.logical_bytes as usize {
        Ok(plain)
    } else {
        Err(UnitError::Encoding)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_come_back_as_they_went_in_and_damage_is_seen() {
        let noise: Vec<u8> = (0..200_000_u32)
            .map(|i| (i.wrapping_mul(2_654_435_761) >> 13).to_le_bytes()[0])
            .collect();
        for (data, compression) in [
            (vec![7_u8; 200_000], true),
            (noise.clone(), true),
            (noise, false),
        ] {
            let data = Bytes::from(data);
            let (records, payload) = encode_units(&data, compression);
            assert_eq!(records.len(), 4);
            let mut at = 0;
            let mut joined = Vec::new();
            for record in &records {
                let stored = payload.slice(at..at + record.stored_bytes as usize);
                at += record.stored_bytes as usize;
                let mut broken = stored.to_vec();
                broken[0] ^= 1;
                let damaged = decode_unit(record, Bytes::from(broken), record.digest);
                assert_eq!(damaged, Err(UnitError::Digest));
                joined.extend_from_slice(&decode_unit(record, stored, record.digest).unwrap());
            }
            assert_eq!(joined, data);
            assert_eq!(at, payload.len());
        }
    }

    #[test]
    fn compressed_grains_are_read_after_others_were_dropped() {
        let mut data = vec![5_u8; 4 * 4096 + 512];
        hedgerow_env::Random::from_seed(1).fill(&mut data[6000..12_288]);
        let format = Format {
            compression: true,
            grains: true,
            compresses_grains: true,
            codec: Codec::Zstd,
            scheme: None,
        };
        let (units, payload) = compress_units(&data.clone().into(), format, true);
        let whole = units[0];
        assert!(payload.len() < 8192 && whole.loses_single_grains());
        assert_eq!(
            decode_unit(&whole, payload.clone(), whole.digest).unwrap(),
            data
        );

        let header = hedgerow_protocol::BlobHeader {
            name: hedgerow_env::BlobName::default(),
            layer: hedgerow_env::LayerId(1),
            first_block: 0,
            version: hedgerow_protocol::Version {
                writer: hedgerow_env::WriterId(1),
                sequence: hedgerow_env::Sequence(1),
            },
            units,
            key: 0,
            moved: Vec::new(),
        };
        let dead = [true, false, true, false, false];
        let (header, kept) = header.trim(&payload, &dead).unwrap();
        let trimmed = header.units[0];
        assert!(kept.len() < payload.len() - 4096);
        let (kept, needed) = (Bytes::from(kept), GrainMask(0b1_1010));
        assert_eq!(check(&trimmed, &kept, whole.digest, needed), Ok(()));
        assert!(check(&trimmed, &kept, whole.digest, GrainMask(1)).is_err());
        let plain = decompress(&trimmed, kept, needed).unwrap();
        assert_eq!(plain[4096..8192], data[4096..8192]);
        assert_eq!(plain[12_288..], data[12_288..]);
    }

    #[test]
    fn compression_is_kept_only_where_it_saves() {
        let (zeros, payload) = encode_units(&Bytes::from(vec![0_u8; 65_536]), true);
        assert_eq!(zeros[0].encoding, UnitEncoding::Snappy);
        assert!(payload.len() < 8_192);

        let mut random = hedgerow_env::Random::from_seed(1);
        let noise = (0..8_192).flat_map(|_| random.bits().to_le_bytes());
        let noise: Bytes = noise.collect();
        assert_eq!(encode_units(&noise, true).1.as_ptr(), noise.as_ptr());
        let mixed = [&noise[..], &[0; 65_536], &noise].concat();
        let stored = [&noise[..], &payload, &noise].concat();
        assert_eq!(encode_units(&mixed.into(), true).1, stored);
    }
}
