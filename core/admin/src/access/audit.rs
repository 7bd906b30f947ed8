//! Reading the audit log.

use std::fmt;

use hedgerow_protocol::{AccessReply, AccessRequest, AuditQuery, AuditRecord, AuditResult};
use serde::Serialize;
use utoipa::ToSchema;

use super::{RoleName, unexpected};
use crate::{AdminClient, AdminError};

/// Entries of a page whose reader names no limit.
const PAGE_DEFAULT: u32 = 50;

/// How a request ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AuditOutcome {
    /// It took effect.
    Done,
    /// It changed nothing; `reason` says why.
    Refused,
    /// The caller's role does not allow it.
    Forbidden,
    /// It may have taken effect: it is still running, timed out, or its node stopped.
    Unknown,
}

impl fmt::Display for AuditOutcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Done => "done",
            Self::Refused => "refused",
            Self::Forbidden => "forbidden",
            Self::Unknown => "unknown",
        })
    }
}

/// One change, or an attempt at one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct AuditEntry {
    /// Its position in the log; later entries have higher ones.
    pub id: u64,
    /// When the request arrived (RFC 3339).
    pub time: String,
    /// Who made it: `token:NAME`, `credential:NAME`, `node:NAME`, `local` or `anonymous`.
    pub actor: String,
    /// The actor's role.
    pub role: RoleName,
    /// The address that it came from; null within a node's process, and for a tenant that did
    /// not make the request.
    pub source: Option<String>,
    /// What was asked, such as `disk.create`.
    pub action: String,
    /// The name of the disk, node or other object; null for the cluster as a whole.
    pub target: Option<String>,
    /// The parameters, for people. Never a secret.
    pub parameters: String,
    /// How it ended.
    pub outcome: AuditOutcome,
    /// Why it was not done.
    pub reason: Option<String>,
}

impl AuditEntry {
    fn of((id, record): (u64, AuditRecord)) -> Self {
        let unless_empty = |text: String| (!text.is_empty()).then_some(text);
        let (outcome, reason) = match record.result {
            AuditResult::Done => (AuditOutcome::Done, record.reason),
            AuditResult::Refused => (AuditOutcome::Refused, record.reason),
            AuditResult::Forbidden => (AuditOutcome::Forbidden, record.reason),
            AuditResult::Unknown => (AuditOutcome::Unknown, record.reason),
            AuditResult::Pending => {
                let reason = "no outcome is recorded: it is still running, or its node stopped";
                (AuditOutcome::Unknown, reason.to_owned())
            }
        };
        Self {
            id,
            time: record.time.to_string(),
            actor: record.actor,
            role: record.role.into(),
            source: unless_empty(record.source),
            action: record.action,
            target: unless_empty(record.target),
            parameters: record.parameters,
            outcome,
            reason: unless_empty(reason),
        }
    }
}

/// Which entries to read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditFilter {
    /// Only entries with a lower id: the `next_before` of the previous page.
    pub before: Option<u64>,
    /// How many: 50 by default; more than 500 is taken as 500.
    pub limit: Option<u32>,
    /// Only those of this actor, with or without its prefix (`token:ci` or `ci`).
    pub actor: Option<String>,
    /// Only those with this target.
    pub target: Option<String>,
    /// Only those with this action (`disk.delete`), or with this half of one (`disk`, `delete`).
    pub action: Option<String>,
}

/// A page of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct AuditPage {
    /// Newest first.
    pub entries: Vec<AuditEntry>,
    /// The `before` of the next page; null on the last page.
    pub next_before: Option<u64>,
}

impl AdminClient {
    /// A page of the audit log. A tenant gets the entries of its own tokens, and what others did
    /// to its objects.
    ///
    /// # Errors
    /// `NeedsUpgrade` if the node is too old to search by action, or no answer.
    pub async fn audit(&self, filter: &AuditFilter) -> Result<AuditPage, AdminError> {
        let mut query = AuditQuery {
            before: filter.before,
            limit: filter.limit.unwrap_or(PAGE_DEFAULT),
            actor: filter.actor.clone(),
            target: filter.target.clone(),
            ..AuditQuery::default()
        };
        if let Some(action) = &filter.action {
            query.set_action(action);
        }
        match self.call_access(AccessRequest::Audit(query)).await? {
            AccessReply::Audit(page) => Ok(AuditPage {
                entries: page.entries.into_iter().map(AuditEntry::of).collect(),
                next_before: page.next,
            }),
            other => Err(unexpected(other)),
        }
    }
}
