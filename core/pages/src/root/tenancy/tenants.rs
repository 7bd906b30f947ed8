//! Creates, changes and deletes tenants.
//!
//! Invariants: an id is never used again, so a token of a deleted tenant opens nothing and a delayed
//! creation brings no tenant back; a tenant that owns a disk, also in the trash, is not deleted.

use hedgerow_env::TenantId;
use hedgerow_protocol::{
    BlockedCommand, DEDICATED_PROXIES_MAX, DedicatedProxies, LEVEL_SAFE_DEFAULTS, RefusalKind,
    Roles, RootOutcome, RootRefusal, TAG_COUNTS_SNAPSHOTS, TAG_TENANT_TERMS, TENANTS_MAX,
    TenantRecord, check_label, encode,
};

use super::{check_guards_level, quota};
use crate::root::tables::{self, Stop, invalid, refusal};
use crate::root::{keys, snapshots, trash, usage};
use crate::state::{StateError, Update, View};

pub(super) fn read(view: &dyn View, tenant: TenantId) -> Result<Option<TenantRecord>, StateError> {
    tables::read(view, &keys::tenant(tenant))
}

fn id_of(value: &[u8]) -> Result<TenantId, StateError> {
    let id = u32::try_from(tables::number(value)?).map(TenantId);
    id.map_err(|_| StateError::Damaged("a tenant's id is out of range".into()))
}

pub(super) fn named(view: &dyn View, name: &str) -> Result<Option<TenantRecord>, StateError> {
    match view.get(&keys::tenant_name(name))? {
        Some(value) => read(view, id_of(&value)?),
        None => Ok(None),
    }
}

/// The tenants that the rows of the table `kind` point to.
pub(super) fn listed(view: &dyn View, kind: u8) -> Result<Vec<TenantRecord>, StateError> {
    let mut found = Vec::new();
    for (_, value) in tables::rows(view, &keys::kind(kind))? {
        found.extend(read(view, id_of(&value)?)?);
    }
    Ok(found)
}

/// The id that was handed out last.
pub(super) fn newest(view: &dyn View) -> Result<TenantId, StateError> {
    let value = view.get(&keys::kind(keys::NEWEST_TENANT))?;
    value.map_or(Ok(TenantId(0)), |value| id_of(&value))
}

pub(super) fn deleted() -> Stop {
    refusal(RefusalKind::NOT_FOUND, "the tenant was deleted")
}

/// The dedicated proxies of all tenants. A name that no node has any more stands for none.
pub(super) fn dedicated_proxies(view: &dyn View) -> Result<DedicatedProxies, StateError> {
    let tenants = listed(view, keys::DEDICATED)?;
    if tenants.is_empty() {
        return Ok(DedicatedProxies::default());
    }
    let nodes = tables::nodes(view)?;
    let resolve = |tenant: TenantRecord| {
        let named = nodes
            .iter()
            .filter(|one| tenant.proxies.contains(&one.name));
        (tenant.tenant, named.map(|one| one.node).collect())
    };
    Ok(DedicatedProxies(tenants.into_iter().map(resolve).collect()))
}

/// `PutTenant`.
pub(super) fn put(state: &mut dyn Update, record: &TenantRecord) -> Result<RootOutcome, Stop> {
    let (tenant, present) = (record.tenant, read(state, record.tenant)?);
    if present.as_ref() == Some(record) {
        return Ok(RootOutcome::Done);
    }
    check_label("tenant", &record.name, &record.description).map_err(invalid)?;
    if record.extensions.get(TAG_COUNTS_SNAPSHOTS).is_some() {
        check_guards_level(state)?;
    }
    if record.extensions.get(TAG_TENANT_TERMS).is_some() {
        check_terms(state, record)?;
    }
    // The tags of the committed level, not those of this build: every replica must decide alike.
    let checked = record
        .extensions
        .check(&[TAG_COUNTS_SNAPSHOTS, TAG_TENANT_TERMS]);
    checked.map_err(|error| invalid(format!("tenant: {error}")))?;
    let is_next = match &present {
        Some(present) => present.revision + 1 == record.revision && present.name == record.name,
        None if record.revision > 0 => return Err(deleted()),
        None => newest(state)?.0.checked_add(1) == Some(tenant.0),
    };
    if !is_next {
        let message = "the tenant was changed meanwhile";
        return Err(refusal(RefusalKind::CHANGED, message));
    }
    let former = present.as_ref().map_or(&[][..], |one| &one.proxies);
    check_proxies(state, &record.proxies, former)?;
    let id = u64::from(tenant.0);
    if present.is_none() {
        check_new(state, &record.name)?;
        tables::write_number(state, &keys::tenant_name(&record.name), id)?;
        tables::write_number(state, &keys::kind(keys::NEWEST_TENANT), id)?;
    }
    // It refuses only a tenant that has disks, for which nothing has been written yet.
    snapshots::quota::set_counted(state, tenant, record.counts_snapshots())?;
    match record.proxies.is_empty() {
        true => state.delete(&keys::dedicated(tenant))?,
        false => tables::write_number(state, &keys::dedicated(tenant), id)?,
    }
    state.put(&keys::tenant(tenant), &encode(record))?;
    Ok(RootOutcome::Done)
}

fn check_terms(view: &dyn View, record: &TenantRecord) -> Result<(), Stop> {
    // Older replicas refuse the field too, as one that they do not know.
    let (needed, committed) = (LEVEL_SAFE_DEFAULTS, tables::feature_level(view)?);
    if committed < needed {
        return Err(RootRefusal::FeatureLevel { needed, committed }.into());
    }
    let terms = record.stated_terms();
    let terms = terms.ok_or_else(|| invalid("the tenant's terms cannot be read"))?;
    Ok(terms.check().map_err(invalid)?)
}

fn check_new(view: &dyn View, name: &str) -> Result<(), Stop> {
    if named(view, name)?.is_some() {
        let message = format!("a tenant called {name:?} exists");
        return Err(refusal(RefusalKind::EXISTS, message));
    }
    let may_be_full = newest(view)?.0 as usize >= TENANTS_MAX;
    if may_be_full && tables::rows(view, &keys::kind(keys::TENANT_NAME))?.len() >= TENANTS_MAX {
        let message = format!("a cluster has at most {TENANTS_MAX} tenants: delete some");
        return Err(refusal(RefusalKind::QUOTA_EXCEEDED, message));
    }
    Ok(())
}

/// Only new names are checked, so that a tenant whose proxy was removed can still be changed.
fn check_proxies(view: &dyn View, names: &[String], former: &[String]) -> Result<(), Stop> {
    let all = listed(view, keys::DEDICATED)?;
    let dedicated: usize = all.iter().map(|tenant| tenant.proxies.len()).sum();
    if dedicated - former.len() + names.len() > DEDICATED_PROXIES_MAX {
        let message =
            format!("all tenants together have at most {DEDICATED_PROXIES_MAX} dedicated proxies");
        return Err(refusal(RefusalKind::QUOTA_EXCEEDED, message));
    }
    let nodes = tables::nodes(view)?;
    for name in names.iter().filter(|name| !former.contains(name)) {
        let reason = match nodes.iter().find(|node| node.name == *name) {
            Some(node) if node.roles.contains(Roles::PROXY) => continue,
            Some(_) => format!("node {name} does not have the role proxy"),
            None => format!("no node is called {name:?}; `hedgerow status` shows them"),
        };
        return Err(invalid(reason).into());
    }
    Ok(())
}

/// `DeleteTenant`.
pub(super) fn delete(state: &mut dyn Update, tenant: TenantId) -> Result<RootOutcome, Stop> {
    let Some(TenantRecord { name, .. }) = read(state, tenant)? else {
        return Ok(RootOutcome::Done);
    };
    let disks = quota::usage(state, tenant)?.disks;
    if disks > 0 {
        let message = format!(
            "tenant {name} still owns {disks} disk{}: delete or reassign what it owns first (CLI: \
             `hedgerow disk list --tenant {name}`)",
            if disks == 1 { "" } else { "s" }
        );
        return Err(refusal(RefusalKind::IN_USE, message));
    }
    let cause = format!("tenant {name} still owns what is");
    trash::check_unblocked(state, &BlockedCommand::DeleteTenant(name.clone()), &cause)?;
    snapshots::quota::set_counted(state, tenant, false)?;
    state.delete(&keys::tenant_name(&name))?;
    state.delete(&keys::tenant_usage(tenant))?;
    state.delete(&keys::dedicated(tenant))?;
    state.delete(&keys::tenant(tenant))?;
    if tables::feature_level(state)? >= LEVEL_SAFE_DEFAULTS {
        usage::remember_tenant(state, tenant, name)?;
    }
    Ok(RootOutcome::Done)
}
