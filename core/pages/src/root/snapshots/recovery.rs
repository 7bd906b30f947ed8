//! What a recovery needs of snapshots and reverts, when the root and a shard survive from different times.
//!
//! Invariants: from feature level 25 on, the root remembers the last reverts and the flattening of each disk; a recovered root
//! offers no snapshot that a shard is known to have pruned.

use hedgerow_env::{Generation, LayerId, VirtualDiskId, WriterId};
use hedgerow_protocol::{
    DiskRecord, Flattening, LEVEL_SAFE_DEFAULTS, LayerView, SnapshotId, WriterGap,
};

use super::rows::{self, Revert, Summary};
use super::{delete, keys};
use crate::fields::{Put, Take};
use crate::root::tables::{self, Stop};
use crate::shard::recovery::FinishedRevert;
use crate::state::{StateError, Update, View};

/// More reverts than a disk has between two backups of the metadata.
const REVERTS_MAX: usize = 32;

/// Remembers a revert that every shard has finished.
pub(super) fn note_revert(state: &mut dyn Update, revert: &Revert) -> Result<(), StateError> {
    if tables::feature_level(state)? < LEVEL_SAFE_DEFAULTS {
        return Ok(());
    }
    let prefix = keys::of_disk(keys::REVERTED, revert.source.disk);
    let earlier = tables::rows(state, &prefix)?;
    for (key, _) in earlier.iter().rev().skip(REVERTS_MAX - 1) {
        state.delete(key)?;
    }
    let key = Put::value().bytes(&prefix).u64(revert.writer.0);
    let value = Put::value().u64(revert.source.watermark.0);
    state.put(&key.done(), &value.u64(revert.generation.0).done())
}

/// The last finished reverts of `disk`, the oldest first.
pub(in crate::root) fn reverts(
    view: &dyn View,
    disk: VirtualDiskId,
) -> Result<Vec<FinishedRevert>, StateError> {
    let (prefix, mut reverts) = (keys::of_disk(keys::REVERTED, disk), Vec::new());
    for (key, value) in tables::rows(view, &prefix)? {
        let mut take = Take::new(&value, "finished revert");
        reverts.push(FinishedRevert {
            writer: WriterId(Take::new(&key[prefix.len()..], "finished revert's key").u64()?),
            watermark: WriterId(take.u64()?),
            generation: Generation(take.u64()?),
        });
    }
    Ok(reverts)
}

/// Remembers that `disk` has a copy of all that it saw of `ancestors`.
pub(super) fn note_flattening(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    ancestors: &[LayerView],
) -> Result<(), StateError> {
    if tables::feature_level(state)? < LEVEL_SAFE_DEFAULTS {
        return Ok(());
    }
    let row = ancestors.iter().fold(Put::value(), |row, it| {
        let watermark = it.watermark.unwrap_or_default();
        row.u64(it.disk.0).u64(it.layer.0).u64(watermark.0)
    });
    state.put(&keys::of_disk(keys::FLATTENED, disk), &row.done())
}

/// The views that flattening has copied into `disk`, unless a revert has brought them back.
pub(in crate::root) fn flattened(
    view: &dyn View,
    disk: VirtualDiskId,
) -> Result<Vec<LayerView>, StateError> {
    let is_done = Summary::read(view, disk)?.ancestry.flattening == Flattening::Done;
    let row = view.get(&keys::of_disk(keys::FLATTENED, disk))?;
    let row = row.filter(|_| is_done).unwrap_or_default();
    let (mut take, mut views) = (Take::new(&row, "flattened views"), Vec::new());
    while !take.clone().rest().is_empty() {
        views.push(LayerView {
            disk: VirtualDiskId(take.u64()?),
            layer: LayerId(take.u64()?),
            watermark: Some(WriterId(take.u64()?)),
        });
    }
    Ok(views)
}

/// Those of all snapshots of `disk`, ascending.
pub(in crate::root) fn watermarks(
    view: &dyn View,
    disk: VirtualDiskId,
) -> Result<Vec<WriterId>, StateError> {
    let rows = tables::rows(view, &keys::of_disk(keys::SNAPSHOT, disk))?.into_iter();
    rows.map(|(key, _)| Ok(keys::snapshot_in(&key)?.watermark))
        .collect()
}

/// Deletes the snapshots within `gaps`, which would read as zeros where the disk has changed since. Returns
/// their labels. The caller has the disk pruned.
pub(in crate::root) fn delete_pruned(
    state: &mut dyn Update,
    record: &DiskRecord,
    gaps: &[WriterGap],
) -> Result<Vec<String>, Stop> {
    let (disk, mut labels) = (record.disk, Vec::new());
    for watermark in watermarks(state, disk)? {
        let is_pruned = |gap: &WriterGap| gap.previous < watermark && watermark < gap.next;
        let snapshot = rows::snapshot(state, SnapshotId { disk, watermark })?;
        // A recovery gives up the points of mirrors by itself.
        if let Some(snapshot) = snapshot.filter(|it| !it.is_deleted && gaps.iter().any(is_pruned))
            && delete::check_deletable(state, record, &snapshot, true).is_ok()
        {
            labels.push(format!("{}@{}", record.name, snapshot.name));
            delete::remove(state, record, snapshot)?;
        }
    }
    Ok(labels)
}
