//! [`Tuning`]: how much memory a node may use, and which optimisations of the data path are on.
//!
//! Invariant: the shares of [`MemoryShare`] add up to less than the whole; the rest is for code, stacks and
//! the allocator. Any mix of settings is correct, also among the nodes of one cluster.
//! Does not: enforce anything. Each cache and queue keeps to its own share.

use serde::{Deserialize, Serialize};

/// The settings of one node that trade nothing but speed and memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct Tuning {
    /// The node's memory limit.
    pub memory_bytes: u64,
    /// Concurrent writes to one container share a blob and a map commit.
    pub batch_writes: bool,
    /// A write is acknowledged before its map commit: from the write log.
    pub parallel_commits: bool,
    /// Blobs of this size or more bypass the journal. `None`: all go through it.
    pub direct_blob_bytes: Option<u32>,
    /// Compaction merges small blobs in address order.
    pub merge_blobs: bool,
    /// A read is hedged after a high percentile of its member's latency, not of the disk's.
    pub hedge_by_member: bool,
    /// Pages and the gateways run short jobs in the calling task.
    pub inline_jobs: bool,
    /// A restarted node ends the leases of its former process, instead of waiting for them.
    pub reclaim_leases: bool,
    /// The blob index is written to disk when this many entries have changed. `None`: as its share allows.
    pub index_entries: Option<u32>,
    /// The most that one disk's write log holds. `None` makes the node act as a release without logs,
    /// which stages writes and replays no log. Only simulations use that, and on all nodes alike.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_log_bytes: Option<u32>,
}

impl Tuning {
    /// The default memory limit.
    pub const MEMORY_DEFAULT: u64 = 1 << 30;

    /// The least that a node can keep to: its code and its largest request take half of it.
    pub const MEMORY_MIN: u64 = 128 << 20;

    /// Every optimisation off, and no memory limit to speak of.
    pub const PLAIN: Self = Self {
        memory_bytes: 1 << 40,
        batch_writes: false,
        parallel_commits: false,
        direct_blob_bytes: None,
        merge_blobs: false,
        hedge_by_member: false,
        inline_jobs: false,
        reclaim_leases: false,
        index_entries: None,
        write_log_bytes: None,
    };

    /// The bytes that all users of `share` in the node may hold together.
    #[must_use]
    pub const fn share(&self, share: MemoryShare) -> u64 {
        self.memory_bytes / 32 * share.thirty_seconds()
    }
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            memory_bytes: Self::MEMORY_DEFAULT,
            batch_writes: true,
            parallel_commits: true,
            // Below it a second sync costs more than a second copy.
            direct_blob_bytes: Some(256 << 10),
            merge_blobs: true,
            hedge_by_member: true,
            inline_jobs: true,
            reclaim_leases: true,
            index_entries: None,
            // Snapshots and failovers wait for the log to drain, so it stays small.
            write_log_bytes: Some(128 << 20),
        }
    }
}

/// A part of a node's memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemoryShare {
    /// The blob indexes of all pools.
    Index,
    /// Journal records that are queued or cached, and what flush and compaction are copying.
    Journal,
    /// Rows, pages and log entries of all Raft replicas.
    Pages,
    /// The metacaches of all attached disks.
    Metacache,
    /// Requests and replies of all gateways' clients.
    Clients,
    /// Blobs on their way between nodes.
    Replication,
    /// Idle I/O buffers.
    Buffers,
}

impl MemoryShare {
    /// Every share.
    pub const ALL: [Self; 7] = [
        Self::Index,
        Self::Journal,
        Self::Pages,
        Self::Metacache,
        Self::Clients,
        Self::Replication,
        Self::Buffers,
    ];

    /// Its name in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Index => "index",
            Self::Journal => "journal",
            Self::Pages => "pages",
            Self::Metacache => "metacache",
            Self::Clients => "clients",
            Self::Replication => "replication",
            Self::Buffers => "buffers",
        }
    }

    const fn thirty_seconds(self) -> u64 {
        match self {
            Self::Pages => 5,
            Self::Journal | Self::Clients | Self::Replication => 4,
            Self::Index | Self::Metacache => 3,
            Self::Buffers => 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_leave_a_quarter_of_the_memory() {
        let tuning = Tuning::default();
        let shares = MemoryShare::ALL.map(|share| tuning.share(share));
        assert!(shares.iter().sum::<u64>() <= tuning.memory_bytes / 4 * 3);
    }
}
