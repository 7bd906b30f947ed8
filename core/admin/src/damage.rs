//! Unreadable data as front ends show it: why a range cannot be read, and what an accepted loss has
//! given up.

use std::collections::BTreeMap;

use hedgerow_protocol::{DamageRequest, DamagedBytes};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, DiskDetails, DiskHealth, ErrorCode, NamedDiskHealth};

/// Bytes that cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[non_exhaustive]
pub struct DamagedRange {
    /// Where they begin.
    pub offset: u64,
    /// How many.
    pub length: u64,
    /// They are marked as lost.
    pub is_lost: bool,
    /// They are not marked as lost, and intact on no node that is up. With neither flag their
    /// copies are away.
    pub is_corrupt: bool,
}

impl DamagedRange {
    /// The bytes of those of `ranges` that `counts` takes.
    #[must_use]
    pub fn sum(ranges: &[Self], counts: impl Fn(&Self) -> bool) -> u64 {
        let counted = ranges.iter().filter(|it| counts(it));
        counted.map(|it| it.length).sum()
    }

    /// Cuts the ranges of `all` where they meet those of `corrupt`. Both ascend.
    fn split(all: &[DamagedBytes], corrupt: &[DamagedBytes]) -> Vec<Self> {
        let mut parts = Vec::new();
        for range in all {
            let mut add = |offset: u64, end: u64, is_corrupt: bool| {
                parts.extend((offset < end).then(|| Self {
                    offset,
                    length: end - offset,
                    is_lost: range.is_lost,
                    is_corrupt,
                }));
            };
            let (mut next, end) = (range.offset, range.offset + range.length);
            let corrupt = if range.is_lost { &[][..] } else { corrupt };
            for away in DamagedBytes::around(corrupt, next..end) {
                add(next, away.start, true);
                add(away.start, away.end, false);
                next = away.end;
            }
            add(next, end, true);
        }
        parts
    }
}

/// What one acceptance of a loss has marked in one disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct GivenUp {
    /// The disk, share or bucket that wrote the data, with a remark if it is deleted.
    pub name: String,
    /// The bytes that are newly marked as lost, in it or in its snapshots.
    pub lost_bytes: u64,
}

impl GivenUp {
    /// The difference of two answers of [`AdminClient::damaged_disks`]; `None` if either is not
    /// known.
    #[must_use]
    pub fn between(
        before: Option<Vec<NamedDiskHealth>>,
        after: Option<Vec<NamedDiskHealth>>,
    ) -> Option<Vec<Self>> {
        let before = BTreeMap::from_iter(before?.iter().map(|it| (it.id, it.copies.lost_bytes)));
        let more = |disk: NamedDiskHealth| {
            let earlier = before.get(&disk.id).copied().unwrap_or(0);
            let (name, lost_bytes) = (disk.name, disk.copies.lost_bytes.saturating_sub(earlier));
            (lost_bytes > 0).then_some(Self { name, lost_bytes })
        };
        Some(after?.into_iter().filter_map(more).collect())
    }
}

impl DiskDetails {
    /// False if its snapshots need no look. A disk's health includes them, except for the lost
    /// ranges that a clone inherits.
    #[must_use]
    pub fn may_have_damaged_snapshot(&self) -> bool {
        let copies = self.replication.as_ref();
        self.snapshots > 0 && (self.parent.is_some() || copies.is_none_or(DiskHealth::has_damage))
    }
}

impl AdminClient {
    /// The disks with unavailable or lost data in them or in their snapshots, deleted ones
    /// included. `None` if the cluster cannot say.
    pub async fn damaged_disks(&self) -> Option<Vec<NamedDiskHealth>> {
        let mut disks = Box::pin(self.status()).await.ok()?.disk_health?;
        disks.retain(|disk| disk.copies.has_damage());
        Some(disks)
    }

    /// Tells apart the corrupt parts of `ranges`, which are the [`AdminClient::damaged_ranges`] of
    /// `source`.
    /// A node of an earlier release calls none corrupt.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn explain_damage(
        &self,
        source: &str,
        ranges: &[DamagedBytes],
    ) -> Result<Vec<DamagedRange>, AdminError> {
        let mut corrupt = Vec::new();
        if ranges.iter().any(|range| !range.is_lost) {
            let request = |source, cursor| DamageRequest::CorruptRanges { source, cursor };
            corrupt = match self.listed_ranges(source, request).await {
                Err(error) if error.code == ErrorCode::NeedsUpgrade => Vec::new(),
                listed => listed?,
            };
        }
        corrupt.retain(|range| !range.is_lost);
        Ok(DamagedRange::split(ranges, &corrupt))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_cut_where_its_corrupt_parts_begin_and_end() {
        let range = |offset, length, is_lost| DamagedBytes {
            offset,
            length,
            is_lost,
        };
        let all = [range(0, 4, true), range(4, 12, false), range(20, 2, false)];
        let parts = DamagedRange::split(&all, &[range(8, 4, false), range(20, 2, false)]);
        let parts = parts.iter().map(|it| (it.offset, it.length, it.is_corrupt));
        let expected = [
            (0, 4, false),
            (4, 4, false),
            (8, 4, true),
            (12, 4, false),
            (20, 2, true),
        ];
        assert_eq!(Vec::from_iter(parts), expected);
    }
}
