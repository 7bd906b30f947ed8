//! The counters of a shard.

use serde::{Deserialize, Serialize};

/// Counters of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ShardStatistics {
    /// Placed containers.
    pub containers: u64,
    /// Live blobs.
    pub blobs: u64,
    /// Stored bytes of live blobs, one copy.
    pub stored_bytes: u64,
    /// (blob, store) pairs in `incomplete`.
    pub incomplete: u64,
    /// Stored bytes of those pairs.
    pub under_replicated_bytes: u64,
}
