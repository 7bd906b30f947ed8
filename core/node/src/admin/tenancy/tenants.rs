//! Shows, creates, changes and deletes tenants.

use hedgerow_env::TenantId;
use hedgerow_protocol::{
    DEDICATED_PROXIES_MAX, LEVEL_SAFE_DEFAULTS, RefusalKind, RootCommand, RootOutcome, RootRefusal,
    TAG_COUNTS_SNAPSHOTS, TAG_GRANTED_BY_ID, TAG_TENANT_TERMS, TENANT_CLASSES_MAX, TenancyCommand,
    TenancyQuery, TenantEdit, TenantRecord, TenantReport, check_label,
};

use super::Tenancy;
use crate::admin::cluster::{changed_meanwhile, check_extensions, unexpected};
use crate::admin::lookup::{as_invalid, no_such_tenant};
use crate::control::AdminError;

/// Attempts to take the next id before the caller is told to try again.
const CREATE_ATTEMPTS_MAX: usize = 32;
/// Longest name of a node in bytes: the 64 characters that its configuration allows.
const NODE_NAME_BYTES_MAX: usize = 256;

/// Keeps oversized input out of the root's log.
fn check(record: &TenantRecord) -> Result<(), AdminError> {
    check_label("tenant", &record.name, &record.description).map_err(AdminError::invalid)?;
    record.terms().check().map_err(AdminError::invalid)?;
    let names = &record.proxies;
    let is_too_long = |name: &String| name.len() > NODE_NAME_BYTES_MAX;
    if names.len() > DEDICATED_PROXIES_MAX || names.iter().any(is_too_long) {
        return Err(AdminError::invalid(format!(
            "dedicated proxies: give the names of at most {DEDICATED_PROXIES_MAX} nodes"
        )));
    }
    Ok(())
}

impl Tenancy {
    async fn check_edit(&self, edit: &TenantEdit) -> Result<(), AdminError> {
        let mut others = edit.extensions.clone();
        others.remove(TAG_COUNTS_SNAPSHOTS);
        let Some(terms) = edit.terms() else {
            return check_extensions(&others);
        };
        others.remove(TAG_TENANT_TERMS);
        check_extensions(&others)?;
        self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await?;
        for class in terms.classes.iter().flatten().take(TENANT_CLASSES_MAX) {
            self.lookup.class_named(class).await.map_err(as_invalid)?;
        }
        Ok(())
    }

    /// The tenants that a caller that is confined to `owner` may see.
    pub(super) async fn tenants_for(
        &self,
        owner: Option<TenantId>,
    ) -> Result<Vec<TenantReport>, AdminError> {
        match owner {
            Some(tenant) => Ok(self
                .lookup
                .tenant_by_id(tenant)
                .await?
                .into_iter()
                .collect()),
            None => self.lookup.tenants().await,
        }
    }

    /// The tenant of this name, if a caller that is confined to `owner` may see it.
    pub(super) async fn tenant_for(
        &self,
        owner: Option<TenantId>,
        name: &str,
    ) -> Result<TenantReport, AdminError> {
        let Some(tenant) = owner else {
            return self.lookup.tenant_named(name).await;
        };
        let own = self.lookup.tenant_by_id(tenant).await?;
        own.filter(|own| own.record.name == name)
            .ok_or_else(|| no_such_tenant(name))
    }

    pub(super) async fn create_tenant(
        &self,
        nonce: u64,
        name: &str,
        edit: &TenantEdit,
    ) -> Result<TenantReport, AdminError> {
        self.check_edit(edit).await?;
        let mut record = edit.applied_to(TenantRecord {
            nonce,
            name: name.to_owned(),
            ..TenantRecord::default()
        });
        check(&record)?;
        record.extensions.set(TAG_GRANTED_BY_ID, Vec::new());
        for _ in 0..CREATE_ATTEMPTS_MAX {
            let query = TenancyQuery::TenantByName(name.to_owned());
            let (mut found, newest) = self.lookup.ask_tenants(query).await?;
            if let Some(made) = found.pop().filter(|found| found.record.nonce == nonce) {
                return Ok(made);
            }
            record.tenant = TenantId(newest.0.saturating_add(1));
            if self.put_tenant(&record).await? {
                let mut made = TenantReport {
                    record,
                    ..TenantReport::default()
                };
                if made.record.counts_snapshots() {
                    made.set_snapshot_bytes(0);
                }
                return Ok(made);
            }
        }
        let text = "other requests keep creating tenants";
        Err(AdminError::TryAgain(text.into()))
    }

    pub(super) async fn set_tenant(
        &self,
        (name, tenant): (&str, TenantId),
        revision: u64,
        edit: &TenantEdit,
    ) -> Result<TenantReport, AdminError> {
        self.check_edit(edit).await?;
        let present = self.lookup.tenant_named(name).await?;
        if present.record.tenant != tenant {
            return Err(changed_meanwhile("tenant"));
        }
        let mut record = edit.applied_to(present.record.clone());
        record.revision = revision.saturating_add(1);
        check(&record)?;
        // The root takes it as the next revision, or as a retry if it has exactly this record.
        if revision > present.record.revision || !self.put_tenant(&record).await? {
            return Err(changed_meanwhile("tenant"));
        }
        if record.counts_snapshots() || present.record.counts_snapshots() {
            // What counts, or fits, has changed with it.
            let now = self.lookup.tenant_named(name).await;
            return now.map_err(|error| AdminError::Unknown(error.text().to_owned()));
        }
        Ok(TenantReport { record, ..present })
    }

    pub(super) async fn delete_tenant(&self, name: &str, id: TenantId) -> Result<(), AdminError> {
        // The audit log records the name, so it must be that of the tenant which is deleted.
        if let Some(found) = self.lookup.tenant_by_id(id).await? {
            if found.record.name != name {
                return Err(no_such_tenant(name));
            }
            self.peers
                .check_no_peer_names(("tenant", name), |peer| peer.tenant.as_deref())
                .await?;
            self.buckets.check_no_destination_for(id).await?;
        }
        let command = RootCommand::Tenancy(TenancyCommand::DeleteTenant(id));
        match self.cluster.command(command).await? {
            RootOutcome::Done => Ok(()),
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        }
    }

    /// False if another change came first.
    async fn put_tenant(&self, record: &TenantRecord) -> Result<bool, AdminError> {
        let command = TenancyCommand::PutTenant(Box::new(record.clone()));
        match self.cluster.command(RootCommand::Tenancy(command)).await? {
            RootOutcome::Done => Ok(true),
            RootOutcome::Refused(RootRefusal::Coded {
                kind: RefusalKind::CHANGED,
                ..
            }) => Ok(false),
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        }
    }
}
