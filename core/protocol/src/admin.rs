//! Operators' requests, answered by any node.

use hedgerow_env::{Generation, GroupId, MapEpoch, NodeId, VirtualDiskId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    ClusterReport, DiskRecord, DiskReport, Extensions, LevelReport, NodeRecord, RefusalKind,
    ShardRange, encode,
};

/// A request of an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminRequest {
    /// Was `CreateDisk`.
    Removed0(crate::Removed),
    /// All disks.
    ListDisks,
    /// One disk.
    ShowDisk {
        /// Its name.
        name: String,
    },
    /// Was `ResizeDisk`.
    Removed3(crate::Removed),
    /// Was `DeleteDisk`.
    Removed4(crate::Removed),
    /// The state of the cluster.
    Status,
    /// Set the size of a disk that is still as the requester saw it. Repeated, it is answered as done,
    /// and goes on with clearing where that was interrupted.
    ResizeSeenDisk {
        /// The disk.
        disk: VirtualDiskId,
        /// The size that the requester saw, in bytes.
        from_bytes: u64,
        /// The generation that it saw.
        generation: Generation,
        /// The new size in bytes.
        size_bytes: u64,
    },
    /// Delete the disk that had this identity when the requester looked. Identities are never used
    /// again: one that is not there any more is answered as done.
    DeleteDiskById {
        /// The disk.
        disk: VirtualDiskId,
    },
    /// Was `StatusInFull`.
    Removed8(crate::Removed),
    /// Move the data off a node, or take that back.
    SetDraining {
        /// Its name, or its number in hexadecimal.
        node: String,
        /// Whether it is to drain.
        draining: bool,
    },
    /// The shards and the split that is under way.
    ListShards,
    /// The split that is under way.
    ShowSplit,
    /// Split a shard, as the requester saw the table.
    SplitShard {
        /// The shard.
        group: GroupId,
        /// The epoch of the table that the requester saw.
        epoch: MapEpoch,
    },
    /// Any other request, to be refused with [`AdminReply::RefusedWithCode`] instead of
    /// [`AdminReply::Refused`].
    WithErrorCodes {
        /// The request, encoded: a recursive type would let a peer overflow the decoder's stack.
        #[serde(with = "crate::codec::byte_string")]
        request: Vec<u8>,
    },
    /// Was `CreateDiskWithOptions`.
    Removed14(crate::Removed),
    /// One disk with its options, usage and clients.
    ReportDisk {
        /// Its name.
        name: String,
    },
    /// Every disk with its options, usage and clients.
    ReportDisks,
    /// The state of the cluster, with the space of every pool.
    ReportCluster,
    /// Change a disk's options, unless they have changed since the requester read them.
    SetDiskOptions {
        /// The disk.
        disk: VirtualDiskId,
        /// The revision that the requester saw in a [`DiskReport`].
        revision: u64,
        /// Whether it refuses deletion and shrinking; `None` keeps the setting.
        protected: Option<bool>,
        /// Later fields; none is defined.
        extensions: Extensions,
    },
    /// Let clients of a deleted disk use the disk that has its name now.
    AdmitClients {
        /// The present disk.
        disk: VirtualDiskId,
        /// The clients; `None` for all that it refuses.
        clients: Option<Vec<String>>,
    },
    /// The feature levels of the cluster and of each node.
    ReportLevels,
    /// Commit the cluster to a feature level, if every node supports it. Idempotent.
    Finalise {
        /// The level.
        level: u16,
        /// Do not wait for nodes that are marked down.
        ignore_down: bool,
    },
    /// Change a disk's policy; answered [`AdminReply::DiskReport`].
    SetPolicy(crate::SetPolicy),
    /// Was `CreateDiskInDataCentres`.
    Removed23(crate::Removed),
    /// As [`AdminRequest::ReportCluster`], with the state of the copies.
    ReportHealth,
    /// The settings of the cluster.
    ReportSettings,
    /// Replace the settings, unless they have changed since the requester read them.
    SetSettings {
        /// The revision that the requester saw.
        revision: u64,
        /// The new settings.
        settings: crate::Settings,
    },
    /// One node, also if it was removed.
    ReportNode {
        /// Its name or id.
        node: String,
    },
    /// Hold the rebuild of a node off, or end that.
    SetMaintenance {
        /// Its name or id.
        node: String,
        /// For how long; `None` ends the maintenance.
        duration_ms: Option<u64>,
        /// Also if stopping the node would lose a quorum or the last live copy.
        force: bool,
    },
    /// Remove a drained or dead node for ever. Idempotent.
    RemoveNode {
        /// Its name or id.
        node: String,
        /// Only check that it could be removed.
        check_only: bool,
    },
    /// Start or report a scrub; answered [`AdminReply::Scrub`].
    Scrub {
        /// What to do.
        action: crate::ScrubAction,
        /// A node's name, or its id in hexadecimal; `None` for every node that stores data.
        node: Option<String>,
    },
    /// Tokens, tasks and the audit log.
    Access(crate::AccessRequest),
    /// Tenants, classes, access rules and pages of disks.
    Tenancy(crate::TenancyRequest),
    /// Certificates and join tokens.
    Pki(crate::PkiRequest),
    /// Live rates and slow requests.
    Metrics(crate::MetricsRequest),
    /// The webhook for alerts.
    Alerts(crate::AlertsRequest),
    /// Snapshots, clones and the contents of disks.
    Snapshots(crate::SnapshotRequest),
    /// Backup targets and their tasks.
    Backup(crate::BackupRequest),
    /// Buckets and access keys.
    Buckets(crate::BucketRequest),
    /// What thin provisioning, deduplication and compression save.
    ReportSavings {
        /// The name of a disk; `None` for the whole cluster.
        disk: Option<String>,
    },
    /// Master keys, and the keys of backups.
    Kms(crate::KmsRequest),
    /// Pairs of proxies.
    Pairs(crate::PairRequest),
    /// A disk's paths and reservations.
    Paths(crate::PathRequest),
    /// Add, drain or remove a pool; answered [`AdminReply::Done`].
    ChangePool {
        /// Its node's name or id.
        node: String,
        /// Below the node's data directory.
        directory: String,
        /// What to do.
        change: crate::PoolChange,
    },
    /// Recovery from a lost majority, and dumps of the metadata.
    Recovery(Box<crate::RecoveryRequest>),
    /// Data without a copy.
    Damage(Box<crate::DamageRequest>),
    /// Scheduled backups.
    BackupSchedules(Box<crate::BackupScheduleRequest>),
    /// History, inspection and mail.
    Monitoring(Box<crate::MonitoringRequest>),
    /// The locks of the share of this name.
    ShareLocks(String),
    /// Lists, changes or compares mirrors.
    Mirrors(Box<crate::MirrorRequest>),
    /// Lists, pairs, changes or removes other clusters.
    Peers(Box<crate::PeerRequest>),
    /// The drives of the nodes, with their health.
    ReportDrives {
        /// A node's name or id; `None` for every node.
        node: Option<String>,
    },
    /// The history and the silences of alerts.
    AlertLog(Box<crate::AlertLogRequest>),
    /// Renames a disk or share; answered [`AdminReply::DiskReport`].
    RenameDisk {
        /// The disk.
        disk: VirtualDiskId,
        /// The revision that the requester saw in a [`DiskReport`].
        revision: u64,
        /// The new name.
        name: String,
    },
    /// The connected hosts that the next feature level would refuse. Protocol version 28.
    ReportRefusedHosts,
    /// Deletions and the trash. Protocol version 28.
    Trash(Box<crate::TrashRequest>),
    /// A request that [takes an expectation](Self::takes_expectation), with one. It is refused with
    /// [`RefusalKind::CHANGED`] unless that holds. Protocol version 28.
    Conditional {
        /// What its object must be.
        expected: crate::Expectation,
        /// The request, encoded as in [`AdminRequest::WithErrorCodes`].
        #[serde(with = "crate::codec::byte_string")]
        request: Vec<u8>,
    },
}

impl AdminRequest {
    /// The lowest supported protocol version that can decode this request.
    #[must_use]
    pub const fn since_version(&self) -> u16 {
        match self {
            Self::BackupSchedules(request) => request.since_version(),
            Self::Damage(request)
                if matches!(**request, crate::DamageRequest::CorruptRanges { .. }) =>
            {
                28
            }
            Self::Conditional { .. }
            | Self::Trash(_)
            | Self::Tenancy(crate::TenancyRequest::Usage(_))
            | Self::ReportRefusedHosts
            | Self::Buckets(
                crate::BucketRequest::Versions(_) | crate::BucketRequest::Import { .. },
            )
            | Self::Kms(crate::KmsRequest::ReadKeyFile)
            | Self::Access(
                crate::AccessRequest::ListSuspended | crate::AccessRequest::Confirm(_),
            )
            | Self::Snapshots(
                crate::SnapshotRequest::RevertDisk { .. }
                | crate::SnapshotRequest::SetTieredSchedule { .. },
            ) => 28,
            _ => crate::OLDEST_PROTOCOL_VERSION,
        }
    }

    /// Creates a disk that has no owner, class or rule. With too few nodes the answer is
    /// [`AdminReply::TryAgain`].
    #[must_use]
    pub fn create_disk(
        nonce: u64,
        name: String,
        size_bytes: u64,
        policy: &crate::Policy,
        description: String,
    ) -> Self {
        let mut edit = crate::DiskEdit::of_new_disk(policy, description, false, Vec::new());
        edit.await_nodes();
        Self::Tenancy(crate::TenancyRequest::CreateDisk {
            nonce,
            name,
            size_bytes,
            edit: Box::new(edit),
        })
    }

    /// Resizes a disk that is still as it was `seen`.
    #[must_use]
    pub const fn resize_disk(seen: &DiskRecord, size_bytes: u64) -> Self {
        Self::ResizeSeenDisk {
            disk: seen.disk,
            from_bytes: seen.size_bytes,
            generation: seen.generation,
            size_bytes,
        }
    }

    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        match self {
            Self::Access(request) => return request.is_read_only(),
            Self::Tenancy(request) => return request.is_read_only(),
            Self::Pki(request) => return request.is_read_only(),
            Self::Metrics(request) => return request.is_read_only(),
            Self::Alerts(request) => return request.is_read_only(),
            Self::AlertLog(request) => return request.is_read_only(),
            Self::Snapshots(request) => return request.is_read_only(),
            Self::Backup(request) => return request.is_read_only(),
            Self::Buckets(request) => return request.is_read_only(),
            Self::Kms(request) => return request.is_read_only(),
            Self::Paths(request) => return request.is_read_only(),
            Self::Peers(request) => return request.is_read_only(),
            Self::Trash(request) => return request.is_read_only(),
            Self::Mirrors(request) => return request.is_read_only(),
            Self::Monitoring(request) => return request.is_read_only(),
            Self::BackupSchedules(request) => {
                use crate::BackupScheduleRequest::{List, Preview, ToCheck};
                return matches!(**request, List(_) | Preview(..) | ToCheck(_));
            }
            Self::Damage(request) => {
                use crate::DamageRequest::{CorruptRanges, Ranges, Rows};
                return matches!(
                    **request,
                    Ranges { .. } | CorruptRanges { .. } | Rows { .. }
                );
            }
            Self::Recovery(request) => {
                use crate::RecoveryRequest::{Dump, Report};
                return matches!(**request, Report | Dump { .. });
            }
            _ => {}
        }
        matches!(
            self,
            Self::ListDisks
                | Self::ShareLocks(_)
                | Self::ReportDrives { .. }
                | Self::Scrub {
                    action: crate::ScrubAction::Follow { .. } | crate::ScrubAction::Latest,
                    ..
                }
                | Self::ShowDisk { .. }
                | Self::Status
                | Self::ListShards
                | Self::ShowSplit
                | Self::Pairs(crate::PairRequest::List)
                | Self::ReportSettings
                | Self::ReportNode { .. }
                | Self::RemoveNode {
                    check_only: true,
                    ..
                }
                | Self::ReportDisk { .. }
                | Self::ReportDisks
                | Self::ReportCluster
                | Self::ReportHealth
                | Self::ReportSavings { .. }
                | Self::ReportLevels
                | Self::ReportRefusedHosts
        )
    }

    /// This request inside [`AdminRequest::WithErrorCodes`].
    #[must_use]
    pub fn with_error_codes(&self) -> Self {
        let request = encode(self).to_vec();
        Self::WithErrorCodes { request }
    }
}

/// A disk with what this cluster exports of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskView {
    /// The disk.
    pub record: DiskRecord,
    /// Where it can be reached, such as `iscsi://host:port/iqn/lun`.
    pub urls: Vec<String>,
}

/// The state of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StatusView {
    /// The cluster's identity, in hexadecimal.
    pub cluster: String,
    /// The nodes.
    pub nodes: Vec<NodeRecord>,
    /// Number of disks.
    pub disks: u64,
    /// Bytes that lack a copy.
    pub under_replicated_bytes: u64,
    /// Copies found damaged and not yet repaired.
    pub damaged: u64,
    /// Groups that no leader answered for; while there are any, the sums above are incomplete.
    pub silent_groups: Vec<u32>,
}

/// A shard group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardView {
    /// The group.
    pub shard: GroupId,
    /// Who led it when it answered; nobody when it did not.
    pub leader: Option<NodeId>,
    /// Where its replicas are.
    pub members: Vec<NodeId>,
    /// Containers that it has placed; unknown when it did not answer.
    pub containers: Option<u64>,
}

/// The state of the cluster, with who did not answer and where the shards are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullStatus {
    /// The sums.
    pub view: StatusView,
    /// Names of the nodes that did not tell how many of their copies are damaged, those that are down
    /// included; while there are any, that sum is incomplete.
    pub silent_nodes: Vec<String>,
    /// The shards.
    pub shards: Vec<ShardView>,
}

/// How far a split is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitView {
    /// The shard that is split.
    pub from: GroupId,
    /// The new shard.
    pub to: GroupId,
    /// Whether the new shard serves, and what moved is being removed from the old one. Else it is
    /// being copied.
    pub opened: bool,
}

/// A shard of the table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardSlots {
    /// Who leads it, and what it holds.
    pub view: ShardView,
    /// Which containers are its own.
    pub range: ShardRange,
}

/// The shards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardList {
    /// The epoch of the table.
    pub epoch: MapEpoch,
    /// The shards, by number.
    pub shards: Vec<ShardSlots>,
    /// The split that is under way.
    pub split: Option<SplitView>,
}

/// The answer to an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminReply {
    /// One disk.
    Disk(DiskView),
    /// Disks, by name.
    Disks(Vec<DiskView>),
    /// The state.
    Status(StatusView),
    /// Done.
    Done,
    /// Refused: nothing was changed. A sentence that says what to do.
    Refused(String),
    /// Not possible at present: try again. What was begun goes on then.
    TryAgain(String),
    /// The request may have taken effect, or may yet: look, or repeat it where that is harmless.
    Unknown(String),
    /// It has taken effect and something is still to be done, which this node is doing: ask it the
    /// same again to hear of the end.
    Working(String),
    /// Was `StatusInFull`.
    Removed8(crate::Removed),
    /// To `ListShards`.
    Shards(ShardList),
    /// To `SplitShard`: it is under way.
    Splitting(SplitView),
    /// To `ShowSplit`.
    Split(Option<SplitView>),
    /// To `WithErrorCodes`, in place of `Refused`: nothing was changed.
    RefusedWithCode {
        /// Why, for programs.
        kind: RefusalKind,
        /// Why, for people.
        message: String,
    },
    /// To `ReportDisk`, `SetDiskOptions` and `AdmitClients`.
    DiskReport(Box<DiskReport>),
    /// To `ReportDisks`, by name.
    DiskReports(Vec<DiskReport>),
    /// To `ReportCluster`.
    ClusterReport(ClusterReport),
    /// To `ReportLevels` and `Finalise`.
    LevelReport(LevelReport),
    /// To `ReportHealth`.
    HealthReport(Box<crate::HealthReport>),
    /// To `ReportSettings` and `SetSettings`.
    Settings {
        /// The settings and their revision.
        row: crate::SettingsRow,
        /// The cluster's feature level.
        feature_level: u16,
    },
    /// To `ReportNode`, `SetMaintenance` and `RemoveNode`.
    Node(Box<crate::NodeReport>),
    /// To `Scrub`, by name.
    Scrub(Vec<crate::NodeScrub>),
    /// To `Access`.
    Access(Box<crate::AccessReply>),
    /// To `Tenancy`.
    Tenancy(Box<crate::TenancyReply>),
    /// To `Pki`.
    Pki(Box<crate::PkiReply>),
    /// To `Metrics`.
    Metrics(Box<crate::MetricsReply>),
    /// To `Alerts`.
    Alerts(Box<crate::AlertsReply>),
    /// To `Snapshots`.
    Snapshots(Box<crate::SnapshotReply>),
    /// To `Backup`.
    Backup(Box<crate::BackupReply>),
    /// To `Buckets`.
    Buckets(Box<crate::BucketReply>),
    /// To `ReportSavings`.
    Savings(crate::SavingsReport),
    /// To `Kms`.
    Kms(Box<crate::KmsReply>),
    /// To `Pairs`.
    Pairs(Vec<crate::PairStatus>),
    /// To `Paths`.
    Paths(Box<crate::PathReply>),
    /// To `Recovery`.
    Recovery(Box<crate::RecoveryReply>),
    /// To `Damage`.
    Damage(Box<crate::DamageReply>),
    /// To `BackupSchedules`.
    BackupSchedules(Box<crate::BackupScheduleReply>),
    /// To `Monitoring`.
    Monitoring(Box<crate::MonitoringReply>),
    /// To `ShareLocks`.
    ShareLocks(crate::ShareLocks),
    /// To `Mirrors`.
    Mirrors(Box<crate::MirrorReply>),
    /// To `Peers`.
    Peers(Box<crate::PeerReply>),
    /// To `ReportDrives`.
    Drives(Vec<crate::NodeDrives>),
    /// To `AlertLog`.
    AlertLog(Box<crate::AlertLogReply>),
    /// To `ReportRefusedHosts`, for each node that has the proxy role.
    RefusedHosts(Vec<crate::NodeRefusals>),
    /// To `Trash`.
    Trash(Box<crate::TrashReply>),
}

envelope! { AdminRequest = 60 v 1, AdminReply = 61 v 1 }
