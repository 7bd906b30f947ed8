//! Adding and removing members: by an operator at the primary, and by the driver at the secondary.
//!
//! Invariants: a disk that leaves a mirror holds this cluster's own writes, or exactly one point; a
//! standby that has neither is deleted.

use std::collections::BTreeSet;

use hedgerow_env::VirtualDiskId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::MirrorRole::{Demoted, Secondary};
use hedgerow_protocol::{
    LEVEL_SAFE_DEFAULTS, LeftOut, MemberEntry, MemberIdentity, MemberKind, MirrorMember,
    MirrorRecord, NewSnapshots, PointId, RefusalKind,
};

use super::{members, require, roles, shapes};
use crate::root::snapshots::{self, points, revert};
use crate::root::tables::{self, Stop, invalid, refusal};
use crate::root::{disks, options};
use crate::state::Update;

fn require_follower(mirror: &MirrorRecord) -> Result<(), Stop> {
    let is_following = mirror.role == Secondary(None) && !mirror.is_recovered;
    require(mirror, is_following)
}

fn refuse(reason: Option<String>) -> Result<(), Stop> {
    reason.map_or(Ok(()), |reason| Err(invalid(reason).into()))
}

/// `AddMembers`.
pub(super) fn add(
    state: &mut dyn Update,
    mirror: &mut MirrorRecord,
    added: &[(VirtualDiskId, MemberIdentity)],
) -> Result<(), Stop> {
    let (wanted, identities): (Vec<_>, Vec<_>) = added.iter().copied().unzip();
    if mirror.is_serving() {
        refuse(mirror.change_refusal())?;
    } else {
        require_follower(mirror)?;
        // Only a round without a base can be replaced without a revert.
        require(mirror, mirror.round.iter().all(|it| it.base.is_none()))?;
        members::prepare_adoption(state, mirror, &wanted)?;
    }
    let joining = members::candidates(state, mirror, &wanted)?;
    mirror.add_members(joining.into_iter().zip(identities));
    let numbers = BTreeSet::from_iter(mirror.entries().iter().map(|it| it.identity.number));
    if numbers.len() < mirror.members.len() || numbers.contains(&u16::MAX) {
        return Err(invalid("each disk of a mirror needs a number of its own").into());
    }
    mirror.round = None;
    mirror.revision += 1;
    Ok(members::mark(state, mirror)?)
}

/// `RemoveMembers`.
pub(super) fn remove(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
    removed: &[VirtualDiskId],
) -> Result<(), Stop> {
    let mut leaving = mirror.members.clone();
    leaving.retain(|member| removed.contains(&member.disk));
    require(mirror, leaving.len() == removed.len())?;
    if mirror.is_serving() {
        refuse(mirror.removal_refusal(removed))?;
        for member in &leaving {
            leave(state, index, mirror, member.disk)?;
        }
        unlist_removed(mirror);
    } else {
        require_follower(mirror)?;
        remove_standbys(state, index, mirror, &leaving)?;
    }
    mirror.revision += 1;
    Ok(())
}

/// `LeaveOut`.
pub(super) fn leave_out(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
    left_out: &LeftOut,
    standby: Option<VirtualDiskId>,
) -> Result<(), Stop> {
    if mirror.is_serving() && standby.is_none() {
        return spare(state, index, mirror, left_out);
    }
    require_follower(mirror)?;
    // A round that has finished meanwhile has not raised the revision.
    let mut entries = mirror.entries();
    let is_copied = |it: &MemberEntry| mirror.points.last().is_some_and(|point| it.is_in(point));
    entries.retain(|it| left_out.get(it.identity).is_some());
    require(mirror, !entries.iter().any(is_copied))?;
    if let Some(disk) = standby {
        entries.retain(|it| it.member.disk == disk);
        require(mirror, !entries.is_empty())?;
        remove_standbys(state, index, mirror, &[entries.remove(0).member])?;
    }
    if standby.is_some() || !left_out.has_members_of(&mirror.left_out()) {
        mirror.revision += 1;
    }
    mirror.set_left_out(left_out);
    Ok(())
}

/// `LeaveOut` at the primary. A member that is in a point is removed and added again under a new
/// identity, so that no round takes a copy from before the gap as its base.
fn spare(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
    left_out: &LeftOut,
) -> Result<(), Stop> {
    require(mirror, mirror.can_spare_all(left_out))?;
    let mut listed = left_out.members().to_vec();
    for member in &mut listed {
        let entry = mirror.entry_from(member.identity.number);
        let Some(entry) = entry.filter(|it| mirror.points.iter().any(|point| it.is_in(point)))
        else {
            continue;
        };
        for point in &mirror.points {
            points::delete_snapshot(state, index, point, entry.member.disk)?;
        }
        member.identity.nonce = member.identity.nonce.wrapping_add(1);
        mirror.remove_member(entry.member.disk);
        mirror.add_members([(entry.member, member.identity)]);
    }
    mirror.set_left_out(&LeftOut::new(listed));
    Ok(())
}

/// The members that the point `new` lacks. They must be listed, and a final point lacks none.
pub(super) fn absent_from(
    mirror: &MirrorRecord,
    new: &NewSnapshots,
) -> Result<Vec<VirtualDiskId>, Stop> {
    let (mut absent, listed) = (mirror.entries(), mirror.left_out());
    absent.retain(|it| new.disks.iter().all(|(disk, _)| *disk != it.member.disk));
    let is_spared = |it: &MemberEntry| mirror.is_serving() && listed.get(it.identity).is_some();
    require(mirror, absent.iter().all(is_spared))?;
    Ok(absent.iter().map(|it| it.member.disk).collect())
}

/// After a new point: the members that it includes are no longer left out.
pub(super) fn note_included(mirror: &mut MirrorRecord) {
    let (mut entries, mut rest) = (mirror.entries(), mirror.left_out().members().to_vec());
    entries.retain(|it| mirror.points.last().is_some_and(|point| it.is_in(point)));
    rest.retain(|member| entries.iter().all(|it| it.identity != member.identity));
    mirror.set_left_out(&LeftOut::new(rest));
}

/// A primary lists only its own members as left out.
fn unlist_removed(mirror: &mut MirrorRecord) {
    let (entries, mut rest) = (mirror.entries(), mirror.left_out().members().to_vec());
    rest.retain(|member| entries.iter().any(|it| it.identity == member.identity));
    mirror.set_left_out(&LeftOut::new(rest));
}

fn remove_standbys(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
    leaving: &[MirrorMember],
) -> Result<(), Stop> {
    let point = mirror.points.last().cloned();
    let copied = (point.as_ref()).map_or(Vec::new(), |point| mirror.members_in(point));
    for member in leaving {
        check_removable(state, member, copied.contains(member))?;
    }
    members::fence(state, mirror)?;
    for member in leaving {
        let Some(point) = point.as_ref().filter(|_| copied.contains(member)) else {
            delete_standby(state, index, mirror, member.disk)?;
            continue;
        };
        if mirror.contents.is_partial && !active(Mutant::RemovalKeepsPartialRound) {
            roles::revert_member(state, mirror, member, point)?;
        }
        release_standby(state, index, mirror, member)?;
    }
    if point.is_none_or(|point| mirror.members_in(&point).is_empty()) {
        // A point without a snapshot is no base, and nothing to promote.
        mirror.points.clear();
        let is_possible = !mirror.members.is_empty();
        (mirror.round).take_if(|round| round.base.is_some() || !is_possible);
    }
    Ok(())
}

/// Both clusters show the message.
fn check_removable(view: &dyn Update, member: &MirrorMember, is_copied: bool) -> Result<(), Stop> {
    let (record, name) = (disks::ready(view, member.disk)?, &member.name);
    revert::check_not_reverting(view, &record)?;
    // An unfinished first copy has no data that its protection could keep.
    let ignores_protection = tables::feature_level(view)? >= LEVEL_SAFE_DEFAULTS;
    if is_copied || ignores_protection || !options::read(view, member.disk)?.options.protected {
        return Ok(());
    }
    let message = format!(
        "{name} was removed from the mirror before its first copy had finished, and that copy is \
         protected. To delete it and go on, run `hedgerow disk set {name} --protect false` at the \
         secondary"
    );
    Err(refusal(RefusalKind::PROTECTED, message))
}

/// Before a secondary is promoted: deletes the standbys whose first copy has not finished.
pub(super) fn delete_uncopied(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
) -> Result<(), Stop> {
    for member in mirror.uncopied_members() {
        delete_standby(state, index, mirror, member.disk)?;
    }
    Ok(())
}

/// Before a former primary reverts to `common`: releases the disks that it has added since, and
/// those that the peer is `lacking`.
pub(super) fn release_unshared(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
    common: Option<PointId>,
    lacking: &[VirtualDiskId],
) -> Result<(), Stop> {
    let common = common.and_then(|id| mirror.point(id));
    let added = common.map_or(Vec::new(), |point| mirror.members_after(point));
    let mut leaving = mirror.members.clone();
    leaving.retain(|member| added.contains(member) || lacking.contains(&member.disk));
    for member in leaving {
        members::fence(state, mirror)?;
        release_standby(state, index, mirror, &member)?;
    }
    Ok(())
}

/// After a recovery: removes the members whose deletion a shard knows of. The mirror itself may
/// still exist, so it stays until an operator or the peer confirms its role.
pub(super) fn forget_deleted(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
) -> Result<(), Stop> {
    for member in mirror.members.clone() {
        match disks::ready(state, member.disk) {
            Err(Stop::Refused(_)) => leave(state, index, mirror, member.disk)?,
            ready => drop(ready?),
        }
    }
    let mut points = mirror.points.clone();
    points.retain(|point| !mirror.members_in(point).is_empty());
    mirror.points = points;
    Ok(())
}

/// Before the standbys go to the trash: makes each what a forced promotion would, so that an
/// undelete gives a consistent disk. Returns those that hold more than a part of their first copy.
pub(super) fn settle_standbys(
    state: &mut dyn Update,
    mirror: &MirrorRecord,
) -> Result<Vec<VirtualDiskId>, Stop> {
    members::fence(state, mirror)?;
    let point = mirror.points.last();
    let copied = point.map_or(Vec::new(), |point| mirror.members_in(point));
    let mut kept = Vec::new();
    for member in &mirror.members {
        let (_, is_reverting) = snapshots::retention_of(state, member.disk)?;
        let point = point.filter(|_| copied.contains(member));
        if let Some(point) = point.filter(|_| mirror.contents.is_partial && !is_reverting) {
            roles::revert_member(state, mirror, member, point)?;
        }
        let was_served = matches!(mirror.role, Demoted(_));
        if point.is_some() || was_served || snapshots::count(state, member.disk)? > 0 {
            let record = disks::ready(state, member.disk)?;
            shapes::serve(state, &record)?;
            kept.push(member.disk);
        }
    }
    Ok(kept)
}

/// Makes a fenced standby an ordinary disk.
fn release_standby(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
    member: &MirrorMember,
) -> Result<(), Stop> {
    leave(state, index, mirror, member.disk)?;
    if member.kind != MemberKind::Disk {
        let record = disks::ready(state, member.disk)?;
        shapes::serve(state, &record)?;
    }
    Ok(())
}

fn delete_standby(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
    disk: VirtualDiskId,
) -> Result<(), Stop> {
    leave(state, index, mirror, disk)?;
    let record = disks::ready(state, disk)?;
    disks::discard(state, index, record).map(drop)
}

/// Takes `disk` out of the mirror and out of all of its points.
fn leave(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
    disk: VirtualDiskId,
) -> Result<(), Stop> {
    for point in &mirror.points {
        points::delete_snapshot(state, index, point, disk)?;
    }
    members::unmark(state, mirror.id, disk)?;
    mirror.remove_member(disk);
    Ok(())
}
