//! Confines a tenant to its own disks.
//!
//! Invariants: a request that is not listed here is forbidden to a tenant; another's disk or tenant
//! is *not found*; a change is conditional in the root on the owner, or on a revision that a change
//! of owner raises, so it cannot reach a disk that has changed hands meanwhile.
//! Does not: confine requests on tokens, tasks, metrics, snapshots and buckets. Their handlers do.

use std::slice;
use std::sync::Arc;

use futures_util::FutureExt as _;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskEntry, DiskRecord, DiskReport, DiskTenancy, NewDisk, Principal,
    RefusalKind, RootRefusal, SetPolicy, SnapshotReply, TenancyReply, TenancyRequest,
    check_data_centre_names,
};

use super::disks::{check_size, new_disk, no_such_disk};
use super::tenancy::{changed_meanwhile, no_such_tenant};
use super::{AdminError, AdminService, GROUP_TIMEOUT, check_extensions, view};

/// Whether a caller that is confined to `owner` may reach the disk.
pub(super) fn owns(owner: Option<TenantId>, record: &DiskRecord) -> bool {
    owner.is_none_or(|owner| owner == record.tenant) || active(Mutant::TenantNotConfined)
}

fn forbidden() -> AdminError {
    let text = "a tenant may only manage its own disks";
    AdminError::Refused(RefusalKind::FORBIDDEN, text.into())
}

/// The hosts of a deleted disk of the same name may be another tenant's.
fn hide_refused_clients(report: &mut DiskReport) {
    let hosts = std::mem::take(&mut report.refused_clients).len();
    if hosts > 0 {
        report.warnings.push(format!(
            "hosts that were using a deleted disk of this name ({hosts}) are refused until an \
             operator admits them"
        ));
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

/// The disk that a creation from before protocol version 6 asks for.
fn requested_disk(request: AdminRequest) -> Result<NewDisk, AdminError> {
    match request {
        AdminRequest::CreateDisk {
            nonce,
            name,
            size_bytes,
            policy,
            description,
        } => Ok(new_disk(nonce, name, size_bytes, policy, description)),
        AdminRequest::CreateDiskWithOptions {
            nonce,
            name,
            size_bytes,
            policy,
            description,
            protected,
            extensions,
        } => {
            check_extensions(&extensions)?;
            let mut new = new_disk(nonce, name, size_bytes, policy, description);
            new.options.protected = protected;
            Ok(new)
        }
        AdminRequest::CreateDiskInDataCentres {
            nonce,
            name,
            size_bytes,
            policy,
            description,
            protected,
            data_centres,
        } => {
            check_data_centre_names(&data_centres).map_err(AdminError::invalid)?;
            let mut new = new_disk(nonce, name, size_bytes, policy, description);
            new.options.protected = protected;
            new.options.set_data_centres(&data_centres);
            Ok(new)
        }
        _ => Err(forbidden()),
    }
}

impl AdminService {
    /// Answers `request`; that of a tenant only as far as it concerns the tenant's own.
    pub(super) async fn answer_confined(
        self: &Arc<Self>,
        principal: &Principal,
        request: AdminRequest,
    ) -> Result<AdminReply, AdminError> {
        let is_read_only = request.is_read_only();
        let mut reply = self.answer_within_scope(principal, request).await?;
        match self.show_share_sizes(&mut reply).boxed().await {
            Ok(()) => Ok(reply),
            Err(error) if is_read_only => Err(error),
            // The change is committed, so this must not pass for a refusal.
            Err(error) => Err(AdminError::Unknown(error.text().into())),
        }
    }

    async fn answer_within_scope(
        self: &Arc<Self>,
        principal: &Principal,
        request: AdminRequest,
    ) -> Result<AdminReply, AdminError> {
        let Some(tenant) = principal.tenant() else {
            return self.dispatch(principal, request).await;
        };
        // Tenant 0 stands for the disks without an owner, which are the operator's.
        if tenant == TenantId(0) {
            return Err(forbidden());
        }
        let mut reply = match request {
            AdminRequest::Access(_)
            | AdminRequest::Metrics(_)
            | AdminRequest::ReportSavings { disk: Some(_) }
            | AdminRequest::Paths(_)
            | AdminRequest::Snapshots(_)
            | AdminRequest::Buckets(_) => self.dispatch(principal, request).await?,
            AdminRequest::Tenancy(request) => {
                let reply = self.answer_own_tenancy(principal, tenant, request).await?;
                AdminReply::Tenancy(Box::new(reply))
            }
            AdminRequest::SetDiskOptions { disk, revision, .. }
            | AdminRequest::SetPolicy(SetPolicy { disk, revision, .. }) => {
                // The root applies it only at `revision`, which must not be that of a later owner.
                if revision > self.entry_for(Some(tenant), disk).await?.revision {
                    return Err(changed_meanwhile("disk"));
                }
                self.dispatch(principal, request).await?
            }
            AdminRequest::AdmitClients { disk, .. } => {
                self.entry_for(Some(tenant), disk).await?;
                let text = "only an operator can admit the hosts of a deleted disk";
                return Err(AdminError::Refused(RefusalKind::FORBIDDEN, text.into()));
            }
            older => self.answer_own_disks(tenant, older).await?,
        };
        let reports = reports_in(&mut reply);
        reports.iter_mut().for_each(hide_refused_clients);
        self.hide_others_parents(tenant, reports).boxed().await;
        Ok(reply)
    }

    async fn answer_own_tenancy(
        self: &Arc<Self>,
        principal: &Principal,
        tenant: TenantId,
        request: TenancyRequest,
    ) -> Result<TenancyReply, AdminError> {
        match request {
            TenancyRequest::ListTenants => {
                let own = self.tenant_by_id(tenant).await?;
                Ok(TenancyReply::Tenants(own.into_iter().collect()))
            }
            TenancyRequest::ShowTenant { name } => match self.tenant_by_id(tenant).await? {
                Some(own) if own.record.name == name => Ok(TenancyReply::Tenant(Box::new(own))),
                _ => Err(no_such_tenant(&name)),
            },
            // The handlers of the requests on disks take the tenant from the principal.
            TenancyRequest::ListClasses
            | TenancyRequest::CreateDisk { .. }
            | TenancyRequest::ChangeDisk { .. }
            | TenancyRequest::DeleteUnattachedDisk { .. }
            | TenancyRequest::PageDisks { .. }
            | TenancyRequest::LocateDisk { .. } => self.answer_tenancy(principal, request).await,
            _ => Err(forbidden()),
        }
    }

    /// The requests on disks from before protocol version 6.
    async fn answer_own_disks(
        self: &Arc<Self>,
        tenant: TenantId,
        request: AdminRequest,
    ) -> Result<AdminReply, AdminError> {
        let owner = Some(tenant);
        match request {
            AdminRequest::ListDisks => self.list(self.tenant_disks(tenant).await?).await,
            AdminRequest::ShowDisk { name } => {
                let record = self.find_for(owner, &name).await?;
                Ok(AdminReply::Disk(view(record, &self.exports().await)))
            }
            AdminRequest::ReportDisks => {
                let mut listed = self.groups.disk_entries(None, GROUP_TIMEOUT).await?;
                listed.entries.retain(|entry| owns(owner, &entry.record));
                self.report_all(listed).await
            }
            AdminRequest::ReportDisk { name } => self.report_disk(owner, &name).await,
            AdminRequest::ResizeDisk { name, size_bytes } => {
                let record = self.find_for(owner, &name).await?;
                check_size(size_bytes, record.policy.block_size)?;
                let seen = (self.shown_size(&record).await?, record.generation);
                self.resize_for(owner, record.disk, seen, size_bytes).await
            }
            AdminRequest::ResizeSeenDisk {
                disk,
                from_bytes,
                generation,
                size_bytes,
            } => {
                self.entry_for(owner, disk).await?;
                check_size(size_bytes, 1)?;
                let seen = (from_bytes, generation);
                self.resize_for(owner, disk, seen, size_bytes).await
            }
            AdminRequest::DeleteDisk { name } => {
                let record = self.find_for(owner, &name).await?;
                self.delete(owner, record.disk).await
            }
            AdminRequest::DeleteDiskById { disk } => self.delete(owner, disk).await,
            other => {
                let wants_report = other.since_version() > 1;
                let new = requested_disk(other)?;
                let protected = new.options.protected;
                let tenancy = DiskTenancy {
                    tenant,
                    ..DiskTenancy::default()
                };
                let record = self.create_with(new, Some(tenancy)).await?;
                Ok(match wants_report {
                    true => self.report_changed(record, protected).await,
                    false => AdminReply::Disk(view(record, &self.exports().await)),
                })
            }
        }
    }

    /// The disk of this name, if a caller that is confined to `owner` may reach it.
    pub(super) async fn find_for(
        &self,
        owner: Option<TenantId>,
        name: &str,
    ) -> Result<DiskRecord, AdminError> {
        let record = Some(self.find(name).await?).filter(|record| owns(owner, record));
        record.ok_or_else(|| no_such_disk(name))
    }

    /// The disk of this id, if a caller that is confined to `owner` may reach it.
    pub(super) async fn entry_for(
        &self,
        owner: Option<TenantId>,
        disk: VirtualDiskId,
    ) -> Result<DiskEntry, AdminError> {
        let entry = Some(self.entry(disk).await?).filter(|entry| owns(owner, &entry.record));
        let disk = disk.to_string();
        entry.ok_or_else(|| RootRefusal::NoSuchDisk { disk }.into())
    }
}
