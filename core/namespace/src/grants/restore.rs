//! [`GrantRestorer`]: takes from the rows of a backup the grants that the new bucket must not have.
//!
//! Tenants are numbered by each cluster, and anybody may be given a name, so neither identifies the
//! tenant of another cluster. The rows are rewritten, so a backup of the new bucket is sound too.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hedgerow_env::TenantId;
use hedgerow_protocol::{Attributes, BucketConfig, Envelope, ObjectError, encode};

use super::review::{Identities, kept_grants_warning, listed, review};
use super::{AccessRows, CloneTarget, ContainerSettings, Documents, TenantIds, acl, policy};
use crate::events::{self, Notifications};
use crate::format::keys::Table;
use crate::format::records::{Newest, UploadRecord, Version, read};
use crate::format::revocations::ACL;

type Rows = Vec<(Bytes, Bytes)>;

/// Rewrites the rows of one restore, and remembers what it removed.
#[derive(Debug)]
pub struct GrantRestorer {
    name: String,
    owner: TenantId,
    known: Identities,
    is_renamed: bool,
    is_foreign: bool,
    /// The new bucket is to be private.
    drops_grants: bool,
    /// Bounded by the tenants that the backup's cluster has had.
    removed: BTreeSet<String>,
    /// The backup's [`AccessRows`], which are written last.
    access_rows: Rows,
}

impl GrantRestorer {
    /// For the new bucket `name` of the tenant `owner`, from a backup of the bucket `source` that is
    /// of another cluster if `is_foreign`.
    #[must_use]
    pub fn new(
        (name, owner): (&str, TenantId),
        (source, is_foreign): (&str, bool),
        known: Identities,
    ) -> Self {
        Self {
            name: name.into(),
            owner,
            known,
            is_renamed: name != source,
            is_foreign,
            drops_grants: false,
            removed: BTreeSet::new(),
            access_rows: Vec::new(),
        }
    }

    /// Makes the new bucket and all its objects private. Call it before the first row.
    pub fn drop_grants(&mut self) {
        self.drops_grants = true;
    }

    /// The value that the new bucket gets for a row of the backup; `None` if
    /// [`GrantRestorer::finish`] returns it.
    ///
    /// # Errors
    /// [`ObjectError::Damaged`].
    pub fn row(&mut self, key: &Bytes, value: Bytes) -> Result<Option<Bytes>, ObjectError> {
        Ok(Some(if Table::Version.holds(key) {
            self.object(value, |row: &mut Version| &mut row.attributes)?
        } else if Table::Current.holds(key) {
            self.object(value, |row: &mut Newest| &mut row.version.attributes)?
        } else if Table::Upload.holds(key) {
            self.object(value, |row: &mut UploadRecord| &mut row.attributes)?
        } else if AccessRows::keys().contains(key) {
            self.access_rows.push((key.clone(), value));
            return Ok(None);
        } else {
            value
        }))
    }

    /// The remaining rows of partition 0, and the warnings. If the bucket that was backed up still
    /// exists, the new one grants nothing that this `source` is known to have revoked.
    ///
    /// # Errors
    /// [`ObjectError::Damaged`].
    pub fn finish(
        self,
        mut source: Option<AccessRows>,
    ) -> Result<(Rows, Vec<String>), ObjectError> {
        if let Some(log) = source.as_mut().and_then(|now| now.log.as_mut()) {
            // A backup may be older than any log, and would then never have an ACL.
            log.assume_complete();
        }
        self.finish_within(source)
    }

    /// As [`GrantRestorer::finish`], if that bucket exists but cannot be read: it may have revoked
    /// anything, so the new one grants nothing.
    ///
    /// # Errors
    /// [`ObjectError::Damaged`].
    pub fn finish_closed(self) -> Result<(Rows, Vec<String>), ObjectError> {
        let closed = AccessRows::closed_after(&AccessRows::read(&self.access_rows)?);
        self.finish_within(Some(closed))
    }

    fn finish_within(
        mut self,
        source: Option<AccessRows>,
    ) -> Result<(Rows, Vec<String>), ObjectError> {
        let (mut then, mut warnings) = (AccessRows::read(&self.access_rows)?, Vec::new());
        let stored = then.config.clone();
        if self.is_renamed && then.config.documents.remove(events::DOCUMENT).is_some() {
            warnings = Notifications::dropped_warnings(&stored, "its backup", &self.name);
        }
        let mut config = then.config.clone();
        let mut rows = BTreeMap::from_iter(std::mem::take(&mut self.access_rows));
        if let Some(now) = source {
            let name = &self.name;
            config =
                now.config_of_clone(&then, CloneTarget::new(name, self.owner, Some(self.owner)));
            if config != then.config {
                warnings.push(format!(
                    "{name} grants less than its backup did: only what the original is known to grant"
                ));
            }
            if let Some(log) = &now.log {
                rows.insert(Table::Revocations.prefix(), encode(log));
            }
            warnings.extend(now.voided_acls_warning(&then, name));
        }
        if self.drops_grants {
            super::revoke(&mut config);
            warnings.clear();
        }
        warnings.extend(self.restrict_config(&mut config));
        if config != stored {
            rows.insert(Table::Config.prefix(), encode(&config));
        }
        if !self.removed.is_empty() {
            warnings.push(format!(
                "the ACLs of {} and its objects have lost their grants to {}: the tenant that \
                 they were set for is not in this cluster; set them again to admit a present one",
                self.name,
                listed(&self.removed)
            ));
        }
        Ok((rows.into_iter().collect(), warnings))
    }

    /// Returns whether the ACL has changed.
    fn restrict_acl(&mut self, stored: &mut Documents) -> bool {
        if self.drops_grants {
            return stored.remove(ACL).is_some();
        }
        let is_known = |tenant, name: &str| !self.is_foreign && self.known.has_tenant(tenant, name);
        let removed = acl::remove_unknown(stored, is_known);
        let has_changed = !removed.is_empty();
        self.removed.extend(removed);
        has_changed
    }

    fn object<T: Envelope>(
        &mut self,
        value: Bytes,
        attributes: fn(&mut T) -> &mut Attributes,
    ) -> Result<Bytes, ObjectError> {
        let mut row: T = read(&value)?;
        Ok(match self.restrict_acl(&mut attributes(&mut row).notes) {
            true => encode(&row),
            false => value,
        })
    }

    /// Returns the warnings.
    fn restrict_config(&mut self, config: &mut BucketConfig) -> Vec<String> {
        self.restrict_acl(&mut config.documents);
        if self.is_renamed {
            policy::drop_allows_for(&mut config.documents, &self.name);
        }
        let before = ContainerSettings::of(config);
        let mut settings = before.clone();
        if self.is_foreign {
            policy::unbind(&mut config.documents);
            if !settings.read.is_empty() || !settings.write.is_empty() {
                settings.read_tenants = Some(TenantIds::new());
                settings.write_tenants = Some(TenantIds::new());
            }
        }
        let (name, mut warnings) = (&self.name, Vec::new());
        if settings.depends_on_owner() && (self.is_foreign || settings.owner != Some(self.owner)) {
            settings.disown(self.owner);
            warnings.push(format!(
                "{name} has lost its keys of temporary URLs and its grants to Keystone roles, \
                 which may be another owner's: set them again"
            ));
        }
        if settings != before {
            settings.store(config);
        }
        warnings.extend(review(config, name, &self.known));
        warnings.extend(kept_grants_warning(config, name));
        warnings
    }
}
