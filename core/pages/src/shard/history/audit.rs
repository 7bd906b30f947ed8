//! Checks and listings of a replica's history, for whoever judges it from outside.
//!
//! Does not: bound its work, or look at containers that the shard does not serve: a split may have
//! brought or left only some of their rows.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{BlobName, ContainerIndex, FamilyId, LayerId, VirtualDiskId, WriterId};
use hedgerow_protocol::{MapTarget, Pin, Retention};

use super::retention;
use super::row::HistoryRow;
use crate::shard::map::{Entry, LayerAt};
use crate::shard::moving::Own;
use crate::shard::rows::BlobRow;
use crate::shard::tables::walk;
use crate::shard::{counters, dedup, grain_audit, keys, partition};
use crate::state::{StateError, View};

/// A history row. The snapshot at T sees it if `writer < T <= overwriter`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kept {
    /// The family.
    pub family: FamilyId,
    /// The container's index.
    pub index: ContainerIndex,
    /// The layer.
    pub layer: LayerId,
    /// The first block within the container.
    pub first_block: u32,
    /// How many blocks.
    pub blocks: u32,
    /// Who wrote them.
    pub writer: WriterId,
    /// Who overwrote them.
    pub overwriter: WriterId,
    /// The blob that has them; `None` for a hole or a lost range.
    pub blob: Option<BlobName>,
    /// For a reference: the write whose pin keeps the blob, which may be in another shard.
    pub pinned_by: Option<BlobName>,
}

impl Kept {
    fn of(at: LayerAt, entry: &Entry, overwriter: WriterId) -> Self {
        Self {
            family: at.family,
            index: at.index,
            layer: at.layer,
            first_block: entry.first_block,
            blocks: entry.blocks,
            writer: entry.version.writer,
            overwriter,
            blob: match entry.target {
                MapTarget::Data { blob, .. } => (!entry.target.is_lost()).then_some(blob),
                MapTarget::Hole => None,
            },
            pinned_by: entry.pinned_by,
        }
    }

    fn layer_at(&self) -> (FamilyId, ContainerIndex, LayerId) {
        (self.family, self.index, self.layer)
    }
}

/// Every history row of the containers that the shard serves.
///
/// # Errors
/// [`StateError`].
pub fn history(view: &dyn View) -> Result<Vec<Kept>, StateError> {
    let own = Own::of(view)?;
    let mut rows = Vec::new();
    walk(view, &keys::kind(keys::HISTORY), None, |(key, value)| {
        let (at, row) = HistoryRow::decode(key, value)?;
        if own.has_index(at.family, at.index) {
            rows.push(Kept::of(at, &row.entry, row.overwriter));
        }
        Ok(true)
    })?;
    Ok(rows)
}

/// Every retention row.
///
/// # Errors
/// [`StateError`].
pub fn retentions(view: &dyn View) -> Result<Vec<(VirtualDiskId, Retention)>, StateError> {
    let mut rows = Vec::new();
    walk(view, &keys::kind(keys::RETENTION), None, |(key, value)| {
        rows.push((keys::disk_of_floor(key)?, retention::decode(value)?));
        Ok(true)
    })?;
    Ok(rows)
}

/// One sentence for each violation of these: a blob's live blocks are those that map entries and
/// history rows refer to; every such blob exists; the versions of a block, and those of a
/// partition's row, have disjoint lifetimes; pins, references, manifests and grains agree with their
/// counters, and so do the sums over all rows.
///
/// # Errors
/// [`StateError`].
pub fn audit(view: &dyn View) -> Result<Vec<String>, StateError> {
    let own = Own::of(view)?;
    let mut rows = history(view)?;
    walk(view, &keys::kind(keys::MAP), None, |(key, value)| {
        let at = keys::map_layer_of_key(key)?;
        if own.has_index(at.family, at.index) {
            let entry = Entry::decode(at, key, value)?;
            rows.push(Kept::of(at, &entry, WriterId(u64::MAX)));
        }
        Ok(true)
    })?;
    let mut referred = BTreeMap::<BlobName, u64>::new();
    let mut pinned = BTreeMap::<Pin, u64>::new();
    for row in &rows {
        let blocks = u64::from(row.blocks);
        match (row.blob, row.pinned_by) {
            (Some(blob), None) => *referred.entry(blob).or_default() += blocks,
            (Some(blob), Some(by)) => *pinned.entry(Pin { blob, by }).or_default() += blocks,
            (None, _) => {}
        }
    }
    let mut violations = dedup::audit::violations(view, &pinned)?;
    walk(view, &keys::blobs(), None, |(key, value)| {
        let name = keys::name_of_key(key)?;
        let blob = BlobRow::decode(value)?;
        let live = u64::from(blob.live_blocks);
        let blocks = referred.remove(&name).unwrap_or(0);
        if own.has(name.container) && (live != blocks || live == 0 && !blob.is_pinned()) {
            violations.push(format!(
                "{name} counts {live} live blocks, and rows refer to {blocks}"
            ));
        }
        Ok(true)
    })?;
    for name in referred.keys() {
        violations.push(format!("rows refer to {name}, which has no blob row"));
    }
    rows.sort_unstable_by_key(|row| (row.layer_at(), row.first_block));
    let layers = rows.chunk_by(|one, other| one.layer_at() == other.layer_at());
    violations.extend(layers.filter_map(first_overlap));
    violations.extend(partition::audit::violations(view)?);
    violations.extend(grain_audit::violations(view)?);
    violations.extend(counters::violations(view)?);
    Ok(violations)
}

/// Sweeps over the rows of one layer, which are sorted by first block.
fn first_overlap(rows: &[Kept]) -> Option<String> {
    // The rows that cover the block at which the sweep stands: by writer, and by end.
    let mut covering = BTreeMap::<WriterId, &Kept>::new();
    let mut ends = BTreeSet::<(u32, WriterId)>::new();
    for row in rows {
        while let Some(&(end, writer)) = ends.first()
            && end <= row.first_block
        {
            ends.pop_first();
            covering.remove(&writer);
        }
        if row.writer >= row.overwriter {
            return Some(format!("{row:?} has an empty lifetime"));
        }
        if let Some((_, other)) = covering.range(..row.overwriter).next_back()
            && other.overwriter > row.writer
        {
            return Some(format!("the lifetimes of {other:?} and {row:?} overlap"));
        }
        covering.insert(row.writer, row);
        ends.insert((row.first_block + row.blocks, row.writer));
    }
    None
}
