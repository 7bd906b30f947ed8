//! [`Record`]: where a key of the workload `share` is, and the bytes of its values.
//!
//! Invariant: the bytes are a function of the value, so a torn or damaged record reads as a value
//! that no client wrote.

use bytes::Bytes;
use hedgerow_jepsen::history::Value;
use hedgerow_namespace::files::FileHandle;

/// The records of a file share a block, so that a write of one must preserve the other.
pub(super) const RECORDS_PER_FILE: u32 = 2;
/// Not a multiple of any block size.
pub(super) const RECORD_BYTES: u32 = 1_000;
/// A value in decimal, and a newline.
const LINE_BYTES: usize = 20;

/// A range of [`RECORD_BYTES`] in a file, which is read, written and locked as a whole.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) file: FileHandle,
    pub(super) offset: u64,
}

impl Record {
    pub(super) fn of(files: &[FileHandle], key: i64) -> Option<Self> {
        let key = u32::try_from(key).ok()?;
        Some(Self {
            file: *files.get((key / RECORDS_PER_FILE) as usize)?,
            offset: u64::from(key % RECORDS_PER_FILE * RECORD_BYTES),
        })
    }
}

pub(super) fn encode(value: i64) -> Bytes {
    let line = format!("{value:019}\n");
    line.repeat(RECORD_BYTES as usize / LINE_BYTES).into()
}

/// Nil for a hole or the end of the file, and a description of bytes that are no value.
pub(super) fn decode(bytes: &[u8]) -> Value {
    if bytes.is_empty() || bytes == [0; RECORD_BYTES as usize] {
        return Value::Nil;
    }
    let text = |line: &[u8]| String::from_utf8_lossy(line).trim_end().to_owned();
    let mut lines = bytes.chunks(LINE_BYTES).map(text);
    let first = lines.next().unwrap_or_default();
    match first.parse() {
        Ok(value) if encode(value) == bytes => Value::Int(value),
        _ => {
            let (length, last) = (bytes.len(), lines.next_back().unwrap_or_default());
            Value::String(format!("{length} bytes from {first:?} to {last:?}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_record_reads_as_its_value() {
        assert_eq!(decode(&encode(7)), Value::Int(7));
        assert_eq!((decode(&[]), decode(&[0; 1000])), (Value::Nil, Value::Nil));
        let torn = [&encode(7)[..512], &encode(8)[512..]].concat();
        for damaged in [&torn[..], &encode(7)[..980], &[0; 512]] {
            assert!(matches!(decode(damaged), Value::String(_)));
        }
    }
}
