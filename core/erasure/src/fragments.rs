//! A whole blob to its fragments, and back.
//!
//! Invariant: encoding is deterministic, so a rebuilt fragment equals the lost one.

use bytes::Bytes;
use hedgerow_env::Scheme;
use hedgerow_protocol::{
    BlobHeader, GRAIN_BYTES, ROW_RECORDS_BYTES_MAX, UNIT_BYTES_MAX, UnitEncoding, UnitRecord,
};

use crate::row::{Unit, append_parity, locate, recover};

/// A blob or a fragment, with its payload.
pub type Blob = (BlobHeader, Bytes);

/// The size of the units that fill the rows of a blob of `plain_bytes` evenly. Five full units would take
/// 1.8 times their size with 4+2.
#[must_use]
pub fn even_unit_bytes(scheme: Scheme, plain_bytes: usize) -> usize {
    let units = plain_bytes.div_ceil(UNIT_BYTES_MAX as usize).max(1);
    let bytes = plain_bytes.div_ceil(units.next_multiple_of(scheme.data().into()));
    bytes.max(1).next_multiple_of(GRAIN_BYTES as usize)
}

/// The units of `records`, as far as `payload` has them.
pub(crate) fn cut(records: &[UnitRecord], mut payload: Bytes) -> Vec<Unit> {
    let next = |record: &UnitRecord| {
        let length = record.stored_bytes as usize;
        (length <= payload.len()).then(|| (*record, payload.split_to(length)))
    };
    records.iter().map_while(next).collect()
}

/// The fragments of a blob, by position.
///
/// # Panics
/// Unless the blob's name is in a companion, and `payload` is that of `header`.
#[must_use]
pub fn encode(header: &BlobHeader, payload: &Bytes) -> Vec<Blob> {
    let scheme = header
        .name
        .container
        .scheme()
        .expect("a coded blob's name has its scheme");
    assert_eq!(
        header.payload_bytes(),
        payload.len() as u64,
        "{}",
        header.name
    );
    let units = cut(&header.units, payload.clone());
    let rows = units.chunks(scheme.data().into());
    let longest = rows
        .clone()
        .filter_map(|row| row.iter().map(|it| it.1.len()).max());
    let capacity = longest.map(|it| it + ROW_RECORDS_BYTES_MAX as usize).sum();
    let empty = |_| (Vec::new(), Vec::with_capacity(capacity));
    let mut fragments = Vec::from_iter((0..scheme.width()).map(empty));
    for row in rows {
        for ((records, payload), (record, stored)) in fragments.iter_mut().zip(row) {
            records.push(*record);
            payload.extend_from_slice(stored);
        }
        append_parity(scheme, row, &mut fragments[scheme.data().into()..]);
    }
    let finish = |(position, (mut units, payload)): (u8, (Vec<UnitRecord>, Vec<u8>))| {
        units.extend(header.units.iter().map(|record| UnitRecord {
            stored_bytes: 0,
            encoding: UnitEncoding::Listed { position },
            ..*record
        }));
        let moved = header.moved.clone();
        (
            BlobHeader {
                units,
                moved,
                ..*header
            },
            payload.into(),
        )
    };
    (0..).zip(fragments).map(finish).collect()
}

/// The parity unit at `position` of the `row` with these data units. `None` for a position of data.
#[must_use]
pub fn parity_of(scheme: Scheme, row: &[Unit], position: u8) -> Option<Unit> {
    let index = position.checked_sub(scheme.data())?;
    let mut fragments = vec![(Vec::new(), Vec::new()); scheme.parity().into()];
    append_parity(scheme, row, &mut fragments);
    let (mut records, payload) = fragments.into_iter().nth(index.into())?;
    Some((records.pop()?, payload.into()))
}

/// The blob of which these are fragments. `None` if too few of them are intact.
#[must_use]
pub fn decode(fragments: &[Blob]) -> Option<Blob> {
    let (first, _) = fragments.first()?;
    let scheme = first.name.container.scheme()?;
    let row_count = first.blob_units().len().div_ceil(scheme.data().into());
    let mut rows = vec![vec![None; scheme.width().into()]; row_count];
    for (header, payload) in fragments {
        let position = header.position().filter(|it| *it < scheme.width())?;
        // Where the last row lacks a unit, a listed record stands for it, which has no bytes.
        for (row, unit) in rows.iter_mut().zip(cut(&header.units, payload.clone())) {
            if unit.0.digest_of(&unit.1) == unit.0.digest {
                row[usize::from(position)] = Some(unit);
            }
        }
    }
    let (mut units, mut parts) = (Vec::new(), Vec::new());
    for (unit, listed) in (0..=u16::MAX).zip(first.blob_units()) {
        let (position, row) = locate(scheme, unit);
        let (record, stored) = recover(scheme, &rows[usize::from(row)], (position, listed.digest))?;
        units.push(record);
        parts.push(stored);
    }
    let moved = first.moved.clone();
    Some((
        BlobHeader {
            units,
            moved,
            ..*first
        },
        parts.concat().into(),
    ))
}
