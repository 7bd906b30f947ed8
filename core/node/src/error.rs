//! The errors of a node, and the reason to halt that each of them means.
//!
//! Invariants: pure; *disk failed* is said of failed disk calls alone, and of what follows from
//! them. Does not: halt.

use hedgerow_disk::StoreError;
use hedgerow_disk::superblock::SuperblockError;
use hedgerow_env::{DiskError, HaltReason};
use hedgerow_hblock::{HBlockError, StoreFault};
use hedgerow_iscsi::ServerError;
use hedgerow_net::NetError;
use hedgerow_pages::StateError;
use hedgerow_pages::import::ImportError;
use hedgerow_pages::raft::HostError;

use crate::config::check::ConfigError;

/// Why a node did not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    /// Correct the configuration.
    #[error("configuration: {0}")]
    Configuration(#[from] ConfigError),
    /// A pool cannot be opened.
    #[error("pool: {0}")]
    Store(#[from] StoreError),
    /// The store was rolled back, and must not serve.
    #[error(
        "{0}: an old image of this store was restored. Remove the pool's folder and let the node \
         join with a blank store"
    )]
    RolledBack(String),
    /// A pool is empty or missing where a store is expected; nothing was written to it.
    #[error("{0}")]
    PoolMissing(String),
    /// The metadata of an older release cannot be converted.
    #[error(transparent)]
    Import(#[from] ImportError),
    /// The address cannot be listened at.
    #[error("rpc: {0}")]
    Rpc(#[from] NetError),
    /// A role cannot start.
    #[error(transparent)]
    Roles(#[from] RolesError),
    /// It was started with `--recovery` and must not be, or the reverse.
    #[error("{0}")]
    Recovery(String),
    /// Its cluster was recovered without it.
    #[error("{0}")]
    Superseded(String),
}

impl NodeError {
    /// Why a node that did not start for this stays down.
    #[must_use]
    pub fn halt_reason(&self) -> HaltReason {
        of_start(self)
    }
}

/// Why a role could not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RolesError {
    /// The disk failed.
    #[error(transparent)]
    Superblock(#[from] SuperblockError),
    /// A replica cannot start.
    #[error("pages: {0}")]
    Pages(#[from] HostError),
    /// The data service cannot start.
    #[error("hblock: {0}")]
    HBlock(#[from] HBlockError),
    /// The portal cannot listen.
    #[error("iscsi: {0}")]
    Iscsi(String),
    /// The NBD server cannot listen.
    #[error("nbd: {0}")]
    Nbd(#[from] hedgerow_nbd::ServerError),
    /// The NFS server or its portmapper cannot listen.
    #[error("nfs: {0}")]
    Nfs(#[from] hedgerow_nfs::ServerError),
    /// The NVMe/TCP gateway cannot listen.
    #[error("nvme: the gateway cannot listen: {0}")]
    Nvme(hedgerow_env::NetworkError),
}

impl From<ServerError> for RolesError {
    fn from(error: ServerError) -> Self {
        Self::Iscsi(error.to_string())
    }
}

/// Whether the device failed the call; a full disk, a lock, a missing file and a lack of
/// descriptors are no failures of it.
fn is_failure(error: &DiskError) -> bool {
    matches!(error, DiskError::Device { .. })
}

/// Whether `message` is of a call that a file's owner or mode refused (EACCES). Its drive works.
///
/// It reads the text, because stores and replicas pass on their causes as text.
#[must_use]
pub fn is_access_denied(message: &str) -> bool {
    const EACCES: i32 = 13;
    message.contains(&std::io::Error::from_raw_os_error(EACCES).to_string())
}

/// Whether a superblock's call failed because its disk did.
pub(crate) fn superblock_failed(error: &SuperblockError) -> bool {
    match error {
        // Updates stop after a failed call only.
        SuperblockError::Stopped => true,
        SuperblockError::Disk(error) => is_failure(error),
        SuperblockError::BothDamaged { .. }
        | SuperblockError::TooNew { .. }
        | SuperblockError::TooLarge { .. } => false,
    }
}

fn named(disk_failed: bool, text: String) -> HaltReason {
    if disk_failed {
        HaltReason::DiskFailed(text)
    } else {
        HaltReason::CannotServe(text)
    }
}

/// The reason when a superblock's update failed.
pub(crate) fn of_superblock(error: &SuperblockError) -> HaltReason {
    named(superblock_failed(error), error.to_string())
}

/// The reason when a role could not start.
pub(crate) fn of_roles(error: &RolesError) -> HaltReason {
    let disk_failed = match error {
        RolesError::Pages(HostError::State(StateError::BuildTooOld(text))) => {
            return HaltReason::BuildTooOld(text.clone());
        }
        RolesError::Superblock(error) => superblock_failed(error),
        RolesError::Pages(HostError::Disk(error)) => is_failure(error),
        RolesError::Pages(HostError::State(state)) => {
            matches!(state, StateError::Stopped(_) | StateError::Unreadable(_))
        }
        RolesError::HBlock(HBlockError::Store { fault, .. }) => {
            matches!(fault, StoreFault::Stopped { .. })
        }
        RolesError::Pages(_)
        | RolesError::HBlock(_)
        | RolesError::Iscsi(_)
        | RolesError::Nbd(_)
        | RolesError::Nvme(_)
        | RolesError::Nfs(_) => false,
    };
    named(disk_failed, error.to_string())
}

/// The reason when a node did not start.
pub(crate) fn of_start(error: &NodeError) -> HaltReason {
    let text = error.to_string();
    match error {
        NodeError::RolledBack(_) => HaltReason::RolledBack(text),
        NodeError::Superseded(_) => HaltReason::Removed(text),
        NodeError::Roles(error) => of_roles(error),
        NodeError::Store(error) => named(store_failed(error), text),
        NodeError::Import(ImportError::Disk(error)) => named(is_failure(error), text),
        NodeError::Configuration(_)
        | NodeError::Import(ImportError::NoRoom { .. })
        | NodeError::PoolMissing(_)
        | NodeError::Rpc(_)
        | NodeError::Recovery(_) => HaltReason::CannotServe(text),
    }
}

/// Whether a pool could not be opened because its disk failed.
pub(crate) fn store_failed(error: &StoreError) -> bool {
    match error {
        StoreError::Superblock(error) => superblock_failed(error),
        StoreError::Disk(error) => is_failure(error),
        // A journal that stops while it is opened was failed by its disk.
        StoreError::Stopped(_) => true,
        _ => false,
    }
}

/// Whether `error` concerns only the pool that was being opened, so that the node can do without it.
pub(crate) fn is_of_one_pool(error: &NodeError) -> bool {
    let is_of_process = |error: &DiskError| {
        matches!(
            error,
            DiskError::NoDescriptors { .. } | DiskError::Locked { .. }
        )
    };
    match error {
        NodeError::PoolMissing(_) | NodeError::RolledBack(_) => true,
        NodeError::Store(
            StoreError::Disk(error) | StoreError::Superblock(SuperblockError::Disk(error)),
        ) => !is_of_process(error),
        NodeError::Store(
            StoreError::Configuration(_) | StoreError::Superblock(SuperblockError::TooNew { .. }),
        ) => false,
        NodeError::Store(_) => true,
        NodeError::Configuration(_)
        | NodeError::Rpc(_)
        | NodeError::Import(_)
        | NodeError::Roles(_)
        | NodeError::Recovery(_)
        | NodeError::Superseded(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::StoreId;

    use super::*;

    fn device() -> DiskError {
        DiskError::Device {
            path: "pool/superblock".into(),
            operation: "sync",
            reason: "input/output error".into(),
        }
    }

    fn is_disk(reason: &HaltReason) -> bool {
        matches!(reason, HaltReason::DiskFailed(_))
    }

    #[test]
    fn a_failed_call_of_a_disk_is_named_so_wherever_it_surfaces() {
        for error in [
            RolesError::Superblock(SuperblockError::Disk(device())),
            RolesError::Superblock(SuperblockError::Stopped),
            RolesError::Pages(HostError::Disk(device())),
            RolesError::Pages(HostError::State(StateError::Stopped("sync".into()))),
            RolesError::HBlock(HBlockError::Store {
                store: StoreId(1),
                fault: StoreFault::Stopped {
                    reason: "sync".into(),
                },
            }),
        ] {
            assert!(is_disk(&of_roles(&error)), "{error}");
            let error = NodeError::Roles(error);
            assert!(is_disk(&of_start(&error)), "{error}");
        }
        let error = NodeError::Store(StoreError::Disk(device()));
        assert!(is_disk(&of_start(&error)));
    }

    #[test]
    fn nothing_else_hides_behind_the_disk() {
        let full = || DiskError::NoSpace {
            path: "pool".into(),
        };
        for error in [
            RolesError::Iscsi("address in use".into()),
            RolesError::Superblock(SuperblockError::TooLarge { bytes: 1 << 20 }),
            RolesError::Superblock(SuperblockError::Disk(full())),
            RolesError::Pages(HostError::Disk(full())),
            RolesError::Pages(HostError::Disk(DiskError::NoDescriptors {
                path: "pool/pages".into(),
                reason: "too many open files".into(),
            })),
            RolesError::Pages(HostError::Raft("no runtime".into())),
            RolesError::Pages(HostError::State(StateError::Damaged("page 7".into()))),
        ] {
            let reason = of_roles(&error);
            assert!(matches!(reason, HaltReason::CannotServe(_)), "{reason}");
        }
        let error = NodeError::RolledBack("pool-0".into());
        assert!(matches!(of_start(&error), HaltReason::RolledBack(_)));
        let error = NodeError::Configuration(crate::config::check::ConfigError {
            key: "name",
            entry: 0,
            problem: "too long".into(),
        });
        assert!(matches!(of_start(&error), HaltReason::CannotServe(_)));
    }
}
