//! [`AlertKind`]: every kind of alert, with its name and its runbook.

use serde::Serialize;
use utoipa::ToSchema;

macro_rules! alert_kinds {
    ($(#[doc = $doc:literal] $kind:ident = $name:literal, $runbook:literal;)+) => {
        /// What an alert is about.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
        #[serde(rename_all = "snake_case")]
        #[non_exhaustive]
        pub enum AlertKind {
            $(#[doc = $doc] $kind,)+
        }

        impl AlertKind {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$kind,)+];

            /// Its name, as in JSON.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)+
                }
            }

            /// The page and section of the manual that say what to do, relative to its top.
            #[must_use]
            pub const fn runbook(self) -> &'static str {
                match self {
                    $(Self::$kind => concat!("operations/", $runbook),)+
                }
            }
        }
    };
}

alert_kinds! {
    /// A metadata group has no leader.
    NoQuorum = "no_quorum", "alerts.md#no-quorum";
    /// Part of some disk cannot be read or written.
    DataUnavailable = "data_unavailable", "recovery.md#some-data-has-no-copy";
    /// A node is down, and not for maintenance.
    NodeDown = "node_down", "nodes.md#a-node-is-lost";
    /// A pool stopped after a disk error.
    PoolFailed = "pool_failed", "drives.md#replace-a-drive";
    /// A pool is as full as its `warning_percent`.
    NearlyFull = "nearly_full", "disks.md#when-the-cluster-is-full";
    /// Some data lacks a copy.
    UnderReplicated = "under_replicated", "monitoring.md#healing";
    /// Copies were found damaged and are not repaired yet.
    Damaged = "damaged", "monitoring.md#scrub";
    /// A certificate expires soon, or has expired.
    CertificateExpiring = "certificate_expiring", "alerts.md#an-expiring-certificate";
    /// A node's key service is away, lacks a master key or has a wrong one.
    KeyUnavailable = "key_unavailable", "alerts.md#unavailable-keys";
    /// The hosts of a disk, bucket or share have been waiting or failing for a while.
    IoBlocked = "io_blocked", "alerts.md#blocked-io";
    /// A metadata replica on a node that is up stays behind its leader.
    ReplicaLagging = "replica_lagging", "alerts.md#a-lagging-replica";
    /// A node's clock differs from the cluster's time.
    ClockSkew = "clock_skew", "nodes.md#clocks";
    /// A tenant's quota has no room for its scheduled snapshots.
    SnapshotsRefused = "snapshots_refused", "tenants.md#counting-snapshots";
    /// The last attempt at a scheduled backup has failed, or its last backup is damaged or gone.
    BackupFailed = "backup_failed", "backup.md#on-a-schedule";
    /// A scheduled backup has missed a whole interval.
    BackupOverdue = "backup_overdue", "backup.md#on-a-schedule";
    /// Part of some disk or snapshot is marked as lost.
    DataLost = "data_lost", "recovery.md#some-data-has-no-copy";
    /// Small packets reach a node, and large ones do not.
    MtuMismatch = "mtu_mismatch", "nodes.md#a-wrong-mtu";
    /// A drive has not answered for seconds.
    DriveHung = "drive_hung", "drives.md#a-device-that-hangs";
    /// Some data of a disk cannot be converted to or from erasure-coded fragments.
    CodingBlocked = "coding_blocked", "erasure.md#see-how-much-is-coded";
    /// Both clusters of a mirror are primaries, as far as the peer's last answer tells.
    MirrorSplitBrain = "mirror_split_brain", "mirroring.md#states";
    /// A mirror copies nothing until an operator promotes, resyncs or deletes it.
    MirrorStopped = "mirror_stopped", "mirroring.md#states";
    /// The peer of some mirror does not answer.
    PeerSilent = "peer_silent", "mirroring.md#addresses";
    /// A mirror's points cannot be taken or copied, in either cluster.
    MirrorFailing = "mirror_failing", "mirroring.md#states";
    /// A mirror's lag is more than its interval explains.
    MirrorLagging = "mirror_lagging", "mirroring.md#lag";
    /// A mirror has no finished point to fail over to, or a cluster cannot serve part of it.
    MirrorUnprotected = "mirror_unprotected", "mirroring.md#disks-that-cannot-be-copied";
    /// Overwritten data is kept for a mirror's overdue peer.
    MirrorHoldsSpace = "mirror_holds_space", "mirroring.md#space";
    /// A bucket's events wait for a destination; critical once their queue is full.
    EventsUndelivered = "events_undelivered", "notifications.md#when-a-destination-is-down";
    /// A drive predicts its own failure.
    DriveFailing = "drive_failing", "drives.md#a-drive-that-predicts-its-failure";
    /// A metadata replica is damaged; critical if its group has no majority because of that.
    ReplicaDamaged = "replica_damaged", "recovery.md#metadata-replicas-are-damaged";
    /// A background job on a disk keeps skipping unreadable data, or failing.
    JobStalled = "job_stalled", "recovery.md#jobs-and-unreadable-data";
    /// A disk may lack writes that were acknowledged.
    WritesMissing = "writes_missing", "recovery.md#a-lost-or-corrupt-write-log";
    /// A recovery has suspended tokens, keys or certificates, which await an admin's confirmation.
    AccessSuspended = "access_suspended", "recovery.md#confirm-tokens-keys-and-certificates";
    /// A token, access key or credential expires soon, or has expired.
    CredentialExpiring = "credential_expiring", "alerts.md#an-expiring-token-key-or-credential";
    /// A member of a pair cannot move its address; critical if clients may not reach the active one.
    PairAddress = "pair_address", "failover.md#when-the-command-fails";
    /// No node can serve a disk, share or bucket.
    NotExported = "not_exported", "alerts.md#a-disk-that-no-node-exports";
    /// The file system of a node's data directory is nearly full; critical once it is full.
    DataDirectoryFull = "data_directory_full", "alerts.md#a-full-data-directory";
    /// Nodes run a release whose feature level the cluster has not committed to.
    UpgradeUnfinished = "upgrade_unfinished", "alerts.md#an-unfinished-upgrade";
}
