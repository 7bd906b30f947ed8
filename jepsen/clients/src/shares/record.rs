//! [`Record`]: where a key of the workload `share` is, and the bytes of its values.
//!
//! Invariant: the bytes are a function of the value, so a torn or damaged record reads as a value
//! that no client wrote.

use std::collections::BTreeSet;

use bytes::Bytes;
use hedgerow_jepsen::corruption::{Corruption, Source};
use hedgerow_jepsen::history::Value;

use super::failed::Failed;

/// The records of a file share a block, so that a write of one must preserve the other.
const RECORDS_PER_FILE: u32 = 2;
/// Not a multiple of any block size.
pub(super) const RECORD_BYTES: u32 = 1_000;
/// A value in decimal, and a newline.
const LINE_BYTES: usize = 20;
/// Every write asks for this stability, so none depends on a COMMIT.
pub(super) const FILE_SYNC: u32 = 2;

/// A range of [`RECORD_BYTES`] in a file, which is read, written and locked as a whole.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    /// The file's number.
    pub(super) file: usize,
    pub(super) offset: u64,
}

impl Record {
    pub(super) fn of(key: i64) -> Option<Self> {
        let key = u32::try_from(key).ok()?;
        Some(Self {
            file: (key / RECORDS_PER_FILE) as usize,
            offset: u64::from(key % RECORDS_PER_FILE * RECORD_BYTES),
        })
    }
}

/// The last file has only the spare key `keys + 1`, which the test locks after the faults.
pub(super) fn file_count(keys: u32) -> u32 {
    keys.div_ceil(RECORDS_PER_FILE) + 1
}

/// Judges the reply to a READ of a record. The protocols allow a short one, which shows no value.
pub(super) fn check_read(bytes: Bytes, is_end: bool, is_foreign: bool) -> Result<Bytes, Failed> {
    match is_foreign && !is_end && bytes.len() < RECORD_BYTES as usize {
        true => Err(Failed::Denied(
            "the server returned only a part of the record",
        )),
        false => Ok(bytes),
    }
}

/// Judges the reply to a WRITE of a record. The protocols allow a short write, but no less
/// stability than was asked for (RFC 1813 3.3.7, RFC 8881 18.32.3).
pub(super) fn check_written(count: u32, stability: u32, is_foreign: bool) -> Result<(), Failed> {
    let short = || format!("the server wrote {count} of {RECORD_BYTES} bytes");
    match (count, stability) {
        (RECORD_BYTES, FILE_SYNC) => Ok(()),
        (..RECORD_BYTES, FILE_SYNC) if is_foreign => Err(Failed::Other(short())),
        (_, FILE_SYNC) => Err(Failed::Malformed(short())),
        _ => Err(Failed::Malformed(format!(
            "a write that asked for FILE_SYNC was acknowledged with the lower stability {stability}"
        ))),
    }
}

pub(super) fn encode(value: i64) -> Bytes {
    let line = format!("{value:019}\n");
    line.repeat(RECORD_BYTES as usize / LINE_BYTES).into()
}

/// Nil for a hole or the end of the file, and a [`Corruption`] for bytes that are no value. Its
/// offsets count from the start of the record.
pub(super) fn decode(bytes: &[u8]) -> Value {
    if bytes.is_empty() || bytes == [0; RECORD_BYTES as usize] {
        return Value::Nil;
    }
    let value = |line: &[u8]| str::from_utf8(line).ok()?.trim_end().parse().ok();
    let values: BTreeSet<i64> = bytes.chunks(LINE_BYTES).filter_map(value).collect();
    if let Some(value) = values.first().filter(|value| encode(**value) == bytes) {
        return Value::Int(*value);
    }
    let write = |value| Source::write(value, encode(value));
    let zeros = Source::zeros(RECORD_BYTES as usize);
    let sources = Vec::from_iter(values.into_iter().map(write).chain([zeros]));
    Corruption::describe(bytes, 0, &sources).into_value()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_record_reads_as_its_value() {
        assert_eq!(decode(&encode(7)), Value::Int(7));
        assert_eq!((decode(&[]), decode(&[0; 1000])), (Value::Nil, Value::Nil));
        let torn = [&encode(7)[..512], &encode(8)[512..]].concat();
        for (damaged, writes) in [
            (&torn[..], &[7, 8][..]),
            (&encode(7)[..980], &[7]),
            (&[0; 512], &[]),
        ] {
            assert_eq!(Corruption::of(&decode(damaged)).unwrap().writes, writes);
        }
    }

    #[test]
    fn only_a_foreign_server_may_read_or_write_short_and_none_may_write_unstably() {
        let is_defect = |judged| matches!(judged, Err(Failed::Malformed(_)));
        check_written(RECORD_BYTES, FILE_SYNC, true).unwrap();
        assert!(matches!(
            check_written(512, FILE_SYNC, true),
            Err(Failed::Other(_))
        ));
        assert!(is_defect(check_written(512, FILE_SYNC, false)));
        assert!(is_defect(check_written(RECORD_BYTES, 0, true)));
        let part = encode(7).slice(..512);
        check_read(part.clone(), false, true).unwrap_err();
        assert_eq!(check_read(part.clone(), true, true).unwrap(), part);
        assert_eq!(check_read(part.clone(), false, false).unwrap(), part);
    }
}
