//! Checks of a blob against its own header, before it is stored and after it was read.
//!
//! Invariant: bytes pass only when every unit has the length and the digest that its record names,
//! and the records are within the protocol's limits.
//! Does not: open seals or decompress; an HBlock never sees plain bytes.

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{
    BLOB_BYTES_MAX, BlobHeader, MOVED_MAX, ROW_RECORDS_BYTES_MAX, UNIT_BYTES_MAX, UNIT_GRAINS_MAX,
    UnitEncoding, UnitRecord,
};

/// Most units of a blob. Their records, about 24 bytes each, must fit the header that a store keeps
/// with the blob (48 KiB); a proxy cuts units of 64 KiB and needs 16.
pub const UNITS_MAX: usize = 1024;

/// A seal adds its nonce and tag to a unit or a grain; no other growth is possible.
const SEAL_BYTES: u32 = 64;

/// What is wrong with a blob.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BlobFault {
    /// The header contradicts the protocol's limits: refuse it.
    #[error("{0}")]
    Header(String),
    /// The bytes are not those that the header names.
    #[error("unit {unit} does not have its digest")]
    Digest {
        /// The first such unit of those that were checked.
        unit: usize,
    },
}

/// Checks a whole blob.
///
/// # Errors
/// [`BlobFault`].
pub fn verify_blob(header: &BlobHeader, payload: &Bytes) -> Result<(), BlobFault> {
    verify_header(header)?;
    verify_units(&header.units, payload)
}

/// A blob that has its digests.
#[derive(Debug, Clone)]
pub(crate) struct Verified {
    pub(crate) header: BlobHeader,
    pub(crate) payload: Bytes,
    /// The checksums of its whole grains, which a store need not compute again.
    pub(crate) grain_sums: Vec<u64>,
    /// Its writes were acknowledged, so a full store takes it too.
    pub(crate) uses_reserve: bool,
}

impl Verified {
    pub(crate) fn new(header: BlobHeader, payload: Bytes) -> Result<Self, BlobFault> {
        verify_header(&header)?;
        let mut grain_sums = Vec::new();
        verify_telling(&header.units, &payload, &mut |sum| grain_sums.push(sum))?;
        Ok(Self {
            header,
            payload,
            grain_sums,
            uses_reserve: false,
        })
    }
}

/// Checks that `payload` is exactly the stored bytes of `units`, in order.
///
/// # Errors
/// [`BlobFault::Header`] when the lengths differ, [`BlobFault::Digest`] when the bytes do.
pub fn verify_units(units: &[UnitRecord], payload: &Bytes) -> Result<(), BlobFault> {
    verify_telling(units, payload, &mut |_| {})
}

fn verify_telling(
    units: &[UnitRecord],
    mut rest: &[u8],
    tell: &mut dyn FnMut(u64),
) -> Result<(), BlobFault> {
    for (index, unit) in units.iter().enumerate() {
        let length = usize::try_from(unit.stored_bytes).expect("32 bits fit usize here");
        let Some((bytes, after)) = rest.split_at_checked(length) else {
            return Err(BlobFault::Header("the payload is too short".to_owned()));
        };
        let digest = unit.digest_and_checksums(bytes, &mut *tell);
        if digest != unit.digest && !active(Mutant::DigestUnchecked) {
            return Err(BlobFault::Digest { unit: index });
        }
        rest = after;
    }
    if rest.is_empty() {
        Ok(())
    } else {
        Err(BlobFault::Header(format!(
            "{} bytes after the last unit",
            rest.len()
        )))
    }
}

/// What seals can add to `unit`.
fn seal_bytes(unit: &UnitRecord) -> u32 {
    match unit.encoding {
        UnitEncoding::Grains { .. } | UnitEncoding::CompressedGrains { .. } => {
            unit.grain_count() * SEAL_BYTES
        }
        UnitEncoding::Parity => UNIT_GRAINS_MAX * SEAL_BYTES + ROW_RECORDS_BYTES_MAX,
        _ => SEAL_BYTES,
    }
}

fn verify_header(header: &BlobHeader) -> Result<(), BlobFault> {
    let wrong = |text: String| Err(BlobFault::Header(text));
    if header.units.is_empty() || header.units.len() > UNITS_MAX {
        return wrong(format!("{} units", header.units.len()));
    }
    if header.moved.len() > MOVED_MAX {
        return wrong(format!("{} moved ranges", header.moved.len()));
    }
    let position = header.position();
    match (header.name.container.scheme(), position) {
        (None, None) => {}
        (Some(scheme), Some(position)) if position < scheme.width() => {}
        _ => return wrong(format!("{} at the position {position:?}", header.name)),
    }
    let payload = header.payload_bytes();
    let seals = if header.key == 0 {
        0
    } else {
        header.units.iter().map(seal_bytes).sum()
    };
    if payload > u64::from(BLOB_BYTES_MAX + seals) {
        return wrong(format!("payload of {payload} bytes"));
    }
    for (index, unit) in header.units.iter().enumerate() {
        if *unit == UnitRecord::TRIMMED {
            continue;
        }
        let logical = unit.logical_bytes;
        if logical == 0 || logical > UNIT_BYTES_MAX || !logical.is_multiple_of(512) {
            return wrong(format!("unit {index} of {logical} plain bytes"));
        }
        let stored = unit.stored_bytes;
        let is_coherent = match unit.encoding {
            UnitEncoding::Plain | UnitEncoding::Snappy | UnitEncoding::Zstd => stored > 0,
            UnitEncoding::Grains { .. } | UnitEncoding::CompressedGrains { .. } => {
                unit.is_in_grains()
            }
            UnitEncoding::Parity => stored > 0 && position.is_some(),
            UnitEncoding::Listed { position: own } => stored == 0 && position == Some(own),
            UnitEncoding::Trimmed => false,
        };
        if !is_coherent || stored > logical + seal_bytes(unit) {
            return wrong(format!("unit {index} of {stored} stored bytes"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::blob;

    #[test]
    fn a_sound_blob_passes_and_every_flipped_byte_is_found() {
        let (header, payload) = blob(1, 3);
        assert_eq!(verify_blob(&header, &payload), Ok(()));
        for position in [0, 511, 512, payload.len() - 1] {
            let mut bytes = payload.to_vec();
            bytes[position] ^= 1;
            let unit = position / 512;
            assert_eq!(
                verify_blob(&header, &Bytes::from(bytes)),
                Err(BlobFault::Digest { unit }),
                "byte {position}"
            );
        }
    }

    #[test]
    fn only_seals_may_exceed_the_largest_payload() {
        let (mut header, _) = blob(1, 16);
        for unit in &mut header.units {
            (unit.logical_bytes, unit.stored_bytes) = (UNIT_BYTES_MAX, UNIT_BYTES_MAX + 45);
        }
        assert!(verify_header(&header).is_err());
        header.key = 1;
        assert_eq!(verify_header(&header), Ok(()));
        header.units.push(header.units[0]);
        assert!(verify_header(&header).is_err());
    }

    #[test]
    fn headers_that_contradict_the_limits_are_refused() {
        let (sound, payload) = blob(1, 2);
        let change = |change: &dyn Fn(&mut BlobHeader)| {
            let mut header = sound.clone();
            change(&mut header);
            matches!(verify_blob(&header, &payload), Err(BlobFault::Header(_)))
        };
        assert!(change(&|header| header.units.clear()), "no units");
        assert!(
            change(&|header| header.units.truncate(1)),
            "bytes left over"
        );
        assert!(change(&|header| header.units[0].logical_bytes = 0));
        assert!(change(&|header| header.units[0].logical_bytes = 1000));
        assert!(change(&|header| header.units[0].logical_bytes = 128 << 10));
        assert!(change(&|header| header.units[1].stored_bytes = u32::MAX));
        assert!(change(&|header| header.units[1].stored_bytes = 0));
        let many = vec![sound.units[0]; UNITS_MAX + 1];
        assert!(change(&move |header| header.units.clone_from(&many)));
    }
}
