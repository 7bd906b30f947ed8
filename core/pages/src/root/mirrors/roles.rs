//! Demotion, handover, promotion and resync.
//!
//! Invariants: a change of role raises the revision and fences the disks; no disk is served while
//! another of its mirror is being reverted to the point.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{VirtualDiskId, WallTime};
use hedgerow_protocol::MirrorRole::{Demoted, Primary, Promoting, Secondary};
use hedgerow_protocol::{
    LeftOut, MemberKind, MirrorContents, MirrorHandover, MirrorMember, MirrorPoint, MirrorRecord,
    MirrorRole, PointId, RefusalKind, RootRefusal,
};

use super::{list, members, membership, remove, require, shapes, write};
use crate::root::snapshots::{points, revert};
use crate::root::tables::{Stop, invalid, refusal};
use crate::root::tenancy::quota;
use crate::root::{clients, disks, guards, keys};
use crate::state::Update;

fn set_role(
    state: &mut dyn Update,
    mirror: &mut MirrorRecord,
    role: MirrorRole,
) -> Result<(), Stop> {
    (mirror.role, mirror.round) = (role, None);
    mirror.observed.fault = None;
    mirror.revision += 1;
    members::fence(state, mirror)?;
    Ok(members::mark(state, mirror)?)
}

/// `Demote`.
pub(super) fn demote(state: &mut dyn Update, mirror: &mut MirrorRecord) -> Result<(), Stop> {
    require(mirror, mirror.role == Primary)?;
    let records = members::records(state, mirror)?;
    for record in &records {
        revert::check_not_reverting(state, record)?;
        if !record.attachments.is_empty() {
            let name = &record.name;
            let message =
                format!("{name} is in use: stop its clients before the mirror is demoted");
            return Err(refusal(RefusalKind::IN_USE, message));
        }
        if state.get(&keys::cut(record.disk))?.is_some() {
            let size_bytes = record.size_bytes;
            return Err(RootRefusal::Cutting { size_bytes }.into());
        }
    }
    for record in &records {
        clients::bar_at_revert(state, record)?;
    }
    set_role(state, mirror, Demoted(None))
}

/// `SetHandover`.
pub(super) fn hand_over(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
    handover: Option<MirrorHandover>,
) -> Result<(), Stop> {
    let is_possible = match (mirror.role, handover) {
        (Demoted(last), Some(MirrorHandover::Granted(point))) => last == Some(point),
        (Secondary(_), Some(MirrorHandover::Requested(point))) => {
            mirror.newest() == Some(point) && mirror.round.is_none()
                || active(Mutant::HandoverBeforeFinalPoint)
        }
        (Secondary(Some(_)), None) => true,
        _ => false,
    };
    require(mirror, is_possible && !mirror.is_recovered)?;
    let newest = mirror.newest();
    points::retain(state, index, mirror, |point| Some(point.id) == newest)?;
    set_role(state, mirror, Secondary(handover))
}

/// `Promote`.
pub(super) fn promote(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
) -> Result<(), Stop> {
    require(mirror, !mirror.is_serving())?;
    if matches!(mirror.role, Secondary(_)) && mirror.points.is_empty() {
        let name = &mirror.name;
        let reason =
            format!("mirror {name} has not finished its first copy, so it has no usable data");
        return Err(invalid(reason).into());
    }
    let peer_epoch = mirror.observed.peer.as_ref().map_or(0, |peer| peer.epoch);
    mirror.epoch = mirror.epoch.max(peer_epoch).saturating_add(1);
    if matches!(mirror.role, Secondary(_)) {
        membership::delete_uncopied(state, index, mirror)?;
    }
    set_role(state, mirror, Promoting)?;
    if mirror.contents.is_partial && !active(Mutant::PromotionKeepsPartialRound) {
        revert_to_newest(state, mirror)?;
    }
    mirror.contents = MirrorContents::default();
    mirror.set_left_out(&LeftOut::default());
    if std::mem::take(&mut mirror.is_recovered) {
        // They may have lost data, and the peer has none of them.
        points::retain(state, index, mirror, |_| false)?;
    }
    serve_if_reverted(state, mirror)
}

fn serve_if_reverted(state: &mut dyn Update, mirror: &mut MirrorRecord) -> Result<(), Stop> {
    if members::is_reverting(state, mirror)? {
        return Ok(());
    }
    set_role(state, mirror, Primary)?;
    for (record, member) in members::records(state, mirror)?.iter().zip(&mirror.members) {
        if member.kind != MemberKind::Disk {
            shapes::serve(state, record)?;
        }
    }
    Ok(())
}

/// Completes a promotion that has waited for the revert of `disk`.
pub(in crate::root) fn note_reverted(
    state: &mut dyn Update,
    disk: VirtualDiskId,
) -> Result<(), Stop> {
    if let Some(mut mirror) = members::mirror_of(state, disk)?.filter(|it| it.role == Promoting) {
        serve_if_reverted(state, &mut mirror)?;
        write(state, &mirror)?;
    }
    Ok(())
}

/// Begins to revert the fenced disks that the newest point includes.
fn revert_to_newest(state: &mut dyn Update, mirror: &MirrorRecord) -> Result<(), Stop> {
    let Some(point) = mirror.points.last() else {
        return Ok(());
    };
    for member in mirror.members_in(point) {
        revert_member(state, mirror, &member, point)?;
    }
    Ok(())
}

/// Begins to revert a fenced disk, whatever protects it and whatever its quota.
pub(super) fn revert_member(
    state: &mut dyn Update,
    mirror: &MirrorRecord,
    member: &MirrorMember,
    point: &MirrorPoint,
) -> Result<(), Stop> {
    let record = disks::ready(state, member.disk)?;
    let snapshot = points::snapshot(state, point, record.disk)?;
    if member.kind == MemberKind::Disk {
        quota::recount(state, record.tenant, record.size_bytes, snapshot.size_bytes)?;
    } else {
        shapes::revert(state, &record, &snapshot)?;
    }
    revert::start(state, record, &snapshot, mirror.id.0).map(drop)
}

/// `Resync` and `ResyncWithout`.
pub(super) fn resync(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
    common: Option<PointId>,
    lacking: &[VirtualDiskId],
) -> Result<(), Stop> {
    let has_common = common.is_none_or(|common| mirror.point(common).is_some());
    require(
        mirror,
        has_common && matches!(mirror.role, Demoted(Some(_)) | Secondary(_)),
    )?;
    let has_diverged = mirror.newest() != common;
    if has_diverged {
        check_guards(state, mirror, common, lacking)?;
        // The last step that can refuse, and the first that writes.
        mirror.diverged = points::keep_as_diverged(state, mirror)?;
    }
    if let (Demoted(_), None, Some(own)) = (mirror.role, common, mirror.points.last_mut()) {
        // This cluster's own point is no copy of the peer at any time, so it must give no lag.
        own.as_of = WallTime(u64::MAX);
    }
    if matches!(mirror.role, Demoted(_)) {
        membership::release_unshared(state, index, mirror, common, lacking)?;
        // What it could not snapshot as the primary says nothing of what it can copy.
        mirror.set_left_out(&LeftOut::default());
    }
    // A point without a snapshot is no base, and nothing to promote.
    let kept = (common.or(mirror.newest())).filter(|_| !mirror.members.is_empty());
    points::retain(state, index, mirror, |point| Some(point.id) == kept)?;
    mirror.is_recovered = false;
    set_role(state, mirror, Secondary(None))?;
    mirror.contents.may_replace = common.is_none();
    mirror.contents.is_resyncing = true;
    if common.is_some() {
        let was_partial = std::mem::take(&mut mirror.contents.is_partial);
        if (has_diverged || was_partial) && !active(Mutant::ResyncWithoutRevert) {
            revert_to_newest(state, mirror)?;
        }
    }
    Ok(())
}

/// Refuses a resync whose revert to `common` would shrink a guarded disk.
fn check_guards(
    state: &dyn Update,
    mirror: &MirrorRecord,
    common: Option<PointId>,
    lacking: &[VirtualDiskId],
) -> Result<(), Stop> {
    let Some(point) = common.and_then(|id| mirror.point(id)) else {
        return Ok(());
    };
    let mut reverted = mirror.members_in(point);
    reverted.retain(|member| !lacking.contains(&member.disk));
    for member in reverted {
        let record = disks::ready(state, member.disk)?;
        let snapshot = points::snapshot(state, point, record.disk)?;
        let size = (snapshot.size_bytes, &snapshot.extensions);
        if let Some(shrink) = guards::forbidden_shrink(state, &record, size)? {
            let (cause, remedy) = (shrink.cause, shrink.remedy);
            let message = format!("the resync would {cause}: run {remedy}, and resync again");
            return Err(refusal(RefusalKind::PROTECTED, message));
        }
    }
    Ok(())
}

/// Stops every mirror of a recovered cluster, whose role and points may be outdated.
pub(in crate::root) fn note_recovery(
    state: &mut dyn Update,
    index: u64,
    is_complete: bool,
) -> Result<(), Stop> {
    for mut mirror in list(state, None)? {
        let had_members = !mirror.members.is_empty();
        membership::forget_deleted(state, index, &mut mirror)?;
        if had_members && mirror.members.is_empty() {
            remove(state, index, &mut mirror)?;
            continue;
        }
        // Shards that are ahead of the root may have pruned the point, so nothing reverts to it.
        mirror.contents.is_partial &= is_complete;
        mirror.role = match mirror.role {
            Secondary(_) if is_complete || mirror.members.is_empty() => Secondary(None),
            // The shards may have writes from after a promotion, which a final point will keep.
            Demoted(_) | Secondary(_) => Demoted(None),
            role @ (Primary | Promoting) => role,
        };
        for point in &mut mirror.points {
            point.id.0 = point.id.0.wrapping_add(1);
        }
        (mirror.is_recovered, mirror.round) = (true, None);
        mirror.revision += 1;
        members::mark(state, &mirror)?;
        write(state, &mirror)?;
    }
    Ok(())
}
