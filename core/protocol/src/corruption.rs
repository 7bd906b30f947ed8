//! Data that is corrupt beyond repair: which units those are, and giving them up. Feature level 24;
//! docs/protocol/corruption.md.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{BlobName, ContainerId, WallTime};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{NodeConditions, decode, encode};

/// The field of a [`NodeConditions`] that holds its [`CorruptBlobs`].
const TAG_CORRUPT: u16 = 129;
/// The numbers of units and the names in a list take about this many bytes at most.
const LIST_BYTES_MAX: usize = 256 << 10;
const NAME_BYTES: usize = 40;
const UNIT_BYTES: usize = 3;

/// Most blobs in one [`MarkCorrupt`], which keeps it below 1 MiB.
pub const MARKED_BLOBS_MAX: usize = 256;

/// The units of a blob that are intact in no copy, and cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorruptBlob {
    /// The blob.
    pub name: BlobName,
    /// Ascending, and numbered as in the map. Empty if they are not known: any unit may be corrupt.
    pub units: Vec<u16>,
}

impl CorruptBlob {
    /// Whether `unit` is corrupt, or may be.
    #[must_use]
    pub fn covers(&self, unit: u16) -> bool {
        self.units.is_empty() || self.units.contains(&unit)
    }
}

/// The corrupt units of some [`crate::UnrepairableBlobs`]. It is never stored, and travels in a field
/// that older nodes ignore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorruptBlobs(Vec<CorruptBlob>);

impl CorruptBlobs {
    /// Lists each blob once, with all units that are reported for it. Blobs beyond the list's limit,
    /// and those without known units, are left out.
    pub fn new(reported: impl IntoIterator<Item = CorruptBlob>) -> Self {
        let mut merged = BTreeMap::<BlobName, BTreeSet<u16>>::new();
        for blob in reported.into_iter().filter(|it| !it.units.is_empty()) {
            merged.entry(blob.name).or_default().extend(blob.units);
        }
        let (mut listed, mut bytes) = (Vec::new(), 0);
        for (name, units) in merged {
            bytes += NAME_BYTES + units.len() * UNIT_BYTES;
            if bytes > LIST_BYTES_MAX {
                break;
            }
            let units = Vec::from_iter(units);
            listed.push(CorruptBlob { name, units });
        }
        Self(listed)
    }

    /// Those that any of `reports` names.
    pub fn attached_to<'a>(reports: impl Iterator<Item = &'a NodeConditions>) -> Self {
        let fields = reports.filter_map(|report| report.extensions.get(TAG_CORRUPT));
        let lists = fields.filter_map(|field| decode::<Self>(field).ok());
        Self::new(lists.flat_map(|list| list.0))
    }

    /// Puts them into a node's report.
    pub fn attach_to(&self, report: &mut NodeConditions) {
        if !self.0.is_empty() {
            (report.extensions).set(TAG_CORRUPT, encode(self).to_vec());
        }
    }

    /// What is known of the unrepairable blob `name`.
    #[must_use]
    pub fn of(&self, name: BlobName) -> CorruptBlob {
        let found = self.0.binary_search_by_key(&name, |blob| blob.name);
        let units = found.map_or_else(|_| Vec::new(), |at| self.0[at].units.clone());
        CorruptBlob { name, units }
    }
}

/// MARK CORRUPT: one step over the map entries and history rows at a container's index. For a write
/// log, it lets the next replay leave out the records without an intact copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkCorrupt {
    /// Its family and index count.
    pub container: ContainerId,
    /// What refers to the listed units becomes a lost range. At most [`MARKED_BLOBS_MAX`].
    pub blobs: Vec<CorruptBlob>,
    /// The cursor of the last step; empty at first.
    pub from: Vec<u8>,
}

/// A disk was served again without some writes that may have been acknowledged. The row stays in
/// [`crate::RecordTable::MISSING_WRITES`] until an operator dismisses it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MissingWrites {
    /// When they were left out.
    pub time: WallTime,
    /// Why, for people.
    pub reason: String,
}

impl MissingWrites {
    /// Writes were left out at `time`.
    #[must_use]
    pub fn new(time: WallTime, reason: String) -> Self {
        Self { time, reason }
    }
}

envelope! { CorruptBlobs = 450 v 1, MissingWrites = 451 v 1 }

#[cfg(test)]
mod tests {
    use super::*;

    fn blob(sequence: u64, units: &[u16]) -> CorruptBlob {
        let (mut name, units) = (BlobName::default(), units.to_vec());
        name.sequence.0 = sequence;
        CorruptBlob { name, units }
    }

    #[test]
    fn the_units_that_several_stores_report_add_up() {
        let list = CorruptBlobs::new([blob(1, &[5]), blob(1, &[]), blob(1, &[2, 5])]);
        let found = list.of(blob(1, &[]).name);
        assert_eq!(found.units, [2, 5]);
        assert!(found.covers(2) && !found.covers(3));
    }

    #[test]
    fn any_unit_of_a_blob_beyond_the_limit_may_be_corrupt() {
        let list = CorruptBlobs::new((0..20_000).map(|it| blob(it, &[0])));
        assert!(!list.of(blob(0, &[]).name).covers(1));
        assert!(list.of(blob(19_999, &[]).name).covers(1));
    }
}
