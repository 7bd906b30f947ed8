//! Finds files and objects in the rows that a backup has saved, without a cluster.
//!
//! Invariants: a walk ends, and returns each name once, whatever the rows say; the runs of a file
//! ascend and end within its size.
//! Does not: read the bytes, or check that a name is safe for a local file system.

mod files;
mod objects;

use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::BoxFuture;

pub use self::files::ShareWalk;
pub use self::objects::{BucketWalk, SWIFT_LARGE_OBJECT_NOTES};
use crate::files::Timestamp;
use crate::format::keys::followed_by;
use crate::sse::SavedSeal;

/// A key and its value.
pub type SavedRow = (Bytes, Bytes);

/// Rows that can be read in the order of their keys.
pub trait SavedRows: Sync {
    /// Why a read or a walk fails.
    type Error: From<MalformedRows> + Send;

    /// The first rows from the key `from` on that begin with `prefix`; empty only at the end.
    fn page<'a>(
        &'a self,
        partition: u16,
        prefix: &'a [u8],
        from: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<SavedRow>, Self::Error>>;
}

/// The rows cannot be decoded, or contradict each other.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct MalformedRows(String);

impl MalformedRows {
    fn of(cause: impl std::fmt::Display) -> Self {
        Self(cause.to_string())
    }
}

/// A file of a share, or the current version of an object.
pub struct SavedEntry {
    /// The names from the root on. Those of an object are its key, cut at each `/`.
    pub path: Vec<Bytes>,
    /// What it holds.
    pub contents: SavedContents,
    /// When its contents last changed.
    pub modified: Timestamp,
    /// `None` for an object.
    pub inode: Option<SavedInode>,
}

/// What only a file has.
pub struct SavedInode {
    /// Its number, if it has several names.
    pub linked_as: Option<u64>,
    /// The permission bits.
    pub mode: u32,
    /// Its user and group.
    pub owner: (u32, u32),
    /// The names and values of its extended attributes, which are of the namespace `user`.
    pub xattrs: Vec<(Bytes, Bytes)>,
}

/// What an entry holds.
pub enum SavedContents {
    /// Its entries follow it.
    Folder,
    /// Bytes.
    File(SavedFile),
    /// The target of a symbolic link.
    Link(Bytes),
    /// A device, a socket or a named pipe, which has no data.
    Special,
    /// Its bytes cannot be got from the backup alone, for this reason.
    Unreadable(&'static str),
}

/// Where the bytes of a file are.
pub struct SavedFile {
    /// Its length in bytes.
    pub size: u64,
    /// What no run covers is zeros.
    pub runs: Vec<SavedRun>,
    /// Set if the bytes are encrypted under their bucket's key.
    pub seal: Option<SavedSeal>,
}

/// Bytes of a file that are adjacent on the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedRun {
    /// Within the file.
    pub range: Range<u64>,
    /// Of its first byte, on the disk.
    pub address: u64,
}

async fn get<R: SavedRows>(
    rows: &R,
    partition: u16,
    key: &[u8],
) -> Result<Option<Bytes>, R::Error> {
    let first = rows.page(partition, key, key).await?.into_iter().next();
    Ok(first.filter(|row| row.0 == key).map(|row| row.1))
}

async fn scan<R: SavedRows>(
    rows: &R,
    partition: u16,
    prefix: &[u8],
) -> Result<Vec<(Bytes, Bytes)>, R::Error> {
    let (mut all, mut from) = (Vec::new(), Bytes::new());
    loop {
        let page = rows.page(partition, prefix, &from).await?;
        let Some((last, _)) = page.last() else {
            return Ok(all);
        };
        from = followed_by(last, 0);
        all.extend(page);
    }
}
