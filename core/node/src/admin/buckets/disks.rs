//! What the requests on disks do about a disk that is a bucket.
//!
//! Invariant: they ask nothing more of the cluster unless a disk has a bucket's size or option.

use std::collections::BTreeMap;

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{
    AccessRules, BUCKET_ADDRESS_BYTES, BUCKET_PAGE_MAX, BucketQuery, BucketSummary, BucketUsage,
    DiskEdit, DiskEntry, DiskRecord,
};

use crate::admin::{AdminError, AdminService};

/// `what` completes "which cannot ...".
pub(in crate::admin) fn not_for_buckets(name: &str, what: &str) -> AdminError {
    AdminError::invalid(format!("{name} is a bucket, which cannot {what}"))
}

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
    if rules == only_limits {
        return Ok(());
    }
    let what =
        "have initiators, IP ranges or CHAP: access keys and its policy decide who may use it";
    Err(not_for_buckets(name, what))
}

impl AdminService {
    /// Refuses `what` if the disk, which has `size_bytes`, is a bucket.
    pub(in crate::admin) async fn refuse_bucket(
        &self,
        (disk, size_bytes): (VirtualDiskId, u64),
        what: &str,
    ) -> Result<(), AdminError> {
        if size_bytes != BUCKET_ADDRESS_BYTES {
            return Ok(());
        }
        match self.entries_by_id(disk).await?.entries.pop() {
            Some(entry) if entry.options.is_bucket() => {
                Err(not_for_buckets(&entry.record.name, what))
            }
            _ => Ok(()),
        }
    }

    /// A summary for each of `entries` that is a bucket.
    pub(in crate::admin) async fn bucket_summaries(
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
            let page = self.ask_buckets(query).await?;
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
}
