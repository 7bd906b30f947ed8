//! Named backup targets, and the tasks that work on them. Feature level 5.
//!
//! Invariant: a target's secret key is returned only within the node's own process.
//! Does not: describe a repository (docs/format/backup.md does), or run a job.

use std::fmt;

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Extensions, TaskPhase, TaskRecord};

/// Most named targets: their list is one reply.
pub const BACKUP_TARGETS_MAX: usize = 64;
/// The runner of a backup task reports at least this often.
pub const BACKUP_REPORT_INTERVAL_MS: u64 = 5_000;
/// A backup task without a report for this long has failed. It outlasts an election, and clocks
/// that differ by some seconds.
pub const BACKUP_SILENCE_MAX_MS: u64 = 90_000;
/// The field of a [`TaskRecord`] that holds the time of its last report: milliseconds since the
/// Unix epoch, 8 bytes, little-endian.
pub const TAG_TASK_REPORTED: u16 = 1;

/// A secret key or a session token. `Debug` hides it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct S3Secret(pub String);

impl fmt::Debug for S3Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("(secret)")
    }
}

/// How to reach an S3 service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct S3Access {
    /// `http://HOST[:PORT]` or `https://HOST[:PORT]`; `None` for the region's endpoint at AWS.
    pub endpoint: Option<String>,
    /// The region that requests are signed for.
    pub region: String,
    /// The access key's id.
    pub access_key_id: String,
    /// The secret key.
    pub secret_access_key: S3Secret,
    /// The token that comes with temporary keys.
    pub session_token: Option<S3Secret>,
    /// Authorities to trust instead of the system's, as PEM.
    pub ca_pem: Option<String>,
}

/// A target, as [`crate::RecordTable::BACKUP_TARGETS`] stores it under its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTargetRecord {
    /// Its name.
    pub name: String,
    /// Drawn by the requester; makes a retry idempotent.
    pub nonce: u64,
    /// An absolute path, or `s3://BUCKET[/PREFIX]`.
    pub url: String,
    /// Present if, and only if, the URL is of S3.
    pub s3: Option<S3Access>,
    /// When it was added.
    pub created: WallTime,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// What a backup task does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupAction {
    /// Copies a snapshot to the target.
    Create,
    /// Reads backups and checks them.
    Verify,
    /// Copies a backup into a new disk.
    Restore,
    /// Deletes one backup.
    Delete,
    /// Deletes old backups.
    Expire,
}

/// A request on targets, or on the tasks that work on them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupRequest {
    /// All targets, without their secrets; answered [`BackupReply::Targets`].
    ListTargets,
    /// From the node's own process: one target with its secrets; answered
    /// [`BackupReply::Targets`].
    OpenTarget {
        /// Its name.
        name: String,
    },
    /// Add a target; answered [`BackupReply::Targets`].
    AddTarget(Box<BackupTargetRecord>),
    /// Forget a target. Its backups stay where they are.
    RemoveTarget {
        /// Its name.
        name: String,
    },
    /// Authorize and audit a job, and record its task; answered [`BackupReply::Task`].
    Start {
        /// Drawn by the requester; makes a retry idempotent.
        nonce: u64,
        /// What the job does.
        action: BackupAction,
        /// The target's name.
        target: String,
        /// What else it was given, for the audit log.
        parameters: Vec<(String, String)>,
    },
    /// From the job, in the node's own process: its progress or its end. It is not audited.
    /// Answered [`BackupReply::Task`].
    Report {
        /// The task's id.
        task: u64,
        /// Where it is.
        phase: TaskPhase,
        /// Bytes that are done.
        done: u64,
        /// Bytes in all; 0 while that is unknown.
        total: u64,
        /// What it is doing, or how it ended.
        message: String,
    },
    /// Have every proxy node try a target that is not added yet; answered
    /// [`BackupReply::Warnings`]. One may create its repository.
    CheckTarget(Box<BackupTargetRecord>),
}

/// What a node does at a target that is being checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ProbeStep {
    /// Read the id of its repository.
    Read,
    /// The same, after creating the repository if there is none.
    Create,
    /// Remove a repository that has no backup: the target is refused.
    Discard,
}

/// What one node has found at a target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TargetProbe {
    /// It can read the target.
    Reached {
        /// The id of the repository there, if there is one.
        repository: Option<String>,
        /// It has just created that repository.
        is_new: bool,
        /// Why it can only restore from it.
        write_error: Option<String>,
    },
    /// It cannot use the target, for this reason.
    Unusable(String),
}

impl BackupRequest {
    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        matches!(self, Self::ListTargets | Self::OpenTarget { .. })
    }
}

/// The answer to a [`BackupRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupReply {
    /// To a removal.
    Done,
    /// Targets, by name.
    Targets(Vec<BackupTargetRecord>),
    /// A task as it is stored now.
    Task(Box<TaskRecord>),
    /// The target is usable, with these reservations.
    Warnings(Vec<String>),
}

envelope! { BackupTargetRecord = 130 v 1 }
