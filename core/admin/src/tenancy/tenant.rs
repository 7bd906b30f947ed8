//! Tenants: their JSON forms, and the requests that create, show and change them.

use hedgerow_env::TenantId;
use hedgerow_protocol::{TenancyReply, TenancyRequest, TenantEdit, TenantReport, TermsEdit};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Qos, QosChange, nullable, unexpected};
use crate::{AdminClient, AdminError};

/// An owner of disks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Tenant {
    /// Its name.
    pub name: String,
    /// Its id, which is never used again.
    pub id: u32,
    /// Free text for people.
    pub description: String,
    /// Limit on `provisioned_bytes`; `null` is no limit.
    pub quota_bytes: Option<u64>,
    /// Whether each snapshot counts against the quota, with the size that its disk had.
    pub quota_counts_snapshots: bool,
    /// The sizes of its disks together, whatever has been written to them, and `snapshot_bytes`.
    pub provisioned_bytes: u64,
    /// What its snapshots count; `null` if they do not.
    pub snapshot_bytes: Option<u64>,
    /// The first 24 disks whose next scheduled snapshot does not fit the quota.
    pub refused_schedules: Vec<String>,
    /// How many disks it owns.
    pub disks: u64,
    /// The nodes that alone export its disks; empty for the shared ones.
    pub proxies: Vec<String>,
    /// Its speed limits, over all its disks, shares and buckets and all nodes.
    pub qos: Qos,
    /// The classes that it is confined to, its default first; empty if it may choose any setting.
    pub classes: Vec<String>,
    /// No client reaches its data.
    pub suspended: bool,
    /// A change is conditional on this.
    #[serde(skip)]
    revision: u64,
    /// Its entity tag, for `If-Match`.
    pub etag: String,
}

impl From<TenantReport> for Tenant {
    fn from(report: TenantReport) -> Self {
        let terms = report.record.terms();
        Self {
            qos: terms.limits.into(),
            classes: terms.classes,
            suspended: terms.is_suspended,
            etag: crate::etag::tenant(&report.record),
            quota_counts_snapshots: report.record.counts_snapshots(),
            snapshot_bytes: report.snapshot_bytes(),
            refused_schedules: report.refused_schedules(),
            name: report.record.name,
            id: report.record.tenant.0,
            description: report.record.description,
            quota_bytes: report.record.quota_bytes,
            provisioned_bytes: report.provisioned_bytes,
            disks: report.disks,
            proxies: report.record.proxies,
            revision: report.record.revision,
        }
    }
}

/// A tenant to be created.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTenant {
    /// Its name.
    #[schema(pattern = "^[a-z0-9][a-z0-9.-]{0,62}$", example = "acme")]
    pub name: String,
    /// Free text for people, at most 1,024 bytes.
    #[serde(default)]
    #[schema(max_length = 1024)]
    pub description: String,
    /// Limit on the sizes of its disks together; no limit by default.
    pub quota_bytes: Option<u64>,
    /// The names of the nodes that alone export its disks. Leave it out, or give `["any"]`, for the
    /// shared ones. An empty list is refused.
    #[serde(default, deserialize_with = "super::non_empty")]
    #[schema(min_items = 1, max_items = 256)]
    pub proxies: Vec<String>,
    /// Whether each snapshot counts against the quota, with the size that its disk had.
    pub quota_counts_snapshots: Option<bool>,
    /// Its speed limits, over all its disks, shares and buckets and all nodes; none by default.
    #[serde(default)]
    pub qos: QosChange,
    /// The only classes that it may use, its default first. Leave it out, or give `["any"]`, to let it
    /// choose any setting. An empty list is refused.
    #[serde(default, deserialize_with = "super::non_empty")]
    #[schema(min_items = 1, max_items = 32)]
    pub classes: Vec<String>,
}

/// The settings of a tenant that are to change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TenantChange {
    /// Free text for people, at most 1,024 bytes.
    #[schema(max_length = 1024)]
    pub description: Option<String>,
    /// Its quota; `null` removes it. A quota below the usage stops growth and deletes nothing.
    #[serde(default, deserialize_with = "nullable")]
    #[schema(value_type = Option<u64>)]
    pub quota_bytes: Option<Option<u64>>,
    /// The names of the nodes that alone export its disks; `["any"]` for the shared ones. An empty
    /// list is refused.
    #[schema(min_items = 1, max_items = 256)]
    pub proxies: Option<Vec<String>>,
    /// Whether each snapshot counts against the quota, with the size that its disk had.
    pub quota_counts_snapshots: Option<bool>,
    /// Its speed limits, over all its disks, shares and buckets and all nodes.
    #[serde(default)]
    pub qos: QosChange,
    /// The only classes that it may use, its default first; `["any"]` lets it choose any setting. An
    /// empty list is refused. Its disks stay as they are.
    #[schema(min_items = 1, max_items = 32)]
    pub classes: Option<Vec<String>>,
    /// While it is true, no client reaches the tenant's data. Operators, backups and mirrors do.
    pub suspended: Option<bool>,
}

/// The cluster records `any` as an empty list. `what` names the list, and `lifted` the effect of `any`.
fn unless_any(
    names: Option<Vec<String>>,
    (what, lifted): (&str, &str),
) -> Result<Option<Vec<String>>, AdminError> {
    match names {
        Some(names) if names.is_empty() => Err(super::invalid(format!(
            "the list of {what} is empty: name at least one, or `any` for {lifted}"
        ))),
        Some(names) if names == ["any"] => Ok(Some(Vec::new())),
        names => Ok(names),
    }
}

impl TenantChange {
    fn into_edit(self) -> Result<TenantEdit, AdminError> {
        let mut edit = TenantEdit {
            description: self.description,
            quota_bytes: self.quota_bytes.into(),
            proxies: unless_any(self.proxies, ("proxies", "the shared proxies"))?,
            ..TenantEdit::default()
        };
        if let Some(counts) = self.quota_counts_snapshots {
            edit.set_counts_snapshots(counts);
        }
        edit.set_terms(&TermsEdit {
            limits: self.qos.into(),
            classes: unless_any(self.classes, ("classes", "every setting"))?,
            is_suspended: self.suspended,
        });
        Ok(edit)
    }
}

impl AdminClient {
    /// Creates a tenant. A repeat with the same `nonce` returns the tenant made first.
    ///
    /// # Errors
    /// `Exists`, `Invalid`, `NeedsUpgrade`, or no answer.
    pub async fn create_tenant(
        &self,
        tenant: NewTenant,
        nonce: Option<u64>,
    ) -> Result<Tenant, AdminError> {
        // Defaults are not sent, so that they need no upgrade.
        let limiting =
            |names: Vec<String>| Some(names).filter(|it| !it.is_empty() && *it != ["any"]);
        let change = TenantChange {
            description: Some(tenant.description),
            quota_bytes: tenant.quota_bytes.map(Some),
            proxies: limiting(tenant.proxies),
            quota_counts_snapshots: tenant.quota_counts_snapshots.filter(|counts| *counts),
            qos: QosChange {
                max_iops: tenant.qos.max_iops.flatten().map(Some),
                max_bytes_per_second: tenant.qos.max_bytes_per_second.flatten().map(Some),
            },
            classes: limiting(tenant.classes),
            suspended: None,
        };
        let edit = change.into_edit()?;
        let (nonce, name) = (self.nonce_or_drawn(nonce), tenant.name);
        let request = TenancyRequest::CreateTenant { nonce, name, edit };
        self.one_tenant(request).await
    }

    /// Every tenant that the caller may see, by name.
    ///
    /// # Errors
    /// No answer.
    pub async fn list_tenants(&self) -> Result<Vec<Tenant>, AdminError> {
        match self.call_tenancy(TenancyRequest::ListTenants).await? {
            TenancyReply::Tenants(tenants) => Ok(tenants.into_iter().map(Into::into).collect()),
            other => Err(unexpected(other)),
        }
    }

    /// The tenant of this name.
    ///
    /// # Errors
    /// `NotFound`, or no answer.
    pub async fn show_tenant(&self, name: &str) -> Result<Tenant, AdminError> {
        let name = name.to_owned();
        self.one_tenant(TenancyRequest::ShowTenant { name }).await
    }

    /// Changes a tenant that has not changed since `seen` was read.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `NeedsUpgrade`, `Unavailable` when it has changed, or no answer.
    pub async fn change_tenant(
        &self,
        seen: &Tenant,
        change: TenantChange,
    ) -> Result<Tenant, AdminError> {
        let request = TenancyRequest::SetTenant {
            name: seen.name.clone(),
            tenant: TenantId(seen.id),
            revision: seen.revision,
            edit: change.into_edit()?,
        };
        self.one_tenant(request).await
    }

    /// Deletes a tenant. Succeeds if it is already gone.
    ///
    /// # Errors
    /// `InUse` while it owns disks, or no answer.
    pub async fn delete_tenant(&self, seen: &Tenant) -> Result<(), AdminError> {
        let (name, tenant) = (seen.name.clone(), TenantId(seen.id));
        let request = TenancyRequest::DeleteTenant { name, tenant };
        self.call_tenancy(request).await.map(drop)
    }

    async fn one_tenant(&self, request: TenancyRequest) -> Result<Tenant, AdminError> {
        match self.call_tenancy(request).await? {
            TenancyReply::Tenant(report) => Ok((*report).into()),
            other => Err(unexpected(other)),
        }
    }
}
