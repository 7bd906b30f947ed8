//! The access configuration of a mirrored bucket: grants stay in the cluster in which they were
//! set, and the primary's restrictions are added to the secondary's own.
//!
//! Invariant: a round adds no grant, and removes only restrictions that an earlier round has added.

use hedgerow_protocol::{BucketConfig, digest};
use serde_json::json;

use super::container::{self, is_grant};
use super::{
    CORS, ContainerSettings, Documents, OWNERSHIP, POLICY, POLICY_KEYS, POLICY_TENANTS,
    PUBLIC_ACCESS, policy, unite_blocks,
};
use crate::format::revocations::ACL;

/// The documents to which a round can add restrictions.
const RESTRICTING: [&str; 5] = [
    POLICY,
    POLICY_TENANTS,
    POLICY_KEYS,
    PUBLIC_ACCESS,
    OWNERSHIP,
];
/// The document with their digest after the last round, and with what they were without the peer's
/// restrictions. Once a client has changed them the digest differs, and all are its own.
const OWN: &str = "mirror.own";

fn only(documents: &Documents, names: &[&str]) -> Documents {
    let named = |name: &&str| Some(((*name).to_owned(), documents.get(*name)?.clone()));
    names.iter().filter_map(named).collect()
}

fn digest_of(documents: &Documents) -> String {
    format!("{:032x}", digest(json!(documents).to_string().as_bytes()).0)
}

fn store_container(config: &mut BucketConfig, settings: &ContainerSettings) {
    config.documents.remove(container::DOCUMENT);
    if *settings != ContainerSettings::default() {
        settings.store(config);
    }
}

/// Adds the `Deny` statements, the public access block and the enforced ownership of `other`.
fn restrict(documents: &mut Documents, other: &Documents) {
    let (own, mut added) = (policy::statements(documents), policy::statements(other));
    added.retain(|one| !policy::is_allow(one) && !own.contains(one));
    if !added.is_empty() {
        let is_new = own.is_empty();
        policy::store(documents, &[own, added].concat());
        if is_new {
            policy::unbind(documents);
        }
    }
    unite_blocks(documents, other);
    if let Some(ownership) = other.get(OWNERSHIP)
        && ownership == "BucketOwnerEnforced"
    {
        documents.insert(OWNERSHIP.into(), ownership.clone());
    }
}

/// `config` without grants and restrictions.
pub(crate) fn without_access(config: &BucketConfig) -> BucketConfig {
    let (mut rest, stored) = (config.clone(), ContainerSettings::of(config));
    for name in RESTRICTING.into_iter().chain([ACL, CORS, OWN]) {
        rest.documents.remove(name);
    }
    let mut settings = ContainerSettings {
        metadata: stored.metadata,
        modified: stored.modified,
        ..ContainerSettings::default()
    };
    settings.metadata.retain(|name, _| !is_grant(name));
    store_container(&mut rest, &settings);
    rest
}

/// `config` without grants.
pub(crate) fn without_grants(config: &BucketConfig) -> BucketConfig {
    let mut rest = without_access(config);
    restrict(&mut rest.documents, &config.documents);
    rest
}

/// The settings of `received`, the grants of `present`, and the restrictions of both.
pub(crate) fn merged(present: &BucketConfig, received: &BucketConfig) -> BucketConfig {
    let (mut config, mut own) = (
        without_access(received),
        only(&present.documents, &RESTRICTING),
    );
    if let Some(saved) = present.documents.get(OWN)
        && let Ok((after, before)) = serde_json::from_str::<(String, Documents)>(saved)
        && after == digest_of(&own)
    {
        own = before;
    }
    let mut restricted = own.clone();
    restrict(&mut restricted, &received.documents);
    if restricted != own {
        let saved = json!([digest_of(&restricted), own]).to_string();
        config.documents.insert(OWN.into(), saved);
    }
    config.documents.extend(restricted);
    config
        .documents
        .extend(only(&present.documents, &[ACL, CORS]));

    let (mut settings, theirs) = (
        ContainerSettings::of(present),
        ContainerSettings::of(&config),
    );
    settings.metadata.retain(|name, _| is_grant(name));
    settings.metadata.extend(theirs.metadata);
    settings.modified = theirs.modified;
    store_container(&mut config, &settings);
    config
}
