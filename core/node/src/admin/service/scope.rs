//! Confines a tenant to its own disks, and keeps a suspended one from those.
//!
//! Invariants: every request is listed here as allowed or forbidden; another's disk or tenant
//! is *not found*; a change is conditional in the root on the owner, or on a revision that a change
//! of owner raises, so it cannot reach a disk that has changed hands meanwhile.
//! Does not: confine the requests that it allows outright. Their handlers do.

use std::slice;

use futures_util::FutureExt as _;
use hedgerow_env::TenantId;
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskReport, Expectation, MonitoringRequest, Principal, RefusalKind,
    SetPolicy, SnapshotReply, TenancyReply, TenancyRequest,
};

use super::AdminService;
use crate::admin::cluster::changed_meanwhile;
use crate::control::{AdminError, Pending};

fn forbidden() -> AdminError {
    let text = "a tenant may only manage its own disks";
    AdminError::Refused(RefusalKind::FORBIDDEN, text.into())
}

/// The hosts of a deleted disk of the same name may be another tenant's.
fn hide_refused_clients(report: &mut DiskReport) {
    let hosts = std::mem::take(&mut report.refused_clients).len();
    if hosts > 0 {
        report.warnings.push(format!(
            "hosts that were using a deleted disk of this name, or this one when it was reverted \
             ({hosts}), are refused until an operator admits them"
        ));
    }
}

fn redact_condition(report: &mut DiskReport) {
    if let Some(condition) = hedgerow_protocol::Condition::attached_to(&report.extensions) {
        condition.redacted().attach_to(&mut report.extensions);
    }
}

/// The reports on disks in a reply.
fn reports_in(reply: &mut AdminReply) -> &mut [DiskReport] {
    match reply {
        AdminReply::DiskReport(report) => slice::from_mut(report),
        AdminReply::DiskReports(reports) => reports,
        AdminReply::Tenancy(reply) => match &mut **reply {
            TenancyReply::Disk(report) => slice::from_mut(report),
            TenancyReply::Page { disks, .. } => disks,
            _ => &mut [],
        },
        AdminReply::Snapshots(reply) => match &mut **reply {
            SnapshotReply::Disk(report) => slice::from_mut(report),
            _ => &mut [],
        },
        _ => &mut [],
    }
}

/// A suspended tenant still sees its terms, its usage, its tasks and its audit log.
fn is_open_while_suspended(request: &AdminRequest) -> bool {
    use TenancyRequest as R;
    matches!(
        request,
        AdminRequest::Access(_)
            | AdminRequest::Tenancy(R::ListTenants | R::ShowTenant { .. } | R::Usage(_))
    )
}

/// Refuses the requests on tenancy that a tenant may not make.
fn check_tenancy_scope(request: &TenancyRequest) -> Result<(), AdminError> {
    use TenancyRequest as R;
    match request {
        R::ListTenants
        | R::ShowTenant { .. }
        | R::ListClasses
        | R::CreateDisk { .. }
        | R::ChangeDisk { .. }
        | R::DeleteUnattachedDisk { .. }
        | R::PageDisks { .. }
        | R::LocateDisk { .. }
        | R::Usage(_) => Ok(()),
        R::CreateTenant { .. }
        | R::SetTenant { .. }
        | R::DeleteTenant { .. }
        | R::CreateClass { .. }
        | R::SetClass { .. }
        | R::DeleteClass { .. } => Err(forbidden()),
    }
}

impl AdminService {
    /// Answers `request`; that of a tenant only as far as it concerns the tenant's own.
    #[inline(never)]
    pub(super) fn answer_confined<'a>(
        &'a self,
        principal: &'a Principal,
        request: AdminRequest,
        expected: &'a Expectation,
    ) -> Pending<'a, AdminReply> {
        Box::pin(async move {
            let is_read_only = request.is_read_only();
            let mut reply = self
                .answer_within_scope(principal, request, expected)
                .await?;
            match self.disks.show_share_sizes(&mut reply).boxed().await {
                Ok(()) => Ok(reply),
                Err(error) if is_read_only => Err(error),
                // The change is committed, so this must not pass for a refusal.
                Err(error) => Err(AdminError::Unknown(error.text().into())),
            }
        })
    }

    async fn answer_within_scope(
        &self,
        principal: &Principal,
        request: AdminRequest,
        expected: &Expectation,
    ) -> Result<AdminReply, AdminError> {
        let Some(tenant) = principal.tenant() else {
            return self.dispatch(principal, request, expected).await;
        };
        // Tenant 0 stands for the disks without an owner, which are the operator's.
        if tenant == TenantId(0) {
            return Err(forbidden());
        }
        // Without its record the tenant was deleted, and owns nothing.
        let own = self.lookup.tenant_by_id(tenant).boxed().await?;
        let own = own.map(|report| report.record).unwrap_or_default();
        if own.terms().is_suspended && !is_open_while_suspended(&request) {
            let text = format!("tenant {} is suspended: ask the provider", own.name);
            return Err(AdminError::Refused(RefusalKind::FORBIDDEN, text));
        }
        self.check_scope(tenant, &request).boxed().await?;
        let written = self.admit_transfer(&own, &request).boxed().await?;
        let mut reply = self.dispatch(principal, request, expected).await?;
        self.count_transfer(&own, written, &reply);
        let reports = reports_in(&mut reply);
        reports.iter_mut().for_each(hide_refused_clients);
        reports.iter_mut().for_each(redact_condition);
        self.snapshots
            .hide_others_parents(tenant, reports)
            .boxed()
            .await;
        Ok(reply)
    }

    /// Refuses the requests that `tenant` may not make.
    async fn check_scope(
        &self,
        tenant: TenantId,
        request: &AdminRequest,
    ) -> Result<(), AdminError> {
        use AdminRequest as R;
        let owner = Some(tenant);
        match request {
            // The handlers of these are given the owner, and confine it.
            R::ListDisks
            | R::ShowDisk { .. }
            | R::ReportDisks
            | R::ReportDisk { .. }
            | R::RenameDisk { .. }
            | R::DeleteDiskById { .. }
            | R::Access(_)
            | R::Buckets(_)
            | R::Metrics(_)
            | R::Paths(_)
            | R::ShareLocks(_)
            | R::Snapshots(_)
            | R::Trash(_)
            | R::ReportSavings { disk: Some(_) } => Ok(()),
            R::Monitoring(it) if matches!(**it, MonitoringRequest::History { .. }) => Ok(()),
            R::Tenancy(request) => check_tenancy_scope(request),
            R::ResizeSeenDisk { disk, .. } => self.lookup.entry_for(owner, *disk).await.map(drop),
            R::SetDiskOptions { disk, revision, .. }
            | R::SetPolicy(SetPolicy { disk, revision, .. }) => {
                let entry = self.lookup.entry_for(owner, *disk).await?;
                check_revision(*revision, entry.revision)
            }
            R::AdmitClients { disk, .. } => {
                (self.lookup.entry_for(owner, *disk).await).and(Err(only_operators_admit()))
            }
            R::ReportSavings { disk: None }
            | R::Status
            | R::ReportCluster
            | R::ReportHealth
            | R::ReportLevels
            | R::ReportRefusedHosts
            | R::Finalise { .. }
            | R::ReportSettings
            | R::SetSettings { .. }
            | R::ListShards
            | R::ShowSplit
            | R::SplitShard { .. }
            | R::ReportNode { .. }
            | R::SetDraining { .. }
            | R::SetMaintenance { .. }
            | R::RemoveNode { .. }
            | R::ChangePool { .. }
            | R::Scrub { .. }
            | R::ReportDrives { .. }
            | R::AlertLog(_)
            | R::Alerts(_)
            | R::Backup(_)
            | R::BackupSchedules(_)
            | R::Damage(_)
            | R::Recovery(_)
            | R::Kms(_)
            | R::Mirrors(_)
            | R::Monitoring(_)
            | R::Pairs(_)
            | R::Peers(_)
            | R::Removed0(_)
            | R::Removed3(_)
            | R::Removed4(_)
            | R::Removed8(_)
            | R::Removed14(_)
            | R::Removed23(_)
            | R::Pki(_)
            | R::Conditional { .. }
            | R::WithErrorCodes { .. } => Err(forbidden()),
        }
    }
}

/// The root applies a change only at the revision that it `names`, which must not be that of a
/// later owner.
fn check_revision(names: u64, present: u64) -> Result<(), AdminError> {
    (names <= present)
        .then_some(())
        .ok_or(changed_meanwhile("disk"))
}

fn only_operators_admit() -> AdminError {
    let text = "only an operator can admit the hosts of a deleted disk";
    AdminError::Refused(RefusalKind::FORBIDDEN, text.into())
}
