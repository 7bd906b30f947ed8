//! What a shard's leader reports of its containers' copies: which are missing or misplaced, and
//! how the work on them advances.
//!
//! Bytes are stored bytes. A copy is *live* if its store is up and holds it.

use hedgerow_env::{StoreId, VirtualDiskId};
use serde::{Deserialize, Serialize};

use crate::Extensions;

/// The result of the leader's newest complete walk over a shard's containers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationReport {
    /// The index of the topology that the walk went by.
    pub topology_index: u64,
    /// The index of the cluster state that the walk went by.
    pub state_index: u64,
    /// Each disk that has containers in the shard, by id.
    pub disks: Vec<DiskReplication>,
    /// Each store that a placement of the shard names, by id.
    pub stores: Vec<StoreHolding>,
    /// The kinds of work that are under way.
    pub activities: Vec<Activity>,
    /// Later fields: [`crate::TAG_WORK_PERIODS`].
    pub extensions: Extensions,
}

/// The copies of one disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReplication {
    /// The disk.
    pub disk: VirtualDiskId,
    /// Its placed containers.
    pub containers: u64,
    /// Bytes of one copy.
    pub stored_bytes: u64,
    /// Bytes of the copies that its policy asks for and that are not live.
    pub under_replicated_bytes: u64,
    /// Of those, the last copies of writes of the past few seconds, which are on their way to
    /// members that are up.
    pub in_flight_bytes: u64,
    /// Bytes of live copies that lie against its policy, or are to move.
    pub misplaced_bytes: u64,
    /// Bytes of one copy that have no live copy at all.
    pub unavailable_bytes: u64,
    /// Containers that have fewer than a write quorum of writable members up.
    pub stalled_containers: u64,
    /// Containers that cannot be brought to their policy with the nodes that there are.
    pub blocked_containers: u64,
    /// What the first of those lacks, for people.
    pub blocked_reason: Option<String>,
    /// Later fields: [`crate::TAG_TIER_USAGE`], [`crate::TAG_LENT_TO`],
    /// [`crate::TAG_SHARED_COPIES`], [`crate::TAG_FAULTY_SOURCES`], [`crate::TAG_LOST_BYTES`].
    pub extensions: Extensions,
}

/// What depends on one store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreHolding {
    /// The store.
    pub store: StoreId,
    /// Containers that it is a member of, in any state.
    pub containers: u64,
    /// Bytes that it holds of them.
    pub stored_bytes: u64,
    /// Those containers in which it holds a blob that has no live copy elsewhere.
    pub last_copy_containers: u64,
    /// Those containers that would lack a write quorum without it.
    pub quorum_containers: u64,
    /// Those containers in which no other store can take its place.
    pub blocked_containers: u64,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// Why copies are being made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ActivityKind {
    /// Copies were lost, or a member missed writes.
    Rebuild,
    /// A node is draining.
    Drain,
    /// A disk's policy was changed, or its copies lie against it.
    Policy,
    /// Pools are filled unevenly.
    Rebalance,
}

/// The progress of one kind of work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// The kind.
    pub kind: ActivityKind,
    /// Containers that it still has to finish, including those that wait for their turn.
    pub containers: u64,
    /// Bytes that are still to be copied for them.
    pub left_bytes: u64,
    /// Bytes that were copied since it began, or since this leader was elected.
    pub done_bytes: u64,
    /// The rate over the last few seconds.
    pub bytes_per_second: u64,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}
