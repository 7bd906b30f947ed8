//! Tasks: long work that an administrative request began. Feature level 4.
//!
//! Invariant: a task that has ended never changes again.
//! Does not: drive the work. A task only describes it.

use hedgerow_env::{GroupId, NodeId, TenantId, VirtualDiskId, WallTime};
use serde::{Deserialize, Serialize};

use crate::Extensions;
use crate::codec::envelope;

/// Ended tasks that are kept; older ones are deleted when a task starts.
pub const ENDED_TASKS_MAX: usize = 200;

/// The work of a task, with what is needed to find its progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskWork {
    /// Data and metadata move off a node.
    Drain {
        /// The node.
        node: NodeId,
    },
    /// Stored copies are checked.
    Scrub {
        /// That of [`crate::ScrubAction::Start`].
        nonce: u64,
        /// The node; `None` for all that store data.
        node: Option<NodeId>,
    },
    /// A shard is split.
    Split {
        /// The shard.
        from: GroupId,
        /// The new shard.
        to: GroupId,
    },
    /// What was cut off a disk is cleared.
    Shrink {
        /// The disk.
        disk: VirtualDiskId,
        /// Its new size.
        size_bytes: u64,
    },
    /// A disk's copies are brought to its new policy.
    PolicyChange {
        /// The disk.
        disk: VirtualDiskId,
    },
    /// A clone copies the data that it inherited. Feature level 5.
    Flatten {
        /// The clone.
        disk: VirtualDiskId,
    },
    /// A disk is reverted to a snapshot. Feature level 5.
    Revert {
        /// The disk.
        disk: VirtualDiskId,
        /// That of [`crate::SnapshotRequest::Revert`].
        nonce: u64,
    },
    /// A job on a backup target, which reports its own progress. Feature level 5.
    Backup {
        /// That of [`crate::BackupRequest::Start`].
        nonce: u64,
        /// What it does.
        action: crate::BackupAction,
    },
}

/// Where a task is in its life.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskPhase {
    /// The work goes on.
    Running,
    /// It is complete.
    Succeeded,
    /// It ended incomplete.
    Failed,
    /// A later request undid or replaced it.
    Cancelled,
}

/// A task as [`crate::RecordTable::TASKS`] stores it, and as a node reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskRecord {
    /// Its identity. Later tasks have higher ones, as far as the nodes' clocks agree.
    pub id: u64,
    /// What is being done.
    pub work: TaskWork,
    /// The name of the node or disk, the number of the shard, or `cluster`.
    pub target: String,
    /// The principal that began it.
    pub actor: String,
    /// The tenant of that principal.
    pub tenant: Option<TenantId>,
    /// When it began.
    pub started: WallTime,
    /// When a node first saw that it had ended.
    pub ended: Option<WallTime>,
    /// Where it is.
    pub phase: TaskPhase,
    /// Units of work that are done.
    pub done: u64,
    /// Units of work in all; 0 while that is unknown.
    pub total: u64,
    /// What it is doing, or why it ended.
    pub message: String,
    /// Later fields: [`crate::TAG_TASK_REPORTED`].
    pub extensions: Extensions,
}

/// Asks for tasks, with their present progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskQuery {
    /// Only this task.
    pub id: Option<u64>,
    /// Only those with this target.
    pub target: Option<String>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

envelope! { TaskRecord = 93 v 1 }
