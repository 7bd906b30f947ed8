//! The grants that a bucket would take to another tenant, and their removal.
//!
//! Invariant: after [`revoke`], [`carried_grants`] finds nothing, and every `Deny` is still there.

use bytes::Bytes;
use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{BucketConfig, DiskRecord, ObjectError};

use super::acl::Acl;
use super::container::{self, ContainerSettings};
use super::{AccessRows, Documents, policy};
use crate::events::Notifications;
use crate::format::keys::Table;
use crate::format::records::{Newest, UploadRecord, Version, read};
use crate::format::revocations::{ACL, Revocations};

/// How [`carried_grants`] names notification rules. They tell a receiver the names of objects.
pub const NOTIFICATION_RULES: &str = "notification rules";
/// How a refusal names the ACLs that a [`GrantSurvey`] finds.
pub const OBJECT_ACLS: &str = "ACLs of objects";

/// The document that names the tenant under which a bucket loses its grants.
const HANDOVER: &str = "handover";

/// It names the bucket too, so that the mark has no effect on a clone or a restored copy.
fn handover_mark(bucket: VirtualDiskId, tenant: TenantId) -> String {
    format!("{} {}", bucket.0, tenant.0)
}

/// Marks a bucket to lose its grants once it belongs to a tenant. `None` removes the mark.
pub fn mark_handover(config: &mut BucketConfig, mark: Option<(VirtualDiskId, TenantId)>) {
    match mark {
        Some((bucket, tenant)) => {
            (config.documents).insert(HANDOVER.into(), handover_mark(bucket, tenant))
        }
        None => config.documents.remove(HANDOVER),
    };
}

/// Whether `bucket` now has the tenant that [`mark_handover`] named.
#[must_use]
pub fn is_handover_due(config: &BucketConfig, bucket: &DiskRecord) -> bool {
    let mark = config.documents.get(HANDOVER);
    mark.is_some_and(|mark| *mark == handover_mark(bucket.disk, bucket.tenant))
}

fn has_shared_acl(stored: &Documents) -> bool {
    Acl::of(stored).is_some_and(|acl| !acl.is_private())
}

/// The kinds of grants in `config` that would still apply under another owner.
#[must_use]
pub fn carried_grants(config: &BucketConfig) -> Vec<&'static str> {
    let mut swift = ContainerSettings::of(config);
    swift.disown(TenantId::default());
    let mut items = container::items(&swift.read).chain(container::items(&swift.write));
    let statements = policy::statements(&config.documents);
    let has_rules = Notifications::of(config).is_ok_and(|it| !it.rules.is_empty());
    let kinds = [
        (has_shared_acl(&config.documents), "an ACL"),
        (statements.iter().any(policy::is_allow), "Allow statements"),
        (items.any(container::is_granting), "Swift ACLs"),
        (has_rules, NOTIFICATION_RULES),
    ];
    let present = kinds.into_iter().filter(|(is_present, _)| *is_present);
    present.map(|(_, kind)| kind).collect()
}

pub(super) fn drop_notification_rules(config: &mut BucketConfig) {
    if let Ok(mut notifications) = Notifications::of(config)
        && !notifications.rules.is_empty()
    {
        // The queue keeps its identity, so the former owner's waiting events are not lost.
        notifications.rules.clear();
        notifications.store(config, 0);
    }
}

/// Removes the ACL, the `Allow` statements, the Swift ACLs, the keys of temporary URLs and the
/// notification rules. The ACLs of objects are not part of the configuration.
pub fn revoke(config: &mut BucketConfig) {
    drop_notification_rules(config);
    let documents = &mut config.documents;
    documents.remove(ACL);
    let mut statements = policy::statements(documents);
    if statements.iter().any(policy::is_allow) {
        statements.retain(|one| !policy::is_allow(one));
        policy::store(documents, &statements);
    }
    let before = ContainerSettings::of(config);
    let mut swift = before.clone();
    (swift.read, swift.write) = Default::default();
    (swift.metadata).retain(|name, _| !container::TEMP_URL_KEYS.contains(&name.as_str()));
    if swift != before {
        swift.store(config);
    }
}

impl AccessRows {
    /// These rows without any grant. A clone of `snapshot` that is limited by them is private.
    #[must_use]
    pub fn revoked(mut self, snapshot: &Self) -> Self {
        revoke(&mut self.config);
        self.position = self.position.max(snapshot.position) + 1;
        self.log = Some(Revocations::starting_after(self.position));
        self
    }
}

/// Looks through a bucket's rows, in any order, for an object that is shared by its ACL.
#[derive(Debug, Default)]
pub struct GrantSurvey {
    /// The term of the newest ACL that names somebody other than the bucket's owner.
    newest_acl: Option<u64>,
    access_rows: Vec<(Bytes, Bytes)>,
}

impl GrantSurvey {
    /// Takes in one unsealed row.
    ///
    /// # Errors
    /// [`ObjectError::Damaged`].
    pub fn row(&mut self, key: &Bytes, value: &Bytes) -> Result<(), ObjectError> {
        let of_version = |version: Version| (version.acl_term(), version.attributes);
        let (term, attributes) = if Table::Version.holds(key) {
            of_version(read(value)?)
        } else if Table::Current.holds(key) {
            of_version(read::<Newest>(value)?.version)
        } else if Table::Upload.holds(key) {
            let upload: UploadRecord = read(value)?;
            (upload.id.0, upload.attributes)
        } else {
            if AccessRows::keys().contains(key) {
                self.access_rows.push((key.clone(), value.clone()));
            }
            return Ok(());
        };
        if has_shared_acl(&attributes.notes) {
            self.newest_acl = self.newest_acl.max(Some(term));
        }
        Ok(())
    }

    /// The access rows among the rows so far.
    ///
    /// # Errors
    /// [`ObjectError::Damaged`].
    pub fn access_rows(&self) -> Result<AccessRows, ObjectError> {
        AccessRows::read(&self.access_rows)
    }

    /// Whether it has found an ACL that may be valid in a bucket with these `rows`.
    #[must_use]
    pub fn has_shared_object(&self, rows: &AccessRows) -> bool {
        let is_void = |term| rows.log.as_ref().is_some_and(|log| log.voids_term(term));
        self.newest_acl.is_some_and(|term| !is_void(term))
    }
}
