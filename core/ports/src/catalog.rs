//! [`BlockCatalog`]: how a gateway finds a disk by name and opens it for one client.
//!
//! Invariant: a [`BlockSession`] stays bound to the disk that it opened, also when another disk
//! takes that name. Does not: authenticate; the gateway says who the client is.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use hedgerow_env::HostSecurity;
use thiserror::Error;

use crate::BlockDevice;

/// The disks that a gateway may serve; they come and go while it runs.
pub trait BlockCatalog: Send + Sync {
    /// The exported disks, by name.
    ///
    /// # Errors
    /// [`OpenError::Unavailable`] until the list of disks is known.
    fn list(&self) -> BoxFuture<'static, Result<Vec<DiskInfo>, OpenError>>;

    /// The disks that `client` may open, by name. `client` is as in [`BlockCatalog::open`].
    ///
    /// # Errors
    /// As [`BlockCatalog::list`].
    fn list_for(&self, _client: &str) -> BoxFuture<'static, Result<Vec<DiskInfo>, OpenError>> {
        self.list()
    }

    /// Opens the disk called `name` for `client`: an iSCSI initiator name, or an IP address where
    /// the protocol has no client names. A disk that is masked from the client is not found.
    ///
    /// # Errors
    /// [`OpenError`].
    fn open(&self, name: &str, client: &str)
    -> BoxFuture<'static, Result<BlockSession, OpenError>>;

    /// As [`BlockCatalog::list_for`], for a client whose connection has this `security`.
    ///
    /// # Errors
    /// As [`BlockCatalog::list`].
    fn list_over(
        &self,
        client: &str,
        _security: &HostSecurity,
    ) -> BoxFuture<'static, Result<Vec<DiskInfo>, OpenError>> {
        self.list_for(client)
    }

    /// As [`BlockCatalog::open`], for a client whose connection has this `security`.
    ///
    /// # Errors
    /// [`OpenError`].
    fn open_over(
        &self,
        name: &str,
        client: &str,
        _security: &HostSecurity,
    ) -> BoxFuture<'static, Result<BlockSession, OpenError>> {
        self.open(name, client)
    }
}

/// What a catalog shows of a disk without opening it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskInfo {
    /// Its name.
    pub name: String,
    /// The operator's description; may be empty.
    pub description: String,
    /// Its shape when it was listed.
    pub geometry: crate::Geometry,
}

/// One client's use of one disk.
pub struct BlockSession {
    /// The disk. The session lasts until the last clone is dropped. Operation tags need to be
    /// unique only within it, and all sessions of a disk on one node are coherent.
    pub device: Arc<dyn BlockDevice>,
    /// Resolves when the disk is deleted, no longer exported, or masked from the client: the
    /// gateway ends the session.
    pub withdrawn: BoxFuture<'static, ()>,
}

impl fmt::Debug for BlockSession {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("BlockSession")
            .finish_non_exhaustive()
    }
}

/// Why a disk was not opened, by what the client should do.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum OpenError {
    /// Check the name.
    #[error("no such disk is exported here")]
    NotFound,
    /// Retry: the node is starting, or cannot reach the cluster's metadata.
    #[error("the list of disks is not available yet")]
    Unavailable,
    /// Ask the operator: the client was connected to a deleted disk of this name.
    #[error("this client was connected at a revert or a deletion and has not been admitted")]
    NotAdmitted,
    /// Ask the operator: the disk is encrypted, and its keys are not available.
    #[error(transparent)]
    Key(hedgerow_env::KeyError),
}
