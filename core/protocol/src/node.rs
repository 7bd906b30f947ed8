//! Requests to a node as such: bootstrap, joining, heartbeats, the shard table.

use hedgerow_env::{ClusterId, GroupId, MapEpoch, NodeId, VirtualDiskId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{GroupMember, MemberId, NodeRecord, PoolReport, ShardTable, SplitRecord, Topology};

/// A request to a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeRequest {
    /// Who are you, and what do you belong to?
    Describe,
    /// From the first seed to the other seeds, all of which are blank: belong to this cluster.
    /// Durable before it is answered; a claimed node accepts the same claim again and no other.
    Claim {
        /// The cluster's identity.
        cluster: ClusterId,
        /// The first seed.
        by: NodeId,
        /// The first members of the root group.
        root: Vec<GroupMember>,
    },
    /// Was `Table`.
    Removed2(crate::Removed),
    /// Was `Topology`.
    Removed3(crate::Removed),
    /// Run a replica of a group here (as a learner until the group votes it in).
    StartReplica {
        /// The group.
        group: GroupId,
        /// This node's member.
        member: MemberId,
        /// The group's members at present.
        members: Vec<GroupMember>,
        /// Initialise the group with `members` as its voters: only at the creation of a group, sent
        /// to one of them.
        initialise: bool,
    },
    /// A liveness probe, which only 1.0.0 sends, below feature level 3.
    Heartbeat {
        /// The sender.
        from: NodeId,
    },
    /// This node's own counters, for status.
    Health,
    /// The disks that this node exports.
    Exports,
    /// Was `News`.
    Removed8(crate::Removed),
    /// Pass a request to a group on to its leader, whom the asker does not reach.
    Relay {
        /// The leader.
        to: GroupMember,
        /// The request, encoded.
        request: Vec<u8>,
    },
    /// The highest feature level that this node's build knows.
    FeatureLevel,
    /// The space of this node's pools.
    Pools,
    /// The open sessions of this node's gateways.
    Clients,
    /// What is newer of the table, the topology and the cluster's state.
    Updates {
        /// The epoch of the table that the asker has.
        table: MapEpoch,
        /// The index of the topology that the asker has.
        topology: u64,
        /// The index of the cluster state that the asker has.
        state: u64,
    },
    /// A watcher's heartbeat.
    Vitals,
    /// Start or report a scrub of this node's pools.
    Scrub(crate::ScrubAction),
    /// Its live figures.
    Metrics(crate::MetricsQuery),
    /// As [`NodeRequest::Exports`], for the disks of these names.
    ExportsOf(Vec<String>),
    /// Pause or write a disk at its holder.
    Holder(crate::HolderRequest),
    /// Work that needs unwrapped keys.
    Keyed(crate::KeyedRequest),
    /// Use this node's key service.
    Kms(Box<crate::KmsCall>),
    /// Release, visit or restore a share; answered [`NodeReply::Holder`].
    Share(Box<crate::ShareCall>),
    /// Ask a portal about a disk, or for it.
    Path(Box<crate::PathCall>),
    /// What makes hosts wait or fail there.
    Conditions,
    /// Get, draw or rewrap the key that wraps secrets.
    SecretsKey(crate::SecretsKeyRequest),
    /// Add, drain or remove a pool; answered [`NodeReply::Started`].
    ChangePool {
        /// Below the node's data directory.
        directory: String,
        /// What to do.
        change: crate::PoolChange,
    },
    /// A step of a recovery, or of a dump.
    Recovery(Box<crate::RecoveryCall>),
    /// Look at a backup target; answered [`NodeReply::Target`].
    ProbeTarget {
        /// The target.
        target: Box<crate::BackupTargetRecord>,
        /// What to do there.
        step: crate::ProbeStep,
    },
    /// Where this node serves buckets.
    ObjectEndpoints,
    /// The drives of this node's machine.
    Drives,
    /// The state of this node's metadata replicas.
    Replicas,
    /// Its connected hosts that the next feature level would refuse. Since protocol version 28.
    RefusedHosts,
    /// As [`NodeRequest::ChangePool`], if the pool is as expected. Since protocol version 28.
    ChangeExpectedPool {
        /// Below the node's data directory.
        directory: String,
        /// What to do.
        change: crate::PoolChange,
        /// What the pool must be.
        expected: crate::Expectation,
    },
    /// How many more of these it can hold. Since protocol version 28.
    Room(HeldKind),
    /// As [`NodeRequest::Clients`], for these disks. Since protocol version 28.
    ClientsOf(Vec<VirtualDiskId>),
    /// Divide tenants' speed limits; answered [`NodeReply::Allotted`]. Since protocol version 28.
    Allot(crate::SpeedDemands),
}

/// What a node attaches for all nodes' clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HeldKind {
    /// Buckets.
    Buckets,
    /// Shares.
    Shares,
}

impl NodeRequest {
    /// The lowest supported protocol version that can decode this request.
    #[must_use]
    pub const fn since_version(&self) -> u16 {
        match self {
            Self::RefusedHosts
            | Self::ChangeExpectedPool { .. }
            | Self::Room(_)
            | Self::ClientsOf(_)
            | Self::Allot(_) => 28,
            _ => crate::OLDEST_PROTOCOL_VERSION,
        }
    }
}

/// A disk as one node exports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// The disk.
    pub disk: VirtualDiskId,
    /// Where it can be reached there, such as `iscsi://host:port/iqn/lun`.
    pub url: String,
}

/// The answer of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeReply {
    /// The node, and its cluster if it has one.
    Described {
        /// The node as it would join.
        record: NodeRecord,
        /// Its cluster.
        cluster: Option<ClusterId>,
        /// The shard table that it knows.
        table: Option<ShardTable>,
    },
    /// The claim stands.
    Claimed,
    /// Claimed by another.
    ClaimedElsewhere {
        /// The cluster that it belongs to.
        cluster: ClusterId,
    },
    /// Was `Table`.
    Removed3(crate::Removed),
    /// Was `Topology`.
    Removed4(crate::Removed),
    /// The replica runs.
    Started,
    /// Alive.
    Alive,
    /// The counters.
    Healthy {
        /// Copies found damaged and not yet repaired.
        damaged: u64,
    },
    /// Refused.
    Refused(String),
    /// The disks that are exported, by target name.
    Exports(Vec<Export>),
    /// The store's replica of the group has another number, and runs.
    RunsAs(MemberId),
    /// Was `News`.
    Removed11(crate::Removed),
    /// What the leader answered, encoded.
    Relayed(Vec<u8>),
    /// The leader gave no answer here either.
    NotRelayed {
        /// Why.
        reason: String,
        /// Whether the request may have had an effect.
        may_have_happened: bool,
    },
    /// The highest feature level that this node's build knows.
    FeatureLevel(u16),
    /// Every configured pool, the system pool first.
    Pools(Vec<PoolReport>),
    /// The disk and the client's name of each open session.
    Clients(Vec<(VirtualDiskId, String)>),
    /// Table, topology and cluster state, each when newer.
    Updates {
        /// The table.
        table: Option<ShardTable>,
        /// The topology.
        topology: Option<Topology>,
        /// The cluster's state.
        state: Option<Box<crate::ClusterState>>,
    },
    /// The reply to a watcher's heartbeat.
    Vitals(crate::Vitals),
    /// To `Scrub`: every configured pool.
    Scrub(Vec<crate::PoolScrub>),
    /// To `Metrics`.
    Metrics(Box<crate::NodeMetrics>),
    /// To `Holder`.
    Holder(crate::HolderReply),
    /// To `Keyed`.
    Keyed(crate::KeyedReply),
    /// To `Kms`.
    Kms(crate::KmsAnswer),
    /// To `Path`.
    Path(crate::PathUse),
    /// The answer to [`NodeRequest::Conditions`].
    Conditions(Box<crate::NodeConditions>),
    /// To `SecretsKey`.
    SecretsKey(crate::SecretsKeyReply),
    /// To `Recovery`.
    Recovery(Box<crate::RecoveryAnswer>),
    /// To `ProbeTarget`.
    Target(crate::TargetProbe),
    /// To `ObjectEndpoints`.
    ObjectEndpoints(Vec<crate::ObjectEndpoint>),
    /// To `Drives`.
    Drives(Box<crate::NodeDrives>),
    /// To `Replicas`.
    Replicas {
        /// The node's name, which the asker may not know without a root group.
        name: String,
        /// By group.
        replicas: Vec<crate::ReplicaStatus>,
    },
    /// To `RefusedHosts`.
    RefusedHosts(Vec<crate::RefusedHost>),
    /// To `Room`.
    Room(u32),
    /// To `Allot`, in the order of its tenants.
    Allotted(Vec<crate::Allotment>),
}

envelope! {
    NodeRequest = 50 v 1, NodeReply = 51 v 1, ShardTable = 52 v 1, Topology = 53 v 1,
    SplitRecord = 54 v 1
}
