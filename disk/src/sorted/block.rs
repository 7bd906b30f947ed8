//! Blocks: rows in key order, each encoded as its difference from the row before.
//!
//! The encoding restarts with every *group* of [`GROUP_ROWS`] rows, so a search decodes only one group.
//! Invariant: decoding returns `None` for malformed bytes, and never panics.
//! Does not: checksum a block (`table` does).

use std::ops::Range;

use crate::codec::{Reader, narrow, wide, word};

/// A restart costs about one row's bytes, and a search decodes a whole group.
const GROUP_ROWS: usize = 16;

/// A key with its value. No value means that the row is deleted: a *tombstone*.
pub type Change<'a> = (&'a [u8], Option<&'a [u8]>);

pub(super) fn put_varint(bytes: &mut Vec<u8>, number: usize) {
    let mut rest = wide(number);
    while rest >= 0x80 {
        bytes.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    bytes.push(rest.to_le_bytes()[0]);
}

pub(super) fn take_varint(input: &mut Reader<'_>) -> Option<usize> {
    let mut number = 0_u64;
    for shift in (0..35).step_by(7) {
        let byte = input.u8()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(narrow(number));
        }
    }
    None
}

/// The little-endian u32 at `offset`.
pub(super) fn number_at(bytes: &[u8], offset: usize) -> Option<usize> {
    Some(narrow(Reader(bytes.get(offset..)?).u32()?.into()))
}

/// The first of `0..count` for which `is_before` is false.
pub(super) fn partition(count: usize, is_before: impl Fn(usize) -> Option<bool>) -> Option<usize> {
    let (mut low, mut high) = (0, count);
    while low < high {
        let middle = low.midpoint(high);
        match is_before(middle)? {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    Some(low)
}

/// Encodes one block after another.
#[derive(Default)]
pub(super) struct BlockBuilder {
    bytes: Vec<u8>,
    group_offsets: Vec<u32>,
    rows: usize,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl BlockBuilder {
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The key that was added last, also after [`Self::finish`].
    pub(super) fn last_key(&self) -> &[u8] {
        &self.key
    }

    pub(super) fn add(&mut self, (key, value): Change<'_>) {
        if self.rows.is_multiple_of(GROUP_ROWS) {
            self.group_offsets.push(word(self.bytes.len()));
            self.key.clear();
            self.value.clear();
        }
        self.rows += 1;
        let pairs = key.iter().zip(&self.key);
        let shared = pairs.take_while(|(one, other)| one == other).count();
        put_varint(&mut self.bytes, shared);
        put_varint(&mut self.bytes, key.len() - shared);
        self.bytes.extend_from_slice(&key[shared..]);
        self.key.truncate(shared);
        self.key.extend_from_slice(&key[shared..]);
        match value {
            Some(value) => self.add_value(value),
            None => self.bytes.push(0),
        }
    }

    /// Writes the bytes that differ from the value before, behind a bitmap, if that is shorter.
    fn add_value(&mut self, value: &[u8]) {
        self.value.resize(value.len(), 0);
        let (start, bitmap_bytes) = (self.bytes.len(), value.len().div_ceil(8));
        put_varint(&mut self.bytes, 2 * value.len() + 2);
        let bitmap = self.bytes.len();
        self.bytes.resize(bitmap + bitmap_bytes + value.len(), 0);
        let (bits, changed) = self.bytes[bitmap..].split_at_mut(bitmap_bytes);
        let mut count = 0;
        // Without a branch for each byte: in the row of an aged blob no such branch is predictable.
        for ((new, old), bits) in value.chunks(8).zip(self.value.chunks(8)).zip(bits) {
            for (at, (new, old)) in new.iter().zip(old).enumerate() {
                changed[count] = *new;
                count += usize::from(new != old);
                *bits |= u8::from(new != old) << at;
            }
        }
        self.bytes.truncate(bitmap + bitmap_bytes + count);
        if self.bytes.len() - bitmap >= value.len() {
            self.bytes.truncate(start);
            put_varint(&mut self.bytes, 2 * value.len() + 1);
            self.bytes.extend_from_slice(value);
        }
        self.value.copy_from_slice(value);
    }

    /// Appends the block to `output`, and begins the next.
    pub(super) fn finish(&mut self, output: &mut Vec<u8>) {
        output.append(&mut self.bytes);
        let count = word(self.group_offsets.len());
        for number in self.group_offsets.drain(..).chain([count]) {
            output.extend_from_slice(&number.to_le_bytes());
        }
        self.rows = 0;
    }
}

/// An encoded block.
#[derive(Clone, Copy)]
pub(super) struct Block<'a> {
    rows: &'a [u8],
    offsets: &'a [u8],
}

impl<'a> Block<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let end = bytes.len().checked_sub(4)?;
        let groups = number_at(bytes, end).filter(|groups| *groups > 0)?;
        let (rows, offsets) = bytes[..end].split_at(end.checked_sub(4 * groups)?);
        Some(Self { rows, offsets })
    }

    pub(super) fn groups(self) -> usize {
        self.offsets.len() / 4
    }

    pub(super) fn group(self, number: usize) -> Option<&'a [u8]> {
        let end = number_at(self.offsets, 4 * number + 4).unwrap_or(self.rows.len());
        self.rows.get(number_at(self.offsets, 4 * number)?..end)
    }

    /// The last group that begins at or before `key`, or else the first.
    pub(super) fn group_of(self, key: &[u8]) -> Option<usize> {
        let begins_before = |number| {
            let mut input = Reader(self.group(number)?);
            take_varint(&mut input)?;
            let length = take_varint(&mut input)?;
            Some(input.take(length)? <= key)
        };
        Some(partition(self.groups(), begins_before)?.saturating_sub(1))
    }
}

/// Decoded rows, in key order.
#[derive(Default)]
pub(super) struct Decoded {
    bytes: Vec<u8>,
    /// Where each row's key and value are in `bytes`.
    rows: Vec<(Range<u32>, Option<Range<u32>>)>,
}

fn widen(range: &Range<u32>) -> Range<usize> {
    narrow(range.start.into())..narrow(range.end.into())
}

impl Decoded {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.rows.clear();
    }

    pub(super) fn row(&self, number: usize) -> Change<'_> {
        let (key, value) = &self.rows[number];
        let value = value.as_ref().map(|value| &self.bytes[widen(value)]);
        (&self.bytes[widen(key)], value)
    }

    /// Whether `key` is neither below all its keys nor above them.
    pub(super) fn spans(&self, key: &[u8]) -> bool {
        self.len() > 0 && (self.row(0).0..=self.row(self.len() - 1).0).contains(&key)
    }

    /// How many keys are below `key`.
    pub(super) fn count_below(&self, key: &[u8]) -> usize {
        (self.rows).partition_point(|(found, _)| &self.bytes[widen(found)] < key)
    }

    /// Appends the rows of an encoded group.
    pub(super) fn add_group(&mut self, group: &[u8]) -> Option<()> {
        let (mut input, mut key, mut value) = (Reader(group), 0..0, 0..0);
        (!group.is_empty()).then_some(())?;
        self.bytes.reserve(4 * group.len());
        self.rows.reserve(GROUP_ROWS);
        while !input.0.is_empty() {
            let shared = take_varint(&mut input).filter(|shared| *shared <= key.len())?;
            let (rest, start) = (take_varint(&mut input)?, self.bytes.len());
            self.bytes.extend_from_within(key.start..key.start + shared);
            self.bytes.extend_from_slice(input.take(rest)?);
            key = start..self.bytes.len();
            let tag = take_varint(&mut input)?;
            if tag > 0 {
                value = self.add_value(&mut input, tag - 1, &value)?;
            }
            let short = |range: &Range<usize>| word(range.start)..word(range.end);
            (self.rows).push((short(&key), (tag > 0).then(|| short(&value))));
        }
        Some(())
    }

    /// `tag` is twice the length, plus one if the value is a difference from `before`.
    fn add_value(
        &mut self,
        input: &mut Reader<'_>,
        tag: usize,
        before: &Range<usize>,
    ) -> Option<Range<usize>> {
        let (length, start) = (tag / 2, self.bytes.len());
        if tag.is_multiple_of(2) {
            self.bytes.extend_from_slice(input.take(length)?);
            return Some(start..start + length);
        }
        let bitmap = input.take(length.div_ceil(8))?;
        let kept = before.start..before.start + before.len().min(length);
        self.bytes.extend_from_within(kept);
        self.bytes.resize(start + length, 0);
        for (chunk, mut bits) in self.bytes[start..]
            .chunks_mut(8)
            .zip(bitmap.iter().copied())
        {
            while bits != 0 {
                *chunk.get_mut(bits.trailing_zeros() as usize)? = input.u8()?;
                bits &= bits - 1;
            }
        }
        Some(start..start + length)
    }
}
