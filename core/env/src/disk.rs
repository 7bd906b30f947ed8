//! Files. Paths are relative to the node's own root, with `/` between the parts.
//!
//! Durability: a write is durable once a [`File::sync`] that began after the write completed has
//! succeeded; creation, rename and removal are durable once [`Disk::sync_directory`] of the parent
//! succeeded. After a failed sync nothing is known of any write since the last good one; a failed
//! sync is never retried (it stops the pool).
//!
//! Linux reports a write-back error once per open file, to whichever sync asks first. So syncs and
//! durable writes must not overlap on one [`File`], and a write is synced through the [`File`] that
//! made it. Open the path again for each concurrent writer.

use std::sync::Arc;

use bytes::Bytes;

use crate::BoxFuture;

/// What writes to a file of [`Disk::open_direct`] are aligned to.
pub const DIRECT_ALIGNMENT: usize = 4096;
/// Aligning a smaller buffer would waste over a sixteenth of its memory.
const ALIGNED_BYTES_MIN: usize = 16 * DIRECT_ALIGNMENT;

/// An empty buffer for `length` bytes. A large one is aligned in memory, so a direct write need not copy it.
#[must_use]
pub fn aligned_buffer(length: usize) -> bytes::BytesMut {
    if length < ALIGNED_BYTES_MIN {
        return bytes::BytesMut::with_capacity(length);
    }
    let mut buffer = bytes::BytesMut::with_capacity(length + DIRECT_ALIGNMENT);
    let padding = buffer.as_ptr().addr().wrapping_neg() % DIRECT_ALIGNMENT;
    buffer.resize(padding, 0);
    bytes::Buf::advance(&mut buffer, padding);
    buffer
}

/// Why a disk call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    /// Create it, or treat it as absent.
    #[error("{path}: not found")]
    NotFound {
        /// The path that was asked for.
        path: String,
    },
    /// It exists and the mode asked for a new file.
    #[error("{path}: exists already")]
    AlreadyExists {
        /// The path that was asked for.
        path: String,
    },
    /// Free space, then try again; nothing of the call's effect may be relied upon.
    #[error("{path}: no space left on device")]
    NoSpace {
        /// The file that was written.
        path: String,
    },
    /// Another process holds the lock on the directory.
    #[error("{path}: in use by another process")]
    Locked {
        /// The locked path.
        path: String,
    },
    /// The device failed the call. A failed sync is never retried.
    #[error("{path}: {operation}: {reason}")]
    Device {
        /// The file or directory.
        path: String,
        /// `read`, `write`, `sync`, ...
        operation: &'static str,
        /// What the device or the operating system said.
        reason: String,
    },
    /// The process or the system is out of file descriptors (EMFILE, ENFILE). The device is fine
    /// and the call may be retried. Only calls that open something return it: [`Disk::open`],
    /// [`Disk::open_blocking`], [`Disk::list`], [`Disk::sync_directory`], [`Disk::mount_point`].
    #[error(
        "{path}: out of file descriptors: {reason}; raise the limit on open files \
         (`ulimit -n`, systemd's LimitNOFILE)"
    )]
    NoDescriptors {
        /// The file or directory.
        path: String,
        /// What the operating system said.
        reason: String,
    },
}

/// How to open a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// It must exist.
    Existing,
    /// Created empty when absent.
    Create,
    /// Created empty; refused when it exists.
    CreateNew,
}

/// The disk seam of one node.
pub trait Disk: Send + Sync {
    /// Opens `path` for reading and writing; missing parent directories are created with it.
    fn open(
        &self,
        path: &str,
        mode: OpenMode,
    ) -> BoxFuture<'static, Result<Arc<dyn File>, DiskError>>;
    /// As [`Disk::open`], for a file that bypasses the page cache where the file system can (`O_DIRECT`). Offsets
    /// and total lengths of writes must be multiples of [`DIRECT_ALIGNMENT`]; buffers and reads need no alignment.
    /// Durability is as for any file. Do not write the same bytes through a cached [`File`] too.
    fn open_direct(
        &self,
        path: &str,
        mode: OpenMode,
    ) -> BoxFuture<'static, Result<Arc<dyn File>, DiskError>> {
        self.open(path, mode)
    }

    /// Renames a file, replacing what stood at `to`.
    fn rename(&self, from: &str, to: &str) -> BoxFuture<'static, Result<(), DiskError>>;
    /// Removes a file.
    fn remove(&self, path: &str) -> BoxFuture<'static, Result<(), DiskError>>;
    /// Names of the files and directories directly in `directory`, sorted; empty when it is absent.
    fn list(&self, directory: &str) -> BoxFuture<'static, Result<Vec<String>, DiskError>>;
    /// Makes creations, renames and removals in `directory` durable.
    fn sync_directory(&self, directory: &str) -> BoxFuture<'static, Result<(), DiskError>>;
    /// Bytes that the file system below `directory` could still store for us.
    fn free_bytes(&self, directory: &str) -> BoxFuture<'static, Result<u64, DiskError>>;
    /// Size in bytes of the file system that holds `directory`, or would hold it once created;
    /// `None` when unknown.
    fn total_bytes(&self, _directory: &str) -> BoxFuture<'static, Result<Option<u64>, DiskError>> {
        Box::pin(async { Ok(None) })
    }
    /// Absolute path at which the file system is mounted that holds `directory`, or would hold it
    /// once created; `None` when unknown. [`DiskError::NotFound`] means a dangling symbolic link.
    fn mount_point(
        &self,
        _directory: &str,
    ) -> BoxFuture<'static, Result<Option<String>, DiskError>> {
        Box::pin(async { Ok(None) })
    }
    /// Drops what is cached about `directory` and the directories below it, except for those in use.
    /// Call it before opening a directory on which another file system may have been mounted.
    fn forget(&self, _directory: &str) {}

    /// Whether a file in or below `directory` is open, or a call there is in flight; false when unknown.
    fn is_in_use(&self, _directory: &str) -> bool {
        false
    }

    /// Whether calls in or below `directory` are in flight and none has ended for `time`; true when
    /// unknown.
    fn is_stalled(&self, _directory: &str, _time: std::time::Duration) -> bool {
        true
    }

    /// How many descriptors the whole process may have open; `None` when there is no known limit.
    fn descriptor_limit(&self) -> Option<u64> {
        None
    }
    /// Opens a file whose calls block: for the Pages store alone, inside [`crate::Env::blocking`].
    fn open_blocking(&self, path: &str, mode: OpenMode)
    -> Result<Arc<dyn BlockingFile>, DiskError>;
}

/// One open file. Calls other than syncs may overlap; overlapping writes to the same bytes are the caller's mistake.
pub trait File: Send + Sync {
    /// Reads `length` bytes at `offset`; fewer only where the file ends.
    fn read_at(&self, offset: u64, length: usize) -> BoxFuture<'static, Result<Bytes, DiskError>>;
    /// As [`File::read_at`], but returns what the drive has, which can differ from the page cache.
    /// It adds nothing to that cache. Writes that are only in the cache reach the drive first,
    /// without becoming durable. A file that wraps another must pass this on.
    fn read_uncached(
        &self,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'static, Result<Bytes, DiskError>> {
        self.read_at(offset, length)
    }
    /// Drops the clean pages that overlap this range from the page cache, so that the next read
    /// comes from the drive. It is a hint, and cannot fail.
    fn evict(&self, _offset: u64, _length: usize) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
    /// Writes all parts, one after the other, from `offset` on. The file grows as needed.
    fn write_at(&self, offset: u64, parts: Vec<Bytes>)
    -> BoxFuture<'static, Result<(), DiskError>>;
    /// Makes every write that completed before this call durable, with the length that they need.
    fn sync(&self) -> BoxFuture<'static, Result<(), DiskError>>;
    /// As [`File::write_at`] and then [`File::sync`], but of this write alone, for systems that do
    /// both in one call. Others hand the parts back: make the two calls.
    ///
    /// # Errors
    /// The parts, untouched.
    fn write_durably(
        &self,
        _offset: u64,
        parts: Vec<Bytes>,
    ) -> Result<BoxFuture<'static, Result<(), DiskError>>, Vec<Bytes>> {
        Err(parts)
    }
    /// Sets the length; new bytes read as zeros and are backed by allocated space where possible.
    fn resize(&self, length: u64) -> BoxFuture<'static, Result<(), DiskError>>;
    /// The present length in bytes.
    fn length(&self) -> BoxFuture<'static, Result<u64, DiskError>>;
}

/// One open file whose calls block the thread.
pub trait BlockingFile: Send + Sync + std::fmt::Debug {
    /// Fills `buffer` from `offset`; reading past the end is an error.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError>;
    /// As [`BlockingFile::read_at`], but from the drive: see [`File::read_uncached`].
    fn read_uncached(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.read_at(offset, buffer)
    }
    /// Writes all of `data` at `offset`.
    fn write_at(&self, offset: u64, data: &[u8]) -> Result<(), DiskError>;
    /// As [`File::sync`].
    fn sync(&self) -> Result<(), DiskError>;
    /// As [`File::resize`].
    fn resize(&self, length: u64) -> Result<(), DiskError>;
    /// The present length in bytes.
    fn length(&self) -> Result<u64, DiskError>;
}
