//! Tenants create, resize, rename and delete disks at the edge of their quotas, several requests at
//! once, and try the same on each other's disks.
//!
//! Oracle `quota`: a tenant's disks never add up to more than its quota, and at rest its usage is
//! their sum. Oracle `tenants`: a tenant sees and changes no disk but its own, and no two disks
//! share a name.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::join_all;
use hedgerow_env::{Random, TenantId};
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskEdit, DiskRange, DiskRecord, Edit, RefusalKind, Role,
    TenancyReply, TenancyRequest, TenantEdit, TenantReport,
};

use super::caller::{Answer, Caller};
use super::trash;
use crate::plan::DISK;

const MIB: u64 = 1 << 20;
/// Less than the disks below add up to on average, so that many requests are refused.
const QUOTA_BYTES: u64 = 12 * MIB;
const DISK_NAMES: u64 = 4;
const DISK_MIB_MAX: u64 = 8;
pub(super) const DISK_BYTES_MAX: u64 = DISK_MIB_MAX * MIB;
/// Concurrent actors of a tenant.
const ACTORS: u64 = 2;

/// A tenant of the run.
pub(super) struct Tenant {
    name: String,
    id: TenantId,
    /// The highest quota that was ever asked for; it only rises.
    quota_bytes: AtomicU64,
    /// The disk that its owner never changes, and the other tenant tries to.
    pub(super) kept: DiskRecord,
}

/// The initiator that logs in to a tenant's disks.
pub(super) fn host_of(tenant: &str) -> String {
    format!("iqn.2026-11.io.hedgerow.sim:{tenant}")
}

pub(super) async fn work(caller: &Caller, tenants: &[Tenant]) {
    let actor = async |number: u64| {
        let own = usize::from(number >= ACTORS);
        let (tenant, other) = (&tenants[own], &tenants[1 - own]);
        let mut random = caller.random("tenant", number);
        while caller.next_step(&mut random).await {
            if caller.cluster.plan().trash && random.chance(2, 5) {
                tenant.use_trash(caller, other, &mut random).await;
                continue;
            }
            match random.below(16) {
                0 => tenant.raise_quota(caller).await,
                1..4 => tenant.trespass(caller, &other.kept, &mut random).await,
                4..7 => tenant.rename(caller, &other.kept, &mut random).await,
                _ => tenant.use_quota(caller, &mut random).await,
            }
        }
    };
    join_all((0..2 * ACTORS).map(actor)).await;
}

/// One copy, which every cluster can place; the disk is never written.
pub(super) fn creation(
    caller: &Caller,
    tenant: &str,
    suffix: &str,
    size_bytes: u64,
) -> TenancyRequest {
    let mut edit = Box::<DiskEdit>::default();
    edit.policy.replication_factor = Some(1);
    let mut hosts = vec![host_of(tenant)];
    if caller.cluster.plan().wide_draws {
        // The tenant's own is neither the first nor the last, in this order or a sorted one.
        hosts.insert(0, host_of("backup-server"));
        hosts.push(host_of("web-server"));
    }
    edit.initiators = Some(hosts);
    TenancyRequest::CreateDisk {
        nonce: caller.nonce(),
        name: format!("{tenant}-{suffix}"),
        size_bytes,
        edit,
    }
}

fn quota(bytes: u64) -> TenantEdit {
    TenantEdit {
        quota_bytes: Edit::Set(bytes),
        ..TenantEdit::default()
    }
}

/// The disks that an answer shows.
fn shown(answer: Answer) -> Vec<DiskRecord> {
    let reports = match answer {
        Ok(AdminReply::Disk(view)) => return vec![view.record],
        Ok(AdminReply::Disks(views)) => return views.into_iter().map(|view| view.record).collect(),
        Ok(AdminReply::DiskReport(report)) => vec![*report],
        Ok(AdminReply::DiskReports(reports)) => reports,
        Ok(AdminReply::Tenancy(reply)) => match *reply {
            TenancyReply::Disk(report) => vec![*report],
            TenancyReply::Page { disks, .. } => disks,
            _ => Vec::new(),
        },
        _ => Vec::new(),
    };
    reports.into_iter().map(|one| one.view.record).collect()
}

impl Tenant {
    /// Creates the tenant and its kept disk. A refusal is retried, and so ends as a liveness failure.
    pub(super) async fn create(caller: &Caller, number: u32) -> Self {
        let name = format!("tenant{number}");
        let request = TenancyRequest::CreateTenant {
            nonce: caller.nonce(),
            name: name.clone(),
            edit: quota(QUOTA_BYTES),
        };
        let id = loop {
            match caller.tenancy(Role::Admin, request.clone()).await {
                Ok(TenancyReply::Tenant(report)) => break report.record.tenant,
                _ => caller.pause().await,
            }
        };
        let request = creation(caller, &name, "kept", MIB);
        let kept = loop {
            match caller.tenancy(Role::Tenant(id), request.clone()).await {
                Ok(TenancyReply::Disk(report)) => break report.view.record,
                _ => caller.pause().await,
            }
        };
        let quota_bytes = AtomicU64::new(QUOTA_BYTES);
        Self {
            name,
            id,
            quota_bytes,
            kept,
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn role(&self) -> Role {
        Role::Tenant(self.id)
    }

    pub(super) fn highest_quota(&self) -> u64 {
        self.quota_bytes.load(Ordering::Relaxed)
    }

    /// One of the few names that its disks share.
    pub(super) fn any_name(&self, random: &mut Random) -> String {
        format!("{}-{}", self.name, random.below(DISK_NAMES))
    }

    /// Checks the disks in an answer to this tenant, and returns them.
    fn judge(&self, caller: &Caller, answer: Answer) -> Vec<DiskRecord> {
        let (name, disks) = (&self.name, shown(answer));
        if let Some(disk) = disks.iter().find(|disk| !disk.name.starts_with(name)) {
            caller.fail(
                "tenants",
                format!(
                    "tenant {name} was shown another tenant's disk, {}",
                    disk.name
                ),
            );
        }
        if BTreeSet::from_iter(disks.iter().map(|disk| &disk.name)).len() < disks.len() {
            caller.fail("tenants", format!("a name is listed twice: {disks:?}"));
        }
        let sum: u64 = disks.iter().map(|disk| disk.size_bytes).sum();
        let quota = self.highest_quota();
        if sum > quota {
            caller.fail(
                "quota",
                format!("tenant {name} has {sum} bytes of disks, over its quota of {quota}"),
            );
        }
        disks
    }

    async fn attempt(&self, caller: &Caller, request: AdminRequest) {
        if let Some(answer) = caller.call(Role::Tenant(self.id), request).await {
            self.judge(caller, answer);
        }
    }

    pub(super) async fn disks(&self, caller: &Caller) -> Vec<DiskRecord> {
        let answer = caller.insist(Role::Tenant(self.id), AdminRequest::ListDisks);
        self.judge(caller, answer.await)
    }

    pub(super) async fn report(&self, caller: &Caller) -> Option<TenantReport> {
        let name = self.name.clone();
        match caller
            .tenancy(Role::Admin, TenancyRequest::ShowTenant { name })
            .await
        {
            Ok(TenancyReply::Tenant(report)) => Some(*report),
            other => {
                caller.fail(
                    "quota",
                    format!(
                        "tenant {} is gone, though it was not deleted: {other:?}",
                        self.name
                    ),
                );
                None
            }
        }
    }

    async fn use_quota(&self, caller: &Caller, random: &mut Random) {
        let suffix = random.below(DISK_NAMES).to_string();
        let size_bytes = (1 + random.below(DISK_MIB_MAX)) * MIB;
        let (name, disks) = (format!("{}-{suffix}", self.name), self.disks(caller).await);
        let request = match (disks.iter().find(|disk| disk.name == name), random.below(3)) {
            (None, _) => AdminRequest::Tenancy(creation(caller, &self.name, &suffix, size_bytes)),
            (Some(disk), 0) => AdminRequest::DeleteDiskById { disk: disk.disk },
            (Some(disk), _) => AdminRequest::resize_disk(disk, size_bytes),
        };
        self.attempt(caller, request).await;
    }

    /// Gives one of its disks a name that may be taken. If it lacks that disk, it tries `victim`.
    async fn rename(&self, caller: &Caller, victim: &DiskRecord, random: &mut Random) {
        let [from, name] = [(); 2].map(|()| self.any_name(random));
        let report = AdminRequest::ReportDisk { name: from };
        let (disk, revision) = match caller.call(Role::Tenant(self.id), report).await {
            Some(Ok(AdminReply::DiskReport(report))) => (report.view.record.disk, report.revision),
            _ => (victim.disk, 0),
        };
        let request = AdminRequest::RenameDisk {
            disk,
            revision,
            name,
        };
        self.attempt(caller, request).await;
    }

    async fn raise_quota(&self, caller: &Caller) {
        let Some(TenantReport { record, .. }) = self.report(caller).await else {
            return;
        };
        let bytes = record.quota_bytes.unwrap_or_default() + MIB;
        self.quota_bytes.fetch_max(bytes, Ordering::Relaxed);
        let request = TenancyRequest::SetTenant {
            name: record.name,
            tenant: self.id,
            revision: record.revision,
            edit: quota(bytes),
        };
        caller
            .call(Role::Admin, AdminRequest::Tenancy(request))
            .await;
    }

    /// Asks for what is not the tenant's: by name, by id, in a list, or a quota of its own choice.
    async fn trespass(&self, caller: &Caller, victim: &DiskRecord, random: &mut Random) {
        let (name, disk) = (victim.name.clone(), victim.disk);
        let range = DiskRange {
            limit: 100,
            ..DiskRange::default()
        };
        let tenancy = AdminRequest::Tenancy;
        let request = match random.below(10) {
            0 => AdminRequest::ShowDisk { name: DISK.into() },
            1 => AdminRequest::ReportDisk { name },
            2 => AdminRequest::ReportDisks,
            3 => tenancy(TenancyRequest::PageDisks {
                range,
                tenant: None,
            }),
            4 => AdminRequest::resize_disk(victim, 2 * MIB),
            5 | 6 => AdminRequest::DeleteDiskById { disk },
            7 => tenancy(TenancyRequest::DeleteUnattachedDisk { name, disk }),
            8 => {
                let description = Some("taken".into());
                let edit = Box::new(DiskEdit {
                    description,
                    ..DiskEdit::default()
                });
                tenancy(TenancyRequest::ChangeDisk {
                    name,
                    disk,
                    revision: 0,
                    edit,
                })
            }
            _ => tenancy(TenancyRequest::SetTenant {
                name: self.name.clone(),
                tenant: self.id,
                revision: self
                    .report(caller)
                    .await
                    .map_or(0, |one| one.record.revision),
                edit: quota(100 * QUOTA_BYTES),
            }),
        };
        self.attempt(caller, request).await;
    }

    /// Checks the kept disk and the usage, deletes and purges all disks, and checks the usage again.
    pub(super) async fn check_and_delete(&self, caller: &Caller) {
        let disks = self.disks_with_usage_checked(caller).await;
        if !disks.contains(&self.kept) {
            let text = format!(
                "a tenant's disk was changed or deleted, though its owner did neither\n  it was: \
                 {:?}\n  the disks now: {disks:?}",
                self.kept
            );
            // Not `tenants`, which is never excused: a root that lost its majority may forget a disk.
            caller.fail("operators", text);
        }
        self.delete_disks(caller).await;
    }

    /// Deletes its disks, and then the tenant.
    pub(super) async fn delete(&self, caller: &Caller) {
        self.delete_disks(caller).await;
        let (name, tenant) = (self.name.clone(), self.id);
        let request = TenancyRequest::DeleteTenant { name, tenant };
        while let Err((kind, _)) = caller.tenancy(Role::Admin, request.clone()).await
            && kind != RefusalKind::NOT_FOUND
        {
            caller.pause().await;
        }
    }

    pub(super) async fn delete_disks(&self, caller: &Caller) {
        let mut disks = self.disks(caller).await;
        while !self.empty_trash(caller).await || !disks.is_empty() {
            for record in disks {
                self.attempt(caller, trash::deletion(&record)).await;
            }
            caller.pause().await;
            disks = self.disks_with_usage_checked(caller).await;
        }
    }

    /// A late request may still land between two reads, so a difference has to last.
    async fn disks_with_usage_checked(&self, caller: &Caller) -> Vec<DiskRecord> {
        let mut difference = String::new();
        for _ in 0..5 {
            let (disks, report) = (self.disks(caller).await, self.report(caller).await);
            let sum: u64 = disks.iter().map(|disk| disk.size_bytes).sum();
            let counted = (u64::try_from(disks.len()).expect("few disks"), sum);
            if report
                .as_ref()
                .is_some_and(|one| (one.disks, one.provisioned_bytes) == counted)
            {
                return disks;
            }
            difference = format!(
                "a tenant has {counted:?} disks and bytes, but its usage is reported as \
                 {report:?}"
            );
            caller.pause().await;
        }
        caller.fail("quota", difference);
        Vec::new()
    }
}
