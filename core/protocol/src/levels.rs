//! The feature level of every command, and the protocol version of every request to a group.
//!
//! Invariant: no match on commands has a wildcard, so a new command does not compile until it names
//! its level (docs/format/levels.md).

use crate::{DamageQuery, PolicyChange, SnapshotCommand, TenancyCommand};
use crate::{GroupBody, RootCommand, RootQuery, RootRequest, ShardCommand, ShardRequest};

/// The lowest feature level at which a cluster serves: that of release 1.0.0. The nodes of a
/// cluster below it raise the level by themselves.
pub const OLDEST_SERVING_LEVEL: u16 = 24;

impl crate::ClusterState {
    /// Whether the cluster is known to have reached [`OLDEST_SERVING_LEVEL`]. Only tasks that start
    /// before a node's gate need to ask.
    #[must_use]
    pub const fn is_migrated(&self) -> bool {
        self.feature_level >= OLDEST_SERVING_LEVEL
    }
}

/// The feature level that brought disk options and client reports.
pub const LEVEL_DISK_OPTIONS: u16 = 2;

/// The feature level that brought rebuilds, the removal of nodes, settings and policy changes.
pub const LEVEL_HEALING: u16 = 3;

/// The feature level that brought tokens, the audit log, tenants, classes and access rules.
pub const LEVEL_MANAGEMENT: u16 = 4;

/// The feature level that brought snapshots, clones and schedules.
pub const LEVEL_SNAPSHOTS: u16 = 5;

/// The feature level that brought rows, buckets and access keys.
pub const LEVEL_OBJECTS: u16 = 6;

/// The feature level that brought staged writes and the merging of small blobs.
pub const LEVEL_STAGING: u16 = 7;

/// The feature level that brought deduplication, encryption and tiering.
pub const LEVEL_SERVICES: u16 = 8;

/// The feature level that brought file shares.
pub const LEVEL_FILES: u16 = 9;

/// The feature level that brought clustered disks, proxy pairs, paths and stored reservations.
pub const LEVEL_CLUSTERED: u16 = 10;

/// The feature level that brought guards which survive clones, reverts and restores, and wrapped
/// secrets.
pub const LEVEL_GUARDS: u16 = 11;

/// The feature level that brought grains: stores reclaim the dead parts of live blobs.
pub const LEVEL_GRAINS: u16 = 12;

/// The feature level that brought counters of usage, the index of history, splits that copy while the
/// shard serves, and pools that come and go while their node does.
pub const LEVEL_COUNTERS: u16 = 13;

/// The feature level that brought writes which a proxy sends to each member, and chunk checksums that are
/// made of those of grains.
pub const LEVEL_FAN_OUT: u16 = 13;

/// The feature level that brought lost ranges, recovery and scheduled backups.
pub const LEVEL_RECOVERY: u16 = 14;

/// The feature level that brought write logs, and larger containers for large disks.
pub const LEVEL_WRITE_LOG: u16 = 17;

/// The feature level that brought metadata in sorted runs.
pub const LEVEL_SORTED_RUNS: u16 = 18;

/// The feature level that brought grains that are compressed one by one, zstd, and the recall of pins.
pub const LEVEL_COMPRESSED_GRAINS: u16 = 18;

/// The feature level that brought the index of the blocks that changed since a snapshot.
pub const LEVEL_CHANGE_INDEX: u16 = 18;

/// The feature level that brought erasure coding.
pub const LEVEL_ERASURE: u16 = 19;
/// The feature level that brought peers and mirrors.
pub const LEVEL_MIRRORS: u16 = 20;
/// The feature level that brought host NQNs in a disk's list of initiators, and holders that
/// abandon a disk.
pub const LEVEL_NVME: u16 = 21;
/// The feature level that brought the renaming of disks, and the history and silences of alerts.
pub const LEVEL_OPERATIONS: u16 = 23;
/// The feature level at which corrupt data can be marked as lost.
pub const LEVEL_CORRUPTION: u16 = 24;
/// The feature level at which a mirror's members can be added and removed.
pub const LEVEL_MIRROR_MEMBERS: u16 = 24;
/// The feature level at which a clustered disk's only holder has it exclusively, and an ordinary disk
/// can become clustered.
pub const LEVEL_SOLE_HOLDER: u16 = 24;
/// The feature level at which one request reads from many blobs, and stores align large payloads.
pub const LEVEL_READ_MANY: u16 = 24;
/// The feature level at which hosts get certificates, and disks can demand TLS or an NVMe secret.
pub const LEVEL_HOST_LOGINS: u16 = 24;
/// The feature level from which a cluster with no option set admits nobody.
pub const LEVEL_SAFE_DEFAULTS: u16 = 25;

/// The protocol version of 1.0.0, the oldest that this build speaks.
pub const OLDEST_PROTOCOL_VERSION: u16 = 27;

/// The lowest supported protocol version that knows `feature_level`.
#[must_use]
pub const fn protocol_version_of(feature_level: u16) -> u16 {
    match feature_level {
        ..LEVEL_SAFE_DEFAULTS => OLDEST_PROTOCOL_VERSION,
        LEVEL_SAFE_DEFAULTS.. => 28,
    }
}

const fn higher(one: u16, other: u16) -> u16 {
    if one > other { one } else { other }
}

/// The level of a command of `level` that carries `change`.
const fn level_of_change(change: &PolicyChange, level: u16) -> u16 {
    match change.residence {
        Some(residence) => higher(residence.level(), level),
        None => level,
    }
}

impl RootCommand {
    /// The feature level that the root must have committed before this is proposed.
    #[must_use]
    pub const fn level(&self) -> u16 {
        match self {
            // An older replica could not decode every cipher and residence.
            Self::CreateDisk { policy, .. } => policy.level(),
            Self::CreateDiskWithOptions(disk) => higher(disk.policy.level(), LEVEL_DISK_OPTIONS),
            Self::Tenancy(TenancyCommand::CreateDisk { disk, .. }) => {
                higher(disk.policy.level(), LEVEL_MANAGEMENT)
            }
            Self::Snapshots(SnapshotCommand::Clone { disk, .. }) => {
                higher(disk.policy.level(), LEVEL_SNAPSHOTS)
            }
            Self::Initialise { .. }
            | Self::Join(_)
            | Self::SetNodeState { .. }
            | Self::CreateShards { .. }
            | Self::SetGroupMembers(_)
            | Self::NextReplica { .. }
            | Self::ResizeDisk { .. }
            | Self::DeleteDisk { .. }
            | Self::DiskDropped { .. }
            | Self::Attach { .. }
            | Self::Detach { .. }
            | Self::Renew(_)
            | Self::ExpireLease { .. }
            | Self::FloorApplied { .. }
            | Self::Finalise { .. }
            | Self::JoinAtStart { .. }
            | Self::Resize { .. }
            | Self::CutDone { .. }
            | Self::TellDraining { .. }
            | Self::JudgeNode { .. }
            | Self::SplitShard { .. }
            | Self::ShardOpened { .. }
            | Self::SplitDone { .. }
            | Self::Drain(_) => 1,
            Self::SetDiskOptions { .. } | Self::ReportClients(_) | Self::AdmitClients { .. } => {
                LEVEL_DISK_OPTIONS
            }
            Self::SetPolicy(request) => level_of_change(&request.change, LEVEL_HEALING),
            Self::Tenancy(TenancyCommand::ChangeDisk { policy, .. }) => {
                level_of_change(policy, LEVEL_MANAGEMENT)
            }
            Self::SetSettings { .. }
            | Self::SetMaintenance { .. }
            | Self::RemoveNode { .. }
            | Self::ReportDrains(_) => LEVEL_HEALING,
            Self::Judge(_) | Self::ReportStores(_) => LEVEL_HEALING,
            Self::GrantCompactor { .. } => LEVEL_HEALING,
            Self::Tenancy(TenancyCommand::Usage(_)) => LEVEL_SAFE_DEFAULTS,
            Self::ChangeRecord(_) | Self::Audit(_) | Self::Tenancy(_) => LEVEL_MANAGEMENT,
            Self::Snapshots(SnapshotCommand::SetTieredSchedule { .. }) => LEVEL_SAFE_DEFAULTS,
            Self::Snapshots(_) => LEVEL_SNAPSHOTS,
            Self::Buckets(
                crate::BucketCommand::DeleteLocked { .. }
                | crate::BucketCommand::RevertLocked { .. },
            ) => LEVEL_GUARDS,
            Self::Buckets(_) => LEVEL_OBJECTS,
            Self::Paths(crate::PathCommand::Abandon { .. }) => LEVEL_NVME,
            Self::Paths(crate::PathCommand::AttachAs { .. }) => LEVEL_SOLE_HOLDER,
            Self::Pair(_) | Self::Paths(_) => LEVEL_CLUSTERED,
            Self::Keys(_) => LEVEL_SERVICES,
            Self::Shares(_) => LEVEL_FILES,
            Self::SplitCopied { .. } => LEVEL_COUNTERS,
            Self::Mirrors(command) => command.level(),
            Self::RenameDisk { .. } => LEVEL_OPERATIONS,
            Self::Trash(_) => LEVEL_SAFE_DEFAULTS,
        }
    }
}

impl ShardCommand {
    /// The feature level that the shard must have committed before this is proposed.
    #[must_use]
    pub const fn level(&self) -> u16 {
        match self {
            Self::Place {
                layout: crate::Layout::Coded(_),
                ..
            }
            | Self::Age(_) => LEVEL_ERASURE,
            Self::Place { .. }
            | Self::Fence { .. }
            | Self::Floor { .. }
            | Self::Commit(_)
            | Self::Void { .. }
            | Self::Collect { .. }
            | Self::Confirm { .. }
            | Self::Handled { .. }
            | Self::Retired { .. }
            | Self::Drop { .. }
            | Self::Finalise { .. }
            | Self::Relocate(_)
            | Self::Split { .. }
            | Self::Begin { .. }
            | Self::Adopt { .. }
            | Self::Open
            | Self::Clear { .. } => 1,
            Self::ForgetStore { .. } => LEVEL_HEALING,
            Self::FenceCompactor { .. } => LEVEL_HEALING,
            Self::History(_) => LEVEL_SNAPSHOTS,
            Self::Rows(_) => LEVEL_OBJECTS,
            Self::Staging(command) if command.is_for_log() => LEVEL_WRITE_LOG,
            Self::Staging(_) | Self::Merge(_) => LEVEL_STAGING,
            Self::Dedup(
                crate::DedupCommand::PinGrains(..)
                | crate::DedupCommand::Narrow(_)
                | crate::DedupCommand::Narrowed(_),
            ) => LEVEL_GRAINS,
            Self::Dedup(crate::DedupCommand::Recall(_)) => LEVEL_COMPRESSED_GRAINS,
            Self::Dedup(_) => LEVEL_SERVICES,
            Self::CommitIf(_) => LEVEL_CLUSTERED,
            Self::Count | Self::Track { .. } => LEVEL_COUNTERS,
            Self::MarkLost(_) => LEVEL_RECOVERY,
            Self::MarkCorrupt(_) => LEVEL_CORRUPTION,
        }
    }
}

impl GroupBody {
    /// The highest feature level among the commands of this request; 1 for a question.
    #[must_use]
    pub fn level(&self) -> u16 {
        let highest = match self {
            Self::Root(RootRequest::Propose(all)) => all.iter().map(RootCommand::level).max(),
            Self::Shard(ShardRequest::Propose(all)) => all.iter().map(ShardCommand::level).max(),
            Self::Root(RootRequest::Query(_))
            | Self::Shard(_)
            | Self::Retired(_)
            | Self::Watched(_)
            | Self::Members
            | Self::FindLeader { .. }
            | Self::QuorumLatency => None,
        };
        highest.unwrap_or(1)
    }

    /// The lowest supported protocol version that can decode this request.
    #[must_use]
    pub fn since_version(&self) -> u16 {
        match self {
            Self::Root(RootRequest::Query(RootQuery::Trash(_)))
            | Self::Root(RootRequest::Query(RootQuery::Tenancy(
                crate::TenancyQuery::ChangesSince(_)
                | crate::TenancyQuery::Usage(_)
                | crate::TenancyQuery::LastUses(_),
            )))
            | Self::Shard(ShardRequest::StoreCopies(..) | ShardRequest::ReplicationOf(..)) => 28,
            Self::Shard(ShardRequest::Damage(query))
                if matches!(**query, DamageQuery::Zeroed(_) | DamageQuery::Readers(_)) =>
            {
                28
            }
            _ => protocol_version_of(self.level()),
        }
    }
}
