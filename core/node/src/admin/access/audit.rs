//! Writes and reads the audit log.
//!
//! Invariants: a change whose entry cannot be stored for want of a quorum is not attempted; a root
//! that refuses the entry, as below feature level 4, holds nothing up; every outcome is logged.

use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Env, TenantId, event};
use hedgerow_net::{GroupClient, GroupError};
use hedgerow_protocol::{
    AUDIT_NAME_BYTES_MAX, AUDIT_PAGE_MAX, AUDIT_TEXT_BYTES_MAX, AdminReply, AdminRequest,
    AuditAnswer, AuditCommand, AuditQuery, AuditRecord, AuditResult, Extensions, Principal,
    RefusalKind, Role, RootAnswer, RootCommand, RootOutcome, RootQuery, RootRefusal,
    TAG_AUDIT_ACTION, TrashEntry,
};

use super::Access;
use super::describe::{Description, Target, describe_purge};
use super::owners::Owners;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::{AdminError, unexpected_answer};

/// A reply waits this long for its outcome to be stored, so that the client still gets it in time.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(1);
/// Further attempts to store it, in the background. Together they outlast an election.
const OUTCOME_RETRIES: usize = 6;
/// Pause before each of those.
const OUTCOME_PAUSE: Duration = Duration::from_secs(1);

/// The entry of a request that is being answered.
pub(in crate::admin) struct PendingAudit {
    record: AuditRecord,
    /// The root refused the intent, so it would refuse the outcome too.
    is_only_logged: bool,
}

impl PendingAudit {
    /// Replaces the target and the parameters. `target` is `None` to keep it.
    pub(in crate::admin) fn revise(&mut self, target: Option<&str>, parameters: &str) {
        if let Some(target) = target {
            self.record.target = truncated(target, AUDIT_NAME_BYTES_MAX);
        }
        self.record.parameters = truncated(parameters, AUDIT_TEXT_BYTES_MAX);
    }

    /// Puts the entry into the logs of the tenants whose objects it changes.
    pub(in crate::admin) fn show_to(&mut self, owners: &Owners) {
        let (mut targets, parameters) = owners.views(&self.record.target);
        for (_, target) in &mut targets {
            *target = truncated(target, AUDIT_NAME_BYTES_MAX);
        }
        self.record.show_to(&targets, parameters);
    }
}

/// `text`, cut to at most `bytes_max` with an ellipsis.
fn truncated(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    format!("{}...", &text[..text.floor_char_boundary(bytes_max - 3)])
}

/// `Working` is done: the change has taken effect, and a task follows the rest.
fn outcome_of(result: &Result<AdminReply, AdminError>) -> (AuditResult, &str) {
    match result {
        Ok(_) => (AuditResult::Done, ""),
        Err(AdminError::Refused(kind, text)) if kind.general() == RefusalKind::FORBIDDEN => {
            (AuditResult::Forbidden, text)
        }
        Err(AdminError::Refused(_, text)) => (AuditResult::Refused, text),
        Err(AdminError::TryAgain(text) | AdminError::Unknown(text)) => (AuditResult::Unknown, text),
    }
}

fn log(env: &Env, record: &AuditRecord) {
    let outcome = match record.result {
        AuditResult::Done => "done",
        AuditResult::Refused => "refused",
        AuditResult::Forbidden => "forbidden",
        AuditResult::Pending | AuditResult::Unknown => "unknown",
    };
    event!(
        env, Info, "audit",
        {
            actor = record.actor, source = record.source, target = record.target,
            parameters = record.parameters, outcome = outcome, reason = record.reason,
        },
        "{}", record.action
    );
}

/// Whether the root stored the entry. It is an error only if a retry may help.
async fn store(
    env: &Env,
    groups: &GroupClient,
    record: &AuditRecord,
    timeout: Duration,
) -> Result<bool, GroupError> {
    let command = RootCommand::Audit(AuditCommand::Record(Box::new(record.clone())));
    match groups.root_command(command, timeout).await {
        Ok(RootOutcome::Done) => Ok(true),
        Ok(RootOutcome::Refused(RootRefusal::FeatureLevel { .. })) => Ok(false),
        Err(error @ (GroupError::Unavailable { .. } | GroupError::Unknown { .. })) => Err(error),
        other => {
            event!(
                env,
                Warn,
                "audit",
                "the root did not store an audit entry: {other:?}"
            );
            Ok(false)
        }
    }
}

impl Access {
    /// A pending entry, not yet stored.
    pub(in crate::admin) fn audit_entry(
        &self,
        principal: &Principal,
        description: Description,
        target: &str,
    ) -> PendingAudit {
        let record = AuditRecord {
            nonce: self.env.random("audit-nonce").bits(),
            time: self.env.wall(),
            actor: truncated(&principal.name, AUDIT_NAME_BYTES_MAX),
            role: principal.role,
            source: truncated(&principal.source, AUDIT_NAME_BYTES_MAX),
            action: description.action.to_owned(),
            target: truncated(target, AUDIT_NAME_BYTES_MAX),
            parameters: truncated(&description.parameters, AUDIT_TEXT_BYTES_MAX),
            result: AuditResult::Pending,
            reason: String::new(),
            extensions: Extensions::default(),
        };
        PendingAudit {
            record,
            is_only_logged: false,
        }
    }

    /// Stores the entry before its change, so that a crash in between leaves a trace.
    pub(in crate::admin) async fn audit_intent(
        &self,
        entry: &mut PendingAudit,
        request: &AdminRequest,
    ) -> Result<(), AdminError> {
        match store(&self.env, &self.groups, &entry.record, GROUP_TIMEOUT).await {
            Ok(is_stored) => {
                // The upgrade to level 4 is the first entry that the root accepts.
                let may_raise_level = matches!(request, AdminRequest::Finalise { .. });
                entry.is_only_logged = !is_stored && !may_raise_level;
                Ok(())
            }
            Err(error) => {
                let record = self.log_unattempted(entry);
                // The intent may be stored all the same, and would then stay pending.
                if matches!(error, GroupError::Unknown { .. }) {
                    self.store_in_background(record);
                }
                Err(error.into())
            }
        }
    }

    /// Logs that the change is given up because the root does not answer, and returns that outcome.
    pub(in crate::admin) fn log_unattempted(&self, entry: &PendingAudit) -> AuditRecord {
        let mut record = entry.record.clone();
        record.result = AuditResult::Refused;
        record.reason = "not attempted: the root did not answer".into();
        log(&self.env, &record);
        record
    }

    /// Logs the outcome and stores it. The reply stands whether or not that succeeds.
    pub(in crate::admin) async fn audit_outcome(
        &self,
        entry: PendingAudit,
        result: &Result<AdminReply, AdminError>,
    ) {
        let (mut record, (outcome, reason)) = (entry.record, outcome_of(result));
        (record.result, record.reason) = (outcome, truncated(reason, AUDIT_TEXT_BYTES_MAX));
        log(&self.env, &record);
        let is_refusal = matches!(outcome, AuditResult::Refused | AuditResult::Forbidden);
        if entry.is_only_logged || (is_refusal && active(Mutant::RefusalNotAudited)) {
            return;
        }
        let stored = store(&self.env, &self.groups, &record, OUTCOME_TIMEOUT).await;
        if stored.is_err() {
            self.store_in_background(record);
        }
    }

    /// Stores the entry of a change that is about to override the object lock of `bucket`. The
    /// caller passes it to [`Self::audit_override_outcome`] after the change.
    pub(in crate::admin) async fn audit_override_intent(
        &self,
        principal: &Principal,
        (bucket, owner, warning): (&str, TenantId, &str),
    ) -> Result<PendingAudit, AdminError> {
        let description = Description {
            action: "bucket.override-lock",
            target: Target::Named(bucket.into()),
            parameters: format!("warning={warning:?}"),
        };
        let mut entry = self.audit_entry(principal, description, bucket);
        entry.show_to(&Owners::sole(owner, bucket));
        store(&self.env, &self.groups, &entry.record, GROUP_TIMEOUT).await?;
        Ok(entry)
    }

    /// Stores the entry of a purge that the cluster is about to make by itself. The caller passes it
    /// to [`Self::audit_override_outcome`] afterwards.
    pub(in crate::admin) async fn audit_purge_intent(
        &self,
        purged: &TrashEntry,
        why_early: Option<&str>,
    ) -> Result<PendingAudit, AdminError> {
        let principal = Principal {
            name: "cluster".into(),
            ..Principal::local()
        };
        let description = describe_purge(purged, why_early);
        let mut entry = self.audit_entry(&principal, description, &purged.name);
        // The reason for an early purge describes the cluster, which a tenant may not read.
        entry.show_to(&Owners::sole(purged.record.tenant, &purged.name).without_parameters());
        store(&self.env, &self.groups, &entry.record, GROUP_TIMEOUT).await?;
        Ok(entry)
    }

    /// As [`Self::audit_outcome`], for the `result` of an override or a purge.
    pub(in crate::admin) async fn audit_override_outcome<T>(
        &self,
        entry: PendingAudit,
        result: &Result<T, AdminError>,
    ) {
        let outcome = match result {
            Ok(_) => Ok(AdminReply::Done),
            Err(error) => Err(error.clone()),
        };
        self.audit_outcome(entry, &outcome).await;
    }

    /// Records that the cluster with `authority` has used the token for the peer `name`.
    pub(in crate::admin) async fn audit_pairing(
        &self,
        name: &str,
        source: String,
        authority: [u8; 32],
    ) {
        let principal = Principal {
            name: format!("peer:{name}"),
            role: Role::Viewer,
            source,
        };
        let description = Description {
            action: "peer.pair",
            target: Target::Named(name.into()),
            parameters: format!("fingerprint={}", hex::encode(authority)),
        };
        let entry = self.audit_entry(&principal, description, name);
        self.audit_outcome(entry, &Ok(AdminReply::Done)).await;
    }

    /// Records that an S3 or Swift client has deleted or changed the bucket of `owner`.
    pub(in crate::admin) async fn audit_bucket_change(
        &self,
        principal: &Principal,
        (bucket, owner): (&str, TenantId),
        operation: &str,
    ) {
        let action = match operation {
            "DeleteBucket" | "DeleteContainer" => "bucket.delete",
            _ => "bucket.set",
        };
        let description = Description::named(action, bucket).with("operation", operation);
        let mut entry = self.audit_entry(principal, description, bucket);
        entry.show_to(&Owners::sole(owner, bucket));
        self.audit_outcome(entry, &Ok(AdminReply::Done)).await;
    }

    fn store_in_background(&self, record: AuditRecord) {
        let (env, groups) = (self.env.clone(), self.groups.clone());
        self.env.spawn("audit-outcome", async move {
            for _ in 0..OUTCOME_RETRIES {
                env.sleep(OUTCOME_PAUSE).await;
                if store(&env, &groups, &record, GROUP_TIMEOUT).await.is_ok() {
                    return;
                }
            }
            event!(
                env, Warn, "audit", { actor = record.actor, target = record.target },
                "the outcome of {} is not in the audit log: the root does not answer", record.action
            );
        });
    }

    /// A page that is full unless it is the last. A tenant gets its own entries, and those on its
    /// objects.
    pub(in crate::admin) async fn read_audit(
        &self,
        principal: &Principal,
        mut query: AuditQuery,
    ) -> Result<AuditAnswer, AdminError> {
        (query.extensions.check(&[TAG_AUDIT_ACTION]))
            .map_err(|error| AdminError::Refused(RefusalKind::NEEDS_UPGRADE, error.to_string()))?;
        if let Some(tenant) = principal.tenant() {
            query.confine_to(tenant);
        }
        query.limit = query.limit.clamp(1, AUDIT_PAGE_MAX);
        let limit = query.limit as usize;
        // One entry beyond the page shows whether another page follows.
        query.limit += 1;
        let mut entries = Vec::new();
        while entries.len() <= limit {
            let asked = RootQuery::Audit(query.clone());
            let RootAnswer::Audit(page) = self.groups.root_query(asked, GROUP_TIMEOUT).await?
            else {
                return Err(unexpected_answer());
            };
            // A leader of release 1.0 does not filter by action.
            let found = page.entries.into_iter();
            entries.extend(found.filter(|(_, record)| query.wants_action(&record.action)));
            let Some(next) = page.next else { break };
            query.before = Some(next);
        }
        let next = (entries.len() > limit).then(|| entries[limit - 1].0);
        entries.truncate(limit);
        Ok(AuditAnswer { entries, next })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_truncated_between_characters() {
        assert_eq!(truncated("abcdefgh", 8), "abcdefgh");
        assert_eq!(truncated("ééééé", 8), "éé...");
    }
}
