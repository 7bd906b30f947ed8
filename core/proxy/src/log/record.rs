//! [`Record`]: the plain bytes of one log blob (docs/format/write-log.md).

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use hedgerow_env::{ContainerIndex, Sequence};

/// Release 1.0.0 writes the first version, whose floors can be too low.
const FIRST_VERSION: u32 = 1;
const VERSION: u32 = 2;
/// The unit of addresses. The index is padded to it.
pub(super) const BLOCK_BYTES: usize = 512;
/// The version and the two counts.
const HEAD_BYTES: usize = 12;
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
}

impl Write {
    pub(super) fn blocks(&self) -> Range<u32> {
        self.first_block..self.first_block + count(self.data.len() / BLOCK_BYTES)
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
}

fn count(count: usize) -> u32 {
    u32::try_from(count).expect("a blob is small")
}

impl Record {
    fn index_bytes(&self, writes: usize, positions: usize) -> usize {
        let position_bytes = match self.is_exact {
            true => POSITION_BYTES,
            false => FIRST_POSITION_BYTES,
        };
        (HEAD_BYTES + writes * WRITE_BYTES + positions * position_bytes)
            .next_multiple_of(BLOCK_BYTES)
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        let data: usize = self.writes.iter().map(|write| write.data.len()).sum();
        self.index_bytes(self.writes.len(), self.positions.len()) + data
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
        for write in &self.writes {
            bytes.put_u32_le(write.index.0);
            bytes.put_u32_le(write.first_block);
            bytes.put_u32_le(count(write.blocks().len()));
            bytes.put_u64_le(write.floor.0);
        }
        for position in &self.positions {
            bytes.put_u32_le(position.index.0);
            bytes.put_u64_le(position.last.0);
            if self.is_exact {
                bytes.put_u64_le(position.first.0);
                bytes.put_u64_le(position.ceiling.0);
            }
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
        let mut take = |length| (length <= bytes.len()).then(|| bytes.split_to(length));
        let mut entries = take(record.index_bytes(writes, positions))?.split_off(HEAD_BYTES);
        for _ in 0..writes {
            let [index, first_block, blocks] = [(); 3].map(|()| entries.get_u32_le());
            first_block.checked_add(blocks).filter(|_| blocks > 0)?;
            record.writes.push(Write {
                index: ContainerIndex(index),
                first_block,
                data: take(blocks as usize * BLOCK_BYTES)?,
                floor: Sequence(entries.get_u64_le()),
            });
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
        }
    }

    #[test]
    fn a_record_of_the_first_version_has_its_golden_bytes() {
        let words: [u32; 11] = [1, 1, 1, 3, 0x108, 2, 4, 2, 9, 5, 1];
        let index = words.map(u32::to_le_bytes).concat();
        let golden = [&index[..], &[0; 468], &[7; 1024]].concat();
        let mut record = record();
        record.is_exact = false;
        assert_eq!(record.encode(), golden);
        let position = &mut record.positions[0];
        (position.first, position.ceiling) = (position.last, Sequence(0));
        assert_eq!(Record::decode(golden.into()), Some(record));
    }

    #[test]
    fn a_record_has_its_golden_bytes() {
        let words: [u32; 15] = [2, 1, 1, 3, 0x108, 2, 4, 2, 9, 5, 1, 6, 0, 8, 0];
        let index = words.map(u32::to_le_bytes).concat();
        let golden = [&index[..], &[0; 452], &[7; 1024]].concat();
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
        // The version, the two counts, and the length of the write.
        for at in [0, 7, 11, 20, 23] {
            let mut changed = bytes.to_vec();
            changed[at] = 0xff;
            assert_eq!(Record::decode(changed.into()), None, "{at}");
        }
        assert_eq!(Record::decode([&bytes[..], &[0]].concat().into()), None);
    }
}
