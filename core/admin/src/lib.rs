//! The typed admin client that the CLI and other front ends share.
//!
//! [`AdminClient`] sends an operator's requests to any node of a cluster and fails over between
//! nodes. Its results are structs whose serde form is the JSON of `hedgerow --json`, and its errors
//! carry an [`ErrorCode`].
//!
//! Invariants: JSON keys are added, never renamed or removed; a figure that is not known is `None`,
//! never 0; a time-out is never reported as "did not happen".
//! Does not: print, prompt, or parse what people type.

mod access;
mod alert_kind;
mod alert_log;
mod alerts;
mod backup;
mod backup_schedules;
mod buckets;
mod client;
mod client_cache;
mod clocks;
mod conditions;
mod damage;
mod disk;
mod drives;
mod erasure;
mod error;
pub mod etag;
mod expiry;
mod failover;
mod healing;
mod health;
mod history;
mod host;
mod host_certificates;
mod interface;
mod issued;
mod kms;
mod last_known;
mod lifecycle;
mod locks;
mod mail;
mod metrics;
mod mirror_drill;
mod mirrors;
mod outlook;
mod pairs;
mod paths;
mod peers;
mod pki;
mod policy;
mod pool_changes;
mod pool_scrub;
mod recovery;
mod retention;
mod roll;
mod savings;
pub mod schema;
mod scrub;
mod setting_values;
mod settings;
mod shard;
mod shares;
mod snapshots;
mod sources;
mod space;
mod status;
mod tenancy;
#[cfg(test)]
mod tests;
mod tiers;
mod trash;
mod upgrade;
mod warnings;

pub use access::*;
pub use alert_kind::AlertKind;
pub use alert_log::*;
pub use alerts::*;
pub use backup::BackupTarget;
pub use backup_schedules::{
    BackupSchedule, BackupSchedulePreview, BackupSummary, KeptBackup, ScheduledBackup,
};
pub use buckets::*;
pub use client::{AdminClient, LocalNode};
pub use client_cache::ClientCache;
pub use conditions::DiskCondition;
pub use damage::{DamagedRange, GivenUp};
pub use disk::{ConnectedClient, Disk, DiskDetails, NewDisk};
pub use drives::*;
pub use erasure::{Coding, ErasureSetting};
pub use error::{AdminError, ErrorCode};
pub use expiry::{EXPIRY_WARNING_DAYS, expiry_warning_time};
pub use healing::{DiskHealth, NamedDiskHealth, Progress};
pub use health::{Health, USED_PERCENT_WARNING};
pub use history::{History, HistorySeries, Period};
pub use host::NodeHost;
pub use host_certificates::*;
pub use interface::Interface;
pub use issued::{Suspended, SuspendedKind};
pub use kms::{
    KeyHolders, KeyRotation, KmsNode, KmsNodeState, KmsSecrets, KmsStatus, METADATA_BACKUP,
    METADATA_KEY_SUFFIX, MasterKeyUse, RotationSpec,
};
pub use last_known::{PoolDirectories, set_last_contact, set_maintenance_end};
pub use lifecycle::NodeLifecycle;
pub use locks::{FileLock, FileLocks};
pub use mail::{Mail, MailSecurity, MailSettings};
pub use metrics::*;
pub use mirror_drill::MirrorDrill;
pub use mirrors::*;
pub use outlook::{Outlook, SchemeSpace};
pub use pairs::{Pair, PairRole, PairedProxy, find_pair};
pub use paths::{AttachmentMode, DiskPaths, DiskReservations, PathState, Registration, TargetPath};
pub use peers::{PEER_TOKEN_PREFIX, Peer, PeerChange, PeerState, PeerToken};
pub use pki::*;
pub use policy::{HasPolicy, PolicyFields};
pub use pool_scrub::PoolScrub;
pub use recovery::{AcceptedCorruption, DumpReader};
pub use retention::RetentionTiers;
pub use roll::{roll_obstacle, roll_order};
pub use savings::Savings;
pub use scrub::{Scrub, ScrubCounts, ScrubState, ScrubbedMetadata, ScrubbedPool, StartedScrub};
pub use setting_values::{DiskSettings, StandbySettings};
pub use settings::{ClusterSettings, SettingValues};
pub use shard::{Shard, ShardSummary, Shards, Split, SplitStage};
pub use shares::{DiskType, Export, ExportTls, ShareDetails, Squash, mount_command};
pub use snapshots::*;
pub use sources::{FaultySource, SourceRelation};
pub use space::PoolSpace;
pub use status::{ClusterStatus, Node, Pool, PoolState};
pub use tenancy::*;
pub use tiers::{DiskTiers, PoolFlash};
pub use trash::{BlockedCommand, DeleteOptions, Deleted, TrashedDisk, Undeleted};
pub use upgrade::{FeatureLevels, NodeLevel, RefusedHost};

/// The `schema_version` of every JSON document.
pub const SCHEMA_VERSION: u32 = 1;

/// A node's id as JSON shows it, and as `hedgerow drain` takes it.
fn node_id(node: hedgerow_env::NodeId) -> String {
    format!("{:016x}", node.0)
}
