//! Typed reads and writes of the tables in [`super::keys`].

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Generation, VirtualDiskId, WallTime, WriterId};
use hedgerow_protocol::{
    DiskAncestry, DiskRecord, DiskState, Retention, SnapshotId, SnapshotRecord, WriterGap, encode,
};

use super::keys;
use crate::fields::{Put, Take, after_prefix};
use crate::root::tables;
use crate::state::{Pair, StateError, Update, View};

/// The state of a disk that has or has had a snapshot, a parent or a schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Summary {
    pub(super) retention: Retention,
    /// Rises with each revert.
    pub(super) flatten_epoch: u64,
    /// The nonce and generation of its newest `Create`.
    pub(super) last_create: (u64, Generation),
    /// The nonce and watermark of its newest `Revert`.
    pub(super) last_revert: (u64, WriterId),
    /// Its `has_history` is not stored, but derived for each answer.
    pub(super) ancestry: DiskAncestry,
}

impl Summary {
    /// The default if the disk has none.
    pub(super) fn read(view: &dyn View, disk: VirtualDiskId) -> Result<Self, StateError> {
        let Some(row) = view.get(&keys::of_disk(keys::SUMMARY, disk))? else {
            return Ok(Self::default());
        };
        let mut take = Take::new(&row, "snapshot summary");
        Ok(Self {
            retention: take_retention(&mut take)?,
            flatten_epoch: take.u64()?,
            last_create: (take.u64()?, Generation(take.u64()?)),
            last_revert: (take.u64()?, WriterId(take.u64()?)),
            ancestry: tables::read_value(take.rest())?,
        })
    }

    pub(super) fn write(
        &self,
        state: &mut dyn Update,
        disk: &DiskRecord,
    ) -> Result<(), StateError> {
        let row = put_retention(self.retention).u64(self.flatten_epoch);
        let row = row.u64(self.last_create.0).u64(self.last_create.1.0);
        let row = row.u64(self.last_revert.0).u64(self.last_revert.1.0);
        let row = row.bytes(&encode(&self.ancestry)).done();
        set(state, &keys::member(disk.family, disk.disk), true)?;
        state.put(&keys::of_disk(keys::SUMMARY, disk.disk), &row)
    }

    /// Raises the retention's revision, and sets its watermark to that of the newest snapshot.
    pub(super) fn revise(
        &mut self,
        view: &dyn View,
        disk: VirtualDiskId,
    ) -> Result<(), StateError> {
        let newest = newest(view, keys::SNAPSHOT, disk)?;
        self.retention.keep_below = newest.map_or(WriterId(0), |id| id.watermark);
        self.retention.revision += 1;
        Ok(())
    }
}

/// The prune of a disk that is under way.
#[derive(Debug)]
pub(super) struct Prune {
    pub(super) retention: Retention,
    pub(super) deleted_at: Option<Generation>,
    pub(super) gaps: Vec<WriterGap>,
}

impl Prune {
    pub(super) fn read(view: &dyn View, disk: VirtualDiskId) -> Result<Option<Self>, StateError> {
        let Some(row) = view.get(&keys::of_disk(keys::PRUNE, disk))? else {
            return Ok(None);
        };
        let mut take = Take::new(&row, "prune");
        let mut prune = Self {
            retention: take_retention(&mut take)?,
            deleted_at: Some(Generation(take.u64()?)).filter(|generation| generation.0 > 0),
            gaps: Vec::new(),
        };
        for _ in 0..take.u64()? {
            let (previous, next) = (WriterId(take.u64()?), WriterId(take.u64()?));
            prune.gaps.push(WriterGap { previous, next });
        }
        take.end()?;
        Ok(Some(prune))
    }

    pub(super) fn write(
        &self,
        state: &mut dyn Update,
        disk: VirtualDiskId,
    ) -> Result<(), StateError> {
        let row = put_retention(self.retention).u64(self.deleted_at.unwrap_or_default().0);
        let mut row = row.u64(self.gaps.len() as u64);
        for gap in &self.gaps {
            row = row.u64(gap.previous.0).u64(gap.next.0);
        }
        state.put(&keys::of_disk(keys::PRUNE, disk), &row.done())
    }
}

/// The revert of a disk that is under way.
#[derive(Debug)]
pub(super) struct Revert {
    pub(super) retention: Retention,
    pub(super) source: SnapshotId,
    pub(super) generation: Generation,
    pub(super) writer: WriterId,
}

impl Revert {
    pub(super) fn read(view: &dyn View, disk: VirtualDiskId) -> Result<Option<Self>, StateError> {
        let Some(row) = view.get(&keys::of_disk(keys::REVERT, disk))? else {
            return Ok(None);
        };
        let mut take = Take::new(&row, "revert");
        let (retention, watermark) = (take_retention(&mut take)?, WriterId(take.u64()?));
        let revert = Self {
            retention,
            source: SnapshotId { disk, watermark },
            generation: Generation(take.u64()?),
            writer: WriterId(take.u64()?),
        };
        take.end()?;
        Ok(Some(revert))
    }

    pub(super) fn write(&self, state: &mut dyn Update) -> Result<(), StateError> {
        let row = put_retention(self.retention).u64(self.source.watermark.0);
        let row = row.u64(self.generation.0).u64(self.writer.0).done();
        state.put(&keys::of_disk(keys::REVERT, self.source.disk), &row)
    }
}

/// When a disk's schedule takes the next snapshot.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timer {
    pub(super) every_ms: u64,
    /// When it took the last one.
    pub(super) last: Option<WallTime>,
}

impl Timer {
    pub(super) fn decode(row: &[u8]) -> Result<Self, StateError> {
        let mut take = Take::new(row, "schedule");
        let (every_ms, has_last, last) = (take.u64()?, take.u8()? != 0, take.u64()?);
        take.end()?;
        let last = has_last.then_some(WallTime(last));
        Ok(Self { every_ms, last })
    }

    pub(super) fn write(
        self,
        state: &mut dyn Update,
        disk: VirtualDiskId,
    ) -> Result<(), StateError> {
        let row = Put::value().u64(self.every_ms);
        let row = row.u8(u8::from(self.last.is_some()));
        let row = row.u64(self.last.unwrap_or_default().0).done();
        state.put(&keys::of_disk(keys::SCHEDULE, disk), &row)
    }
}

fn put_retention(retention: Retention) -> Put {
    let row = Put::value().u64(retention.revision);
    let row = row.u64(retention.keep_below.0);
    row.u8(u8::from(retention.keeps_holes))
}

fn take_retention(take: &mut Take<'_>) -> Result<Retention, StateError> {
    Ok(Retention {
        revision: take.u64()?,
        keep_below: WriterId(take.u64()?),
        keeps_holes: take.u8()? != 0,
    })
}

/// A snapshot, also one that is deleted and not released.
pub(super) fn snapshot(
    view: &dyn View,
    id: SnapshotId,
) -> Result<Option<SnapshotRecord>, StateError> {
    tables::read(view, &keys::of_snapshot(keys::SNAPSHOT, id))
}

/// The snapshot of `disk` whose watermark is the value of `key`.
pub(super) fn snapshot_at(
    view: &dyn View,
    disk: VirtualDiskId,
    key: &[u8],
) -> Result<Option<SnapshotRecord>, StateError> {
    match tables::read_number(view, key)?.map(WriterId) {
        Some(watermark) => snapshot(view, SnapshotId { disk, watermark }),
        None => Ok(None),
    }
}

/// Up to `limit` snapshots of a disk, from this watermark on.
pub(super) fn snapshots_from(
    view: &dyn View,
    from: SnapshotId,
    limit: usize,
) -> Result<Vec<SnapshotRecord>, StateError> {
    let end = after_prefix(&keys::of_disk(keys::SNAPSHOT, from.disk));
    let rows = view.scan(&keys::of_snapshot(keys::SNAPSHOT, from), &end, limit)?;
    let values = rows.iter().map(|(_, value)| tables::read_value(value));
    values.collect()
}

/// Writes a snapshot, and its row in the table of expiries if nothing keeps it from expiring.
pub(super) fn write_snapshot(
    state: &mut dyn Update,
    record: &SnapshotRecord,
) -> Result<(), StateError> {
    let id = record.id;
    if let Some(time) = record.expires {
        let is_kept = record.is_deleted
            || !record.holds.is_empty()
            || record.kept_by().is_kept() && !active(Mutant::KeptSnapshotExpires)
            || is_newest_scheduled(state, id)?
            || is_revert_source(state, id)?;
        set(state, &keys::expiry(time, id), !is_kept)?;
    }
    state.put(&keys::of_snapshot(keys::SNAPSHOT, id), &encode(record))
}

/// Such a snapshot stays until the schedule takes the next. Not so in the trash, where nothing
/// expires: its time must be seen to pass there, so that an undelete extends it like the others'.
fn is_newest_scheduled(view: &dyn View, id: SnapshotId) -> Result<bool, StateError> {
    Ok(newest(view, keys::SCHEDULED, id.disk)? == Some(id)
        && tables::disk(view, id.disk)?.is_none_or(|disk| disk.state != DiskState::Trashed))
}

/// Decides again whether a snapshot may expire, after a change outside its record.
pub(super) fn review_expiry(
    state: &mut dyn Update,
    id: Option<SnapshotId>,
) -> Result<(), StateError> {
    match id.map(|id| snapshot(state, id)).transpose()?.flatten() {
        Some(record) => write_snapshot(state, &record),
        None => Ok(()),
    }
}

pub(super) fn is_revert_source(view: &dyn View, id: SnapshotId) -> Result<bool, StateError> {
    Ok(Revert::read(view, id.disk)?.is_some_and(|revert| revert.source == id))
}

/// The disk's newest snapshot in the table `kind`.
pub(super) fn newest(
    view: &dyn View,
    kind: u8,
    disk: VirtualDiskId,
) -> Result<Option<SnapshotId>, StateError> {
    let prefix = keys::of_disk(kind, disk);
    let row = view.last(&prefix, &after_prefix(&prefix))?;
    row.map(|(key, _)| keys::snapshot_in(&key)).transpose()
}

/// The first `limit` rows whose keys begin with `prefix`.
pub(super) fn first(view: &dyn View, prefix: &[u8], limit: usize) -> Result<Vec<Pair>, StateError> {
    view.scan(prefix, &after_prefix(prefix), limit)
}

/// Whether the disk has any row in the table `kind`.
pub(super) fn has(view: &dyn View, kind: u8, disk: VirtualDiskId) -> Result<bool, StateError> {
    Ok(!first(view, &keys::of_disk(kind, disk), 1)?.is_empty())
}

/// Adds or removes a row without a value.
pub(super) fn set(state: &mut dyn Update, key: &[u8], is_present: bool) -> Result<(), StateError> {
    match is_present {
        true => state.put(key, &[]),
        false => state.delete(key),
    }
}

/// Removes a disk's rows from a table that has few of them, such as one for each shard.
pub(super) fn clear(
    state: &mut dyn Update,
    kind: u8,
    disk: VirtualDiskId,
) -> Result<(), StateError> {
    for (key, _) in tables::rows(state, &keys::of_disk(kind, disk))? {
        state.delete(&key)?;
    }
    Ok(())
}
