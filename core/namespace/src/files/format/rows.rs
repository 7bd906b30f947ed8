//! The values of a share's rows. They are encoded by position; the format and inodes have
//! extensions.

use bytes::Bytes;
use hedgerow_protocol::{Envelope, Extensions, decode};
use serde::{Deserialize, Serialize};

use super::blocks::Blocks;
use super::keys::Key;
use crate::files::{Attributes, FileError, FileHandle, FileKind, ShareUsage, Timestamp};

/// What a name counts against the share's size: about what its rows and its inode's take in Pages.
pub(crate) const NAME_COST_BYTES: u64 = 512;
/// The smallest block of a file.
pub(crate) const BLOCK_BYTES_MIN: u64 = 4096;
/// The low bits of a cookie, which tell apart the names of one hash.
pub(crate) const SLOT_BITS: u32 = 4;
/// What a directory shows as its size.
const DIRECTORY_BYTES: u64 = 4096;
/// What an extended attribute counts besides its name and value.
const XATTR_COST_BYTES: usize = 64;
/// A field of an inode that has extended attributes: what they count, in 8 bytes, little-endian.
const TAG_XATTR_BYTES: u16 = 173;
/// A field of an inode, without a value: it may have blocks that were never written.
const TAG_PREALLOCATED: u16 = 174;

/// The value of any row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Row {
    Format(Format),
    Counters(Counters),
    Inode(Inode),
    Target(Bytes),
    /// Never empty; by ascending slot.
    Names(Vec<Name>),
    Chunk(Chunk),
    Open,
    Orphan(Orphan),
    Reply(StoredReply),
    Record(Record),
    /// Never empty; names and values, by ascending name.
    Xattrs(Vec<(Bytes, Bytes)>),
}

impl Envelope for Row {
    const KIND: u16 = 200;
    const VERSION: u16 = 1;
}

impl Row {
    /// Decodes a row, and checks that it is of the kind that its key says.
    pub(crate) fn read(key: &[u8], value: &[u8]) -> Result<(Key, Self), FileError> {
        let name = || key.escape_ascii();
        let damaged = |why: &str| FileError::Damaged(format!("row {}: {why}", name()));
        let key = Key::decode(key).ok_or_else(|| damaged("its key is unknown"))?;
        let row: Self = decode(value).map_err(|error| damaged(&error.to_string()))?;
        match (key, &row) {
            (Key::Format, Self::Format(Format { extensions, .. }))
            | (Key::Inode(_), Self::Inode(Inode { extensions, .. })) => {
                (extensions.check(&[])).map_err(|error| damaged(&error.to_string()))?;
            }
            (Key::Counters, Self::Counters(_))
            | (Key::Target(_), Self::Target(_))
            | (Key::Names(..), Self::Names(_))
            | (Key::Chunk(_), Self::Chunk(_))
            | (Key::Open(_), Self::Open)
            | (Key::Orphan(_), Self::Orphan(_))
            | (Key::Reply(_), Self::Reply(_))
            | (Key::Xattrs(_), Self::Xattrs(_))
            | (Key::Record(_), Self::Record(_)) => {}
            _ => return Err(damaged("its value is of another table")),
        }
        Ok((key, row))
    }

    /// At least what it takes in a transaction, with its key and seal, and about that in the cache.
    pub(crate) fn bytes(&self) -> usize {
        let rest = match self {
            Self::Target(target) => target.len(),
            Self::Names(names) => names.iter().map(|name| name.name.len() + 96).sum(),
            Self::Chunk(chunk) => chunk.blocks.bytes(),
            Self::Reply(reply) => reply.outcome.files.len() * 160,
            Self::Record(record) => record.key.len() + record.value.len(),
            Self::Xattrs(xattrs) => xattr_bytes(xattrs),
            _ => 0,
        };
        256 + rest
    }
}

/// What extended attributes count against a file's limit and the share's size.
pub(crate) fn xattr_bytes(xattrs: &[(Bytes, Bytes)]) -> usize {
    let cost = |(name, value): &(Bytes, Bytes)| XATTR_COST_BYTES + name.len() + value.len();
    xattrs.iter().map(cost).sum()
}

/// What is fixed when a share is first written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Format {
    /// The unit in which files take space; a multiple of the disk's block size.
    pub(crate) block_bytes: u64,
    /// The key of the names' hash. Without it nobody can test a guessed name against a row's key.
    pub(crate) salt: [u8; 32],
    pub(crate) extensions: Extensions,
}

impl Default for Format {
    fn default() -> Self {
        Self {
            block_bytes: BLOCK_BYTES_MIN,
            salt: [0; 32],
            extensions: Extensions::default(),
        }
    }
}

impl Format {
    /// The hash of `name` in `directory`: from 1, and with room for a slot in 63 bits.
    pub(crate) fn hash(&self, directory: u64, name: &[u8]) -> u64 {
        let mut hasher = blake3::Hasher::new_keyed(&self.salt);
        hasher.update(&directory.to_be_bytes()).update(name);
        let mut hash = [0; 8];
        hasher.finalize_xof().fill(&mut hash);
        (u64::from_be_bytes(hash) >> (SLOT_BITS + 1)).max(1)
    }
}

/// The allocators and the totals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counters {
    pub(crate) next_inode: u64,
    pub(crate) next_address: u64,
    /// The sum of the inodes' `used_bytes` and [`Inode::xattr_bytes`].
    pub(crate) data_bytes: u64,
    pub(crate) names: u64,
    pub(crate) files: u64,
}

impl Default for Counters {
    fn default() -> Self {
        Self {
            // Lower numbers are kept for fixed files.
            next_inode: 16,
            next_address: 0,
            data_bytes: 0,
            names: 0,
            files: 1,
        }
    }
}

impl Counters {
    pub(crate) fn usage(&self) -> ShareUsage {
        ShareUsage {
            used_bytes: self.data_bytes + self.names * NAME_COST_BYTES,
            files: self.files,
        }
    }
}

/// A file of any type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Inode {
    /// The writer id under which it was created.
    pub(crate) generation: u64,
    pub(crate) kind: FileKind,
    pub(crate) mode: u32,
    pub(crate) links: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// Bytes, or a directory's entries.
    pub(crate) size: u64,
    /// Its blocks, or its target.
    pub(crate) used_bytes: u64,
    pub(crate) device: (u32, u32),
    pub(crate) atime: Timestamp,
    pub(crate) mtime: Timestamp,
    /// Nanoseconds since 1970. It is also the change attribute.
    pub(crate) ctime: u64,
    pub(crate) created: u64,
    /// The number and generation of a directory's parent.
    pub(crate) parent: (u64, u64),
    /// Of an exclusive creation, until the file is next changed.
    pub(crate) verifier: Option<[u8; 8]>,
    pub(crate) extensions: Extensions,
}

impl Inode {
    /// An empty file of the superuser, made at `stamp`.
    pub(crate) fn new(kind: FileKind, mode: u32, stamp: u64) -> Self {
        Self {
            generation: 0,
            kind,
            mode,
            links: if kind == FileKind::Directory { 2 } else { 1 },
            uid: 0,
            gid: 0,
            size: 0,
            used_bytes: 0,
            device: (0, 0),
            atime: timestamp(stamp),
            mtime: timestamp(stamp),
            ctime: stamp,
            created: stamp,
            parent: (0, 0),
            verifier: None,
            extensions: Extensions::default(),
        }
    }

    /// The root of a new share, in which everybody may create files, as in `/tmp`.
    pub(crate) fn root(stamp: u64) -> Self {
        Self {
            parent: (FileHandle::ROOT_INODE, 0),
            ..Self::new(FileKind::Directory, 0o1777, stamp)
        }
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.kind == FileKind::Directory
    }

    /// What its extended attributes count; 0 if it has no row of them.
    pub(crate) fn xattr_bytes(&self) -> u64 {
        let field = self.extensions.get(TAG_XATTR_BYTES);
        field.map_or(0, |bytes| bytes.try_into().map_or(0, u64::from_le_bytes))
    }

    pub(crate) fn set_xattr_bytes(&mut self, bytes: u64) {
        match bytes {
            0 => self.extensions.remove(TAG_XATTR_BYTES),
            _ => (self.extensions).set(TAG_XATTR_BYTES, bytes.to_le_bytes().into()),
        }
    }

    pub(crate) fn is_preallocated(&self) -> bool {
        self.extensions.get(TAG_PREALLOCATED).is_some()
    }

    pub(crate) fn set_preallocated(&mut self) {
        self.extensions.set(TAG_PREALLOCATED, Vec::new());
    }

    /// Its attributes as file `number` of the file system that `within` is in.
    pub(crate) fn attributes(&self, within: FileHandle, number: u64) -> Attributes {
        Attributes {
            handle: within.sibling((number, self.generation)),
            kind: self.kind,
            mode: self.mode,
            links: self.links,
            uid: self.uid,
            gid: self.gid,
            size: match self.is_directory() {
                true => DIRECTORY_BYTES,
                false => self.size,
            },
            used_bytes: self.used_bytes,
            device: self.device,
            atime: self.atime,
            mtime: self.mtime,
            ctime: timestamp(self.ctime),
            created: timestamp(self.created),
            change: self.ctime,
        }
    }
}

/// The time of so many nanoseconds since 1970.
pub(crate) fn timestamp(stamp: u64) -> Timestamp {
    Timestamp {
        seconds: (stamp / 1_000_000_000).cast_signed(),
        nanoseconds: (stamp % 1_000_000_000) as u32,
    }
}

/// An entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Name {
    pub(crate) slot: u8,
    pub(crate) name: Bytes,
    pub(crate) inode: u64,
    pub(crate) generation: u64,
    pub(crate) kind: FileKind,
}

/// Where a chunk is on the disk, and which of its blocks the file has. The others read as zeros.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Chunk {
    pub(crate) address: u64,
    pub(crate) blocks: Blocks,
}

/// Why a file has space to free later. At least one holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Orphan {
    /// It has no name, but is open.
    pub(crate) is_kept: bool,
    /// It may have blocks beyond its size, in this chunk and later ones.
    pub(crate) trim_from: Option<u32>,
}

/// The result of a change of names or attributes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// Numbers and inodes: each changed directory or file before and after, then a created file.
    pub(crate) files: Vec<(u64, Inode)>,
    pub(crate) is_new: bool,
}

/// A slot of the ring of replies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredReply {
    pub(crate) sequence: u64,
    /// The disk that answered, and its epoch. The replies of any other are ignored.
    pub(crate) share: u64,
    pub(crate) request: [u8; 16],
    pub(crate) outcome: Outcome,
}

/// What a gateway has stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The disk that stored it, and its epoch. The records of any other are removed.
    pub(crate) share: u64,
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
}
