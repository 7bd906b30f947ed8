//! Keeps a clone or a revert from widening access to a bucket, and says what
//! became of its grants. `hedgerow_namespace::grants` decides.
//!
//! Invariant: a clone that must grant less than its snapshot serves nothing until it does.
//! Does not: carry the configuration across a revert. The shards leave that row alone.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::TenantId;
use hedgerow_namespace::Bucket;
use hedgerow_namespace::events::{self, Notifications};
use hedgerow_namespace::grants::{self, AccessRows, CloneTarget, Identities, POLICY};
use hedgerow_protocol::{
    BucketConfig, BucketRef, DiskEntry, DiskRecord, DiskTenancy, FormerAccess, NewClone, NewDisk,
    ObjectAction, ObjectError, ReadSource, RestoreStep, RowAnswer, RowPage, RowRead, SnapshotId,
    SnapshotRef, TAG_AWAITS_ACCESS, Versioning,
};

use super::BucketGuards;
use crate::admin::lookup::no_such_disk;
use crate::control::{AdminError, unexpected_answer};

fn reference(record: &DiskRecord) -> BucketRef {
    BucketRef {
        name: record.name.clone(),
        disk: record.disk,
    }
}

/// A policy can test an object's tags, which come back with the object.
fn tags_warning(config: &BucketConfig, name: &str) -> Option<String> {
    let policy = config.documents.get(POLICY)?.to_ascii_lowercase();
    policy.contains("s3:existingobjecttag/").then(|| {
        format!("the policy of {name} tests the tags of objects, which are those of the snapshot")
    })
}

impl BucketGuards {
    pub(in crate::admin) async fn access_rows(
        &self,
        source: &ReadSource,
    ) -> Result<AccessRows, AdminError> {
        let keys = AccessRows::keys();
        let asked = self
            .holders
            .ask_partition(source, 0, RowRead::Get(keys.to_vec()));
        let RowAnswer::Values(values) = asked.await? else {
            return Err(unexpected_answer());
        };
        let rows = keys.into_iter().zip(values);
        let rows = rows
            .filter_map(|(key, value)| Some((key, value?)))
            .collect();
        let page = self
            .holders
            .opened((&source.disk, false), RowPage { rows, next: None });
        Ok(AccessRows::read(&page.await?.rows)?)
    }

    /// Read from the shard, so the bucket is not attached.
    pub(in crate::admin) async fn present_access(
        &self,
        bucket: &DiskRecord,
    ) -> Result<AccessRows, AdminError> {
        let source = self.lookup.disk_source(None, &bucket.name).await?;
        if source.disk.disk != bucket.disk {
            return Err(no_such_disk(&bucket.name));
        }
        let rows = self.access_rows(&source).await?;
        if !grants::is_handover_due(rows.config(), bucket) {
            return Ok(rows);
        }
        // This completes a change of tenant that was interrupted.
        self.described(bucket).await?;
        self.access_rows(&source).await
    }

    pub(super) async fn described(&self, bucket: &DiskRecord) -> Result<Bucket, AdminError> {
        let entry = self.lookup.bucket_seen(None, &reference(bucket)).await?;
        Ok(self.holders.objects()?.describe(Arc::new(entry)).await?)
    }

    /// Asks the bucket's holder, which refuses if the bucket is incomplete. The holder also begins
    /// the log of changed ACLs, and tells the root if no version is locked.
    pub(in crate::admin) async fn uses_object_lock(
        &self,
        bucket: &DiskRecord,
    ) -> Result<bool, AdminError> {
        let described = self.described(bucket).await?;
        if described.config().has_object_lock() {
            return Ok(true);
        }
        let locks = self.ask_locks(described.entry(), true).await?;
        Ok(locks.is_locked() != Some(false))
    }

    /// The access rows of a bucket as they are now, and as they were in a snapshot.
    async fn access_now_and_then(
        &self,
        bucket: &DiskEntry,
        snapshot: Option<&SnapshotRef>,
    ) -> Result<(AccessRows, AccessRows), AdminError> {
        let record = &bucket.record;
        let mut now = self.present_access(record).await?;
        let is_incomplete = bucket.options.awaits_access() && !now.were_given_to(record.disk);
        // A standby without a log has never been served, so none of its objects has an ACL.
        let needs_log = snapshot.is_some() && bucket.options.standby().is_none();
        if is_incomplete || (needs_log && !now.has_log()) {
            // Its holder refuses the one, and begins the log of the other.
            self.described(record).await?;
            now = self.present_access(record).await?;
        }
        let Some(snapshot) = snapshot else {
            return Ok((now.clone(), now));
        };
        let source = self.lookup.snapshot_source(None, snapshot).await?;
        Ok((now, self.access_rows(&source).await?))
    }

    /// Warnings about the grants in `config` that grant nothing.
    pub(in crate::admin) async fn review_grants(
        &self,
        config: &BucketConfig,
        name: &str,
    ) -> Vec<String> {
        if !grants::names_identities(config) {
            return Vec::new();
        }
        let identities = async {
            let tenants = self.lookup.tenants().await?.into_iter();
            let tenants = tenants.map(|one| (one.record.name, one.record.tenant));
            let keys = self
                .lookup
                .access_keys()
                .await?
                .into_iter()
                .map(|key| key.id);
            Ok::<_, AdminError>(Identities::new(tenants, keys))
        };
        match identities.await {
            Ok(known) => grants::review(config, name, &known),
            Err(error) => vec![format!(
                "the grants of {name} could not be checked: {}",
                error.text()
            )],
        }
    }

    /// What a bucket that was called `former_name` grants after its undelete, and what it has lost.
    /// Its holder applies a new name before it serves.
    pub(in crate::admin) async fn undelete_warnings(
        &self,
        bucket: &DiskRecord,
        former_name: &str,
    ) -> Vec<String> {
        let name = &bucket.name;
        let mut config = match self.present_access(bucket).await {
            Ok(rows) => rows.config().clone(),
            Err(error) => {
                let cause = error.text();
                return vec![format!(
                    "the grants of {name} could not be checked: {cause}"
                )];
            }
        };
        let mut warnings = Vec::new();
        if former_name != name {
            warnings = grants::rename_warnings(&config, former_name, name);
            grants::apply_rename(&mut config, name, (bucket.disk, bucket.generation));
        }
        warnings.extend(self.review_grants(&config, name).await);
        warnings.extend(grants::kept_grants_warning(&config, name));
        warnings
    }

    /// Marks the clone of a bucket if it must grant less than its rows do. Returns the warnings.
    pub(in crate::admin) async fn guard_clone(
        &self,
        parent: &DiskEntry,
        snapshot: Option<&SnapshotRef>,
        former: FormerAccess,
        (new, tenancy): &mut (NewDisk, DiskTenancy),
    ) -> Result<Vec<String>, AdminError> {
        if !parent.options.is_bucket() {
            return Ok(Vec::new());
        }
        let (now, then) = self.access_now_and_then(parent, snapshot).await?;
        let (name, source) = (&new.name, &parent.record);
        let target = CloneTarget::new(name, tenancy.tenant, Some(source.tenant));
        let config = now.config_of_clone(&then, target);
        if former.is_dropped(tenancy.tenant != source.tenant) {
            if former == FormerAccess::Unstated {
                let carried = grants::carried_grants(&config);
                Box::pin(self.check_private(parent, snapshot, carried, &now)).await?;
            }
            // Also if it is private now, since the parent's owner may share it before the snapshot.
            (new.options.extensions).set(TAG_AWAITS_ACCESS, Vec::new());
            return Ok(Notifications::dropped_warnings(
                then.config(),
                &source.name,
                name,
            ));
        }
        let mut inherited = then.config().clone();
        let had_rules = inherited.documents.remove(events::DOCUMENT).is_some();
        let is_narrowed = config != inherited;
        if is_narrowed || had_rules || now.void_more_than(&then) {
            (new.options.extensions).set(TAG_AWAITS_ACCESS, Vec::new());
        }
        let mut warnings = self.review_grants(&config, name).await;
        if is_narrowed {
            warnings.push(format!(
                "{name} grants less than its snapshot did: only what {} still grants, within its \
                 quotas, and no other owner's keys of temporary URLs or Keystone roles",
                source.name
            ));
        }
        warnings.extend(Notifications::dropped_warnings(
            then.config(),
            &source.name,
            name,
        ));
        if snapshot.is_some() {
            warnings.extend(now.voided_acls_warning(&then, name));
        }
        if tenancy.tenant != source.tenant {
            warnings.extend(grants::kept_grants_warning(&config, name));
        }
        Ok(warnings)
    }

    /// Gives a clone that [`Self::guard_clone`] has marked the access rows that `request` asks
    /// for. Idempotent.
    pub(in crate::admin) async fn complete_clone(
        &self,
        clone: &DiskRecord,
        request: &NewClone,
    ) -> Result<(), AdminError> {
        // The clone is committed, so this must not pass for a refusal.
        let given = self.give_access_rows(clone, request).await;
        given.map_err(|error| {
            let (name, cause) = (&clone.name, error.text());
            AdminError::Unknown(format!(
                "bucket {name} was created, and serves nothing without its access configuration: \
                 {cause}; delete it by force and clone again"
            ))
        })
    }

    async fn give_access_rows(
        &self,
        clone: &DiskRecord,
        request: &NewClone,
    ) -> Result<(), AdminError> {
        let entry = self.lookup.bucket_seen(None, &reference(clone)).await?;
        let then = self.present_access(clone).await?;
        if !then.were_given_to(clone.disk) {
            let parent = entry.disk.ancestry().parent.map(|link| link.id);
            let parent = self
                .parent_access(parent.filter(|_| !request.is_closed()))
                .await?;
            let parent_owner = parent.as_ref().map(|(owner, _)| *owner);
            let target = CloneTarget::new(&clone.name, clone.tenant, parent_owner);
            let mut now = parent.map_or_else(|| AccessRows::closed_after(&then), |(_, rows)| rows);
            if (request.edit.former_access()).is_dropped(parent_owner != Some(clone.tenant)) {
                now = now.revoked(&then);
            }
            let (partition, rows) = (0, now.rows_of_clone(&then, target, clone.disk));
            let step = ObjectAction::Restore(RestoreStep::Rows { partition, rows });
            let given = self.holders.serve_object(&entry, step, Bytes::new()).await;
            // Another attempt may have been quicker, or this one's answer lost.
            if given.is_err() && !self.present_access(clone).await?.were_given_to(clone.disk) {
                return given.map(drop);
            }
        }
        let finish = ObjectAction::Restore(RestoreStep::Finish);
        self.holders
            .serve_object(&entry, finish, Bytes::new())
            .await
            .map(drop)
    }

    /// The owner and the rows of the bucket that has this snapshot, unless it was deleted.
    async fn parent_access(
        &self,
        snapshot: Option<SnapshotId>,
    ) -> Result<Option<(TenantId, AccessRows)>, AdminError> {
        let Some(snapshot) = snapshot else {
            return Ok(None);
        };
        let Some(parent) = self
            .lookup
            .entries_by_id(snapshot.disk)
            .await?
            .entries
            .pop()
        else {
            return Ok(None);
        };
        let rows = self.present_access(&parent.record).await?;
        Ok(Some((parent.record.tenant, rows)))
    }

    /// Refuses a revert of a bucket that would undo a change of its guards. Returns the warnings.
    pub(in crate::admin) async fn guard_revert(
        &self,
        bucket: &DiskEntry,
        snapshot: &SnapshotRef,
    ) -> Result<Vec<String>, AdminError> {
        if !bucket.options.is_bucket() || bucket.ancestry().is_reverting {
            return Ok(Vec::new());
        }
        let (now, then) = self.access_now_and_then(bucket, Some(snapshot)).await?;
        let name = &bucket.record.name;
        let is_off = |rows: &AccessRows| rows.config().versioning == Versioning::Off;
        if is_off(&now) && !is_off(&then) {
            // A revert by an earlier release turned it off, and a key must then have one version.
            let described = self.described(&bucket.record).await?;
            let suspend = described.configure::<ObjectError>(|config| {
                if config.versioning == Versioning::Off {
                    config.versioning = Versioning::Suspended;
                }
                Ok(())
            });
            suspend.await?;
        }
        let voided = now.voided_acls_warning(&then, name).into_iter();
        Ok(voided.chain(tags_warning(now.config(), name)).collect())
    }

    /// The parts of a disk's configuration as a bucket that a mirror does not carry.
    pub(in crate::admin) async fn unmirrored_grants(
        &self,
        disk: &DiskEntry,
    ) -> Result<Vec<&'static str>, AdminError> {
        if !disk.options.is_bucket() {
            return Ok(Vec::new());
        }
        let rows = self.present_access(&disk.record).await?;
        Ok(grants::unmirrored_settings(rows.config()))
    }
}
