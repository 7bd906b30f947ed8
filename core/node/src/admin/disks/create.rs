//! The one path that creates a disk or a share.

use hedgerow_env::TenantId;
use hedgerow_protocol::{ClassRecord, DiskEdit, DiskRecord, DiskReport};

use super::{Disks, settings};
use crate::control::AdminError;

/// A request to create a disk or a share.
pub(in crate::admin) struct Creation {
    pub(in crate::admin) nonce: u64,
    pub(in crate::admin) name: String,
    pub(in crate::admin) size_bytes: u64,
    pub(in crate::admin) edit: Box<DiskEdit>,
}

/// A disk that the root has committed.
struct CreatedDisk {
    record: DiskRecord,
    protected: bool,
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
        let mut report = (self.report_of_changed(created.record, created.protected)).await;
        if let Some(class) = &created.class {
            let (policy, topology) = (
                &report.view.record.policy,
                self.cluster.known_topology().await,
            );
            let warning = settings::residence_warning(class, policy, &topology);
            report.warnings.extend(warning);
        }
        if owner.is_none() {
            report.warnings.extend(self.outside_classes(&report).await);
        }
        Ok(report)
    }

    /// Tells an operator that a new disk has none of the classes to which its tenant is confined.
    async fn outside_classes(&self, report: &DiskReport) -> Option<String> {
        let tenant = Some(report.view.record.tenant).filter(|tenant| tenant.0 != 0)?;
        let confined = self.lookup.confinement(Some(tenant)).await.ok()?;
        let class = report.tenancy().labels.class.unwrap_or_default();
        (!confined.allows(&class)).then(|| {
            format!(
                "its tenant is confined to the classes {}, and it has none of them (CLI: `hedgerow \
                 disk set {} --class`)",
                confined.0.join(", "),
                report.view.record.name
            )
        })
    }
}
