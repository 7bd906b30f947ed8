//! Questions on snapshots and families, and what they add to lists of disks.
//!
//! Invariant: every answer fits one message.

use hedgerow_env::{Knob, VirtualDiskId, WriterId};
use hedgerow_protocol::{
    DISK_PAGE_MAX, DiskAncestry, DiskEntries, DiskEntry, DiskRecord, DiskState, Extensions,
    PendingFlatten, ReadSource, SNAPSHOT_PAGE_MAX, SnapshotAnswer, SnapshotId, SnapshotQuery,
    SnapshotRecord, TAG_HAS_RETAINED, encode,
};

use super::rows::{self, Summary};
use super::{clones, keys, live_disk, live_snapshot, quota, reclaim, schedule, work};
use crate::root::listing::{self, LIST_BYTES_MAX};
use crate::root::{options, query, tables, trash};
use crate::state::{StateError, View};

/// Clones of one answer to `Flattens`, each with up to 2 KiB of record and chain.
const FLATTENS_MAX: usize = 1000;
/// Of the records, options and ancestries in one answer to `Family`. Only thousands of clones with
/// the longest names come near it.
const FAMILY_BYTES_MAX: usize = 7 << 20;

pub(in crate::root) fn answer(
    view: &dyn View,
    question: &SnapshotQuery,
) -> Result<SnapshotAnswer, StateError> {
    match question {
        SnapshotQuery::Page {
            disk,
            after,
            limit,
            with_deleted,
        } => page(view, *disk, *after, *limit, *with_deleted),
        SnapshotQuery::Named { disk, snapshot } => {
            source(view, named(view, disk, snapshot.as_deref())?)
        }
        SnapshotQuery::ById(id) => {
            let found = live_snapshot(view, *id)?;
            source(view, found.map(|(disk, snapshot)| (disk, Some(snapshot))))
        }
        SnapshotQuery::Family(disk) => family(view, *disk),
        SnapshotQuery::Retained => {
            let entries = retained(view)?.into_iter().map(|one| entry(view, one));
            let mut list = list_of(view, entries.collect::<Result<_, _>>()?)?;
            let mut trashed = Vec::new();
            for entry in trash::rows::all(view)? {
                trashed.extend(tables::disk(view, entry.id.disk)?);
            }
            if !trashed.is_empty() {
                // With their access rules, whose secrets are still needed.
                list.entries
                    .extend(query::polled_entries_of(view, trashed)?.entries);
            }
            add_ancestries(view, &mut list)?;
            Ok(SnapshotAnswer::Entries(list))
        }
        SnapshotQuery::ShardWork => work::answer(view),
        SnapshotQuery::Flattens => flattens(view).map(SnapshotAnswer::Flattens),
        SnapshotQuery::Due(now) => schedule::due(view, *now),
    }
}

fn page(
    view: &dyn View,
    disk: VirtualDiskId,
    after: WriterId,
    limit: u32,
    with_deleted: bool,
) -> Result<SnapshotAnswer, StateError> {
    let limit = limit.clamp(1, Knob::RootAnswer.of(SNAPSHOT_PAGE_MAX)) as usize;
    let is_live = tables::disk(view, disk)?.is_some_and(|record| record.is_kept());
    let mut is_left = is_live || with_deleted && reclaim::is_retained(view, disk)?;
    let (mut snapshots, mut after) = (Vec::new(), after);
    while is_left && snapshots.len() <= limit {
        let watermark = WriterId(after.0.saturating_add(1));
        let some = rows::snapshots_from(view, SnapshotId { disk, watermark }, limit + 1)?;
        is_left = some.len() > limit;
        for mut snapshot in some {
            after = snapshot.id.watermark;
            // The sweep of a deleted disk may not have come this far.
            snapshot.is_deleted |= !is_live;
            if !snapshot.is_deleted || with_deleted && snapshot.clones > 0 {
                snapshots.push(snapshot);
            }
        }
    }
    let has_more = snapshots.len() > limit;
    snapshots.truncate(limit);
    Ok(SnapshotAnswer::Page {
        snapshots,
        has_more,
    })
}

/// A disk with one of its snapshots, or as it is now.
type Found = Option<(DiskRecord, Option<SnapshotRecord>)>;

fn named(view: &dyn View, disk: &str, snapshot: Option<&str>) -> Result<Found, StateError> {
    let Some(record) = query::disk_by_name(view, disk)? else {
        return Ok(None);
    };
    let Some(name) = snapshot else {
        return Ok(Some((record, None)));
    };
    let snapshot = rows::snapshot_at(view, record.disk, &keys::name(record.disk, name))?;
    Ok(snapshot.map(|snapshot| (record, Some(snapshot))))
}

fn source(view: &dyn View, found: Found) -> Result<SnapshotAnswer, StateError> {
    let Some((disk, snapshot)) = found else {
        return Ok(SnapshotAnswer::Source(None));
    };
    let watermark = snapshot.as_ref().map(|snapshot| snapshot.id.watermark);
    Ok(SnapshotAnswer::Source(Some(Box::new(ReadSource {
        chain: clones::chain(view, &disk, watermark)?,
        retention: Summary::read(view, disk.disk)?.retention,
        disk,
        snapshot,
    }))))
}

/// The disks that are not deleted or are retained, oldest first.
fn family(view: &dyn View, disk: VirtualDiskId) -> Result<SnapshotAnswer, StateError> {
    let mut members = Vec::new();
    if let Some(record) = tables::disk(view, disk)? {
        for (key, _) in tables::rows(view, &keys::members(record.family))? {
            members.extend(tables::disk(view, keys::disk_in(&key)?)?);
        }
        if members.is_empty() {
            members.push(record);
        }
    }
    let (mut entries, mut bytes) = (Vec::new(), 0);
    for record in members {
        if record.state == DiskState::Deleting && !reclaim::is_retained(view, record.disk)? {
            continue;
        }
        let ancestry = ancestry(view, record.disk)?;
        let row = options::read(view, record.disk)?;
        bytes += encode(&record).len() + encode(&row).len() + encode(&ancestry).len();
        if bytes > FAMILY_BYTES_MAX {
            break;
        }
        let mut entry = entry(view, record)?;
        ancestry.attach_to(&mut entry.extensions);
        entries.push(entry);
    }
    list_of(view, entries).map(SnapshotAnswer::Entries)
}

fn ancestry(view: &dyn View, disk: VirtualDiskId) -> Result<DiskAncestry, StateError> {
    let Summary {
        retention,
        mut ancestry,
        ..
    } = Summary::read(view, disk)?;
    if ancestry.schedule.is_some() && quota::refused_schedule(view, disk)?.is_some() {
        ancestry.set_schedule_refused();
    }
    let has_history = retention.keep_below > WriterId(0)
        || retention.revision > 0 && rows::has(view, keys::PRUNE, disk)?;
    Ok(DiskAncestry {
        has_history,
        ..ancestry
    })
}

/// An entry without clients and access rules.
fn entry(view: &dyn View, record: DiskRecord) -> Result<DiskEntry, StateError> {
    let row = options::read(view, record.disk)?;
    Ok(DiskEntry {
        options: row.options,
        revision: row.revision,
        ..record.into()
    })
}

fn list_of(view: &dyn View, entries: Vec<DiskEntry>) -> Result<DiskEntries, StateError> {
    Ok(DiskEntries {
        feature_level: tables::feature_level(view)?,
        entries,
        extensions: Extensions::default(),
    })
}

/// The deleted disks whose data clones still need.
pub(in crate::root) fn retained(view: &dyn View) -> Result<Vec<DiskRecord>, StateError> {
    let mut found = Vec::new();
    for (key, _) in tables::rows(view, &[keys::RETAINED])? {
        found.extend(tables::disk(view, keys::disk_in(&key)?)?);
    }
    Ok(found)
}

/// Sets [`TAG_HAS_RETAINED`] if any disk is retained, or is in the trash.
pub(in crate::root) fn flag_retained(
    view: &dyn View,
    extensions: &mut Extensions,
) -> Result<(), StateError> {
    let has_trash = trash::rows::totals(view, None)?.entries > 0;
    if has_trash || !rows::first(view, &[keys::RETAINED], 1)?.is_empty() {
        extensions.set(TAG_HAS_RETAINED, Vec::new());
    }
    Ok(())
}

/// Adds each disk's ancestry, or only its parent's id if a list longer than a page would then
/// exceed its limit.
pub(in crate::root) fn add_ancestries(
    view: &dyn View,
    list: &mut DiskEntries,
) -> Result<(), StateError> {
    if rows::first(view, &[keys::SUMMARY], 1)?.is_empty() {
        return Ok(());
    }
    let mut ancestries = Vec::with_capacity(list.entries.len());
    for entry in &list.entries {
        ancestries.push(ancestry(view, entry.record.disk)?);
    }
    let mut has_room = true;
    if list.entries.len() > DISK_PAGE_MAX as usize {
        let sent = ancestries
            .iter()
            .filter(|one| **one != DiskAncestry::default());
        let bytes: usize = sent.map(|ancestry| encode(ancestry).len()).sum();
        let listed_bytes = listing::summary(view)?.unwrap_or_default().bytes;
        has_room = listed_bytes + bytes as u64 <= LIST_BYTES_MAX;
    }
    for (entry, ancestry) in list.entries.iter_mut().zip(ancestries) {
        if has_room {
            ancestry.attach_to(&mut entry.extensions);
        } else if let Some(link) = ancestry.parent {
            entry.set_parent_disk(link.id.disk);
        }
    }
    Ok(())
}

/// Some of the clones that are to be flattened. One that is being reverted waits for that to end.
///
/// # Errors
/// [`StateError`].
pub fn flattens(view: &dyn View) -> Result<Vec<PendingFlatten>, StateError> {
    let mut found = Vec::new();
    // Clones in the trash keep their rows, and must not take the places of those that can go on.
    for (key, _) in rows::first(view, &[keys::FLATTEN], usize::MAX)? {
        if found.len() == FLATTENS_MAX {
            break;
        }
        let disk = keys::disk_in(&key)?;
        let summary = Summary::read(view, disk)?;
        if let Some(disk) = live_disk(view, disk)?.filter(|_| !summary.ancestry.is_reverting) {
            found.push(PendingFlatten {
                disk,
                lineage: clones::lineage(view, &summary)?,
                epoch: summary.flatten_epoch,
            });
        }
    }
    Ok(found)
}
