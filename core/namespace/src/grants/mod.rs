//! What a bucket grants, and what becomes of that in a revert, a clone, a restore and under another
//! owner. Pure; docs/format/objects.md has the documents.
//!
//! Invariants: a copy grants nothing that its source does not; what cannot be read or resolved grants
//! nothing; no `Deny` is dropped.
//! Does not: decide a request. The gateways do.

mod acl;
mod container;
mod handover;
pub(crate) mod mirror;
mod policy;
mod rename;
mod restore;
mod review;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::Bytes;
use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{BucketConfig, ObjectError, encode};

pub use self::container::{ContainerSettings, TEMP_URL_KEYS, TenantIds, tenant_of_item};
pub use self::handover::{
    GrantSurvey, NOTIFICATION_RULES, OBJECT_ACLS, carried_grants, is_handover_due, mark_handover,
    revoke,
};
pub use self::mirror::unmirrored_settings;
pub use self::policy::{POLICY, POLICY_KEYS, POLICY_TENANTS};
pub use self::rename::{apply_rename, rename_warnings};
pub use self::restore::GrantRestorer;
pub use self::review::{Identities, kept_grants_warning, names_identities, review};
use crate::events;
use crate::format::keys::Table;
use crate::format::records::read;
use crate::format::revocations::{Revocations, Voided, read_position};

const PUBLIC_ACCESS: &str = "s3.public-access";
const OWNERSHIP: &str = "s3.ownership";
const CORS: &str = "s3.cors";
/// The switches of a public access block.
const BLOCKS: [&str; 4] = [
    "BlockPublicAcls",
    "IgnorePublicAcls",
    "BlockPublicPolicy",
    "RestrictPublicBuckets",
];

type Documents = BTreeMap<String, String>;

/// The rows that decide who may use a bucket, now or in a snapshot.
#[derive(Debug, Clone, Default)]
pub struct AccessRows {
    config: BucketConfig,
    log: Option<Revocations>,
    position: u64,
}

/// The bucket that a snapshot's rows are for.
#[derive(Debug, Clone, Copy)]
pub struct CloneTarget<'a> {
    name: &'a str,
    owner: TenantId,
    changes_owner: bool,
}

impl<'a> CloneTarget<'a> {
    /// A clone that `owner` gets of a bucket of `parent_owner`'s; `None` if that bucket is gone.
    #[must_use]
    pub fn new(name: &'a str, owner: TenantId, parent_owner: Option<TenantId>) -> Self {
        let changes_owner = parent_owner != Some(owner);
        Self {
            name,
            owner,
            changes_owner,
        }
    }
}

impl AccessRows {
    /// Their keys, in partition 0.
    #[must_use]
    pub fn keys() -> [Bytes; 3] {
        [Table::Config, Table::Revocations, Table::RevocationsSeen].map(Table::prefix)
    }

    /// From those of the rows that exist.
    ///
    /// # Errors
    /// [`ObjectError::Damaged`].
    pub fn read(rows: &[(Bytes, Bytes)]) -> Result<Self, ObjectError> {
        let value = |table: Table| {
            let row = rows.iter().find(|(key, _)| table.holds(key));
            row.map(|(_, value)| &value[..])
        };
        let config = value(Table::Config).map(read::<BucketConfig>).transpose()?;
        Ok(Self {
            config: config.unwrap_or_default(),
            log: value(Table::Revocations).map(read).transpose()?,
            position: read_position(value(Table::RevocationsSeen))?,
        })
    }

    /// What stands for a parent that was deleted before its clone was complete: it grants nothing.
    #[must_use]
    pub fn closed_after(snapshot: &Self) -> Self {
        let position = snapshot.position + 1;
        Self {
            config: BucketConfig::default(),
            log: Some(Revocations::starting_after(position)),
            position,
        }
    }

    /// The configuration.
    #[must_use]
    pub fn config(&self) -> &BucketConfig {
        &self.config
    }

    /// Whether every holder logs changes of object ACLs.
    #[must_use]
    pub fn has_log(&self) -> bool {
        self.log.as_ref().is_some_and(|log| !log.is_provisional())
    }

    /// Whether they are those of [`AccessRows::rows_of_clone`] for this clone.
    #[must_use]
    pub fn were_given_to(&self, clone: VirtualDiskId) -> bool {
        self.log.as_ref().is_some_and(|log| log.given_to == clone.0)
    }

    /// What to tell whoever gives the bucket `name` the objects of `snapshot`, if that voids ACLs.
    #[must_use]
    pub fn voided_acls_warning(&self, snapshot: &Self, name: &str) -> Option<String> {
        let cure = "set their ACLs again to share them";
        match self.log.clone()?.rewind(snapshot.position, u64::MAX) {
            Voided::Nothing => None,
            Voided::Keys(count) => Some(format!(
                "objects whose ACLs have been changed since the snapshot are private in {name}, \
                 {count} in all: {cure}"
            )),
            Voided::All => Some(format!(
                "it is not known which ACLs of objects were changed after the snapshot, so all \
                 objects of {name} are private: {cure}"
            )),
        }
    }

    /// The configuration of a clone of `snapshot`: it allows what both that and these rows allow.
    #[must_use]
    pub fn config_of_clone(&self, snapshot: &Self, clone: CloneTarget<'_>) -> BucketConfig {
        let (mut config, present) = (snapshot.config.clone(), &self.config.documents);
        let documents = &mut config.documents;
        // Its changes are not the ones that the receivers of its parent's events expect.
        documents.remove(events::DOCUMENT);
        policy::intersect(documents, present);
        policy::drop_allows_for(documents, clone.name);
        acl::intersect(documents, present);
        unite_blocks(documents, present);
        let is_enforced = |name: &&String| *name == "BucketOwnerEnforced";
        if let Some(enforced) = present.get(OWNERSHIP).filter(is_enforced) {
            documents.insert(OWNERSHIP.into(), enforced.clone());
        }
        if documents.get(CORS) != present.get(CORS) {
            documents.remove(CORS);
        }
        let lower = |first: Option<u64>, second| first.into_iter().chain(second).min();
        config.quota_bytes = lower(config.quota_bytes, self.config.quota_bytes);
        config.quota_objects = lower(config.quota_objects, self.config.quota_objects);
        let then = ContainerSettings::of(&config);
        let mut settings = then.intersected(&ContainerSettings::of(&self.config));
        if clone.changes_owner && settings.depends_on_owner() {
            settings.disown(clone.owner);
        }
        if settings != then {
            settings.store(&mut config);
        }
        config
    }

    /// The rows that complete the clone `disk` of `snapshot`.
    #[must_use]
    pub fn rows_of_clone(
        &self,
        snapshot: &Self,
        clone: CloneTarget<'_>,
        disk: VirtualDiskId,
    ) -> Vec<(Bytes, Bytes)> {
        let mut log = self.log.clone().unwrap_or_default();
        log.given_to = disk.0;
        let config = self.config_of_clone(snapshot, clone);
        vec![
            (Table::Config.prefix(), encode(&config)),
            (Table::Revocations.prefix(), encode(&log)),
        ]
    }

    /// Whether the bucket has voided ACLs that are still valid in `snapshot`, as a revert does.
    #[must_use]
    pub fn void_more_than(&self, snapshot: &Self) -> bool {
        let newest = self.log.as_ref().map_or(0, Revocations::position);
        newest > snapshot.position
    }
}

/// Whether the bucket's public access block refuses a policy that is public.
pub(crate) fn blocks_public_policies(config: &BucketConfig) -> bool {
    is_on(&config.documents, "BlockPublicPolicy")
}

fn is_on(documents: &Documents, switch: &str) -> bool {
    let block = documents.get(PUBLIC_ACCESS);
    block.is_some_and(|block| block.contains(&format!("<{switch}>true<")))
}

/// Turns on every switch of the public access block that `other` has on.
fn unite_blocks(documents: &mut Documents, other: &Documents) {
    if (BLOCKS.iter()).all(|name| is_on(documents, name) || !is_on(other, name)) {
        return;
    }
    let switches = BLOCKS.map(|name| {
        let value = is_on(documents, name) || is_on(other, name);
        format!("<{name}>{value}</{name}>")
    });
    let block = format!(
        "<PublicAccessBlockConfiguration \
         xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{}</PublicAccessBlockConfiguration>",
        switches.concat()
    );
    documents.insert(PUBLIC_ACCESS.into(), block);
}
