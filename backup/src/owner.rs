//! The tenant and the data centres of a restored disk, share or bucket.
//!
//! Invariants: a restore never guesses either, and a tenant is known by its cluster and id, since
//! anybody may be given its name.

use hedgerow_admin::{AdminClient, DiskDetails, DiskSpec};

use crate::manifest::SourceDisk;
use crate::{BackupError, Result};

/// Where a backup is restored, and what is left there of its source.
pub(crate) struct Origin {
    pub(crate) is_same_cluster: bool,
    /// The disk that was backed up, if this cluster still has it.
    pub(crate) original: Option<DiskDetails>,
    /// Whether the tenant that the backup records is still in this cluster.
    pub(crate) has_recorded_tenant: bool,
}

impl Origin {
    pub(crate) async fn find(client: &AdminClient, source: &SourceDisk) -> Result<Self> {
        let mut origin = Self {
            is_same_cluster: client.cluster_id().await? == source.cluster,
            original: None,
            has_recorded_tenant: false,
        };
        if origin.is_same_cluster {
            origin.original = crate::access::original(client, source).await?;
            if let Some(access) = source.access.as_ref().filter(|it| it.tenant_id.is_some()) {
                origin.has_recorded_tenant = (client.list_tenants().await?.iter()).any(|it| {
                    (Some(it.id), Some(&it.name)) == (access.tenant_id, access.tenant.as_ref())
                });
            }
        }
        Ok(origin)
    }

    /// Gives `spec` its tenant. Returns whether that is another than the one for which the access
    /// rules or grants that it would inherit were set.
    pub(crate) fn choose_tenant(&self, source: &SourceDisk, spec: &mut DiskSpec) -> Result<bool> {
        let present = self.original.as_ref().map(|it| it.tenant.clone());
        let recorded = self.recorded_tenant(source);
        spec.tenant = match (spec.tenant.take(), &recorded) {
            (Some(given), _) => Some(given).filter(|name| name != "none"),
            (None, Ok(tenant)) if present.as_ref().is_none_or(|it| it == tenant) => tenant.clone(),
            (None, unusable) => {
                let (name, moved) = (&source.name, "has had another tenant since the backup");
                let reason = unusable.as_ref().map_or_else(String::as_str, |_| moved);
                return Err(BackupError::invalid(format!(
                    "{name} {reason}: choose the owner of the copy (CLI: --tenant NAME or \
                     --tenant none) (REST: tenant)"
                )));
            }
        };
        // A disk inherits the original's present rules. A bucket inherits the backup's grants, but
        // only those that the original still has.
        Ok(present.or(recorded.ok()).as_ref() != Some(&spec.tenant))
    }

    /// The owner at the time of the backup, or why this cluster has no such owner.
    fn recorded_tenant(&self, source: &SourceDisk) -> std::result::Result<Option<String>, String> {
        let present = self.original.as_ref().map(|it| it.tenant.clone());
        let Some(access) = &source.access else {
            return present.ok_or_else(|| "has a backup that does not record its tenant".into());
        };
        let Some(name) = &access.tenant else {
            return Ok(None);
        };
        let reason = match (self.is_same_cluster, access.tenant_id) {
            (false, _) => "of another cluster",
            (true, Some(_)) if self.has_recorded_tenant => return Ok(Some(name.clone())),
            (true, Some(_)) => "that has been deleted",
            (true, None) if present.as_ref() == Some(&access.tenant) => {
                return Ok(Some(name.clone()));
            }
            (true, None) => "that its backup records only by name",
        };
        Err(format!("belonged to a tenant {name} {reason}"))
    }

    /// Gives `spec` its data centres. Returns whether it has inherited any.
    pub(crate) fn choose_data_centres(
        &self,
        source: &SourceDisk,
        spec: &mut DiskSpec,
    ) -> Result<bool> {
        if !spec.data_centres.is_empty() {
            if spec.data_centres == ["any"] {
                spec.data_centres.clear();
            }
            return Ok(false);
        }
        spec.data_centres = match &self.original {
            Some(original) => {
                if !original.data_centres.is_empty() && spec.class.is_none() {
                    // The backup's placement rule may not allow them.
                    spec.placement.get_or_insert(original.disk.policy.placement);
                }
                original.data_centres.clone()
            }
            None => source.settings.get("data_centres").unwrap_or_default(),
        };
        if !self.is_same_cluster && !spec.data_centres.is_empty() {
            return Err(BackupError::invalid(format!(
                "{} was kept within the data centres {} of another cluster: choose those of the \
                 copy (CLI: --data-centres NAMES or --data-centres any) (REST: data_centres)",
                source.name,
                spec.data_centres.join(", ")
            )));
        }
        Ok(!spec.data_centres.is_empty())
    }
}
