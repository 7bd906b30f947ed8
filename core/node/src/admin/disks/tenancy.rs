//! Creates, changes and lists disks with their owners, classes and rules.
//!
//! Invariant: with an `owner`, which is the tenant that asks, only that tenant's disks are touched
//! or shown, and they stay its own.

use futures_util::FutureExt as _;
use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_pages::root::check_policy_change;
use hedgerow_protocol::{
    AccessRules, ClassRecord, DISK_NAME_BYTES_MAX, DISK_PAGE_MAX, DiskEdit, DiskEntries, DiskEntry,
    DiskRange, DiskReport, DiskTenancy, Extensions, NewDisk, PolicyChange, RootCommand,
    TAG_OPEN_ON_PURPOSE, TenancyAnswer, TenancyCommand, TenancyQuery, TenancyReply,
    check_data_centre_names,
};

use super::buckets::check_no_access_rules;
use super::{
    Disks, LIST_REPLY_BYTES_MAX, confinement, erasure, handover, new_disk, reach, report_bytes,
    services, settings, shares,
};
use crate::admin::cluster::changed_meanwhile;
use crate::admin::lookup::no_such_disk;
use crate::control::{AdminError, unexpected_answer};

/// The largest sector that Windows supports.
const CSV_BLOCK_BYTES_MAX: u32 = 4096;

impl Disks {
    /// The disk that `edit` asks for, with its owner and rules, and the class that it names.
    pub(in crate::admin) async fn plan_disk(
        &self,
        owner: Option<TenantId>,
        nonce: u64,
        name: String,
        size_bytes: u64,
        edit: &DiskEdit,
    ) -> Result<(NewDisk, DiskTenancy, Option<ClassRecord>), AdminError> {
        services::check_disk_fields(edit)?;
        let confined = self.lookup.confinement(owner).await?;
        let edit = &confinement::with_class(&confined, edit, None);
        let named = self.lookup.class_of(edit).await?;
        confinement::check(&confined, edit, named.as_ref(), None)?;
        let (class, none) = (named.as_ref(), AccessRules::default());
        let mut tenancy = DiskTenancy {
            tenant: self
                .lookup
                .tenant_of(edit, owner.unwrap_or_default(), owner)
                .await?,
            class: class.map(|class| class.name.clone()),
            rules: settings::rules(edit, class, none, owner.is_some())?,
        };
        self.settle_rules(edit, None, &mut tenancy.rules).await?;
        self.secrets.wrap_chap(edit, &mut tenancy.rules).await?;
        Self::pass_on_opening(edit, &mut tenancy);
        let policy = settings::new_policy(edit, class);
        if tenancy.rules.scsi().csv && policy.block_size > CSV_BLOCK_BYTES_MAX {
            let text = "Windows needs a block size of 512 or 4096 for a Cluster Shared Volume";
            return Err(AdminError::invalid(text));
        }
        let description = edit.description.clone().unwrap_or_default();
        let mut new = new_disk(nonce, name, size_bytes, policy, description);
        new.options.extensions = services::options(edit, class, &Extensions::default());
        (self.protect(owner, None, edit.protected, &mut new.options)).await?;
        new.options
            .set_erasure(erasure::after_edit(edit, class, None)?);
        if let Some(names) = edit.data_centres.as_ref().filter(|names| !names.is_empty()) {
            check_data_centre_names(names).map_err(AdminError::invalid)?;
            new.options.set_data_centres(names);
        }
        Ok((new, tenancy, named))
    }

    /// Tells the root that a new disk is to be open even if the cluster closes new disks.
    pub(super) fn pass_on_opening(edit: &DiskEdit, tenancy: &mut DiskTenancy) {
        if edit.opens_on_purpose() {
            (tenancy.rules.extensions).set(TAG_OPEN_ON_PURPOSE, Vec::new());
        }
    }

    pub(in crate::admin) async fn change_disk(
        &self,
        owner: Option<TenantId>,
        (name, disk): (&str, VirtualDiskId),
        revision: u64,
        edit: &DiskEdit,
    ) -> Result<DiskReport, AdminError> {
        services::check_disk_fields(edit)?;
        let entry = self.lookup.entry_for(owner, disk).await?;
        if entry.record.name != name {
            return Err(no_such_disk(name));
        }
        // What follows builds on `entry`, so the root must not apply it to a later revision.
        if revision > entry.revision {
            return Err(changed_meanwhile("disk"));
        }
        shares::check_share_edit(&entry, edit)?;
        crate::admin::lookup::refuse_new_mark(&entry.record, edit.description.as_deref())?;
        if entry.options.is_bucket() {
            check_no_access_rules(name, edit)?;
        }
        let class = self.lookup.class_of(edit).await?;
        let confined = self.lookup.confinement(owner).await?;
        confinement::check(&confined, edit, class.as_ref(), Some(&entry))?;
        let mut policy = settings::policy_change(edit, class.as_ref(), &entry.record.policy)?;
        self.mark_protection(owner, &entry, &mut policy).await?;
        let options = services::options(edit, class.as_ref(), &entry.options.extensions);
        (policy.extensions).ask_for_options(&entry.options.extensions, &options);
        let erasure = erasure::after_change(edit, class.as_ref(), &entry.options)?;
        if erasure != entry.options.erasure() {
            policy.set_erasure(erasure.into());
        }
        if policy != PolicyChange::default() {
            check_policy_change(&policy)?;
            self.check_room_for_change(&entry, &policy).await?;
            self.check_clustering(&entry, &policy).await?;
        }
        let tenant = (self.lookup.tenant_of(edit, entry.record.tenant, owner)).await?;
        let present = handover::rules_to_edit(&entry, edit, tenant)?;
        let former = present.clone();
        let mut tenancy = DiskTenancy {
            tenant,
            class: edit.class.applied_to(entry.labels().class),
            rules: settings::rules(edit, class.as_ref(), present, owner.is_some())?,
        };
        let before = Some((&former, &entry.options));
        self.settle_rules(edit, before, &mut tenancy.rules).await?;
        self.secrets.wrap_chap(edit, &mut tenancy.rules).await?;
        self.secrets.check_nvme_change(&former, &tenancy.rules)?;
        let guarding = (self.guards).guard_handover(&entry, tenant, edit.former_access());
        let handover = guarding.boxed().await?;
        let cut_off = self.hosts_cut_off(&entry, &tenancy.rules).boxed().await;
        let command = TenancyCommand::ChangeDisk {
            disk,
            revision,
            policy: Box::new(policy),
            tenancy: Box::new(tenancy),
        };
        let record = self
            .cluster
            .disk_command(RootCommand::Tenancy(command))
            .await?;
        let grants = (self.guards.complete_handover(&record, handover).boxed()).await?;
        let protected = edit.protected.unwrap_or(entry.options.protected);
        let warning = class.and_then(|class| services::class_warning(&class, &record.policy));
        let mut report = self.report_of_changed(record, protected).await;
        report.warnings.extend(warning.into_iter().chain(grants));
        reach::report_cut_off(&mut report, &cut_off);
        Ok(report)
    }

    /// The connected hosts whose I/O ends when the disk gets these `rules`.
    async fn hosts_cut_off(&self, entry: &DiskEntry, rules: &AccessRules) -> Vec<String> {
        let before = entry.access_rules().unwrap_or_default();
        if before == *rules {
            return Vec::new();
        }
        let mut hosts = self.holders.clients_of(entry.record.disk).await;
        hosts.retain(|host| reach::cuts_off((&before, rules), entry.options.is_share(), host));
        // A host with several paths is listed for each.
        hosts.sort();
        hosts.dedup();
        hosts
    }

    pub(in crate::admin) async fn page_disks(
        &self,
        owner: Option<TenantId>,
        range: DiskRange,
        tenant: Option<&str>,
    ) -> Result<TenancyReply, AdminError> {
        check_range(&range)?;
        let tenant = self.lookup.listed_tenant(owner, tenant).await?;
        let (entries, total, has_more) = self.entry_page(range, tenant).await?;
        let mut disks = self.reports(entries).await;
        // With many proxies, the URLs alone can outgrow a message: the page then ends early.
        let (listed, mut bytes) = (disks.len(), 0);
        disks.retain(|report| {
            let fits = bytes < LIST_REPLY_BYTES_MAX;
            bytes += report_bytes(report);
            fits
        });
        Ok(TenancyReply::Page {
            has_more: has_more || disks.len() < listed,
            disks,
            total,
        })
    }

    /// One page of entries, how many match, and whether more follow.
    async fn entry_page(
        &self,
        range: DiskRange,
        tenant: Option<TenantId>,
    ) -> Result<(DiskEntries, u64, bool), AdminError> {
        match self
            .lookup
            .ask_tenancy(TenancyQuery::Page { range, tenant })
            .await?
        {
            TenancyAnswer::Page {
                entries,
                total,
                has_more,
            } => Ok((entries, total, has_more)),
            _ => Err(unexpected_answer()),
        }
    }
}

fn check_range(range: &DiskRange) -> Result<(), AdminError> {
    if !(1..=DISK_PAGE_MAX).contains(&range.limit) {
        let text = format!("limit {}: use 1 to {DISK_PAGE_MAX}", range.limit);
        return Err(AdminError::invalid(text));
    }
    if range.after.len().max(range.search.len()) > DISK_NAME_BYTES_MAX {
        return Err(AdminError::invalid(format!(
            "a search, like the name that a page follows, has at most {DISK_NAME_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}
