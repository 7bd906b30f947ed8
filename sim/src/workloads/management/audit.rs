//! Oracle `audit`: every answered change has exactly one entry, with its actor and its outcome.
//!
//! A node waits up to a second for the root to store an outcome, and then answers anyway. So the entry of
//! a slow request may stay pending, and a slow forbidden one, which has no intent, may have none.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_protocol::{
    AUDIT_PAGE_MAX, AccessReply, AccessRequest, AdminRequest, AuditQuery, AuditRecord, AuditResult,
    RefusalKind,
};

use super::caller::{Answer, Caller};

/// A request that was answered sooner did not wait out that time. The client of a group gives up
/// when its next pause, of at most 400 ms, would pass the deadline, and the node's clock may be fast.
const PROMPT: Duration = Duration::from_millis(500);

/// A change, and what its requester was told.
#[derive(Debug, Clone)]
pub(super) struct Answered {
    actor: String,
    request: AdminRequest,
    result: AuditResult,
    took: Duration,
}

impl Answered {
    pub(super) fn new(
        actor: String,
        request: AdminRequest,
        answer: &Answer,
        took: Duration,
    ) -> Self {
        let result = match answer {
            Ok(_) => AuditResult::Done,
            Err((RefusalKind::FORBIDDEN, _)) => AuditResult::Forbidden,
            Err(_) => AuditResult::Refused,
        };
        Self {
            actor,
            request,
            result,
            took,
        }
    }

    fn is_explained_by(&self, entries: &[AuditRecord]) -> bool {
        let is_slow = self.took >= PROMPT;
        match entries {
            [entry] => {
                let may_be_pending = is_slow && entry.result == AuditResult::Pending;
                entry.actor == self.actor && (entry.result == self.result || may_be_pending)
            }
            [] => self.is_shrink() || (is_slow && self.result == AuditResult::Forbidden),
            _ => false,
        }
    }

    /// A shrink that another request has already made changes nothing, and has no entry.
    fn is_shrink(&self) -> bool {
        matches!(
            self.request,
            AdminRequest::ResizeSeenDisk { from_bytes, size_bytes, .. } if size_bytes < from_bytes
        )
    }
}

pub(super) async fn check(caller: &Caller) {
    let mut by_source = BTreeMap::<String, Vec<AuditRecord>>::new();
    let mut query = AuditQuery {
        limit: AUDIT_PAGE_MAX,
        ..AuditQuery::default()
    };
    loop {
        let page = match caller.access(AccessRequest::Audit(query.clone())).await {
            Ok(AccessReply::Audit(page)) => page,
            other => {
                return caller.fail("audit", format!("reading the audit log returned {other:?}"));
            }
        };
        for (_, entry) in page.entries {
            by_source
                .entry(entry.source.clone())
                .or_default()
                .push(entry);
        }
        query.before = page.next;
        if query.before.is_none() {
            break;
        }
    }
    for (source, change) in caller.answered() {
        let entries = by_source.remove(&source).unwrap_or_default();
        if !change.is_explained_by(&entries) {
            return caller.fail(
                "audit",
                format!(
                    "a change should have one audit entry with its outcome\n  change: \
                     {change:?}\n  entries: {entries:?}"
                ),
            );
        }
    }
}
