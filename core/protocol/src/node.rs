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
    /// The shard table, if newer than this epoch.
    Table {
        /// The epoch that the asker has.
        known: MapEpoch,
    },
    /// The topology, if newer than this root log index.
    Topology {
        /// The index that the asker has.
        known: u64,
    },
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
    /// A liveness probe. Latency is not sampled by it: RPC's pings do that, on every connection.
    Heartbeat {
        /// The sender.
        from: NodeId,
    },
    /// This node's own counters, for status.
    Health,
    /// The disks that this node exports.
    Exports,
    /// What is newer of table and topology, in one answer. Since protocol version 2.
    News {
        /// The epoch of the table that the asker has.
        table: MapEpoch,
        /// The root log index of the topology that the asker has.
        topology: u64,
    },
    /// Pass a request to a group on to its leader, whom the asker does not reach. Since protocol version 3.
    Relay {
        /// The leader.
        to: GroupMember,
        /// The request, encoded.
        request: Vec<u8>,
    },
    /// The highest feature level that this node's build knows. Since protocol version 4.
    FeatureLevel,
    /// The space of this node's pools. Since protocol version 4.
    Pools,
    /// The open sessions of this node's gateways. Since protocol version 4.
    Clients,
    /// As [`NodeRequest::News`], with the cluster's state. Since protocol version 5.
    Updates {
        /// The epoch of the table that the asker has.
        table: MapEpoch,
        /// The index of the topology that the asker has.
        topology: u64,
        /// The index of the cluster state that the asker has.
        state: u64,
    },
    /// A watcher's heartbeat. Since protocol version 5.
    Vitals,
    /// Start or report a scrub of this node's pools. Since protocol version 5.
    Scrub(crate::ScrubAction),
    /// Its live figures.
    Metrics(crate::MetricsQuery),
    /// As [`NodeRequest::Exports`], for the disks of these names. Since protocol version 6.
    ExportsOf(Vec<String>),
    /// Pause or write a disk at its holder. Since protocol version 7.
    Holder(crate::HolderRequest),
    /// Work that needs unwrapped keys. Since protocol version 10.
    Keyed(crate::KeyedRequest),
    /// Use this node's key service. Since protocol version 10.
    Kms(Box<crate::KmsCall>),
    /// Release, visit or restore a share; answered [`NodeReply::Holder`]. Since protocol version 11.
    Share(Box<crate::ShareCall>),
    /// Ask a portal about a disk, or for it. Since protocol version 12.
    Path(Box<crate::PathCall>),
    /// What makes hosts wait or fail there. Since protocol version 13.
    Conditions,
    /// Get, draw or rewrap the key that wraps secrets. Since protocol version 13.
    SecretsKey(crate::SecretsKeyRequest),
    /// Add, drain or remove a pool; answered [`NodeReply::Started`]. Since protocol version 15.
    ChangePool {
        /// Below the node's data directory.
        directory: String,
        /// What to do.
        change: crate::PoolChange,
    },
    /// A step of a recovery, or of a dump. Since protocol version 16.
    Recovery(Box<crate::RecoveryCall>),
    /// Look at a backup target; answered [`NodeReply::Target`]. Since protocol version 19.
    ProbeTarget {
        /// The target.
        target: Box<crate::BackupTargetRecord>,
        /// What to do there.
        step: crate::ProbeStep,
    },
    /// Where this node serves buckets. Since protocol version 25.
    ObjectEndpoints,
    /// The drives of this node's machine. Since protocol version 26.
    Drives,
    /// The state of this node's metadata replicas. Since protocol version 27.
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
}

impl NodeRequest {
    /// The protocol version that brought this request: nodes that speak an older one do not know it.
    #[must_use]
    pub const fn since_version(&self) -> u16 {
        match self {
            Self::News { .. } => 2,
            Self::Relay { .. } => 3,
            Self::FeatureLevel | Self::Pools | Self::Clients => 4,
            Self::Updates { .. } | Self::Vitals | Self::Scrub(_) => 5,
            Self::Metrics(_) => 6,
            Self::ExportsOf(_) => 6,
            Self::Holder(call) if matches!(call.action, crate::HolderAction::Fill { .. }) => 27,
            Self::Holder(_) => 7,
            Self::Kms(_) => 10,
            Self::Keyed(_) => 10,
            Self::Share(call) if matches!(call.action, crate::ShareAction::Locks) => 19,
            Self::Share(_) => 11,
            Self::Path(call) if matches!(call.action, crate::PathAction::HasSession(_)) => 24,
            Self::Path(call) if matches!(call.action, crate::PathAction::LastAttachment) => 27,
            Self::Path(_) => 12,
            Self::Conditions | Self::SecretsKey(_) => 13,
            Self::ChangePool { .. } => 15,
            Self::Recovery(_) => 16,
            Self::ProbeTarget { .. } => 19,
            Self::ObjectEndpoints => 25,
            Self::Drives => 26,
            Self::Replicas => 27,
            Self::RefusedHosts | Self::ChangeExpectedPool { .. } => 28,
            _ => 1,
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
    /// The table, when newer.
    Table(Option<ShardTable>),
    /// The topology, when newer.
    Topology(Option<Topology>),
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
    /// Table and topology, each when newer.
    News {
        /// The table.
        table: Option<ShardTable>,
        /// The topology.
        topology: Option<Topology>,
    },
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
}

envelope! {
    NodeRequest = 50 v 1, NodeReply = 51 v 1, ShardTable = 52 v 1, Topology = 53 v 1,
    SplitRecord = 54 v 1
}
