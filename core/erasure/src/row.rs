//! The code of one row: Reed-Solomon over GF(2^8) with a Cauchy matrix, as ISA-L defines it.
//!
//! Units count as padded with zeros to the longest, and those that the last row lacks as zeros.

use std::borrow::Cow;

use bytes::Bytes;
use hedgerow_env::Scheme;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{Digest, RowRecords, UnitEncoding, UnitRecord, digest};

use crate::Kernel;

/// A unit's record, and its stored bytes.
pub type Unit = (UnitRecord, Bytes);

/// The position and the row of a blob's `unit`. The row is the unit's number within its fragment.
#[must_use]
pub fn locate(scheme: Scheme, unit: u16) -> (u8, u16) {
    let data = u16::from(scheme.data());
    ((unit % data).to_le_bytes()[0], unit / data)
}

fn padded(bytes: &[u8], length: usize) -> Cow<'_, [u8]> {
    match bytes.get(..length) {
        Some(enough) => enough.into(),
        None => [bytes, &vec![0; length - bytes.len()]].concat().into(),
    }
}

/// Appends the parity units of `row`, which has up to k units, to the m parity `fragments`.
pub(crate) fn append_parity(
    scheme: Scheme,
    row: &[Unit],
    fragments: &mut [(Vec<UnitRecord>, Vec<u8>)],
) {
    let length = row.iter().map(|unit| unit.1.len()).max().unwrap_or(0);
    let stored = |at: usize| padded(row.get(at).map_or(&[], |unit| &unit.1), length);
    let data = Vec::from_iter((0..scheme.data().into()).map(stored));
    let start = fragments[0].1.len();
    let mut parity = Vec::from_iter(fragments.iter_mut().map(|(_, payload)| {
        payload.resize(start + length, 0);
        &mut payload[start..]
    }));
    let data = Vec::from_iter(data.iter().map(|it| &it[..]));
    Kernel::get()
        .coder(scheme)
        .encode(&data, &mut parity)
        .expect("all have one length");
    let trailer = hedgerow_protocol::encode(&RowRecords(row.iter().map(|it| it.0).collect()));
    let trailer_bytes = u16::try_from(trailer.len()).expect("a row has few units");
    for (records, payload) in fragments {
        payload.extend_from_slice(&trailer);
        payload.extend_from_slice(&trailer_bytes.to_le_bytes());
        records.push(UnitRecord {
            logical_bytes: row.iter().map(|it| it.0.logical_bytes).max().unwrap_or(0),
            stored_bytes: u32::try_from(payload.len() - start).expect("it is about 64 KiB"),
            encoding: UnitEncoding::Parity,
            digest: digest(&payload[start..]),
        });
    }
}

/// The record of the row's unit at `position`, from one of its parity units.
fn record_in(parity: &[u8], position: u8) -> Option<UnitRecord> {
    let (rest, length) = parity.split_last_chunk()?;
    let start = rest.len().checked_sub(u16::from_le_bytes(*length).into())?;
    let RowRecords(records) = hedgerow_protocol::decode(&rest[start..]).ok()?;
    let record = *records.get(usize::from(position))?;
    (record.stored_bytes as usize <= start).then_some(record)
}

/// The data unit with `digest` at `position` of a row, of which `known` has verified units by position.
/// It tries every k of them, since one may be intact and yet of another fragment.
pub(crate) fn recover(
    scheme: Scheme,
    known: &[Option<Unit>],
    (position, digest): (u8, Digest),
) -> Option<Unit> {
    let wanted = usize::from(position);
    if let Some(unit) = known[wanted]
        .as_ref()
        .filter(|it| it.0.digest == digest && !it.0.is_listed())
    {
        return Some(unit.clone());
    }
    let parities = known[scheme.data().into()..].iter().flatten();
    let mut records = parities.filter_map(|unit| record_in(&unit.1, position));
    let record = records.find(|record| record.digest == digest)?;
    let length = record.stored_bytes as usize;
    let present = (0..known.len()).filter(|at| *at != wanted && known[*at].is_some());
    let present: u32 = present.map(|at| 1 << at).sum();
    let mut subsets =
        (0..=present).filter(|it| it & !present == 0 && it.count_ones() == scheme.data().into());
    subsets.find_map(|subset| {
        let chosen = |(at, unit)| Option::as_ref(unit).filter(|_| subset >> at & 1 == 1);
        let chosen = (0_u32..).zip(known).map(chosen);
        let inputs = Vec::from_iter(chosen.map(|unit| unit.map(|it: &Unit| padded(&it.1, length))));
        let inputs = Vec::from_iter(inputs.iter().map(Option::as_deref));
        let mut stored = vec![0; length];
        Kernel::get()
            .coder(scheme)
            .recover(&inputs, &[wanted], &mut [&mut stored])
            .ok()?;
        let is_right = record.digest_of(&stored) == digest || active(Mutant::DecodeUnchecked);
        is_right.then(|| (record, stored.into()))
    })
}
