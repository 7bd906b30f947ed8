//! What the requests on disks do about a disk that is a bucket.
//!
//! Invariant: they ask nothing more of the cluster unless a disk has a bucket's size or option.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{
    AccessRules, BUCKET_PAGE_MAX, BucketQuery, BucketRef, BucketSummary, BucketUsage, DiskEdit,
    DiskEntry, DiskRecord, ObjectAction, ObjectError, RefusalKind, check_bucket_name,
    is_derived_bucket_name,
};

use super::Disks;
use crate::admin::lookup::not_for_buckets;
use crate::control::AdminError;

/// A forced deletion waits this long for the holder, which may be dead.
pub(super) const BUCKET_RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// Rules for hosts would seem to protect a bucket, and would not.
pub(in crate::admin) fn check_no_access_rules(
    name: &str,
    edit: &DiskEdit,
) -> Result<(), AdminError> {
    if edit.share().is_some() {
        return Err(not_for_buckets(name, "have exports"));
    }
    if edit.scsi().is_some() {
        return Err(not_for_buckets(name, "have SCSI options"));
    }
    let rules = edit.applied_to(AccessRules::default());
    let only_limits = AccessRules {
        qos: rules.qos,
        ..AccessRules::default()
    };
    let has_list = edit.initiators.is_some() || edit.ip_ranges.is_some();
    if rules == only_limits && (!has_list || edit.opens_on_purpose()) {
        return Ok(());
    }
    let what = "have initiators, IP ranges or CHAP, or another login: access keys and its policy decide who may use it";
    Err(not_for_buckets(name, what))
}

/// Checks a name that somebody chose. The Swift gateway derives names of one form from its
/// containers', and whoever took one would keep that container from being created.
pub(in crate::admin) fn check_chosen_name(name: &str) -> Result<(), String> {
    check_bucket_name(name)?;
    if is_derived_bucket_name(name) {
        return Err(format!(
            "bucket name {name:?}: this form is reserved for Swift's containers"
        ));
    }
    Ok(())
}

impl Disks {
    /// A summary for each of `entries` that is a bucket.
    pub(super) async fn bucket_summaries(
        &self,
        entries: &[DiskEntry],
    ) -> BTreeMap<VirtualDiskId, BucketSummary> {
        let buckets = entries.iter().filter(|entry| entry.options.is_bucket());
        let buckets: Vec<&DiskRecord> = buckets.map(|entry| &entry.record).collect();
        let usages = self.bucket_usages(&buckets).await.unwrap_or_default();
        let summary = |record: &&DiskRecord| {
            let summary = BucketSummary {
                usage: usages.get(&record.disk).copied(),
                ..BucketSummary::default()
            };
            (record.disk, summary)
        };
        buckets.iter().map(summary).collect()
    }

    /// The totals of at least `buckets`, which are ordered by name.
    async fn bucket_usages(
        &self,
        buckets: &[&DiskRecord],
    ) -> Result<BTreeMap<VirtualDiskId, BucketUsage>, AdminError> {
        let mut usages = BTreeMap::new();
        let (Some(first), Some(last)) = (buckets.first(), buckets.last()) else {
            return Ok(usages);
        };
        let mut query = BucketQuery::Named(first.name.clone());
        loop {
            let page = self.lookup.ask_buckets(query).await?;
            let reached = page.buckets.last().map(|one| one.disk.record.name.clone());
            usages.extend((page.buckets.iter()).map(|one| (one.disk.record.disk, one.usage)));
            let Some(after) = reached.filter(|name| *name < last.name) else {
                return Ok(usages);
            };
            query = BucketQuery::Page {
                tenant: None,
                after,
                limit: BUCKET_PAGE_MAX,
            };
        }
    }

    /// Destroys a bucket if it is empty and has no snapshot.
    pub(super) async fn delete_empty_bucket(
        &self,
        owner: Option<TenantId>,
        seen: &BucketRef,
    ) -> Result<(), AdminError> {
        let entry = self.lookup.bucket_seen(owner, seen).await?;
        let (store, action) = (self.holders.objects()?, ObjectAction::DeleteBucket);
        match (store.service().call(&entry, action, Default::default())).await {
            Ok(_) | Err(ObjectError::NoSuchBucket) => Ok(()),
            Err(ObjectError::NotEmpty(what)) => Err(AdminError::Refused(
                RefusalKind::IN_USE,
                format!(
                    "bucket {} is not empty ({what}): empty it, or force the deletion",
                    seen.name
                ),
            )),
            Err(error) => Err(error.into()),
        }
    }
}
