//! [`ContainerSettings`]: a Swift container's metadata and ACLs, as a document of its bucket.

use std::collections::BTreeMap;

use hedgerow_env::{TenantId, WallTime};
use hedgerow_protocol::BucketConfig;
use serde::{Deserialize, Serialize};

pub(super) const DOCUMENT: &str = "swift.container";
/// The items of metadata that sign temporary URLs. Whoever reads them can write.
pub const TEMP_URL_KEYS: [&str; 2] = hedgerow_protocol::TEMP_URL_KEY_NAMES;

/// The tenants that an ACL named when it was set, by name.
pub type TenantIds = BTreeMap<String, TenantId>;

/// Stored as JSON. Quotas are fields of the configuration itself, since the holder enforces them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ContainerSettings {
    /// Names in lower case, without their header's prefix.
    pub metadata: BTreeMap<String, String>,
    /// `X-Container-Read`, normalized.
    pub read: String,
    /// `X-Container-Write`, normalized.
    pub write: String,
    /// The last PUT or POST; 0 if there was none since the creation.
    pub modified: WallTime,
    /// The tenants of `read`; `None` if a release set it that recorded none.
    pub read_tenants: Option<TenantIds>,
    /// The same for `write`.
    pub write_tenants: Option<TenantIds>,
    /// The owner whose keys of temporary URLs and whose Keystone roles these are.
    pub owner: Option<TenantId>,
    /// For each key of temporary URLs that was set during a suspension, the time of its recovery.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub keys_set_after: BTreeMap<String, WallTime>,
}

/// The tenant whose access keys an item of an ACL means: `TENANT:*` or `AUTH_TENANT`.
#[must_use]
pub fn tenant_of_item(item: &str) -> Option<&str> {
    match item.split_once(':') {
        Some((name, "*")) if name != "*" && !name.starts_with('.') => Some(name),
        Some(_) => None,
        None => item.strip_prefix("AUTH_"),
    }
}

pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').filter(|item| !item.is_empty())
}

/// Whether an item of an ACL admits somebody by itself.
pub(super) fn is_granting(item: &str) -> bool {
    item != ".rlistings" && !item.starts_with(".r:-")
}

/// A Keystone role means the users of whichever project owns the container.
fn is_role(item: &str) -> bool {
    !item.contains(':') && !item.starts_with('.') && tenant_of_item(item).is_none()
}

pub(super) fn is_grant(metadata_name: &str) -> bool {
    TEMP_URL_KEYS.contains(&metadata_name) || metadata_name.starts_with("access-control-")
}

type List<'a> = (&'a str, Option<&'a TenantIds>);

/// The items of both lists. The last referrer that matches decides, so exclusions come last.
fn intersect((list, tenants): List<'_>, (other, other_tenants): List<'_>) -> String {
    if (list, tenants) == (other, other_tenants) {
        return list.into();
    }
    let is_exclusion = |item: &&str| item.starts_with(".r:-");
    let is_common = |item: &&str| {
        let is_same = |name: &str| match (tenants, other_tenants) {
            (Some(ids), Some(others)) => ids.get(name) == others.get(name),
            (ids, others) => ids.is_none() && others.is_none(),
        };
        items(other).any(|one| one == *item) && tenant_of_item(item).is_none_or(is_same)
    };
    let common = items(list).filter(|item| !is_exclusion(item) && is_common(item));
    let exclusions = items(list).chain(items(other)).filter(is_exclusion);
    Vec::from_iter(common.chain(exclusions)).join(",")
}

impl ContainerSettings {
    /// As they are stored. A document that cannot be read grants nothing.
    #[must_use]
    pub fn of(config: &BucketConfig) -> Self {
        let document = config.documents.get(DOCUMENT);
        (document.and_then(|json| serde_json::from_str(json).ok())).unwrap_or_default()
    }

    /// As they apply while `tenant` owns the container.
    #[must_use]
    pub fn under(config: &BucketConfig, tenant: TenantId) -> Self {
        let mut settings = Self::of(config);
        if settings.owner.is_some_and(|owner| owner != tenant) {
            settings.disown(tenant);
        }
        settings.owner = Some(tenant);
        settings
    }

    /// Makes them those of `config`.
    pub fn store(&self, config: &mut BucketConfig) {
        let json = serde_json::json!(self).to_string();
        config.documents.insert(DOCUMENT.into(), json);
    }

    /// An item of the metadata.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.metadata.get(name).map(String::as_str)
    }

    /// Whether they have keys of temporary URLs or Keystone roles, which no other owner inherits.
    #[must_use]
    pub fn depends_on_owner(&self) -> bool {
        TEMP_URL_KEYS.iter().any(|name| self.get(name).is_some())
            || items(&self.read).chain(items(&self.write)).any(is_role)
    }

    /// Removes what the former owner knows or meant for its own users.
    pub(super) fn disown(&mut self, new_owner: TenantId) {
        (self.metadata).retain(|name, _| !TEMP_URL_KEYS.contains(&name.as_str()));
        for list in [&mut self.read, &mut self.write] {
            *list = Vec::from_iter(items(list).filter(|item| !is_role(item))).join(",");
        }
        self.owner = Some(new_owner);
    }

    /// Each ACL with its tenants.
    pub(super) fn lists(&self) -> [List<'_>; 2] {
        [
            (&self.read, self.read_tenants.as_ref()),
            (&self.write, self.write_tenants.as_ref()),
        ]
    }

    /// With only the grants that `other` has too.
    pub(super) fn intersected(&self, other: &Self) -> Self {
        let ([read, write], [other_read, other_write]) = (self.lists(), other.lists());
        let mut settings = Self {
            read: intersect(read, other_read),
            write: intersect(write, other_write),
            ..self.clone()
        };
        let metadata = &mut settings.metadata;
        metadata.retain(|name, value| !is_grant(name) || other.get(name) == Some(value.as_str()));
        if settings.depends_on_owner() {
            settings.owner = settings.owner.or(other.owner);
        }
        settings
    }
}
