//! Units: cutting a piece into at most 64 KiB, compressing each where that saves, digesting.
//!
//! Invariant: what [`decode_unit`] returns has the digest that the map entry names, and the length
//! that the unit's record names; no grain that its caller needs is one that a store has dropped.

use bytes::{Bytes, BytesMut};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{Digest, GRAIN_BYTES, GrainMask, UNIT_BYTES_MAX, UnitEncoding, UnitRecord};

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
    /// Uncompressed units are cut into grains. From feature level 12 on.
    pub(crate) grains: bool,
}

/// Cuts `data` into units and encodes them; answers their records and their stored bytes in order.
#[must_use]
pub fn encode_units(data: &Bytes, compression: bool) -> (Vec<UnitRecord>, Bytes) {
    let grains = false;
    compress_units(
        data,
        Format {
            compression,
            grains,
        },
        true,
    )
}

/// As [`encode_units`]. Without `digests` they are left to the caller.
pub(crate) fn compress_units(
    data: &Bytes,
    format: Format,
    digests: bool,
) -> (Vec<UnitRecord>, Bytes) {
    let unit_bytes = UNIT_BYTES_MAX as usize;
    let mut records = Vec::with_capacity(data.len().div_ceil(unit_bytes));
    let mut compressor = format.compression.then(Compressor::new);
    // Stays empty while every unit is plain.
    let mut stored = BytesMut::new();
    for start in (0..data.len()).step_by(unit_bytes) {
        let plain = &data[start..data.len().min(start + unit_bytes)];
        let packed = compressor.as_mut().and_then(|one| one.compress(plain));
        let encoding = if packed.is_some() {
            UnitEncoding::Snappy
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

/// An encoder and its buffer, for all units of one piece.
struct Compressor {
    encoder: snap::raw::Encoder,
    buffer: Vec<u8>,
}

impl Compressor {
    fn new() -> Self {
        Self {
            encoder: snap::raw::Encoder::new(),
            buffer: Vec::new(),
        }
    }

    fn compress(&mut self, plain: &[u8]) -> Option<&[u8]> {
        let room = snap::raw::max_compress_len(plain.len());
        self.buffer.resize(room, 0);
        let bytes = self.encoder.compress(plain, &mut self.buffer).ok()?;
        (bytes <= plain.len() / 8 * WORTHWHILE_EIGHTHS).then(|| &self.buffer[..bytes])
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
    decompress(record, stored)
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
    let differs = record.digest != expected || record.digest_of(stored) != expected;
    if differs && !active(Mutant::DigestUnchecked) {
        return Err(UnitError::Digest);
    }
    Ok(())
}

/// Puts the stored grains of a unit in their places, after `open`. Zeros stand for the absent ones.
pub(crate) fn join_grains(
    record: &UnitRecord,
    stored: &Bytes,
    mut open: impl FnMut(u32, Bytes) -> Result<Bytes, UnitError>,
) -> Result<Bytes, UnitError> {
    let is_coherent = record.grain_overhead().is_some() && record.logical_bytes <= UNIT_BYTES_MAX;
    if !is_coherent || stored.len() != record.stored_bytes as usize {
        return Err(UnitError::Encoding);
    }
    let mut plain = vec![0; record.logical_bytes as usize];
    for grain in record.stored_grains() {
        let number = grain.mask.0.trailing_zeros();
        let (place, bytes) = (
            record.plain_range(number),
            open(number, stored.slice(grain.bytes))?,
        );
        if place.len() != bytes.len() {
            return Err(UnitError::Encoding);
        }
        plain[place].copy_from_slice(&bytes);
    }
    Ok(plain.into())
}

/// Whether the stored bytes of a unit without a seal are its plain ones.
pub(crate) fn is_stored_plain(record: &UnitRecord) -> bool {
    record.encoding != UnitEncoding::Snappy && record.holds(GrainMask::ALL)
}

/// The plain bytes of a unit that has no seal, or no longer.
pub(crate) fn decompress(record: &UnitRecord, stored: Bytes) -> Result<Bytes, UnitError> {
    let plain = match record.encoding {
        UnitEncoding::Plain => stored,
        UnitEncoding::Grains { .. } if is_stored_plain(record) => stored,
        UnitEncoding::Grains { .. } => join_grains(record, &stored, |_, grain| Ok(grain))?,
        UnitEncoding::Trimmed => return Err(UnitError::Trimmed),
        UnitEncoding::Snappy => {
            let claimed = snap::raw::decompress_len(&stored).map_err(|_| UnitError::Encoding)?;
            if claimed > UNIT_BYTES_MAX as usize {
                return Err(UnitError::Encoding);
            }
            let plain = snap::raw::Decoder::new().decompress_vec(&stored);
            Bytes::from(plain.map_err(|_| UnitError::Encoding)?)
        }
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
