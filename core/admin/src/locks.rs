//! [`FileLock`]: the locks of a share, in their JSON form.

use hedgerow_protocol::{AdminReply, AdminRequest, LockState, ShareLock};
use serde::Serialize;

use crate::{AdminClient, AdminError};

/// One locked range of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct FileLock {
    /// One name of the file, from the share's top; `None` if a short search did not find any.
    pub path: Option<String>,
    /// The file's number; `None` if an absent host may have had locks in any file.
    pub inode: Option<u64>,
    /// Its first byte; `None` unless it is held.
    pub first_byte: Option<u64>,
    /// Its last byte; `None` also if it has no end.
    pub last_byte: Option<u64>,
    /// It is a write lock.
    pub exclusive: bool,
    /// `held`; `awaited` while others wait for its host to reclaim it; then `dormant`.
    pub state: &'static str,
    /// 3 or 4.
    pub nfs_version: u8,
    /// Its host's IP address; `None` unless it is held.
    pub address: Option<String>,
    /// The name that a host has given over NFSv3.
    pub host_name: Option<String>,
    /// The node through which it was taken; `None` for a pair.
    pub node: Option<String>,
}

/// The locks of one share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct FileLocks {
    /// By path.
    pub locks: Vec<FileLock>,
    /// There are more than these.
    pub truncated: bool,
}

impl From<ShareLock> for FileLock {
    fn from(lock: ShareLock) -> Self {
        let (first_byte, last_byte) = lock.range.unzip();
        Self {
            path: lock.path,
            inode: lock.inode,
            first_byte,
            // POSIX offsets are signed, so a lock to the end may also come as `i64::MAX`.
            last_byte: last_byte.filter(|last| *last < i64::MAX.unsigned_abs()),
            exclusive: lock.is_exclusive,
            state: match lock.state {
                LockState::Awaited => "awaited",
                LockState::Dormant => "dormant",
                _ => "held",
            },
            nfs_version: lock.nfs_version,
            address: lock.address,
            host_name: lock.host_name,
            node: lock.node,
        }
    }
}

impl AdminClient {
    /// The locks of the share `name`.
    ///
    /// # Errors
    /// `NotFound`, `Invalid` for another kind of disk, `Forbidden`, or no answer.
    pub async fn share_locks(&self, name: &str) -> Result<FileLocks, AdminError> {
        let list = match self.call(AdminRequest::ShareLocks(name.into())).await? {
            AdminReply::ShareLocks(list) => list,
            other => return Err(AdminError::unexpected(&other)),
        };
        let mut locks = Vec::from_iter(list.locks.into_iter().map(FileLock::from));
        locks.sort_by_cached_key(|lock| (lock.path.clone(), lock.inode, lock.first_byte));
        let truncated = list.is_truncated;
        Ok(FileLocks { locks, truncated })
    }
}
