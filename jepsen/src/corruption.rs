//! [`Corruption`]: bytes that a read returned and no write stored there, described for people.
//!
//! A client puts it into the history in place of the value, as the map
//! `{:corrupt "description", :crc32 N, :writes [value ..]}`. No write has such a value, so no model
//! explains the read.
//!
//! Invariant: a description has an offset and at most [`SHOWN_BYTES`] of the bytes, however many
//! differ.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::history::Value;

/// Bytes that a description shows: enough for the header of a block.
pub const SHOWN_BYTES: usize = 16;
/// Bytes are compared in units of this size, because single bytes are often equal by chance.
const UNIT_BYTES: usize = 16;
/// Bytes count as a damaged copy of a source if one unit in so many is intact.
const INTACT_ONE_IN: usize = 4;

/// What corrupt bytes may have come from: the data of one write, or zeros.
#[derive(Clone, Debug)]
pub struct Source {
    name: String,
    /// The value or tag of the write.
    write: Option<i64>,
    bytes: Bytes,
}

impl Source {
    /// The `bytes` that a write of `value` stores.
    #[must_use]
    pub fn write(value: i64, bytes: Bytes) -> Self {
        Self::named(format!("the data of the write of {value}"), value, bytes)
    }

    pub(crate) fn named(name: String, value: i64, bytes: Bytes) -> Self {
        let write = Some(value);
        Self { name, write, bytes }
    }

    /// So many bytes that were never written.
    #[must_use]
    pub fn zeros(length: usize) -> Self {
        Self {
            name: "zeros".to_owned(),
            write: None,
            bytes: vec![0; length].into(),
        }
    }

    /// How many units of `found` equal this source's.
    fn intact_units(&self, found: &[u8]) -> usize {
        let pairs = found.chunks(UNIT_BYTES).zip(self.bytes.chunks(UNIT_BYTES));
        pairs.filter(|(found, own)| found == own).count()
    }
}

/// Corrupt bytes, as a history records them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Corruption {
    /// The description. Of many corrupt blocks in one reply only the first has one.
    pub text: Option<String>,
    /// The CRC-32 of the bytes, which shows whether two reads returned the same.
    pub crc32: u32,
    /// The values or tags of the writes that the description names.
    pub writes: Vec<i64>,
}

impl Corruption {
    /// Describes `found`, which was read at the byte `offset`, by the closest of `sources`.
    #[must_use]
    pub fn describe(found: &[u8], offset: u64, sources: &[Source]) -> Self {
        let units = found.len().div_ceil(UNIT_BYTES);
        let scored = sources
            .iter()
            .map(|source| (source.intact_units(found), source));
        // One equal unit among several may be chance.
        let scored = scored.filter(|(intact, _)| *intact >= units.clamp(1, 2));
        let subject = format!("the {} bytes at offset {offset}", found.len());
        let (text, named) = match scored.rev().max_by_key(|(intact, _)| *intact) {
            _ if found.is_empty() => (format!("no bytes came back for offset {offset}"), vec![]),
            Some((intact, source)) if intact * INTACT_ONE_IN >= units => {
                let (rest, other) = difference(found, offset, source, sources);
                let named = [source].into_iter().chain(other).collect();
                (format!("{subject} are {}{rest}", source.name), named)
            }
            Some((_, source)) if source.write.is_some() => {
                let (name, start) = (&source.name, hex(found));
                (
                    format!("{subject} have parts of {name}: read {start}"),
                    vec![source],
                )
            }
            _ => (
                format!("{subject} belong to no write: read {}", hex(found)),
                vec![],
            ),
        };
        Self {
            text: Some(text),
            writes: named.iter().filter_map(|source| source.write).collect(),
            ..Self::undescribed(found)
        }
    }

    pub(crate) fn undescribed(found: &[u8]) -> Self {
        Self {
            crc32: crc32fast::hash(found),
            ..Self::default()
        }
    }

    /// Corrupt data whose bytes the client has not seen.
    #[must_use]
    pub fn unseen(text: String) -> Self {
        Self {
            text: Some(text),
            ..Self::default()
        }
    }

    /// Its form in a history.
    #[must_use]
    pub fn into_value(self) -> Value {
        let text = self.text.map_or(Value::Bool(true), Value::String);
        let mut map = BTreeMap::from([(Value::keyword("corrupt"), text)]);
        if self.crc32 != 0 {
            map.insert(Value::keyword("crc32"), Value::Int(self.crc32.into()));
        }
        if !self.writes.is_empty() {
            let writes = self.writes.into_iter().map(Value::Int).collect();
            map.insert(Value::keyword("writes"), Value::Vector(writes));
        }
        Value::Map(map)
    }

    /// The corruption that `value` records, if it records one.
    #[must_use]
    pub fn of(value: &Value) -> Option<Self> {
        let Value::Map(map) = value else {
            return None;
        };
        // In JSON the keys are strings.
        let field = |name| {
            map.iter()
                .find(|(key, _)| key.name() == Some(name))
                .map(|it| it.1)
        };
        let text = field("corrupt")?.name().map(str::to_owned);
        let crc32 = field("crc32").and_then(|crc| u32::try_from(crc.int()?).ok());
        let writes = field("writes")
            .and_then(Value::sequence)
            .unwrap_or_default();
        Some(Self {
            text,
            crc32: crc32.unwrap_or(0),
            writes: writes.iter().filter_map(Value::int).collect(),
        })
    }
}

/// How `found` differs from `source`, and the other source that has the differing bytes, if any.
fn difference<'a>(
    found: &[u8],
    offset: u64,
    source: &Source,
    sources: &'a [Source],
) -> (String, Option<&'a Source>) {
    let expected = &source.bytes;
    let length = match expected.len() {
        length if length == found.len() => String::new(),
        length => format!(", but there should be {length}"),
    };
    let differs = |at: &usize| found[*at] != expected[*at];
    let differing = || (0..found.len().min(expected.len())).filter(differs);
    let Some((first, last)) = differing().next().zip(differing().next_back()) else {
        return (format!("{length}: read {}", hex(found)), None);
    };
    let (start, end) = (offset + first as u64, offset + last as u64);
    let place = match differing().count() {
        1 => format!("the byte at offset {start}"),
        count => format!("{count} bytes from offset {start} to {end}"),
    };
    let (read, stored) = (&found[first..=last], &expected[first..=last]);
    let mut others = sources.iter().filter(|_| read.len() >= UNIT_BYTES);
    let other = others.find(|other| other.bytes.get(first..=last) == Some(read));
    let origin = other.map(|other| format!(", which are {}", other.name));
    let (origin, read, stored) = (origin.unwrap_or_default(), hex(read), hex(stored));
    let text = format!(", except for {place}{origin}{length}: read {read} instead of {stored}");
    (text, other)
}

fn hex(bytes: &[u8]) -> String {
    let shown = bytes
        .iter()
        .take(SHOWN_BYTES)
        .map(|byte| format!("{byte:02x}"));
    let more = (bytes.len() > SHOWN_BYTES).then(|| "...".to_owned());
    Vec::from_iter(shown.chain(more)).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(found: &[u8]) -> (String, Vec<i64>) {
        let write = |value: u8| Source::write(value.into(), vec![value; 64].into());
        let corruption =
            Corruption::describe(found, 1000, &[write(7), write(8), Source::zeros(64)]);
        assert_eq!(
            Corruption::of(&corruption.clone().into_value()).unwrap(),
            corruption
        );
        (corruption.text.unwrap(), corruption.writes)
    }

    #[test]
    fn a_flipped_bit_has_its_offset_its_byte_and_its_write() {
        let mut found = [7; 64];
        found[40] ^= 0x10;
        let text = "the 64 bytes at offset 1000 are the data of the write of 7, except for the \
                    byte at offset 1040: read 17 instead of 07";
        assert_eq!(described(&found), (text.to_owned(), vec![7]));
    }

    #[test]
    fn a_torn_write_names_both_writes() {
        let (text, writes) = described(&[&[7; 48][..], &[8; 16]].concat());
        let part =
            "16 bytes from offset 1048 to 1063, which are the data of the write of 8: read 08";
        assert!(text.contains(part), "{text}");
        assert_eq!(writes, [7, 8]);
    }

    #[test]
    fn short_foreign_and_missing_bytes_are_called_so() {
        let (short, _) = described(&[7; 40]);
        assert!(
            short.contains("write of 7, but there should be 64: read 07"),
            "{short}"
        );
        let foreign = "the 2 bytes at offset 1000 belong to no write: read a5 00";
        assert_eq!(described(&[0xa5, 0]), (foreign.to_owned(), vec![]));
        assert_eq!(described(&[]).0, "no bytes came back for offset 1000");
    }
}
