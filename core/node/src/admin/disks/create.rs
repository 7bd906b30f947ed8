//! The one path that creates a disk or a share, and the door to it for the three requests from
//! before protocol version 6.
//!
//! Invariant: each older request gets the reply that it was released with.

use hedgerow_env::TenantId;
use hedgerow_protocol::{
    AdminReply, ClassRecord, DiskEdit, DiskRecord, DiskReport, DiskTenancy, Policy,
};

use super::{Disks, settings};
use crate::admin::cluster::view;
use crate::control::AdminError;

/// A request to create a disk or a share.
pub(in crate::admin) struct Creation {
    pub(in crate::admin) nonce: u64,
    pub(in crate::admin) name: String,
    pub(in crate::admin) size_bytes: u64,
    pub(in crate::admin) edit: Box<DiskEdit>,
}

impl Creation {
    /// From one of the older requests.
    pub(in crate::admin) fn older(
        (nonce, name, size_bytes): (u64, String, u64),
        policy: &Policy,
        description: String,
        protected: bool,
        data_centres: Vec<String>,
    ) -> Self {
        let mut edit = DiskEdit::of_new_disk(policy, description, protected, data_centres);
        edit.await_nodes();
        Self {
            nonce,
            name,
            size_bytes,
            edit: Box::new(edit),
        }
    }
}

/// A disk that the root has committed.
struct CreatedDisk {
    record: DiskRecord,
    protected: bool,
    /// Whether it has no owner, class or rule, so that nodes of feature level 1 may export it.
    is_plain: bool,
    class: Option<ClassRecord>,
}

impl Disks {
    async fn create(
        &self,
        owner: Option<TenantId>,
        asked: Creation,
    ) -> Result<CreatedDisk, AdminError> {
        let edit = &asked.edit;
        let planned = self.plan_disk(owner, asked.nonce, asked.name, asked.size_bytes, edit);
        let (mut new, tenancy, class) = Box::pin(planned).await?;
        if let Some(share) = edit.share() {
            self.plan_share(owner, &mut new, (edit, &share))?;
        }
        let too_few_nodes = match edit.awaits_nodes() && owner.is_none() {
            true => AdminError::TryAgain,
            false => AdminError::invalid,
        };
        Ok(CreatedDisk {
            protected: new.options.protected,
            is_plain: tenancy == DiskTenancy::default(),
            class,
            record: self.commit_new_disk(new, tenancy, too_few_nodes).await?,
        })
    }

    /// Creates a disk, which belongs to `owner` if there is one, and waits until hosts can use it.
    pub(in crate::admin) async fn provision(
        &self,
        owner: Option<TenantId>,
        creation: Creation,
    ) -> Result<DiskReport, AdminError> {
        let created = Box::pin(self.create(owner, creation)).await?;
        if created.is_plain {
            self.wait_for_old_portals().await;
        }
        let mut report = (self.report_of_changed(created.record, created.protected)).await;
        if let Some(class) = &created.class {
            let (policy, topology) = (
                &report.view.record.policy,
                self.cluster.known_topology().await,
            );
            let warning = settings::residence_warning(class, policy, &topology);
            report.warnings.extend(warning);
        }
        Ok(report)
    }

    /// As [`Self::provision`], with the reply of the older requests that have options.
    pub(in crate::admin) async fn create_and_report(
        &self,
        owner: Option<TenantId>,
        creation: Creation,
    ) -> Result<AdminReply, AdminError> {
        let report = Box::pin(self.provision(owner, creation)).await?;
        Ok(AdminReply::DiskReport(Box::new(report)))
    }

    /// Answers the oldest request, whose client waits for the disk's export by itself.
    pub(in crate::admin) async fn create_and_view(
        &self,
        owner: Option<TenantId>,
        creation: Creation,
    ) -> Result<AdminReply, AdminError> {
        let created = Box::pin(self.create(owner, creation)).await?;
        Ok(AdminReply::Disk(view(
            created.record,
            &self.cluster.exports().await,
        )))
    }
}
