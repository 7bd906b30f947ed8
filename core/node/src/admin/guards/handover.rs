//! Gives a bucket to another tenant with its grants, without them, or not at all.
//!
//! Invariants: a grant reaches another tenant only if the request says so; a request that is
//! refused removes no grant.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_namespace::grants::{
    self, AccessRows, ContainerSettings, GrantSurvey, NOTIFICATION_RULES, OBJECT_ACLS,
};
use hedgerow_protocol::{
    DiskEntry, DiskRecord, FormerAccess, LEVEL_SAFE_DEFAULTS, ObjectError, ReadSource, RowAnswer,
    RowRead, RowScan, SCAN_ROWS_MAX, SnapshotRef,
};

use super::BucketGuards;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::{AdminError, unexpected_answer};

/// The search for a shared object ends after this time, well within a client's time-out.
const SURVEY_TIME_MAX: Duration = Duration::from_secs(2);

/// What is left to do once the root has committed a bucket's change.
#[derive(Default)]
pub(in crate::admin) struct Handover {
    revokes: bool,
    changes_tenant: bool,
    warnings: Vec<String>,
}

/// Why the bucket's holder cannot change its grants, if it cannot.
fn frozen_because(bucket: &DiskEntry) -> Option<&'static str> {
    match bucket.options.standby() {
        Some(_) => Some(
            "it is a standby: keep its grants (CLI: --keep-access) (REST: \
             keep_access), and drop them after a promotion",
        ),
        None => (bucket.options.is_read_only()).then_some(
            "it is read-only: keep its grants, or clone it without them (CLI: \
                 --keep-access, --drop-access) (REST: keep_access, drop_access)",
        ),
    }
}

impl BucketGuards {
    /// Checks that a bucket may have the owner `tenant`, and its grants the fate `former`.
    pub(in crate::admin) async fn guard_handover(
        &self,
        bucket: &DiskEntry,
        tenant: TenantId,
        former: FormerAccess,
    ) -> Result<Handover, AdminError> {
        let (record, name) = (&bucket.record, &bucket.record.name);
        let changes_tenant = record.tenant != tenant;
        if !bucket.options.is_bucket() || !(changes_tenant || former == FormerAccess::Drop) {
            return Ok(Handover::default());
        }
        let rows = self.present_access(record).await?;
        let mut handover = Handover {
            changes_tenant,
            ..Handover::default()
        };
        if changes_tenant {
            Box::pin(self.check_container_is_free(bucket, tenant)).await?;
        }
        if former != FormerAccess::Keep {
            let mut carried = grants::carried_grants(rows.config());
            // A standby's notification rules are its primary's, and every round copies them.
            carried.retain(|it| *it != NOTIFICATION_RULES || bucket.options.standby().is_none());
            match frozen_because(bucket) {
                Some(reason) => {
                    let found = Box::pin(self.with_object_acls(bucket, None, carried, &rows));
                    let found = found.await?.join(", ");
                    if !found.is_empty() {
                        return Err(AdminError::invalid(format!(
                            "{name} has grants ({found}) that cannot be dropped, because {reason}"
                        )));
                    }
                }
                None if former == FormerAccess::Drop => {
                    self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await?;
                    handover.revokes = true;
                }
                None => {
                    Box::pin(self.check_private(bucket, None, carried, &rows)).await?;
                    // Its snapshots may have shared objects, which a revert would bring back.
                    let level = self.groups.feature_level(GROUP_TIMEOUT).await?;
                    handover.revokes = level >= LEVEL_SAFE_DEFAULTS;
                }
            }
        }
        if changes_tenant {
            let warning = self.prepare_for_tenant(record, &rows, tenant, former);
            handover.warnings = Box::pin(warning).await?;
            let mark = handover.revokes.then_some((record.disk, tenant));
            Box::pin(self.mark_handover(record, &rows, mark)).await?;
        }
        Ok(handover)
    }

    /// Has the bucket lose its grants under the new tenant even if this node fails. Without a
    /// `mark`, it removes the one that a refused request may have left.
    async fn mark_handover(
        &self,
        record: &DiskRecord,
        rows: &AccessRows,
        mark: Option<(VirtualDiskId, TenantId)>,
    ) -> Result<(), AdminError> {
        let mut marked = rows.config().clone();
        grants::mark_handover(&mut marked, mark);
        if marked == *rows.config() {
            return Ok(());
        }
        let described = self.described(record).await?;
        let marking = described.configure::<ObjectError>(|config| {
            grants::mark_handover(config, mark);
            Ok(())
        });
        Ok(marking.await?)
    }

    /// Ends what only the former owner may use. Returns the warnings.
    async fn prepare_for_tenant(
        &self,
        record: &DiskRecord,
        rows: &AccessRows,
        tenant: TenantId,
        former: FormerAccess,
    ) -> Result<Vec<String>, AdminError> {
        let (name, mut config) = (&record.name, rows.config().clone());
        let (stored, mut warnings) = (ContainerSettings::of(&config), Vec::new());
        if stored.depends_on_owner() && stored.owner != Some(tenant) {
            warnings.push(format!(
                "{name} loses its keys of temporary URLs and its grants to Keystone roles"
            ));
        }
        if stored.depends_on_owner() && stored.owner.is_none() {
            // An earlier release did not record whose they are.
            let described = self.described(record).await?;
            let bind = described.configure::<ObjectError>(|config| {
                ContainerSettings::under(config, record.tenant).store(config);
                Ok(())
            });
            bind.await?;
        }
        ContainerSettings::under(&config, record.tenant).store(&mut config);
        ContainerSettings::under(&config, tenant).store(&mut config);
        if former != FormerAccess::Keep {
            grants::revoke(&mut config);
        }
        warnings.extend(grants::kept_grants_warning(&config, name));
        Ok(warnings)
    }

    /// Removes the grants that [`Self::guard_handover`] has decided to drop. Returns the warnings.
    pub(in crate::admin) async fn complete_handover(
        &self,
        bucket: &DiskRecord,
        handover: Handover,
    ) -> Result<Vec<String>, AdminError> {
        if !handover.revokes {
            return Ok(handover.warnings);
        }
        let revoking = async {
            // After a change of tenant, this finds the mark and drops the grants.
            let described = self.described(bucket).await?;
            if !handover.changes_tenant {
                described.revoke_grants().await?;
            }
            Ok::<(), AdminError>(())
        };
        // The change is committed, so this must not pass for a refusal.
        Box::pin(revoking).await.map_err(|error| {
            let (name, cause) = (&bucket.name, error.text());
            AdminError::Unknown(match handover.changes_tenant {
                true => format!(
                    "bucket {name} was changed, and loses its grants before it next serves: {cause}"
                ),
                false => format!(
                    "bucket {name} was changed, but may still have its grants: {cause}; drop them \
                     (CLI: `hedgerow bucket set {name} --drop-access`) (REST: drop_access)"
                ),
            })
        })?;
        Ok(handover.warnings)
    }

    /// Refuses if a bucket, or its snapshot, has `carried` grants or a shared object.
    pub(super) async fn check_private(
        &self,
        bucket: &DiskEntry,
        snapshot: Option<&SnapshotRef>,
        carried: Vec<&'static str>,
        rows: &AccessRows,
    ) -> Result<(), AdminError> {
        let found = (self.with_object_acls(bucket, snapshot, carried, rows)).await?;
        if found.is_empty() {
            return Ok(());
        }
        let refusal = FormerAccess::refusal_for_grants(&bucket.record.name, &found);
        Err(AdminError::invalid(refusal))
    }

    /// `carried`, or if that is empty what a search of the objects finds.
    async fn with_object_acls(
        &self,
        bucket: &DiskEntry,
        snapshot: Option<&SnapshotRef>,
        carried: Vec<&'static str>,
        rows: &AccessRows,
    ) -> Result<Vec<&'static str>, AdminError> {
        // A standby without a log has never been served, so none of its objects has an ACL.
        if !carried.is_empty() || (bucket.options.standby().is_some() && !rows.has_log()) {
            return Ok(carried);
        }
        let source = match snapshot {
            Some(snapshot) => self.lookup.snapshot_source(None, snapshot).await?,
            None => self.lookup.disk_source(None, &bucket.record.name).await?,
        };
        let partitions = bucket.options.bucket().map_or(0, |shape| shape.partitions);
        let give_up = self.env.now() + SURVEY_TIME_MAX;
        let mut survey = GrantSurvey::default();
        for partition in 0..u32::from(partitions) {
            let mut next = Some(Bytes::new());
            while let Some(from) = next {
                if self.env.now() >= give_up {
                    return Ok(vec!["perhaps ACLs of objects, which are too many to check"]);
                }
                next = (self.survey_page(&source, partition, from, &mut survey)).await?;
                if survey.has_shared_object(rows) {
                    return Ok(vec![OBJECT_ACLS]);
                }
            }
        }
        Ok(Vec::new())
    }

    /// Returns where the next page begins.
    async fn survey_page(
        &self,
        source: &ReadSource,
        partition: u32,
        from: Bytes,
        survey: &mut GrantSurvey,
    ) -> Result<Option<Bytes>, AdminError> {
        let scan = RowRead::Scan(RowScan {
            from,
            limit: SCAN_ROWS_MAX,
            ..RowScan::default()
        });
        let answer = self.holders.ask_partition(source, partition, scan).await?;
        let RowAnswer::Page(page) = answer else {
            return Err(unexpected_answer());
        };
        let page = self.holders.opened((&source.disk, false), page).await?;
        for (key, value) in &page.rows {
            survey.row(key, value)?;
        }
        Ok(page.next)
    }
}
