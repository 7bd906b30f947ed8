//! The gate that every administrative request passes: the role check, the audit log and tasks.
//! Also the requests on tokens, the audit log, tasks and idempotency keys.
//!
//! Invariants: a request that the role does not allow reaches no handler; a change is attempted
//! only after the root has stored its audit entry. The exceptions are a join, whose caller is not
//! authenticated until it has succeeded, and an upgrade from a level without an audit log. The reads
//! and writes of one transfer share an entry.
//! Does not: confine a tenant to its own disks (`scope` does).

use futures_util::FutureExt as _;
use hedgerow_protocol::{
    AccessReply, AccessRequest, AdminReply, AdminRequest, DiskEntry, Expectation, PkiRequest,
    Principal, RecordTable,
};

use super::{AdminService, transfers};
use crate::admin::access::{Subjects, Target, check_role, describe};
use crate::admin::cluster::{GROUP_TIMEOUT, naming};
use crate::admin::tasks::TaskEffect;
use crate::control::{AdminError, Pending};

impl AdminService {
    /// Answers `request` if the principal's role allows it, and audits it if it is a change.
    pub(super) async fn answer_authorized(
        &self,
        principal: &Principal,
        request: AdminRequest,
        expected: &Expectation,
    ) -> Result<AdminReply, AdminError> {
        let allowed = check_role(principal, &request);
        let Some(description) = describe(&request) else {
            allowed?;
            return self
                .answer_tracked(principal, request, expected, None)
                .await;
        };
        let subjects = Subjects::of(principal, &request, &description.target);
        if let Some(disk) = transfers::transferred_disk(&request) {
            let what = (disk, description, subjects);
            let transfer = self.answer_transfer(principal, request, what, allowed);
            return transfer.boxed().await;
        }
        let (target, disk) = self.resolve(principal, &description.target).await;
        let mut entry = self.access.audit_entry(principal, description, &target);
        if let Err(error) = allowed {
            let forbidden = Err(error);
            self.access.audit_outcome(entry, &forbidden).await;
            return forbidden;
        }
        if matches!(request, AdminRequest::Pki(PkiRequest::Join { .. })) {
            let result = self.answer_confined(principal, request, expected).await;
            if result.is_ok() {
                self.access.audit_outcome(entry, &result).await;
            }
            return result;
        }
        if is_repeated_shrink(&request, disk.as_ref()) {
            return self
                .answer_tracked(principal, request, expected, disk)
                .await;
        }
        self.add_details(&mut entry, &request, &subjects, disk.as_ref())
            .await?;
        self.access.audit_intent(&mut entry, &request).await?;
        let result = self
            .answer_tracked(principal, request, expected, disk)
            .await;
        self.access.audit_outcome(entry, &result).await;
        result
    }

    /// The name of a request's target, and its entry if it is a disk that the principal may see.
    /// A tenant reads its own audit entries, so they must not name what is hidden from it.
    pub(super) async fn resolve(
        &self,
        principal: &Principal,
        target: &Target,
    ) -> (String, Option<DiskEntry>) {
        let tenant = principal.tenant();
        let is_visible = |disk: &DiskEntry| tenant.is_none_or(|own| own == disk.record.tenant);
        match target {
            Target::Named(name) => (name.clone(), None),
            Target::Node(named) if tenant.is_some() => (named.clone(), None),
            Target::Node(named) => {
                let view = self.groups.directory().view();
                let found = naming::member(&view, named);
                (found.map_or(named, |node| &node.name).clone(), None)
            }
            Target::DiskNamed(name) => {
                let listed = self.groups.disk_entries(Some(name), GROUP_TIMEOUT).await;
                let disk = listed.ok().and_then(|mut listed| listed.entries.pop());
                (name.clone(), disk.filter(is_visible))
            }
            Target::Disk(id) => match self.lookup.entry(*id).await.ok().filter(is_visible) {
                Some(disk) => (disk.record.name.clone(), Some(disk)),
                None => (id.to_string(), None),
            },
        }
    }

    pub(super) async fn answer_access(
        &self,
        principal: &Principal,
        request: AccessRequest,
    ) -> Result<AccessReply, AdminError> {
        Ok(match request {
            AccessRequest::Authenticate(hash) => {
                let token = self.access.authenticate(hash).await?;
                self.access.note_use(RecordTable::TOKENS, &token.name);
                AccessReply::Token(token)
            }
            AccessRequest::CreateToken(request) => {
                AccessReply::Token(self.access.create_token(principal, request).await?)
            }
            AccessRequest::ListTokens => AccessReply::Tokens {
                tokens: self.access.list_tokens_with_uses().await?,
                now: self.env.cluster_time().estimate,
            },
            AccessRequest::RevokeToken { name, id } => {
                self.access.revoke_token(&name, id).await?;
                AccessReply::Done
            }
            AccessRequest::ListSuspended => AccessReply::Issued(self.list_suspended().await?),
            AccessRequest::Confirm(named) => {
                AccessReply::Issued(self.confirm_suspended(named).await?)
            }
            AccessRequest::Audit(query) => {
                AccessReply::Audit(self.access.read_audit(principal, query).await?)
            }
            AccessRequest::Tasks(query) => {
                AccessReply::Tasks(self.tasks.read_tasks(principal, &query).await?)
            }
            AccessRequest::Idempotency(request) => AccessReply::Idempotency(
                self.access
                    .step_idempotency_key(principal, &request)
                    .await?,
            ),
        })
    }

    /// Answers an authorized request, and records the long work that it begins. `disk` is its
    /// target as it was before.
    #[inline(never)]
    fn answer_tracked<'a>(
        &'a self,
        principal: &'a Principal,
        request: AdminRequest,
        expected: &'a Expectation,
        disk: Option<DiskEntry>,
    ) -> Pending<'a, AdminReply> {
        Box::pin(async move {
            let effect = TaskEffect::of(&request, disk);
            if let Some(effect) = effect.as_ref().filter(|effect| effect.may_supersede()) {
                self.tasks
                    .best_effort(self.tasks.settle(|work| effect.supersedes(work)))
                    .await;
            }
            let reply = self.answer_confined(principal, request, expected).await?;
            if let Some(effect) = effect {
                self.tasks
                    .best_effort(self.tasks.track(principal, effect, &reply))
                    .await;
            }
            Ok(reply)
        })
    }
}

/// Whether this is a client asking again after `Working`: the disk has been shrunk since the client
/// saw it. Generations only rise, so the request can no longer change the size.
fn is_repeated_shrink(request: &AdminRequest, disk: Option<&DiskEntry>) -> bool {
    let AdminRequest::ResizeSeenDisk {
        from_bytes,
        generation,
        size_bytes,
        ..
    } = request
    else {
        return false;
    };
    let disk = disk.map(|entry| &entry.record);
    size_bytes < from_bytes
        && disk.is_some_and(|disk| disk.size_bytes == *size_bytes && disk.generation > *generation)
}
