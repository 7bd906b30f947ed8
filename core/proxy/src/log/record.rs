//! [`Record`]: the plain bytes of one log blob (docs/format/write-log.md).

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use hedgerow_env::{ContainerIndex, Sequence};
use hedgerow_protocol::BLOB_BYTES_MAX;

use crate::pieces::Piece;

/// Release 1.0.0 writes the first version, whose floors can be too low.
const FIRST_VERSION: u32 = 1;
const VERSION: u32 = 2;
/// The unit of addresses. The index is padded to it.
pub(super) const BLOCK_BYTES: usize = 512;
/// The version and the counts.
const HEAD_BYTES: usize = 16;
const FIRST_HEAD_BYTES: usize = 12;
/// The entries of the index.
const WRITE_BYTES: usize = 20;
const POSITION_BYTES: usize = 28;
const FIRST_POSITION_BYTES: usize = 12;

/// A write of whole blocks within one container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Write {
    pub(super) index: ContainerIndex,
    pub(super) first_block: u32,
    pub(super) data: Bytes,
    /// Its container's next sequence when its blob was sent. Older data of its blocks has a lower
    /// version, and no later write has. Only a record keeps it.
    pub(super) floor: Sequence,
    /// A replay knows that the blocks were written, but not with what. It drains them as a lost range.
    pub(super) is_lost: bool,
}

/// A write without its data: an entry of a record's index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Address {
    index: ContainerIndex,
    first_block: u32,
    blocks: u32,
    floor: Sequence,
}

impl Address {
    /// What stands for the write when its record is missing.
    pub(super) fn lost(self) -> Write {
        let data = vec![0; self.blocks as usize * BLOCK_BYTES].into();
        Write {
            is_lost: true,
            ..self.with(data)
        }
    }

    fn with(self, data: Bytes) -> Write {
        Write {
            index: self.index,
            first_block: self.first_block,
            data,
            floor: self.floor,
            is_lost: false,
        }
    }

    fn put(self, bytes: &mut BytesMut) {
        bytes.put_u32_le(self.index.0);
        bytes.put_u32_le(self.first_block);
        bytes.put_u32_le(self.blocks);
        bytes.put_u64_le(self.floor.0);
    }

    /// `None` if no write has such blocks.
    fn take(entries: &mut Bytes) -> Option<Self> {
        let [index, first_block, blocks] = [(); 3].map(|()| entries.get_u32_le());
        let is_possible = (1..=BLOB_BYTES_MAX / count(BLOCK_BYTES)).contains(&blocks);
        first_block.checked_add(blocks).filter(|_| is_possible)?;
        Some(Self {
            index: ContainerIndex(index),
            first_block,
            blocks,
            floor: Sequence(entries.get_u64_le()),
        })
    }
}

impl Write {
    pub(super) fn address(&self) -> Address {
        Address {
            index: self.index,
            first_block: self.first_block,
            blocks: count(self.blocks().len()),
            floor: self.floor,
        }
    }

    pub(super) fn blocks(&self) -> Range<u32> {
        self.first_block..self.first_block + count(self.data.len() / BLOCK_BYTES)
    }

    pub(super) fn piece(&self) -> Piece {
        Piece {
            index: self.index,
            first_block: self.first_block,
            blocks: count(self.blocks().len()),
            offset_bytes: 0,
        }
    }

    /// Its part at `blocks`, which lie within it.
    pub(super) fn part(&self, blocks: &Range<u32>) -> Self {
        let offset = |block: u32| (block - self.first_block) as usize * BLOCK_BYTES;
        Self {
            first_block: blocks.start,
            data: self.data.slice(offset(blocks.start)..offset(blocks.end)),
            ..*self
        }
    }
}

/// The end of a drain. The container's map has all its writes from the log's blobs up to `last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) index: ContainerIndex,
    /// The drain had the container's writes from the blobs `first` to `last`.
    pub(super) first: Sequence,
    pub(super) last: Sequence,
    /// The container's next sequence at that end. The drain's commits have lower ones, and no later
    /// write to their blocks has. It is 0 in a record that is not exact.
    pub(super) ceiling: Sequence,
}

/// What one log blob holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Record {
    /// Whether its floors are never too low, and its positions have ceilings. Feature level 25.
    pub(super) is_exact: bool,
    /// In the order of their arrival.
    pub(super) writes: Vec<Write>,
    pub(super) positions: Vec<Position>,
    /// The writes of the blob before this one, for a replay that lacks it. Only an exact record has them.
    pub(super) previous: Vec<Address>,
}

fn count(count: usize) -> u32 {
    u32::try_from(count).expect("a blob is small")
}

impl Record {
    const fn head_bytes(&self) -> usize {
        match self.is_exact {
            true => HEAD_BYTES,
            false => FIRST_HEAD_BYTES,
        }
    }

    fn index_bytes(&self, addresses: usize, positions: usize) -> usize {
        let position_bytes = match self.is_exact {
            true => POSITION_BYTES,
            false => FIRST_POSITION_BYTES,
        };
        (self.head_bytes() + addresses * WRITE_BYTES + positions * position_bytes)
            .next_multiple_of(BLOCK_BYTES)
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        let data: usize = self.writes.iter().map(|write| write.data.len()).sum();
        let addresses = self.writes.len() + self.previous.len();
        self.index_bytes(addresses, self.positions.len()) + data
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(self.encoded_bytes());
        for word in [
            if self.is_exact {
                VERSION
            } else {
                FIRST_VERSION
            },
            count(self.writes.len()),
            count(self.positions.len()),
        ] {
            bytes.put_u32_le(word);
        }
        if self.is_exact {
            bytes.put_u32_le(count(self.previous.len()));
        }
        for write in &self.writes {
            write.address().put(&mut bytes);
        }
        for position in &self.positions {
            bytes.put_u32_le(position.index.0);
            bytes.put_u64_le(position.last.0);
            if self.is_exact {
                bytes.put_u64_le(position.first.0);
                bytes.put_u64_le(position.ceiling.0);
            }
        }
        for address in &self.previous {
            address.put(&mut bytes);
        }
        bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES), 0);
        for write in &self.writes {
            bytes.put_slice(&write.data);
        }
        bytes.freeze()
    }

    /// `None` if the bytes are no record of a known version.
    pub(super) fn decode(mut bytes: Bytes) -> Option<Self> {
        let mut head = bytes.clone();
        let mut word = || head.try_get_u32_le().ok();
        let version = word().filter(|version| [FIRST_VERSION, VERSION].contains(version))?;
        let mut record = Self {
            is_exact: version == VERSION,
            ..Self::default()
        };
        let (writes, positions) = (word()? as usize, word()? as usize);
        let previous = if record.is_exact { word()? } else { 0 } as usize;
        let mut take = |length| (length <= bytes.len()).then(|| bytes.split_to(length));
        let mut entries = take(record.index_bytes(writes + previous, positions))?;
        entries.advance(record.head_bytes());
        for _ in 0..writes {
            let address = Address::take(&mut entries)?;
            let data = take(address.blocks as usize * BLOCK_BYTES)?;
            record.writes.push(address.with(data));
        }
        for _ in 0..positions {
            let index = ContainerIndex(entries.get_u32_le());
            let last = Sequence(entries.get_u64_le());
            let [first, ceiling] = match record.is_exact {
                true => [(); 2].map(|()| Sequence(entries.get_u64_le())),
                false => [last, Sequence(0)],
            };
            record.positions.push(Position {
                index,
                first,
                last,
                ceiling,
            });
        }
        for _ in 0..previous {
            record.previous.push(Address::take(&mut entries)?);
        }
        bytes.is_empty().then_some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> Record {
        let write = Write {
            index: ContainerIndex(3),
            first_block: 0x108,
            data: vec![7; 1024].into(),
            floor: Sequence(0x2_0000_0004),
            is_lost: false,
        };
        let previous = Address {
            index: ContainerIndex(5),
            first_block: 16,
            blocks: 8,
            floor: Sequence(3),
        };
        let position = Position {
            index: ContainerIndex(9),
            first: Sequence(6),
            last: Sequence(0x1_0000_0005),
            ceiling: Sequence(8),
        };
        Record {
            is_exact: true,
            writes: vec![write],
            positions: vec![position],
            previous: vec![previous],
        }
    }

    #[test]
    fn a_record_of_the_first_version_has_its_golden_bytes() {
        let words: [u32; 11] = [1, 1, 1, 3, 0x108, 2, 4, 2, 9, 5, 1];
        let index = words.map(u32::to_le_bytes).concat();
        let golden = [&index[..], &[0; 468], &[7; 1024]].concat();
        let mut record = record();
        (record.is_exact, record.previous) = (false, Vec::new());
        assert_eq!(record.encode(), golden);
        let position = &mut record.positions[0];
        (position.first, position.ceiling) = (position.last, Sequence(0));
        assert_eq!(Record::decode(golden.into()), Some(record));
    }

    #[test]
    fn a_record_has_its_golden_bytes() {
        let words: [u32; 21] = [
            2, 1, 1, 1, 3, 0x108, 2, 4, 2, 9, 5, 1, 6, 0, 8, 0, 5, 16, 8, 3, 0,
        ];
        let index = words.map(u32::to_le_bytes).concat();
        let golden = [&index[..], &[0; 428], &[7; 1024]].concat();
        assert_eq!(record().encode(), golden);
        assert_eq!(record().encoded_bytes(), golden.len());
        assert_eq!(Record::decode(golden.into()), Some(record()));
    }

    #[test]
    fn bytes_of_another_length_or_version_are_no_record() {
        let bytes = record().encode();
        for length in 0..bytes.len() {
            assert_eq!(Record::decode(bytes.slice(..length)), None);
        }
        // The version, the counts, and the lengths of the write and of the previous one.
        for at in [0, 7, 11, 15, 24, 27, 75] {
            let mut changed = bytes.to_vec();
            changed[at] = 0xff;
            assert_eq!(Record::decode(changed.into()), None, "{at}");
        }
        assert_eq!(Record::decode([&bytes[..], &[0]].concat().into()), None);
    }
}
