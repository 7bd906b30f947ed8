//! The locks of a share, for its operators.

use serde::{Deserialize, Serialize};

use crate::Extensions;

/// The most locks in one list.
pub const SHARE_LOCKS_MAX: usize = 1000;

/// Whether a lock's client is there.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LockState {
    /// The client has it.
    #[default]
    Held,
    /// The client has yet to reclaim it after a restart, and others wait for that.
    Awaited,
    /// The client may reclaim it until another locks the file.
    Dormant,
}

/// One locked range of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShareLock {
    /// The file's number; `None` if an absent client may have had locks in any file.
    pub inode: Option<u64>,
    /// One name of the file, from the share's top; `None` if a short search did not find any.
    pub path: Option<String>,
    /// Its first and last byte; `None` unless it is held.
    pub range: Option<(u64, u64)>,
    /// It is a write lock.
    pub is_exclusive: bool,
    /// Whether its client is there.
    pub state: LockState,
    /// 3 or 4.
    pub nfs_version: u8,
    /// The client's IP address; `None` unless it is held.
    pub address: Option<String>,
    /// The name that a client of NFSv3 has given.
    pub host_name: Option<String>,
    /// The id of the node or pair through which it was taken.
    pub gateway: u64,
    /// That node's name; `None` for a pair.
    pub node: Option<String>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// The locks of one share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShareLocks {
    /// At most [`SHARE_LOCKS_MAX`].
    pub locks: Vec<ShareLock>,
    /// There are more.
    pub is_truncated: bool,
}
