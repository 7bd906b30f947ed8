//! [`StoreConfig`]: the sizes of a pool, and when it flushes.

use std::time::Duration;

use crate::extent::ExtentConfig;
use crate::journal::JournalConfig;

/// How a pool is set up. Identity and journal sizes count only when the pool is blank.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreConfig {
    /// The node; drawn when none is given and the pool is blank.
    pub node: Option<hedgerow_env::NodeId>,
    /// The pool's number in the node.
    pub pool: u16,
    /// Whether Raft logs live here.
    pub is_system: bool,
    /// The most that the pool may take of the disk; none for all that is free at open.
    pub capacity_bytes: Option<u64>,
    /// The journal.
    pub journal: JournalConfig,
    /// The extent store.
    pub extent: ExtentConfig,
    /// The flush begins when this many bytes of blobs are in the journal alone.
    pub flush_bytes: u64,
    /// ... or when some have been there this long.
    pub flush_interval: Duration,
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            node: None,
            pool: 0,
            is_system: true,
            capacity_bytes: None,
            journal: JournalConfig::default(),
            extent: ExtentConfig::default(),
            // A quarter of the journal's room for data: flushes are long and sequential, and short
            // lived blobs are often deleted before they are ever copied.
            flush_bytes: 192 << 20,
            flush_interval: Duration::from_secs(10),
        }
    }
}

impl StoreConfig {
    /// Small files and an eager flush, for tests and simulation.
    #[must_use]
    pub fn small() -> Self {
        Self {
            journal: JournalConfig::small(),
            extent: ExtentConfig::small(),
            flush_bytes: 256 << 10,
            flush_interval: Duration::from_secs(1),
            ..Self::default()
        }
    }
}
