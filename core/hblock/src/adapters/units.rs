//! A client's read of units: one look-up, no decoding of the whole header, and no checksum.
//!
//! The header of a batch has hundreds of records, and a read wants one of them. So the encoded header
//! (docs/format/envelope.md) is walked as far as the last unit that is wanted.
//! Does not: verify the bytes (the proxy does, against the map), or say why a read fails.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use hedgerow_disk::Store;
use hedgerow_env::BlobName;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{EncodedUnits, GrainMask, UNIT_BYTES_MAX, UnitRecord};

/// Records and stored bytes of `units`, which ascend. `None`: take the path that verifies.
pub(super) async fn read_unverified(
    store: &Store,
    name: BlobName,
    units: &[u16],
) -> Option<(Vec<UnitRecord>, Bytes)> {
    let blob = store.held_blob(name).await?;
    let (records, runs) = locate(blob.header(), name, units)?;
    if let [run] = &runs[..] {
        return Some((records, blob.read_unverified(run.clone()).await?));
    }
    let mut payload = BytesMut::with_capacity(runs.iter().map(Range::len).sum());
    let parts = join_all(runs.into_iter().map(|run| blob.read_unverified(run))).await;
    for part in parts {
        payload.extend_from_slice(&part?);
    }
    Some((records, payload.freeze()))
}

/// The record of `unit`, and the stored bytes of its grains `wanted`.
pub(super) async fn read_grains(
    store: &Store,
    name: BlobName,
    unit: u16,
    wanted: GrainMask,
) -> Option<(UnitRecord, Bytes)> {
    let blob = store.held_blob(name).await?;
    let (records, runs) = locate(blob.header(), name, &[unit])?;
    let (grains, start) = (records[0].excerpt_range(wanted)?, runs[0].start);
    let bytes = blob.read_unverified(start + grains.start..start + grains.end);
    Some((records[0], bytes.await?))
}

/// The records of `units`, which ascend, if the blob has left the journal.
pub(super) async fn flushed_records(
    store: &Store,
    name: BlobName,
    units: &[u16],
) -> Option<Vec<UnitRecord>> {
    let blob = store.held_blob(name).await?;
    let located = (!blob.is_in_journal()).then(|| locate(blob.header(), name, units))?;
    located.map(|(records, _)| records)
}

/// The records of `units`, and the ranges of the payload that hold them, with neighbours joined.
fn locate(
    header: &[u8],
    name: BlobName,
    units: &[u16],
) -> Option<(Vec<UnitRecord>, Vec<Range<usize>>)> {
    let (_, mut encoded) = EncodedUnits::of(header).filter(|(own, _)| *own == name)?;
    let (mut records, mut runs) = (Vec::with_capacity(units.len()), Vec::<Range<usize>>::new());
    let (mut next, mut offset) = (0, 0);
    for unit in units.iter().copied().map(usize::from) {
        offset += encoded.skip_units(unit.checked_sub(next)?)?;
        let record = encoded.next()?;
        let plain_offset = unit * UNIT_BYTES_MAX as usize;
        let is_planted = offset != plain_offset && active(Mutant::UnitOffsetIgnoresCompression);
        let start = if is_planted { plain_offset } else { offset };
        let length = record.stored_bytes as usize;
        match runs.last_mut() {
            Some(run) if run.end == start => run.end += length,
            _ => runs.push(start..start + length),
        }
        records.push(record);
        (next, offset) = (unit + 1, offset + length);
    }
    Some((records, runs))
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{LayerId, Sequence, WriterId};
    use hedgerow_protocol::{BlobHeader, Codec, Digest, UnitEncoding, encode};

    use super::*;
    use crate::testing::blob;

    /// Its numbers have every width.
    fn header() -> BlobHeader {
        let (mut header, _) = blob(1, 256);
        (header.name.writer, header.layer) = (WriterId(u64::MAX), LayerId(70_000));
        for (at, unit) in (0_u32..).zip(&mut header.units) {
            unit.stored_bytes = at * 256 + 256 - at % 2 * 200;
            unit.digest = Digest(u128::MAX >> (at / 2));
            let absent = GrainMask::of(at / 16);
            let (grains, gone) = (UnitEncoding::Grains { absent }, UnitEncoding::Trimmed);
            let (codec, lengths) = (Codec::Zstd, [absent.0; 16]);
            let compressed = UnitEncoding::CompressedGrains { codec, lengths };
            unit.encoding = [
                UnitEncoding::Plain,
                UnitEncoding::Snappy,
                grains,
                gone,
                compressed,
                UnitEncoding::Zstd,
            ][at as usize % 6];
        }
        header
    }

    #[test]
    fn units_are_found_where_the_decoded_header_has_them() {
        let header = header();
        let encoded = encode(&header);
        let range = |first: u16, last: u16| {
            let offset = |unit| usize::try_from(header.unit_range(unit).unwrap().0).unwrap();
            offset(first)..offset(last) + header.units[usize::from(last)].stored_bytes as usize
        };
        for unit in 0..256 {
            let expected = (
                vec![header.units[usize::from(unit)]],
                vec![range(unit, unit)],
            );
            assert_eq!(locate(&encoded, header.name, &[unit]), Some(expected));
        }
        let (_, runs) = locate(&encoded, header.name, &[3, 4, 5, 9]).unwrap();
        assert_eq!(runs, [range(3, 5), range(9, 9)]);
    }

    #[test]
    fn whatever_is_unusual_is_left_to_the_other_path() {
        let header = header();
        let (encoded, name) = (encode(&header), header.name);
        let sequence = Sequence(99);
        assert_eq!(locate(&encoded, BlobName { sequence, ..name }, &[0]), None);
        assert_eq!(locate(&encoded, name, &[256]), None);
        assert_eq!(locate(&encoded, name, &[2, 1]), None);
        for length in 0..200 {
            assert_eq!(locate(&encoded[..length], name, &[20]), None);
        }
    }
}
