//! The snapshots of a mirror's points.
//!
//! Invariant: a snapshot of diverged data is never deleted here.

use hedgerow_env::{VirtualDiskId, WallTime};
use hedgerow_protocol::{
    MirrorPoint, MirrorRecord, NewSnapshots, PointId, RefusalKind, RootOutcome, SnapshotOutcome,
    SnapshotRecord,
};

use super::create::{self, Taker};
use super::{delete, keys, live_snapshot, owned_snapshot, reclaim, rows};
use crate::root::tables::{self, Stop, invalid, refusal};
use crate::state::{Update, View};

const DIVERGED_PREFIX: &str = "diverged-";

pub(in crate::root) fn snapshot(
    view: &dyn View,
    point: &MirrorPoint,
    disk: VirtualDiskId,
) -> Result<SnapshotRecord, Stop> {
    Ok(owned_snapshot(view, point.snapshot_of(disk), None)?.1)
}

/// Snapshots the members that are not `absent`. Returns a point unless they were not paused, or
/// this is a repeat.
pub(in crate::root) fn take(
    state: &mut dyn Update,
    mirror: &MirrorRecord,
    (id, as_of): (PointId, WallTime),
    new: &NewSnapshots,
    absent: &[VirtualDiskId],
) -> Result<(RootOutcome, Option<MirrorPoint>), Stop> {
    let members = mirror.members.iter().map(|member| member.disk);
    let members = members.filter(|disk| !absent.contains(disk));
    if !members.eq(new.disks.iter().map(|(disk, _)| *disk)) {
        return Err(invalid("a point is of all disks of its mirror").into());
    }
    let is_repeat = create::made_with(state, new)?.is_some();
    let outcome = create::create(state, new, Taker::Mirror)?;
    let first = match &outcome {
        RootOutcome::Snapshots(SnapshotOutcome::Snapshots(made)) if !is_repeat => made.first(),
        _ => None,
    };
    let point = first.map(|first| MirrorPoint {
        id,
        name: first.name.clone(),
        watermark: first.id.watermark,
        as_of,
    });
    Ok((outcome, point))
}

/// Deletes the points that are not `wanted`.
pub(in crate::root) fn retain(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
    wanted: impl Fn(&MirrorPoint) -> bool,
) -> Result<(), Stop> {
    for point in mirror.points.iter().filter(|point| !wanted(point)) {
        for member in &mirror.members {
            delete_snapshot(state, index, point, member.disk)?;
        }
    }
    mirror.points.retain(wanted);
    Ok(())
}

/// Deletes the snapshot of `disk` in `point`, if any. One that somebody still uses expires instead.
pub(in crate::root) fn delete_snapshot(
    state: &mut dyn Update,
    index: u64,
    point: &MirrorPoint,
    disk: VirtualDiskId,
) -> Result<(), Stop> {
    let id = point.snapshot_of(disk);
    let live = live_snapshot(state, id)?.filter(|_| !point.name.starts_with(DIVERGED_PREFIX));
    let Some((disk, mut snapshot)) = live else {
        return Ok(());
    };
    if snapshot.holds.is_empty() && !rows::is_revert_source(state, id)? {
        delete::remove(state, &disk, snapshot)?;
        reclaim::advance(state, index, disk.disk)?;
    } else {
        snapshot.expires = Some(snapshot.created);
        rows::write_snapshot(state, &snapshot)?;
    }
    Ok(())
}

/// Renames the snapshots of the newest point, so that they outlive it. Returns their name.
pub(in crate::root) fn keep_as_diverged(
    state: &mut dyn Update,
    mirror: &mut MirrorRecord,
) -> Result<Option<String>, Stop> {
    let members = (mirror.points.last()).map_or(Vec::new(), |point| mirror.members_in(point));
    let Some(point) = mirror.points.last_mut() else {
        return Ok(None);
    };
    let suffix = point.name.split_once('-').map_or(&*point.name, |it| it.1);
    let name = format!("{DIVERGED_PREFIX}{suffix}");
    for member in members.iter().filter(|_| name != point.name) {
        if state.get(&keys::name(member.disk, &name))?.is_some() {
            let message = format!("snapshot {}@{name} exists: delete it", member.name);
            return Err(refusal(RefusalKind::EXISTS, message));
        }
    }
    for member in &members {
        let mut snapshot = snapshot(state, point, member.disk)?;
        state.delete(&keys::name(member.disk, &snapshot.name))?;
        tables::write_number(state, &keys::name(member.disk, &name), point.watermark.0)?;
        snapshot.name.clone_from(&name);
        snapshot.description = format!("the data before mirror {} was resynced", mirror.name);
        rows::write_snapshot(state, &snapshot)?;
    }
    point.name.clone_from(&name);
    Ok(Some(name))
}
