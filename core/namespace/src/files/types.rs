//! What callers give to a [`super::FileSystem`] and get from it.
//!
//! [`Timestamp`] and [`FileKind`] are also stored, by position.

use bytes::Bytes;
use hedgerow_env::{VirtualDiskId, WallTime};
use serde::{Deserialize, Serialize};

/// Longest name in a directory, in bytes.
pub const NAME_BYTES_MAX: usize = 255;
/// Longest target of a symbolic link, in bytes: Linux's `PATH_MAX`.
pub const TARGET_BYTES_MAX: usize = 4096;
/// Most bytes of one read or write.
pub const IO_BYTES_MAX: u32 = 1 << 20;
/// Largest size of a file: 1 PiB.
pub const FILE_BYTES_MAX: u64 = 1 << 50;
/// Most names of one file. Directories may have more subdirectories than this.
pub const LINKS_MAX: u32 = 65_000;
/// Most entries of one [`Listing`].
pub const LISTING_ENTRIES_MAX: usize = 1024;
/// The name under which a share's root has its snapshots. It is found, but not listed.
pub const SNAPSHOT_DIRECTORY: &[u8] = b".snapshot";
/// Most records of one share; see [`super::FileSystem::put_record`].
pub const RECORDS_MAX: usize = 4096;
/// Most bytes of a record's key and value together.
pub const RECORD_BYTES_MAX: usize = 2048;
/// Longest value of an extended attribute: Linux's `XATTR_SIZE_MAX`.
pub const XATTR_BYTES_MAX: usize = 64 << 10;
/// Most bytes of one file's extended attributes. Each counts its name, its value and 64 more.
pub const XATTRS_BYTES_MAX: usize = 80 << 10;
/// Most bytes that one request preallocates: 4 TiB, which take 2,048 transactions.
pub const ALLOCATED_BYTES_MAX: u64 = 1 << 42;

/// The low bits of a handle's generation, which hold a writer id: a thousand a second for 34 years.
const WRITER_BITS: u32 = 40;
const WRITER_MASK: u64 = (1 << WRITER_BITS) - 1;

/// Names one file until its share is reverted: it depends on no node, and no other file ever has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileHandle {
    /// The share's disk.
    pub share: VirtualDiskId,
    /// 0 for the share as it is, or else the [`super::SnapshotEntry::id`] of a snapshot.
    pub view: u64,
    /// The file's number, which clients see as its inode number.
    pub inode: u64,
    /// The share's epoch in the high 24 bits, or 0 in a snapshot. The others tell apart the files
    /// that have had this number.
    pub generation: u64,
}

impl FileHandle {
    /// The length of [`FileHandle::to_bytes`].
    pub const BYTES: usize = 32;
    /// The number of every root directory.
    pub const ROOT_INODE: u64 = 1;
    /// The number of [`SNAPSHOT_DIRECTORY`].
    pub const SNAPSHOTS_INODE: u64 = 2;

    /// The root directory of `share` before its first revert; see [`super::ShareService::root`].
    #[must_use]
    pub const fn root(share: VirtualDiskId) -> Self {
        Self {
            share,
            view: 0,
            inode: Self::ROOT_INODE,
            generation: 0,
        }
    }

    /// The root directory of `share` in `epoch`, which each revert raises.
    #[must_use]
    pub const fn root_in(share: VirtualDiskId, epoch: u64) -> Self {
        Self {
            generation: epoch << WRITER_BITS,
            ..Self::root(share)
        }
    }

    /// Whether it was given out before the revert that led to `root`. Snapshots outlast reverts.
    #[must_use]
    pub const fn predates(self, root: Self) -> bool {
        self.view == 0 && self.epoch() < root.epoch()
    }

    pub(super) const fn epoch(self) -> u64 {
        self.generation >> WRITER_BITS
    }

    /// Whether it names the file of its number whose inode has `generation`.
    pub(super) const fn has_generation(self, generation: u64) -> bool {
        self.generation & WRITER_MASK == generation & WRITER_MASK
    }

    /// The file with this number and generation in the same file system and epoch.
    pub(super) const fn sibling(self, (inode, generation): (u64, u64)) -> Self {
        Self {
            inode,
            generation: self.generation & !WRITER_MASK | generation & WRITER_MASK,
            ..self
        }
    }

    /// The four fields, big-endian.
    #[must_use]
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        let fields = [self.share.0, self.view, self.inode, self.generation];
        for (place, field) in bytes.as_chunks_mut().0.iter_mut().zip(fields) {
            *place = field.to_be_bytes();
        }
        bytes
    }

    /// The inverse of [`FileHandle::to_bytes`]; `None` for another length.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (&[share, view, inode, generation], []) = bytes.as_chunks::<8>() else {
            return None;
        };
        Some(Self {
            share: VirtualDiskId(u64::from_be_bytes(share)),
            view: u64::from_be_bytes(view),
            inode: u64::from_be_bytes(inode),
            generation: u64::from_be_bytes(generation),
        })
    }

    /// The file system's id. Each snapshot has its own, since its files have the share's numbers.
    #[must_use]
    pub const fn fsid(self) -> u64 {
        self.share.0 ^ self.view.rotate_left(32)
    }

    /// The number that its parent's listing shows: `inode`, except for the root of a snapshot.
    #[must_use]
    pub const fn mounted_on(self) -> u64 {
        match self.view != 0 && self.inode == Self::ROOT_INODE {
            true => 1 << 62 | self.view,
            false => self.inode,
        }
    }
}

/// Who asks, after the gateway has squashed what its export says. User 0 may do everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Caller {
    /// The user.
    pub uid: u32,
    /// The primary group.
    pub gid: u32,
    /// The other groups.
    pub groups: Vec<u32>,
    /// The gateway checked access when the file was opened: a read, write or change of size needs
    /// no permission now.
    pub has_opened: bool,
    /// With it, a change of names or attributes that succeeds is executed once, and a repetition
    /// gets the first result, also from a later holder.
    pub request: Option<RequestId>,
}

impl Caller {
    /// A user with one group. `Caller::default()` is the superuser.
    #[must_use]
    pub fn new(uid: u32, gid: u32) -> Self {
        Self {
            uid,
            gid,
            ..Self::default()
        }
    }
}

/// Equal for a request and its retransmissions, and for no other request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub [u8; 16]);

impl RequestId {
    /// A hash of `parts`, such as the client's address, the transaction id and the arguments.
    #[must_use]
    pub fn of(parts: &[&[u8]]) -> Self {
        let mut hasher = blake3::Hasher::new();
        for part in parts {
            hasher.update(&(part.len() as u64).to_be_bytes());
            hasher.update(part);
        }
        let mut id = [0; 16];
        hasher.finalize_xof().fill(&mut id);
        Self(id)
    }
}

/// A time since 1970.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Timestamp {
    /// Negative before 1970.
    pub seconds: i64,
    /// Below 1,000,000,000.
    pub nanoseconds: u32,
}

impl From<WallTime> for Timestamp {
    fn from(time: WallTime) -> Self {
        Self {
            seconds: (time.0 / 1000).cast_signed(),
            nanoseconds: (time.0 % 1000) as u32 * 1_000_000,
        }
    }
}

/// The type of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FileKind {
    /// It has bytes.
    Regular,
    /// It has entries.
    Directory,
    /// It has a target.
    Symlink,
    /// A block device.
    Block,
    /// A character device.
    Character,
    /// A socket.
    Socket,
    /// A named pipe.
    Fifo,
}

/// What `stat` tells of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attributes {
    /// The file. Its `inode` is the file id.
    pub handle: FileHandle,
    /// Its type.
    pub kind: FileKind,
    /// The twelve permission bits.
    pub mode: u32,
    /// Its names; for a directory, 2 and one for each subdirectory.
    pub links: u32,
    /// Its owner.
    pub uid: u32,
    /// Its group.
    pub gid: u32,
    /// Its length in bytes.
    pub size: u64,
    /// The bytes that it takes of the share; holes take none.
    pub used_bytes: u64,
    /// A device's major and minor number.
    pub device: (u32, u32),
    /// As last set; reading does not change it.
    pub atime: Timestamp,
    /// When its contents last changed.
    pub mtime: Timestamp,
    /// When it last changed in any way. It rises with every change.
    pub ctime: Timestamp,
    /// When it was created.
    pub created: Timestamp,
    /// Rises with every change. No two states of the file have the same, whoever holds the share.
    pub change: u64,
}

/// A file's attributes just before and just after a change, with no other change between them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Changed {
    /// Before.
    pub before: Attributes,
    /// After.
    pub after: Attributes,
}

/// A time to set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetTime {
    /// The server's. It needs ownership or write permission.
    Now,
    /// The client's. It needs ownership.
    To(Timestamp),
}

/// Attributes to set; `None` leaves one as it is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SetAttributes {
    /// The permission bits; higher bits are ignored.
    pub mode: Option<u32>,
    /// The owner.
    pub uid: Option<u32>,
    /// The group.
    pub gid: Option<u32>,
    /// The length of a regular file.
    pub size: Option<u64>,
    /// The time of access.
    pub atime: Option<SetTime>,
    /// The time of modification.
    pub mtime: Option<SetTime>,
}

/// A change of one extended attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum XattrChange {
    /// Gives it this value.
    Set(Bytes),
    /// The same, but fails with [`FileError::Exists`] if the file has it.
    Create(Bytes),
    /// The same, but fails with [`FileError::NotFound`] unless the file has it.
    Replace(Bytes),
    /// Removes it, or fails with [`FileError::NotFound`].
    Remove,
}

/// What to look for in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Seek {
    /// A block that the file has, written or preallocated.
    Data,
    /// A hole, or else the end.
    Hole,
}

/// What to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewFile {
    /// A regular file.
    Regular(CreateMode),
    /// A directory.
    Directory,
    /// A symbolic link with this target.
    Symlink(Bytes),
    /// A block device with this major and minor number; only the superuser may.
    Block(u32, u32),
    /// A character device with this major and minor number; only the superuser may.
    Character(u32, u32),
    /// A socket.
    Socket,
    /// A named pipe.
    Fifo,
}

/// What the creation of a regular file does if the name exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CreateMode {
    /// It returns that file if it is regular, and of the attributes sets only the size.
    Unchecked,
    /// It fails.
    Guarded,
    /// It returns that file if it was created with this verifier, which takes no attribute's place.
    Exclusive([u8; 8]),
}

/// The result of a creation or a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Created {
    /// The file.
    pub file: Attributes,
    /// The directory.
    pub directory: Changed,
    /// False if [`CreateMode::Unchecked`] found the file.
    pub is_new: bool,
}

/// The result of a rename.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Renamed {
    /// The directory that had the name.
    pub from: Changed,
    /// The directory that has it now.
    pub to: Changed,
}

/// What a removal accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    /// Anything but a directory.
    File,
    /// An empty directory.
    Directory,
    /// Either.
    Any,
}

/// The result of a look-up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Found {
    /// The file.
    pub file: Attributes,
    /// The directory, at the same instant.
    pub directory: Attributes,
}

/// The result of a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Data {
    /// Shorter than asked for only at the end of the file, or beyond [`IO_BYTES_MAX`].
    pub bytes: Bytes,
    /// The read reached the end of the file.
    pub is_end: bool,
    /// The file, no later than the bytes.
    pub attributes: Attributes,
}

/// When a write is on a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stability {
    /// After a commit that returns the same verifier.
    Unstable,
    /// When it returns, with the file's size and times.
    Stable,
}

/// The result of a write, which is never short.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    /// The file.
    pub file: Changed,
    /// At least what was asked for.
    pub stability: Stability,
}

/// One name of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryEntry {
    /// The name, as it was given.
    pub name: Bytes,
    /// Continues a listing after this entry, whatever has changed since. From 16 to `i64::MAX`.
    pub cookie: u64,
    /// The file.
    pub handle: FileHandle,
    /// Its type.
    pub kind: FileKind,
    /// If they were asked for, and the caller may search the directory.
    pub attributes: Option<Attributes>,
}

/// A part of a directory, without `.` and `..`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    /// By ascending cookie; empty only at the end.
    pub entries: Vec<DirectoryEntry>,
    /// No entry follows.
    pub is_end: bool,
    /// The directory, no later than the entries.
    pub directory: Attributes,
    /// What `..` names.
    pub parent: FileHandle,
}

/// What a caller may do with a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Access {
    /// Read it, or list it.
    pub read: bool,
    /// Write it, or change its entries. False in a snapshot and in a read-only share.
    pub write: bool,
    /// Execute it, or look names up in it.
    pub execute: bool,
    /// The file.
    pub attributes: Attributes,
}

/// What `df` tells of a share.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Statistics {
    /// The share's size, less what the cluster has no room for.
    pub total_bytes: u64,
    /// What it has not used of that.
    pub free_bytes: u64,
    /// Its files, and as many as still fit.
    pub total_files: u64,
    /// As many as still fit.
    pub free_files: u64,
}

/// What a share holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShareUsage {
    /// What counts against its size.
    pub used_bytes: u64,
    /// Files of all types, directories included.
    pub files: u64,
}

/// Counts since the attachment began, and the present size of the cache.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FileCounters {
    /// Transactions that were applied.
    pub transactions: u64,
    /// Changes of rows that they carry.
    pub changes: u64,
    /// Decisions that found all their rows in the cache.
    pub cache_hits: u64,
    /// Look-ups at the shard.
    pub cache_misses: u64,
    /// The memory that the cached rows take.
    pub cache_bytes: u64,
    /// Requests that were answered with their first result.
    pub repeated_requests: u64,
    /// Bytes that were written, and have been zeroed.
    pub freed_bytes: u64,
}

/// Why a request failed. It changed nothing, unless the variant says otherwise.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// `EPERM`.
    #[error("operation not permitted")]
    NotPermitted,
    /// `EACCES`.
    #[error("permission denied")]
    AccessDenied,
    /// `ENOENT`.
    #[error("no such file or directory")]
    NotFound,
    /// `EEXIST`.
    #[error("the name exists")]
    Exists,
    /// `EXDEV`: the handles are of different shares or snapshots.
    #[error("not in the same file system")]
    CrossDevice,
    /// `ENOTDIR`.
    #[error("not a directory")]
    NotDirectory,
    /// `EISDIR`.
    #[error("is a directory")]
    IsDirectory,
    /// `EINVAL`: the file has this type, for which the operation makes no sense.
    #[error("not possible for a file of type {0:?}")]
    WrongKind(FileKind),
    /// `EINVAL`.
    #[error("{0}")]
    Invalid(&'static str),
    /// The name is empty, `.` or `..`, or has a slash or a zero byte.
    #[error("not a valid name")]
    BadName,
    /// `ENAMETOOLONG`.
    #[error("the name is too long")]
    NameTooLong,
    /// `ENOTEMPTY`.
    #[error("the directory is not empty")]
    NotEmpty,
    /// `EFBIG`.
    #[error("the file would be too large")]
    TooLarge,
    /// `EMLINK`.
    #[error("too many links")]
    TooManyLinks,
    /// `ENOSPC`: the share or the cluster is full. A write may have been done in part.
    #[error("no space left")]
    NoSpace,
    /// `EROFS`.
    #[error("read-only file system")]
    ReadOnly,
    /// `ESTALE`: the file, its snapshot or its share is gone, or the share was reverted.
    #[error("stale file handle")]
    Stale,
    /// The guard of a change of attributes does not match.
    #[error("the file has changed")]
    GuardMismatch,
    /// Not now: have the client try again. A write may have been done in part.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The attachment was lost during a change, which may or may not have happened. Only a
    /// repetition with the same [`RequestId`] tells; so send no reply, and close the connection.
    #[error("the outcome is unknown")]
    Unknown,
    /// `EIO`: stored data cannot be read, and a retry will not help.
    #[error("damaged: {0}")]
    Damaged(String),
}
