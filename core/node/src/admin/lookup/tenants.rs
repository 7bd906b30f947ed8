//! Finds tenants, and resolves the tenant that a request names.

use std::collections::BTreeMap;

use hedgerow_env::{TenantId, WallTime};
use hedgerow_protocol::{
    DiskEdit, DiskRecord, Edit, LABEL_BYTES_MAX, LEVEL_SAFE_DEFAULTS, RecordTable, RefusalKind,
    RootAnswer, RootQuery, TenancyAnswer, TenancyQuery, TenantReport,
};

use super::Lookup;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::{AdminError, unexpected_answer};

pub(in crate::admin) fn no_such_tenant(name: &str) -> AdminError {
    let name: String = name.chars().take(LABEL_BYTES_MAX + 1).collect();
    let text = format!("no tenant is called {name:?} (CLI: `hedgerow tenant list` shows them)");
    AdminError::Refused(RefusalKind::NOT_FOUND, text)
}

/// A tenant or class that a request refers to is part of its input.
pub(in crate::admin) fn as_invalid(error: AdminError) -> AdminError {
    match error {
        AdminError::Refused(RefusalKind::NOT_FOUND, text) => AdminError::invalid(text),
        other => other,
    }
}

impl Lookup {
    /// Every tenant, by name.
    pub(in crate::admin) async fn tenants(&self) -> Result<Vec<TenantReport>, AdminError> {
        Ok(self.ask_tenants(TenancyQuery::Tenants).await?.0)
    }

    /// The tenant of this name.
    pub(in crate::admin) async fn tenant_named(
        &self,
        name: &str,
    ) -> Result<TenantReport, AdminError> {
        if name.len() > LABEL_BYTES_MAX {
            return Err(no_such_tenant(name));
        }
        let query = TenancyQuery::TenantByName(name.to_owned());
        let found = self.ask_tenants(query).await?.0.pop();
        found.ok_or_else(|| no_such_tenant(name))
    }

    /// The tenant of this id, unless it was deleted.
    pub(in crate::admin) async fn tenant_by_id(
        &self,
        tenant: TenantId,
    ) -> Result<Option<TenantReport>, AdminError> {
        let query = TenancyQuery::TenantById(tenant);
        Ok(self.ask_tenants(query).await?.0.pop())
    }

    /// The disks that `tenant` owns, by name.
    pub(in crate::admin) async fn tenant_disks(
        &self,
        tenant: TenantId,
    ) -> Result<Vec<DiskRecord>, AdminError> {
        match self.ask_tenancy(TenancyQuery::DisksOf(tenant)).await? {
            TenancyAnswer::Disks(records) => Ok(records),
            _ => Err(unexpected_answer()),
        }
    }

    /// The tenants that match, and the id that was handed out last.
    pub(in crate::admin) async fn ask_tenants(
        &self,
        query: TenancyQuery,
    ) -> Result<(Vec<TenantReport>, TenantId), AdminError> {
        match self.ask_tenancy(query).await? {
            TenancyAnswer::Tenants { tenants, newest } => Ok((tenants, newest)),
            _ => Err(unexpected_answer()),
        }
    }

    /// The owner after `edit` of a disk that `present` owns.
    pub(in crate::admin) async fn tenant_of(
        &self,
        edit: &DiskEdit,
        present: TenantId,
        owner: Option<TenantId>,
    ) -> Result<TenantId, AdminError> {
        match (&edit.tenant, owner) {
            (Edit::Keep, _) => Ok(present),
            (Edit::Clear, None) => Ok(TenantId(0)),
            (Edit::Set(name), None) => {
                let tenant = self.tenant_named(name).await.map_err(as_invalid)?;
                Ok(tenant.record.tenant)
            }
            (Edit::Set(name), Some(owner)) if self.is_called(owner, name).await? => Ok(owner),
            (Edit::Set(_) | Edit::Clear, Some(_)) => Err(AdminError::Refused(
                RefusalKind::FORBIDDEN,
                "a tenant cannot give a disk another owner".into(),
            )),
        }
    }

    /// The tenant that a list is confined to, if its caller names `tenant`.
    pub(in crate::admin) async fn listed_tenant(
        &self,
        owner: Option<TenantId>,
        tenant: Option<&str>,
    ) -> Result<Option<TenantId>, AdminError> {
        match (tenant, owner) {
            (None, _) => Ok(owner),
            (Some(name), None) => Ok(Some(self.tenant_named(name).await?.record.tenant)),
            (Some(name), Some(own)) if self.is_called(own, name).await? => Ok(owner),
            (Some(name), Some(_)) => Err(no_such_tenant(name)),
        }
    }

    /// When the tokens or the access keys were used last, by the keys of their records.
    pub(in crate::admin) async fn last_uses(
        &self,
        table: RecordTable,
    ) -> Result<BTreeMap<String, WallTime>, AdminError> {
        if self.groups.directory().view().state.feature_level < LEVEL_SAFE_DEFAULTS {
            return Ok(BTreeMap::new());
        }
        match self.ask_tenancy(TenancyQuery::LastUses(table)).await? {
            TenancyAnswer::LastUses(uses) => Ok(uses.into_iter().collect()),
            _ => Err(unexpected_answer()),
        }
    }

    async fn is_called(&self, tenant: TenantId, name: &str) -> Result<bool, AdminError> {
        let found = self.tenant_by_id(tenant).await?;
        Ok(found.is_some_and(|found| found.record.name == name))
    }

    pub(in crate::admin) async fn ask_tenancy(
        &self,
        query: TenancyQuery,
    ) -> Result<TenancyAnswer, AdminError> {
        let query = RootQuery::Tenancy(query);
        match self.groups.root_query(query, GROUP_TIMEOUT).await? {
            RootAnswer::Tenancy(answer) => Ok(answer),
            _ => Err(unexpected_answer()),
        }
    }
}
