//! The audit log, which the root stores. Feature level 4.
//!
//! Invariants: an entry is appended before its change is attempted and gets its outcome afterwards,
//! at most once; it holds no secret.

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Extensions, Role};

/// Entries kept of each group: administrators with operators, viewers, anonymous callers, and each
/// tenant. No group can push another's entries out.
pub const AUDIT_ENTRIES_MAX: u64 = 10_000;
/// Most entries of one page.
pub const AUDIT_PAGE_MAX: u32 = 500;
/// Longest actor, source, action or target, in bytes. A node truncates longer ones.
pub const AUDIT_NAME_BYTES_MAX: usize = 128;
/// Longest parameters or reason, in bytes. A node truncates longer ones.
pub const AUDIT_TEXT_BYTES_MAX: usize = 512;

/// How an audited request ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditResult {
    /// No outcome is recorded: the request is running, or its node stopped.
    Pending,
    /// It took effect.
    Done,
    /// It changed nothing.
    Refused,
    /// The caller's role does not allow it.
    Forbidden,
    /// It may have taken effect, in whole or in part.
    Unknown,
}

/// One change, or an attempt at one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// Drawn by the node; makes a retry idempotent, and names the entry for its outcome.
    pub nonce: u64,
    /// When the request arrived, by that node's clock.
    pub time: WallTime,
    /// [`crate::Principal::name`].
    pub actor: String,
    /// The actor's role.
    pub role: Role,
    /// [`crate::Principal::source`].
    pub source: String,
    /// Such as `disk.create`.
    pub action: String,
    /// The name of the disk, node or other object; empty for the cluster as a whole.
    pub target: String,
    /// The parameters, for people.
    pub parameters: String,
    /// How it ended.
    pub result: AuditResult,
    /// Why it was not done.
    pub reason: String,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// Changes the audit log. Idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditCommand {
    /// Appends the entry, and drops the oldest beyond the limit. If an entry has this nonce and is
    /// pending, that one is replaced instead; if it has its outcome, nothing changes.
    Record(Box<AuditRecord>),
}

/// Asks for entries, newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditQuery {
    /// Only entries with a lower sequence number.
    pub before: Option<u64>,
    /// How many; at most [`AUDIT_PAGE_MAX`] are returned.
    pub limit: u32,
    /// Only those of this actor, with or without its prefix (`token:ci` or `ci`).
    pub actor: Option<String>,
    /// Only those with this target.
    pub target: Option<String>,
    /// Only those of actors with this role. The node sets it for a tenant.
    pub role: Option<Role>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// The answer to an [`AuditQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditAnswer {
    /// Entries with their sequence numbers, newest first.
    pub entries: Vec<(u64, AuditRecord)>,
    /// The `before` of the next page; `None` at the end of the log.
    pub next: Option<u64>,
}

envelope! { AuditRecord = 92 v 1 }
