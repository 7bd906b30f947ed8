//! What to tell whoever shows, copies or hands over a bucket about its grants.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::TenantId;
use hedgerow_protocol::{ACCESS_KEY_ID_BYTES, BucketConfig};
use serde_json::Value;

use super::acl::{Acl, Grantee};
use super::container::{self, ContainerSettings, tenant_of_item};
use super::policy::{self, POLICY_KEYS, POLICY_TENANTS};

/// Names that one warning lists, so that it stays a line or two.
const NAMED_MAX: usize = 8;
/// The hexadecimal digits of the id of a Keystone project.
const PROJECT_ID_DIGITS: usize = 32;

/// The tenants and the access keys of a cluster.
#[derive(Debug, Clone)]
pub struct Identities {
    tenants: BTreeMap<String, TenantId>,
    keys: BTreeSet<String>,
}

impl Identities {
    /// From the tenants' names and ids, and the keys' ids.
    pub fn new(
        tenants: impl IntoIterator<Item = (String, TenantId)>,
        keys: impl IntoIterator<Item = String>,
    ) -> Self {
        let none = ("none".to_owned(), TenantId(0));
        Self {
            tenants: tenants.into_iter().chain([none]).collect(),
            keys: keys.into_iter().collect(),
        }
    }

    pub(super) fn has_tenant(&self, tenant: TenantId, name: &str) -> bool {
        self.tenants.get(name) == Some(&tenant)
    }
}

pub(super) fn listed(names: &BTreeSet<String>) -> String {
    let named = Vec::from_iter(names.iter().take(NAMED_MAX).map(String::as_str)).join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Whether [`review`] can find anything, so that the identities are worth asking for.
#[must_use]
pub fn names_identities(config: &BucketConfig) -> bool {
    config.documents.contains_key(policy::POLICY) || !grantees(config).is_empty()
}

/// One warning for each part of the configuration of the bucket `name` that grants less than it says.
#[must_use]
pub fn review(config: &BucketConfig, name: &str, known: &Identities) -> Vec<String> {
    let parts = [
        ("ACL", unresolved_in_acl(config, known)),
        ("policy", unresolved_in_policy(config, known)),
        ("Swift ACL", unresolved_in_container(config, known)),
    ];
    let parts = parts.into_iter().filter(|(_, names)| !names.is_empty());
    let warning = |(part, names): (&str, BTreeSet<String>)| {
        format!(
            "the {part} of {name} grants nothing to {}: the tenant or key that it was set for is \
             not in this cluster; set the {part} again to admit a present one",
            listed(&names)
        )
    };
    let mut warnings: Vec<String> = parts.map(warning).collect();
    let statements = policy::statements(&config.documents);
    let allows = statements.iter().filter(|one| policy::is_allow(one));
    let others = (allows.flat_map(policy::buckets))
        .filter(|named| *named != name && !named.contains(['*', '?']));
    let others: BTreeSet<String> = others.map(str::to_owned).collect();
    if !others.is_empty() {
        warnings.push(format!(
            "what the policy of {name} allows in {} it does not allow in {name}, while each Deny \
             applies; to share {name}, name it in the resources of an Allow",
            listed(&others)
        ));
    }
    warnings
}

fn unresolved_in_acl(config: &BucketConfig, known: &Identities) -> BTreeSet<String> {
    let acl = Acl::of(&config.documents);
    let unknown = |grantee: &Grantee| match grantee {
        Grantee::Account { tenant, name } if !known.has_tenant(*tenant, name) => Some(name.clone()),
        _ => None,
    };
    (acl.iter().flat_map(Acl::grantees).filter_map(unknown)).collect()
}

fn unresolved_in_policy(config: &BucketConfig, known: &Identities) -> BTreeSet<String> {
    let documents = &config.documents;
    let tenants = policy::ids(documents, POLICY_TENANTS).unwrap_or_default();
    let keys = policy::ids(documents, POLICY_KEYS);
    let resolves = |principal: &String| {
        let tenant = principal.split('/').next().unwrap_or_default();
        let bound = tenants.get(tenant).and_then(Value::as_u64);
        let has_key = |keys: &BTreeMap<String, Value>| {
            let id = keys.get(principal).and_then(Value::as_str);
            id.is_some_and(|id| known.keys.contains(id))
        };
        (known.tenants.get(tenant)).is_some_and(|id| Some(u64::from(id.0)) == bound)
            && (!principal.contains('/') || keys.as_ref().is_none_or(has_key))
    };
    let statements = policy::statements(documents);
    let principals = statements.iter().flat_map(policy::favoured);
    (principals.filter(|one| one != "*" && !resolves(one))).collect()
}

fn unresolved_in_container(config: &BucketConfig, known: &Identities) -> BTreeSet<String> {
    let (settings, mut unresolved) = (ContainerSettings::of(config), BTreeSet::new());
    for (list, tenants) in settings.lists() {
        let resolves = |item: &&str| match (tenant_of_item(item), item.split_once(':')) {
            (Some(name), _) => match tenants.map(|ids| ids.get(name)) {
                Some(Some(id)) => known.has_tenant(*id, name),
                Some(None) => is_project_id(name),
                None => is_project_id(name) || known.tenants.contains_key(name),
            },
            (None, Some((_, user))) => !is_key_id(user) || known.keys.contains(user),
            (None, None) => true,
        };
        let others = container::items(list).filter(|item| !resolves(item));
        unresolved.extend(others.map(str::to_owned));
    }
    unresolved
}

fn is_project_id(name: &str) -> bool {
    name.bytes().filter(u8::is_ascii_hexdigit).count() == PROJECT_ID_DIGITS
}

fn is_key_id(user: &str) -> bool {
    user.len() == ACCESS_KEY_ID_BYTES && user.starts_with("HR")
}

/// Whom the bucket's ACL, policy and Swift ACLs name beside its owner.
fn grantees(config: &BucketConfig) -> BTreeSet<String> {
    let name = |grantee: &Grantee| match grantee {
        Grantee::BucketOwner => None,
        Grantee::Account { name, .. } => Some(name.clone()),
        Grantee::Everyone => Some("*".into()),
        Grantee::Authenticated => Some("AuthenticatedUsers".into()),
    };
    let acl = Acl::of(&config.documents);
    let mut names: BTreeSet<String> =
        (acl.iter().flat_map(Acl::grantees).filter_map(name)).collect();
    let statements = policy::statements(&config.documents);
    let allows = statements.iter().filter(|one| policy::is_allow(one));
    names.extend(allows.flat_map(policy::favoured));
    for (list, _) in ContainerSettings::of(config).lists() {
        let granting = |item: &&str| container::is_granting(item);
        names.extend(container::items(list).filter(granting).map(str::to_owned));
    }
    names
}

/// For a bucket `name` that has the grants of another owner or another time, if there are any.
#[must_use]
pub fn kept_grants_warning(config: &BucketConfig, name: &str) -> Option<String> {
    let statements = policy::statements(&config.documents);
    let denies = statements.iter().filter(|one| !policy::is_allow(one));
    let exempt = denies.flat_map(policy::favoured).collect();
    let parts = [
        ("grants to", grantees(config)),
        ("a Deny for all but", exempt),
    ];
    let parts = parts.iter().filter(|(_, names)| !names.is_empty());
    let parts = Vec::from_iter(parts.map(|(what, names)| format!("{what} {}", listed(names))));
    let parts = parts.join(", and ");
    (!parts.is_empty()).then(|| format!("{name} comes with {parts}: check its policy and its ACLs"))
}
