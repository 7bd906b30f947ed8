//! Finds buckets, and lists access keys.
//!
//! Invariant: a key whose tenant is deleted counts as deleted.

use std::collections::BTreeSet;

use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{
    AccessKeyRecord, AccessKeyView, BUCKET_ADDRESS_BYTES, BucketEntry, BucketPage, BucketQuery,
    BucketRef, DISK_NAME_BYTES_MAX, IssuedKind, RecordTable, RefusalKind, RootAnswer, RootQuery,
};

use super::Lookup;
use super::disks::owns;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::{AdminError, unexpected_answer};

pub(in crate::admin) const ACCESS_KEYS: RecordTable = RecordTable::ACCESS_KEYS;

fn no_such_bucket(name: &str) -> AdminError {
    let text = format!("no bucket is called {name:?} (CLI: `hedgerow bucket list` shows them)");
    AdminError::Refused(RefusalKind::NOT_FOUND, text)
}

/// The hosts of a deleted disk of the same name may be another tenant's.
pub(in crate::admin) fn without_hosts(mut entry: BucketEntry) -> BucketEntry {
    entry.disk.barred.clear();
    entry
}

/// `what` completes "which cannot ...".
pub(in crate::admin) fn not_for_buckets(name: &str, what: &str) -> AdminError {
    AdminError::invalid(format!("{name} is a bucket, which cannot {what}"))
}

impl Lookup {
    pub(in crate::admin) async fn ask_buckets(
        &self,
        query: BucketQuery,
    ) -> Result<BucketPage, AdminError> {
        let query = RootQuery::Buckets(query);
        match self.groups.root_query(query, GROUP_TIMEOUT).await? {
            RootAnswer::Buckets(page) => Ok(page),
            _ => Err(unexpected_answer()),
        }
    }

    /// The bucket of this name, if a caller that is confined to `owner` may reach it.
    pub(in crate::admin) async fn bucket_named(
        &self,
        owner: Option<TenantId>,
        name: &str,
    ) -> Result<BucketEntry, AdminError> {
        if name.len() > DISK_NAME_BYTES_MAX {
            return Err(no_such_bucket(name));
        }
        let mut page = self.ask_buckets(BucketQuery::Named(name.into())).await?;
        let found = page.buckets.pop();
        let found = found.filter(|entry| owns(owner, &entry.disk.record));
        found.map(without_hosts).ok_or_else(|| no_such_bucket(name))
    }

    /// As [`Self::bucket_named`], if it is still the bucket that the requester saw.
    pub(in crate::admin) async fn bucket_seen(
        &self,
        owner: Option<TenantId>,
        seen: &BucketRef,
    ) -> Result<BucketEntry, AdminError> {
        let entry = Some(self.bucket_named(owner, &seen.name).await?);
        let entry = entry.filter(|entry| entry.disk.record.disk == seen.disk);
        entry.ok_or_else(|| no_such_bucket(&seen.name))
    }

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

    /// The keys that count, and those that have lost their tenant.
    pub(in crate::admin) async fn live_and_orphaned_keys(
        &self,
    ) -> Result<(Vec<AccessKeyView>, Vec<AccessKeyView>), AdminError> {
        // The keys first: the tenant of each was created before it, so it is in the later list.
        let records = self
            .cluster
            .records::<AccessKeyRecord>(ACCESS_KEYS, &[])
            .await?;
        let mut tenants = BTreeSet::from([TenantId(0)]);
        if (records.iter()).any(|(_, record)| record.view.tenant != TenantId(0)) {
            tenants.extend(self.tenants().await?.iter().map(|one| one.record.tenant));
        }
        let views = records.into_iter().map(|(_, record)| record.view);
        Ok(views.partition(|view| tenants.contains(&view.tenant)))
    }

    /// As [`Lookup::access_keys`], and the suspended ones are marked.
    pub(in crate::admin) async fn list_access_keys(
        &self,
    ) -> Result<Vec<AccessKeyView>, AdminError> {
        const KIND: IssuedKind = IssuedKind::AccessKey;
        let mut keys = self.access_keys().await?;
        let suspended = self.cluster.suspended(&[KIND]).await?;
        for key in &mut keys {
            (key.extensions).set_suspended(suspended.contains(KIND, &key.id, key.created));
        }
        Ok(keys)
    }

    /// The keys whose tenants exist.
    pub(in crate::admin) async fn access_keys(&self) -> Result<Vec<AccessKeyView>, AdminError> {
        Ok(self.live_and_orphaned_keys().await?.0)
    }
}
