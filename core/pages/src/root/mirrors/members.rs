//! The disks of a mirror: their mark, their fence, and what other commands may not do to them.
//!
//! Invariant: no attachment outlives the role or the run that its grant names.

use std::collections::BTreeSet;

use hedgerow_env::{Generation, VirtualDiskId};
use hedgerow_protocol::{
    DiskRecord, GROUP_DISKS_MAX, MIRRORED_DISKS_MAX, MemberKind, MemberSettings, MirrorId,
    MirrorMember, MirrorPoint, MirrorRecord, MirrorRole, Mirrored, RecordTable, RefusalKind,
    SnapshotRecord, TAG_MIRRORED, encode,
};

use super::{list, read, require, waiting_suffix};
use crate::root::tables::{self, Stop, invalid, refusal};
use crate::root::{disks, keys, leases, options, snapshots};
use crate::state::{StateError, Update, View};

/// A proxy repeats a write of unknown outcome if the generation has risen by at most three.
const FENCE_RISES: u64 = 4;

pub(super) fn records(state: &dyn Update, mirror: &MirrorRecord) -> Result<Vec<DiskRecord>, Stop> {
    let members = mirror.members.iter();
    members.map(|it| disks::ready(state, it.disk)).collect()
}

pub(super) fn is_reverting(view: &dyn View, mirror: &MirrorRecord) -> Result<bool, StateError> {
    for member in &mirror.members {
        if snapshots::retention_of(view, member.disk)?.1 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Gives a new mirror its disks.
pub(super) fn add(
    state: &mut dyn Update,
    mirror: &mut MirrorRecord,
    wanted: &[VirtualDiskId],
) -> Result<(), Stop> {
    mirror.members = candidates(state, mirror, wanted)?;
    Ok(mark(state, mirror)?)
}

/// The `wanted` disks as members, if `mirror` can take them.
pub(super) fn candidates(
    view: &dyn Update,
    mirror: &MirrorRecord,
    wanted: &[VirtualDiskId],
) -> Result<Vec<MirrorMember>, Stop> {
    let distinct = BTreeSet::from_iter(wanted).len();
    let room = GROUP_DISKS_MAX.saturating_sub(mirror.members.len());
    if distinct < wanted.len() || !(1..=room).contains(&distinct) {
        let reason = format!("a mirror has 1 to {GROUP_DISKS_MAX} disks, each named once");
        return Err(invalid(reason).into());
    }
    let mirrored: usize = list(view, None)?.iter().map(|it| it.members.len()).sum();
    if mirrored + distinct > MIRRORED_DISKS_MAX {
        let message = format!("a cluster mirrors at most {MIRRORED_DISKS_MAX} disks");
        return Err(refusal(RefusalKind::QUOTA_EXCEEDED, message));
    }
    let mut members = Vec::new();
    for &disk in wanted {
        let record = disks::ready(view, disk)?;
        check_not_member(view, &record)?;
        let kind = MemberKind::of(&options::read(view, disk)?.options);
        let name = record.name;
        members.push(MirrorMember { disk, name, kind });
    }
    Ok(members)
}

/// `Adopt`.
pub(super) fn adopt(
    state: &mut dyn Update,
    mirror: &mut MirrorRecord,
    wanted: &[VirtualDiskId],
) -> Result<(), Stop> {
    require(mirror, mirror.members.is_empty())?;
    prepare_adoption(state, mirror, wanted)?;
    add(state, mirror, wanted)
}

/// Gives a waiting secondary its name, and refuses used disks: the first round would overwrite
/// whatever somebody has written since their creation.
pub(super) fn prepare_adoption(
    view: &dyn Update,
    mirror: &mut MirrorRecord,
    wanted: &[VirtualDiskId],
) -> Result<(), Stop> {
    if let Some(name) = mirror.name.strip_suffix(&waiting_suffix(mirror.id)) {
        require(mirror, list(view, None)?.iter().all(|it| it.name != name))?;
        mirror.name = name.to_owned();
    }
    for &disk in wanted {
        let record = disks::ready(view, disk)?;
        if record.generation != Generation(1) {
            let name = record.name;
            let message =
                format!("{name} was used before it became a standby copy: delete or rename it");
            return Err(refusal(RefusalKind::IN_USE, message));
        }
    }
    Ok(())
}

fn mark_of(mirror: &MirrorRecord) -> Mirrored {
    Mirrored {
        id: mirror.id,
        name: mirror.name.clone(),
        is_standby: !mirror.is_serving(),
        run: None,
    }
}

/// Records the mirror's role in the options of its disks.
pub(super) fn mark(state: &mut dyn Update, mirror: &MirrorRecord) -> Result<(), StateError> {
    for member in &mirror.members {
        let mut row = options::read(state, member.disk)?;
        mark_of(mirror).store_in(&mut row.options.extensions);
        state.put(&keys::options(member.disk), &encode(&row))?;
    }
    Ok(())
}

/// Deletes what the root keeps of `disk` as a member of `mirror`.
pub(super) fn unmark(
    state: &mut dyn Update,
    mirror: MirrorId,
    disk: VirtualDiskId,
) -> Result<(), Stop> {
    let mut row = options::read(state, disk)?;
    row.options.extensions.remove(TAG_MIRRORED);
    state.put(&keys::options(disk), &encode(&row))?;
    let key = MemberSettings::key(mirror, disk);
    crate::root::records::remove(state, RecordTable::MEMBER_SETTINGS, key)?;
    Ok(())
}

/// Ends the attachments of the standby disks. Their leases are not waited for, since such an
/// attachment serves no reads.
pub(super) fn fence(state: &mut dyn Update, mirror: &MirrorRecord) -> Result<(), Stop> {
    for mut record in records(state, mirror)? {
        // A revert has fenced everybody, and needs its generation to stay.
        if snapshots::retention_of(state, record.disk)?.1 {
            continue;
        }
        record.generation.0 += FENCE_RISES;
        for attachment in std::mem::take(&mut record.attachments) {
            state.delete(&keys::attached(attachment.session, record.disk))?;
            leases::floor_pending(state, &record)?;
        }
        tables::write_disk(state, &record)?;
    }
    Ok(())
}

pub(super) fn mirror_of(
    view: &dyn View,
    disk: VirtualDiskId,
) -> Result<Option<MirrorRecord>, StateError> {
    let mark = options::read(view, disk)?.options.mirrored();
    mark.map_or(Ok(None), |mark| read(view, mark.id))
}

/// What the grant of a standby disk tells its proxy.
pub(in crate::root) fn standby_grant(
    view: &dyn View,
    disk: VirtualDiskId,
) -> Result<Option<Mirrored>, StateError> {
    let mirror = mirror_of(view, disk)?.filter(|mirror| !mirror.is_serving());
    Ok(mirror.map(|mirror| Mirrored {
        run: mirror.round.is_some().then_some(mirror.run),
        ..mark_of(&mirror)
    }))
}

/// Refuses to delete a mirrored disk, or to mirror it twice.
pub(in crate::root) fn check_not_member(view: &dyn View, disk: &DiskRecord) -> Result<(), Stop> {
    let Some(mirror) = mirror_of(view, disk.disk)? else {
        return Ok(());
    };
    let message = mirror.member_refusal(&disk.name);
    Err(refusal(RefusalKind::PROTECTED, message))
}

/// Refuses to resize or revert a standby disk.
pub(in crate::root) fn check_not_standby(view: &dyn View, disk: &DiskRecord) -> Result<(), Stop> {
    match options::read(view, disk.disk)?.options.standby() {
        Some(mark) => Err(refusal(RefusalKind::PROTECTED, mark.refusal(&disk.name))),
        None => Ok(()),
    }
}

/// Refuses to snapshot a standby disk that equals no point.
pub(in crate::root) fn check_not_partial(view: &dyn View, disk: &DiskRecord) -> Result<(), Stop> {
    let Some(mirror) = mirror_of(view, disk.disk)? else {
        return Ok(());
    };
    let has_disk = |point: &&MirrorPoint| {
        mirror
            .members_in(point)
            .iter()
            .any(|it| it.disk == disk.disk)
    };
    let point = mirror.points.last().filter(has_disk);
    let is_uncopied = match mirror.role {
        MirrorRole::Secondary(_) => point.is_none(),
        _ => mirror.points.is_empty() && !mirror.is_serving(),
    };
    if !mirror.contents.is_partial && !is_uncopied {
        return Ok(());
    }
    let (disk, name) = (&disk.name, &mirror.name);
    let advice = match point {
        Some(point) => format!("try again, or use its snapshot {disk}@{}", point.name),
        None => "wait for the first copy to finish".into(),
    };
    let message = format!("mirror {name} is writing to {disk}: {advice}");
    Err(refusal(RefusalKind::CHANGED, message))
}

/// Refuses to delete a point, also by force.
pub(in crate::root) fn check_not_point(
    view: &dyn View,
    snapshot: &SnapshotRecord,
) -> Result<(), Stop> {
    let needs_it = |it: &MirrorRecord| {
        (it.points.iter()).any(|point| point.watermark == snapshot.id.watermark)
    };
    let Some(mirror) = mirror_of(view, snapshot.id.disk)?.filter(needs_it) else {
        return Ok(());
    };
    let (snapshot, name) = (&snapshot.name, mirror.name);
    let message = format!("mirror {name} needs snapshot {snapshot} until a later point is copied");
    Err(refusal(RefusalKind::PROTECTED, message))
}
