//! S3's ACLs as the gateway stores them, in a bucket's documents or an object's notes.

use hedgerow_env::TenantId;
use serde::{Deserialize, Serialize};

use super::Documents;
use crate::format::revocations::ACL;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Grantee {
    BucketOwner,
    Account { tenant: TenantId, name: String },
    Everyone,
    Authenticated,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Acl {
    owner: Grantee,
    /// Each with the name of its permission.
    grants: Vec<(Grantee, String)>,
}

impl Acl {
    /// `None` if it is private, or cannot be read, which the gateway answers with an error.
    pub(super) fn of(stored: &Documents) -> Option<Self> {
        serde_json::from_str(stored.get(ACL)?).ok()
    }

    pub(super) fn grantees(&self) -> impl Iterator<Item = &Grantee> {
        self.grants.iter().map(|(grantee, _)| grantee)
    }

    /// Whether it names only the bucket's owner.
    pub(super) fn is_private(&self) -> bool {
        let mut all = self.grantees().chain([&self.owner]);
        all.all(|grantee| *grantee == Grantee::BucketOwner)
    }

    fn store(&self, stored: &mut Documents) {
        if self.is_private() {
            stored.remove(ACL);
        } else {
            let text = serde_json::to_string(self).expect("plain data");
            stored.insert(ACL.into(), text);
        }
    }
}

/// Leaves a bucket the grants that `other` has too.
pub(super) fn intersect(documents: &mut Documents, other: &Documents) {
    let Some(before) = Acl::of(documents) else {
        return;
    };
    let others = Acl::of(other).map(|acl| acl.grants).unwrap_or_default();
    let mut acl = before.clone();
    (acl.grants).retain(|grant| grant.0 == Grantee::BucketOwner || others.contains(grant));
    if acl != before {
        acl.store(documents);
    }
}

/// Removes the tenants that fail `is_known`, and gives the bucket's owner what they own. Returns
/// their names.
pub(super) fn remove_unknown(
    stored: &mut Documents,
    is_known: impl Fn(TenantId, &str) -> bool,
) -> Vec<String> {
    let Some(mut acl) = Acl::of(stored) else {
        return Vec::new();
    };
    let unknown = |grantee: &Grantee| match grantee {
        Grantee::Account { tenant, name } if !is_known(*tenant, name) => Some(name.clone()),
        _ => None,
    };
    let all = acl.grantees().chain([&acl.owner]);
    let removed: Vec<String> = all.filter_map(unknown).collect();
    if unknown(&acl.owner).is_some() {
        acl.owner = Grantee::BucketOwner;
    }
    if !removed.is_empty() {
        acl.grants.retain(|(grantee, _)| unknown(grantee).is_none());
        acl.store(stored);
    }
    removed
}
