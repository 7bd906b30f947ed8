//! The keys of a share's rows, and how a file's offsets are cut into chunks.
//!
//! Invariant: a key holds numbers and hashes only, since keys are not sealed.

use std::ops::Range;

use bytes::Bytes;

/// The length of a file's first two chunks. Every chunk's address is a multiple of it.
pub(crate) const CHUNK_BYTES_MIN: u64 = 64 << 10;
/// Chunks double up to this length, at which a chunk's bitmap takes 1 KiB at most.
const CHUNK_BYTES_MAX: u64 = 32 << 20;
/// The index of the last chunk that is shorter.
const DOUBLINGS: u32 = (CHUNK_BYTES_MAX / CHUNK_BYTES_MIN).ilog2();

/// One chunk of one file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ChunkId {
    pub(crate) inode: u64,
    pub(crate) index: u32,
}

impl ChunkId {
    /// The chunk that has the byte at `offset`.
    pub(crate) fn at(inode: u64, offset: u64) -> Self {
        let index = match offset {
            ..CHUNK_BYTES_MIN => 0,
            CHUNK_BYTES_MIN..CHUNK_BYTES_MAX => (offset / CHUNK_BYTES_MIN).ilog2() + 1,
            _ => DOUBLINGS + u32::try_from(offset / CHUNK_BYTES_MAX).expect("within a file"),
        };
        Self { inode, index }
    }

    /// The chunks that have the bytes of `range`.
    pub(crate) fn covering(inode: u64, range: &Range<u64>) -> impl Iterator<Item = Self> + use<> {
        let indices = match range.is_empty() {
            true => 0..0,
            false => Self::at(inode, range.start).index..Self::at(inode, range.end - 1).index + 1,
        };
        indices.map(move |index| Self { inode, index })
    }

    /// Its offsets in the file.
    pub(crate) fn range(self) -> Range<u64> {
        let start = |index: u64| match index.checked_sub(DOUBLINGS.into()) {
            _ if index == 0 => 0,
            None | Some(0) => CHUNK_BYTES_MIN << (index - 1),
            Some(beyond) => beyond * CHUNK_BYTES_MAX,
        };
        start(self.index.into())..start(u64::from(self.index) + 1)
    }

    pub(crate) fn bytes(self) -> u64 {
        let range = self.range();
        range.end - range.start
    }
}

/// Names a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Format,
    Counters,
    Inode(u64),
    Target(u64),
    /// A directory, and the hash of names in it.
    Names(u64, u64),
    Chunk(ChunkId),
    /// The chunk may have written blocks that its bitmap lacks.
    Open(ChunkId),
    Orphan(u64),
    /// A slot of the ring of replies.
    Reply(u32),
    /// The hash of a gateway's key.
    Record([u8; 16]),
    /// The extended attributes of an inode.
    Xattrs(u64),
}

impl Key {
    pub(crate) const OPEN: &[u8] = b"w";
    pub(crate) const ORPHANS: &[u8] = b"o";
    pub(crate) const REPLIES: &[u8] = b"r";
    pub(crate) const RECORDS: &[u8] = b"g";
    /// The length of the table's letter and an inode's number.
    pub(crate) const INODE_PREFIX_BYTES: usize = 9;

    pub(crate) fn encode(self) -> Bytes {
        let of =
            |table: &[u8], inode: u64, rest: &[u8]| [table, &inode.to_be_bytes(), rest].concat();
        let bytes = match self {
            Self::Format => b"f".to_vec(),
            Self::Counters => b"n".to_vec(),
            Self::Inode(inode) => of(b"i", inode, &[]),
            Self::Target(inode) => of(b"l", inode, &[]),
            Self::Xattrs(inode) => of(b"x", inode, &[]),
            Self::Names(inode, hash) => of(b"e", inode, &hash.to_be_bytes()),
            Self::Chunk(id) => of(b"c", id.inode, &id.index.to_be_bytes()),
            Self::Open(id) => of(Self::OPEN, id.inode, &id.index.to_be_bytes()),
            Self::Orphan(inode) => of(Self::ORPHANS, inode, &[]),
            Self::Reply(slot) => [Self::REPLIES, &slot.to_be_bytes()].concat(),
            Self::Record(hash) => [Self::RECORDS, &hash].concat(),
        };
        bytes.into()
    }

    pub(crate) fn decode(key: &[u8]) -> Option<Self> {
        let (&table, fields) = key.split_first()?;
        let number = || fields.try_into().ok().map(u64::from_be_bytes);
        let pair = || {
            let (inode, rest) = fields.split_first_chunk()?;
            Some((u64::from_be_bytes(*inode), rest))
        };
        let chunk = || {
            let (inode, rest) = pair()?;
            let index = u32::from_be_bytes(rest.try_into().ok()?);
            Some(ChunkId { inode, index })
        };
        Some(match table {
            b'f' if fields.is_empty() => Self::Format,
            b'n' if fields.is_empty() => Self::Counters,
            b'i' => Self::Inode(number()?),
            b'l' => Self::Target(number()?),
            b'x' => Self::Xattrs(number()?),
            b'e' => Self::Names(pair()?.0, u64::from_be_bytes(pair()?.1.try_into().ok()?)),
            b'c' => Self::Chunk(chunk()?),
            b'w' => Self::Open(chunk()?),
            b'o' => Self::Orphan(number()?),
            b'r' => Self::Reply(u32::from_be_bytes(fields.try_into().ok()?)),
            b'g' => Self::Record(fields.try_into().ok()?),
            _ => return None,
        })
    }

    /// Whether its row is read when needed. The others are all in memory.
    pub(crate) fn is_cached(self) -> bool {
        matches!(
            self,
            Self::Inode(_) | Self::Target(_) | Self::Names(..) | Self::Chunk(_) | Self::Xattrs(_)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::FILE_BYTES_MAX;

    #[test]
    fn chunks_tile_a_file() {
        let mut end = 0;
        for index in 0..20 {
            let id = ChunkId { inode: 7, index };
            assert_eq!(id.range().start, end);
            end = id.range().end;
            assert_eq!(ChunkId::at(7, id.range().start), id);
            assert_eq!(ChunkId::at(7, end - 1), id);
        }
        assert_eq!(end, 11 * CHUNK_BYTES_MAX);
        assert_eq!(
            ChunkId::at(7, FILE_BYTES_MAX - 1).range().end,
            FILE_BYTES_MAX
        );
    }
}
