//! [`UnrepairableBlobs`]: data that the shards count as held, but of which stores find no intact copy.
//!
//! Invariant: it is not stored as a whole, and travels in a field that older nodes ignore.

use std::collections::BTreeMap;

use hedgerow_env::{BlobName, VirtualDiskId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{DiskReplication, NodeConditions, ReplicationReport, SharedCopies, decode, encode};

/// The field of a [`NodeConditions`] that holds them.
const TAG_UNREPAIRABLE: u16 = 126;
/// The field of a [`DiskReplication`] that holds its corrupt bytes: 8 bytes, little-endian.
const TAG_CORRUPT_BYTES: u16 = 470;
/// Most blobs in a list, which keeps it below 1 MiB.
const BLOBS_MAX: usize = 16 << 10;

/// Live blobs whose repair finds no intact copy, or too few intact fragments, with their stored bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnrepairableBlobs(Vec<(BlobName, u64)>);

impl UnrepairableBlobs {
    /// Lists each blob once. If there are too many, disks take turns, so that one does not hide another.
    pub fn new(reported: impl IntoIterator<Item = (BlobName, u64)>) -> Self {
        let mut sizes = BTreeMap::<BlobName, u64>::new();
        for (name, bytes) in reported {
            let size = sizes.entry(name).or_default();
            *size = bytes.max(*size);
        }
        let mut counts = BTreeMap::<VirtualDiskId, usize>::new();
        let mut turns = Vec::from_iter(sizes.into_iter().map(|blob| {
            let count = counts.entry(blob.0.container.disk.home()).or_default();
            *count += 1;
            (*count, blob)
        }));
        turns.sort_unstable();
        Self(turns.iter().take(BLOBS_MAX).map(|it| it.1).collect())
    }

    /// Those that any of `reports` names.
    pub fn attached_to<'a>(reports: impl Iterator<Item = &'a NodeConditions>) -> Self {
        let fields = reports.filter_map(|report| report.extensions.get(TAG_UNREPAIRABLE));
        let lists = fields.filter_map(|field| decode::<Self>(field).ok());
        Self::new(lists.flat_map(|list| list.0))
    }

    /// Puts them into a node's report.
    pub fn attach_to(&self, report: &mut NodeConditions) {
        if !self.0.is_empty() {
            (report.extensions).set(TAG_UNREPAIRABLE, encode(self).to_vec());
        }
    }

    /// Their names.
    pub fn names(&self) -> impl Iterator<Item = BlobName> {
        self.0.iter().map(|(name, _)| *name)
    }

    /// Their names, with the bytes of their corrupt units.
    #[must_use]
    pub fn sizes(&self) -> &[(BlobName, u64)] {
        &self.0
    }

    /// Counts them as corrupt bytes of the disks that wrote them, and of all that may share them.
    pub fn add_to(&self, report: &mut ReplicationReport) {
        for (name, bytes) in &self.0 {
            let owner = name.container.disk.home();
            let Ok(position) = report.disks.binary_search_by_key(&owner, |it| it.disk) else {
                continue;
            };
            let disk = &mut report.disks[position];
            disk.unavailable_bytes += bytes;
            disk.add_corrupt_bytes(*bytes);
            // Stores do not know which blobs other disks share by deduplication.
            if disk.lent_to().is_some() {
                let mut shared = SharedCopies::default();
                shared.lent.unavailable_bytes = *bytes;
                disk.add_shared(shared);
            }
        }
    }
}

impl DiskReplication {
    /// Of its unavailable bytes, those that repairs have found intact in no copy.
    #[must_use]
    pub fn corrupt_bytes(&self) -> u64 {
        self.extensions.number(TAG_CORRUPT_BYTES).unwrap_or(0)
    }

    /// Adds to [`DiskReplication::corrupt_bytes`].
    pub fn add_corrupt_bytes(&mut self, bytes: u64) {
        if bytes > 0 {
            let sum = self.corrupt_bytes().saturating_add(bytes);
            self.extensions.set_number(TAG_CORRUPT_BYTES, sum);
        }
    }
}

envelope! { UnrepairableBlobs = 371 v 1 }

#[cfg(test)]
mod tests {
    use super::*;

    fn blob(disk: u64, sequence: u64) -> BlobName {
        let mut name = BlobName::default();
        (name.container.disk.0, name.sequence.0) = (disk, sequence);
        name
    }

    #[test]
    fn a_disk_with_many_blobs_does_not_hide_another() {
        let names = (0..20_000).map(|it| blob(1, it)).chain([blob(2, 1)]);
        let list = UnrepairableBlobs::new(names.map(|name| (name, 1)));
        assert_eq!(list.names().count(), BLOBS_MAX);
        assert!(list.names().any(|name| name == blob(2, 1)));
    }

    #[test]
    fn a_blob_that_several_stores_report_counts_once_also_for_disks_that_share_it() {
        let mut disk = DiskReplication {
            disk: VirtualDiskId(1),
            ..DiskReplication::default()
        };
        disk.set_lent_to(7);
        let mut report = ReplicationReport::default();
        report.disks.push(disk);
        UnrepairableBlobs::new([(blob(1, 1), 4096), (blob(1, 1), 512)]).add_to(&mut report);
        assert_eq!(report.disks[0].unavailable_bytes, 4096);
        assert_eq!(report.disks[0].corrupt_bytes(), 4096);
        assert_eq!(report.disks[0].shared().lent.unavailable_bytes, 4096);
    }
}
