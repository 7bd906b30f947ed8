//! Taking points at the primary, and copying them at the secondary.
//!
//! Invariant: the primary deletes only points before one that the secondary has finished.

use hedgerow_env::WallTime;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::MirrorRole::{Demoted, Primary, Secondary};
use hedgerow_protocol::{
    DiskRecord, MIRROR_POINTS_MAX, MemberKind, MemberShape, MirrorContents, MirrorCursor,
    MirrorObservation, MirrorRecord, MirrorRound, NewSnapshots, PointId, RefusalKind, RootOutcome,
    RoundTotals,
};

use super::{checked_interval, members, membership, require, shapes};
use crate::root::disks;
use crate::root::guards::{self, ForbiddenShrink};
use crate::root::snapshots::{points, revert};
use crate::root::tables::{self, Stop, invalid, refusal};
use crate::root::tenancy::quota;
use crate::state::{Update, View};

/// `Observe`.
pub(super) fn observe(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
    observed: &MirrorObservation,
) -> Result<(), Stop> {
    require(mirror, observed.sequence == mirror.observed.sequence + 1)?;
    mirror.observed = observed.clone();
    let (Some(peer), None) = (&observed.peer, &observed.link_fault) else {
        return Ok(());
    };
    mirror.is_accepted = true;
    match (mirror.role, peer.role) {
        (Secondary(_), Primary | Demoted(_)) => {
            mirror.epoch = peer.epoch;
            mirror.every_ms = checked_interval(peer.every_ms).unwrap_or(mirror.every_ms);
        }
        (Primary | Demoted(_), Secondary(_)) => {
            let oldest = match active(Mutant::CommonPointDeleted) {
                true => mirror.points.last(),
                false => mirror.common_point(peer),
            };
            let oldest = oldest.map(|point| point.watermark);
            points::retain(state, index, mirror, |it| Some(it.watermark) >= oldest)?;
        }
        _ => {}
    }
    Ok(())
}

/// `TakePoint`.
pub(super) fn take(
    state: &mut dyn Update,
    mirror: &mut MirrorRecord,
    (id, as_of): (PointId, WallTime),
    new: &NewSnapshots,
) -> Result<RootOutcome, Stop> {
    let is_final = mirror.role == Demoted(None);
    require(
        mirror,
        (is_final || mirror.is_serving()) && mirror.point(id).is_none(),
    )?;
    // Half of the room is kept for final points.
    let limit = MIRROR_POINTS_MAX / if is_final { 1 } else { 2 };
    if mirror.points.len() >= limit {
        let (name, peer) = (&mirror.name, &mirror.peer);
        let message =
            format!("mirror {name} has {limit} points already: wait for {peer} to copy one");
        return Err(refusal(RefusalKind::QUOTA_EXCEEDED, message));
    }
    let absent = membership::absent_from(mirror, new)?;
    let (outcome, point) = points::take(state, mirror, (id, as_of), new, &absent)?;
    if let Some(point) = point {
        if is_final {
            mirror.role = Demoted(Some(id));
        }
        mirror.points.push(point);
        mirror.note_absent(&absent);
        membership::note_included(mirror);
    }
    Ok(outcome)
}

/// `BeginRound`.
pub(super) fn begin(
    state: &mut dyn Update,
    mirror: &mut MirrorRecord,
    run: u64,
    round: &MirrorRound,
    wanted: &[MemberShape],
) -> Result<(), Stop> {
    let base = mirror.newest().filter(|_| !mirror.contents.may_replace);
    let resumes = (mirror.round.as_ref()).is_some_and(|open| open.point == round.point);
    let is_clean = base.is_none() || !mirror.contents.is_partial;
    let starts = is_clean && round.cursor == MirrorCursor::default();
    require(
        mirror,
        mirror.role == Secondary(None) && !mirror.is_recovered,
    )?;
    require(
        mirror,
        run == mirror.run + 1 && round.base == base && (resumes || starts),
    )?;
    let records = members::records(state, mirror)?;
    let sent = wanted
        .iter()
        .enumerate()
        .map(|(at, it)| it.identity(at).number);
    if !sent.eq(mirror.entries().iter().map(|it| it.identity.number)) {
        return Err(invalid("the peer's mirror has other disks").into());
    }
    for ((record, member), shape) in records.iter().zip(&mirror.members).zip(wanted) {
        revert::check_not_reverting(state, record)?;
        check_fits(record, member.kind, shape)?;
        check_guards(state, record, shape)?;
    }
    for (mut record, shape) in records.into_iter().zip(wanted) {
        if shape.kind == MemberKind::Disk {
            quota::recount(state, record.tenant, record.size_bytes, shape.size_bytes)?;
            record.size_bytes = shape.size_bytes;
            tables::write_disk(state, &record)?;
        } else {
            shapes::follow(state, &record, shape)?;
        }
    }
    // The cursor is the proposer's, even if that is behind: the run will redo its work from there.
    (mirror.run, mirror.round) = (run, Some(round.clone()));
    mirror.contents.is_partial = true;
    members::fence(state, mirror)
}

/// Refuses a point that would shrink a guarded standby. Both clusters show the message.
fn check_guards(view: &dyn View, record: &DiskRecord, shape: &MemberShape) -> Result<(), Stop> {
    let size = (shape.size_bytes, &shape.extensions);
    let shrink = guards::forbidden_shrink(view, record, size)?;
    let Some(ForbiddenShrink { cause, remedy }) =
        shrink.filter(|_| !active(Mutant::RoundIgnoresGuard))
    else {
        return Ok(());
    };
    let message = format!(
        "the next point would {cause} at the secondary. To go on, run {remedy} there; to keep its \
         present data, take a snapshot of it first"
    );
    Err(refusal(RefusalKind::PROTECTED, message))
}

fn check_fits(record: &DiskRecord, kind: MemberKind, shape: &MemberShape) -> Result<(), Stop> {
    let has_addresses = kind == MemberKind::Disk
        || (shape.size_bytes, shape.container_bytes) == (record.size_bytes, record.container_bytes);
    if shape.kind != kind || shape.block_size != record.policy.block_size || !has_addresses {
        let name = &record.name;
        return Err(invalid(format!("{name} has another kind or layout at the peer")).into());
    }
    Ok(disks::check_size(
        shape.size_bytes,
        record.container_bytes,
        &record.policy,
    )?)
}

/// `Checkpoint`. The totals rise only with the cursor, so failing attempts do not look like progress.
pub(super) fn checkpoint(
    mirror: &mut MirrorRecord,
    run: u64,
    cursor: &MirrorCursor,
    totals: RoundTotals,
) -> Result<(), Stop> {
    require(mirror, run == mirror.run && mirror.round.is_some())?;
    if let Some(round) = mirror.round.as_mut().filter(|open| open.cursor < *cursor) {
        (round.cursor, round.totals) = (cursor.clone(), totals);
    }
    Ok(())
}

/// `FinishRound`.
pub(super) fn finish(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
    run: u64,
    new: &NewSnapshots,
) -> Result<RootOutcome, Stop> {
    let round = mirror.round.clone().unwrap_or_default();
    let is_complete = mirror.entry_from(round.cursor.member).is_none();
    require(
        mirror,
        run == mirror.run && mirror.round.is_some() && is_complete,
    )?;
    let (outcome, point) = points::take(state, mirror, (round.point, round.as_of), new, &[])?;
    if let Some(point) = point {
        points::retain(state, index, mirror, |_| false)?;
        mirror.points.push(point);
        (mirror.round, mirror.last_round) = (None, Some(round.totals));
        mirror.contents = MirrorContents::default();
        membership::note_included(mirror);
    }
    Ok(outcome)
}
