//! Pools that an operator adds, drains and removes while their node serves. Feature level 13.

use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Residence, StoreRecord};

/// What is to be done with a pool. Each is idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PoolChange {
    /// Open the pool, or create it. A pool that has failed is opened anew, on whatever is mounted now.
    /// A pool that serves takes a larger capacity.
    Add(PoolSettings),
    /// Move its data to other pools.
    Drain,
    /// Let it take data again.
    CancelDrain,
    /// Close a pool that is drained or has failed, and open it at no later start. Its files stay.
    Remove,
}

/// The settings of a pool that is added. Those that are not given stay as they are, or get their default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PoolSettings {
    /// Needed for a pool that the node does not know.
    pub capacity_bytes: Option<u64>,
    /// The kind of device. By default it is flash if all other pools of the node are, else HDD.
    pub residence: Option<Residence>,
    /// A directory on flash for its journal.
    pub journal_directory: Option<String>,
}

/// How a node's pools differ from its configuration, as its first pool's superblock keeps it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PoolChanges {
    /// By directory. The configuration takes precedence where it lists one of them.
    pub added: Vec<(String, PoolSettings)>,
    /// The directories of the pools that are draining.
    pub draining: Vec<String>,
    /// The directories of configured pools that were removed.
    pub removed: Vec<String>,
}

impl StoreRecord {
    /// Whether an operator drains this store alone. Its node then offers none of its capacity.
    #[must_use]
    pub const fn is_draining(&self) -> bool {
        self.capacity_bytes == 0
    }
}

envelope! { PoolChanges = 333 v 1 }
