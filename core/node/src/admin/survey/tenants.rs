//! What each tenant has provisioned and stored now, for its usage.
//!
//! Data counts once and as clients wrote it, whatever its copies, compression and deduplication.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{Amounts, BUCKET_PAGE_MAX, BucketQuery, DiskEntry, DiskState, Figure};

use super::Surveyor;
use super::savings::DISKS_AT_ONCE;
use crate::admin::lookup::shown_disk_size;
use crate::control::AdminError;

/// For each disk. Nobody waits for a sample, and one disk that times out fails it.
const DISK_TIMEOUT: Duration = Duration::from_secs(600);

/// A bucket has no size, and its `object_bytes` leave out the padding between its objects.
fn amounts_of(entry: &DiskEntry, (all, kept): (u64, u64), object_bytes: Option<u64>) -> Amounts {
    let mut amounts = Amounts::default();
    match entry.record.state {
        DiskState::Ready => {
            let size_bytes = (!entry.options.is_bucket()).then(|| shown_disk_size(entry));
            amounts[Figure::Provisioned] = size_bytes.or(object_bytes).unwrap_or(0);
            amounts[Figure::Stored] = object_bytes.unwrap_or(all.saturating_sub(kept));
            amounts[Figure::Snapshots] = kept;
        }
        DiskState::Trashed => amounts[Figure::Trash] = all,
        // It is kept for the snapshots that have clones.
        DiskState::Deleting => amounts[Figure::Snapshots] = all,
    }
    amounts
}

impl Surveyor {
    /// The figures of storage, in bytes, of each tenant that has any.
    pub(in crate::admin) async fn storage_by_tenant(
        &self,
    ) -> Result<Vec<(TenantId, Amounts)>, AdminError> {
        let mut entries = self.stored_disks().await?;
        entries.retain(|entry| entry.record.tenant != TenantId(0));
        let object_bytes = match entries.iter().any(|entry| entry.options.is_bucket()) {
            true => self.object_bytes().await?,
            false => BTreeMap::new(),
        };
        let measure = |entry: DiskEntry| async move {
            let measured = self.measure_space(&entry, DISK_TIMEOUT).await;
            (entry, measured)
        };
        let mut disks = stream::iter(entries)
            .map(measure)
            .buffer_unordered(DISKS_AT_ONCE)
            .boxed();
        let mut sums = BTreeMap::<TenantId, Amounts>::new();
        while let Some((entry, measured)) = disks.next().await {
            let bytes = match measured {
                Ok((space, kept)) => (space.logical_bytes, kept),
                // It was destroyed meanwhile.
                Err(AdminError::Refused(..)) => continue,
                Err(error) => return Err(error),
            };
            let object_bytes = object_bytes.get(&entry.record.disk).copied();
            *sums.entry(entry.record.tenant).or_default() +=
                amounts_of(&entry, bytes, object_bytes);
        }
        Ok(sums.into_iter().filter(|(_, sum)| !sum.is_zero()).collect())
    }

    /// The sizes of all versions and parts in each bucket.
    async fn object_bytes(&self) -> Result<BTreeMap<VirtualDiskId, u64>, AdminError> {
        let (mut bytes, mut next) = (BTreeMap::new(), Some(String::new()));
        while let Some(after) = next {
            let query = BucketQuery::Page {
                tenant: None,
                after,
                limit: BUCKET_PAGE_MAX,
            };
            let page = self.lookup.ask_buckets(query).await?;
            bytes.extend(
                (page.buckets.iter()).map(|it| (it.disk.record.disk, it.usage.total_bytes)),
            );
            next = page.next;
        }
        Ok(bytes)
    }
}
