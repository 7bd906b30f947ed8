//! Checks and listings of a replica's rows, for whoever judges it from outside.
//!
//! Does not: bound its work, or look at partitions that the shard does not serve.

use hedgerow_env::{ContainerIndex, FamilyId, LayerId, WriterId};

use super::row::{self, Overwritten, Row};
use crate::shard::keys;
use crate::shard::moving::Own;
use crate::shard::tables::walk;
use crate::state::{StateError, View};

/// One version of a row. The snapshot at T sees it if `writer < T <= overwriter`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowVersion {
    /// The family.
    pub family: FamilyId,
    /// The partition.
    pub index: ContainerIndex,
    /// The layer.
    pub layer: LayerId,
    /// The key.
    pub key: Vec<u8>,
    /// Who wrote it.
    pub writer: WriterId,
    /// Who overwrote or deleted it; `None` for the row as it is now.
    pub overwriter: Option<WriterId>,
    /// `None` for a tombstone.
    pub value: Option<Vec<u8>>,
}

impl RowVersion {
    fn place(&self) -> (FamilyId, ContainerIndex, LayerId, &[u8]) {
        (self.family, self.index, self.layer, &self.key)
    }

    fn end(&self) -> WriterId {
        self.overwriter.unwrap_or(WriterId(u64::MAX))
    }
}

/// Every version of every row in the partitions that the shard serves: by family, partition, layer
/// and key, the oldest first.
///
/// # Errors
/// [`StateError`].
pub fn row_versions(view: &dyn View) -> Result<Vec<RowVersion>, StateError> {
    let own = Own::of(view)?;
    let mut versions = Vec::new();
    for table in [keys::ROW, keys::ROW_HISTORY] {
        walk(view, &keys::kind(table), None, |(stored_key, value)| {
            let (at, key) = row::split_key(stored_key)?;
            let (key, row, overwriter) = if table == keys::ROW {
                (key.to_vec(), Row::decode(value.clone())?, None)
            } else {
                let kept = Overwritten::decode(stored_key, value.clone())?;
                (kept.key, kept.row, Some(kept.overwriter))
            };
            if own.has_index(at.family, at.index) {
                versions.push(RowVersion {
                    family: at.family,
                    index: at.index,
                    layer: at.layer,
                    key,
                    writer: row.writer,
                    overwriter,
                    value: row.content.into_value(),
                });
            }
            Ok(true)
        })?;
    }
    versions.sort_by(|one, other| (one.place(), one.end()).cmp(&(other.place(), other.end())));
    Ok(versions)
}

/// One sentence for each version whose lifetime is empty, or overlaps the next one's.
pub(in crate::shard) fn violations(view: &dyn View) -> Result<Vec<String>, StateError> {
    let versions = row_versions(view)?;
    let empty = versions.iter().filter(|one| one.writer >= one.end());
    let empty = empty.map(|one| format!("{one:?} has an empty lifetime"));
    let pairs = versions.iter().zip(versions.iter().skip(1));
    let overlapping = pairs
        .filter(|(one, next)| one.place() == next.place() && one.end() > next.writer)
        .map(|(one, next)| format!("the lifetimes of {one:?} and {next:?} overlap"));
    Ok(empty.chain(overlapping).collect())
}
