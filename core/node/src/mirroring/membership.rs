//! Gives a secondary the members of the point that it is to copy, and leaves out those that it
//! cannot have.
//!
//! Invariant: a round begins only when each member of its point has a standby or is recorded as
//! left out.

use futures_util::FutureExt as _;
use hedgerow_env::{VirtualDiskId, WallTime, event};
use hedgerow_mirror::{
    ROOM_CHECK_EVERY_MS, also_leaving_out, first_copy_to_give_up, is_failure_lasting,
    member_difference,
};
use hedgerow_protocol::{
    GROUP_DISKS_MAX, LEVEL_SAFE_DEFAULTS, LeftOut, LeftOutMember, MIRRORED_DISKS_MAX,
    MemberIdentity, MemberShape, MirrorRecord, MirrorRound, MirrorStep, PointId, PointMember,
    RefusalKind,
};

use super::driver::printable;
use super::link::Link;
use super::replies::{failed, malformed_reply};
use super::room::would_fit;
use crate::control::AdminError;

/// How far [`follow`] has come.
pub(super) enum Following {
    /// The record has changed, and has to be read again.
    Stepped,
    /// The revert of a resync is still running, so no member can be removed yet.
    Reverting,
    /// A round may begin with these members, each of which carries its identity.
    Ready(Vec<MemberShape>),
}

fn can_leave_out(link: &Link) -> bool {
    link.driver.groups.directory().view().state.feature_level >= LEVEL_SAFE_DEFAULTS
}

fn now(link: &Link) -> WallTime {
    link.driver.env.cluster_time().earliest
}

const fn is_outdated(error: &AdminError) -> bool {
    matches!(error, AdminError::Refused(RefusalKind::CHANGED, _))
}

/// Gives a secondary without disks the members of `point`.
pub(super) async fn create_disks(
    link: &Link,
    mirror: &MirrorRecord,
    point: PointId,
) -> Result<(), AdminError> {
    let driver = &link.driver;
    let description = link.describe(mirror.id, point).await?;
    let (name, shapes) = (description.mirror, description.members);
    // Under two names, a command that is copied to the other cluster would hit the wrong mirror.
    if (driver.control.mirrors().await?.iter()).any(|it| it.name == name && it.id != mirror.id) {
        return Err(failed(format!(
            "another mirror is called {name}: delete that one, or create this one again under \
             another name (CLI: --name)"
        )));
    }
    follow(link, mirror, (point, shapes), false)
        .boxed()
        .await
        .map(drop)
}

/// Takes one step towards the members that `shapes` describe. No member joins a round that
/// `is_resuming`, since that round would have to start over.
pub(super) async fn follow(
    link: &Link,
    mirror: &MirrorRecord,
    (point, shapes): (PointId, Vec<MemberShape>),
    is_resuming: bool,
) -> Result<Following, AdminError> {
    if shapes.len() > GROUP_DISKS_MAX {
        return Err(malformed_reply());
    }
    let (control, before) = (&link.driver.control, mirror.left_out());
    let difference = member_difference(mirror, &shapes);
    let (removed, missing) = difference.map_or_else(Default::default, |it| (it.removed, it.added));
    if !removed.is_empty() {
        let step = MirrorStep::RemoveMembers(removed);
        return match control.mirror_step(mirror, step).await {
            Err(AdminError::Refused(RefusalKind::IN_USE, _)) => Ok(Following::Reverting),
            removed => removed.map(|()| Following::Stepped),
        };
    }
    let listed = |at: usize| before.get(shapes[at].identity(at));
    let is_waiting =
        |at: usize| listed(at).is_some_and(|it| is_resuming || it.retry_at > now(link));
    let mut due = missing.clone();
    due.retain(|at| mirror.members.is_empty() || !is_waiting(*at));
    let oversized = still_oversized(link, mirror, (point, &shapes), &due)
        .boxed()
        .await;
    due.retain(|at| !oversized.contains(at));
    let Some(refused) = add(link, mirror, &shapes, &due).boxed().await? else {
        return Ok(Following::Stepped);
    };
    let left_out = shapes.iter().enumerate().filter_map(|(at, shape)| {
        if let Some((_, error)) = refused.iter().find(|it| it.0 == at) {
            return Some(LeftOutMember {
                identity: shape.identity(at),
                name: printable(&shape.name),
                cause: printable(error.text()),
                retry_at: WallTime(0),
                lacks_room: false,
            });
        }
        let mut member = listed(at)?.clone();
        if !missing.contains(&at) {
            member.cause.clear();
        }
        if oversized.contains(&at) {
            member.retry_at = WallTime(now(link).0.saturating_add(ROOM_CHECK_EVERY_MS));
        }
        Some(member)
    });
    let left_out = LeftOut::new(left_out.collect());
    if left_out != before {
        let has_same_members = left_out.has_members_of(&before);
        leave_out(link, mirror, left_out, None).await?;
        // A cause whose wording changes with every attempt must not keep the round from beginning.
        if !has_same_members {
            return Ok(Following::Stepped);
        }
    }
    Ok(Following::Ready(without(shapes, &missing)))
}

/// Those of the `positions` whose members were left out for lack of room, and are not known to fit.
async fn still_oversized(
    link: &Link,
    mirror: &MirrorRecord,
    (point, shapes): (PointId, &[MemberShape]),
    positions: &[usize],
) -> Vec<usize> {
    let (listed, mut oversized) = (mirror.left_out(), Vec::new());
    for &at in positions {
        let identity = shapes[at].identity(at);
        let source = PointMember {
            mirror: mirror.id,
            point,
            member: identity.number,
        };
        let lacked_room = listed.get(identity).is_some_and(|it| it.lacks_room);
        if lacked_room && !matches!(would_fit(link, mirror, source, &shapes[at]).await, Ok(true)) {
            oversized.push(at);
        }
    }
    oversized
}

/// The `shapes` that are not at the `missing` positions.
fn without(shapes: Vec<MemberShape>, missing: &[usize]) -> Vec<MemberShape> {
    let mut kept = Vec::new();
    for (at, mut shape) in shapes.into_iter().enumerate() {
        if !missing.contains(&at) {
            shape.set_identity(kept.len(), shape.identity(at));
            kept.push(shape);
        }
    }
    kept
}

/// Adds those of the members at `positions` whose standbys can be created. If there is none,
/// returns the positions to leave out, each with its cause.
async fn add(
    link: &Link,
    mirror: &MirrorRecord,
    shapes: &[MemberShape],
    positions: &[usize],
) -> Result<Option<Vec<(usize, AdminError)>>, AdminError> {
    let (control, listed) = (&link.driver.control, mirror.left_out());
    let may_leave_out = |at: usize, error: &AdminError| {
        let is_lasting = matches!(error, AdminError::Refused(..))
            || listed.get(shapes[at].identity(at)).is_some()
            || is_failure_lasting(mirror, now(link));
        can_leave_out(link) && is_lasting && !is_outdated(error)
    };
    let (mut created, mut refused) = (Vec::new(), Vec::new());
    let together = if can_leave_out(link) { 1 } else { shapes.len() };
    let mirrors = match can_leave_out(link) && !positions.is_empty() {
        true => control.mirrors().await?,
        false => Vec::new(),
    };
    let mirrored: usize = mirrors.iter().map(|it| it.members.len()).sum();
    for batch in positions.chunks(together.max(1)) {
        // Otherwise each attempt would create a standby, only to delete it.
        if mirrored + created.len() >= MIRRORED_DISKS_MAX {
            let text = format!("a cluster mirrors at most {MIRRORED_DISKS_MAX} disks");
            refused.push((
                batch[0],
                AdminError::Refused(RefusalKind::QUOTA_EXCEEDED, text),
            ));
            continue;
        }
        match control.create_standbys(mirror, shapes, batch.into()).await {
            Ok(standbys) => created.extend(standbys),
            Err(error) if may_leave_out(batch[0], &error) => refused.push((batch[0], error)),
            Err(error) => return Err(error),
        }
    }
    if created.is_empty() {
        // Without any member there is nothing to go on with.
        if mirror.members.is_empty() && !refused.is_empty() {
            return Err(refused.swap_remove(0).1);
        }
        return Ok(Some(refused));
    }
    let step = addition(mirror, created.clone());
    match control.mirror_step(mirror, step).await {
        Ok(()) => Ok(None),
        // Another mirror has meanwhile taken the last places.
        Err(AdminError::Refused(kind @ RefusalKind::QUOTA_EXCEEDED, text))
            if can_leave_out(link) && !mirror.members.is_empty() =>
        {
            for (disk, _) in created {
                control.delete_unused_standby(disk).await?;
            }
            let refusal = |at: &usize| (*at, AdminError::Refused(kind, text.clone()));
            Ok(Some(positions.iter().map(refusal).collect()))
        }
        Err(error @ AdminError::Refused(..)) => {
            abandon_unless_secondary(link, mirror, created).await?;
            Err(error)
        }
        Err(error) => Err(error),
    }
}

/// Deletes new standbys whose mirror has been promoted or deleted meanwhile. A secondary's next run
/// would take them up, and otherwise they would keep their names from later members.
async fn abandon_unless_secondary(
    link: &Link,
    mirror: &MirrorRecord,
    created: Vec<(VirtualDiskId, MemberIdentity)>,
) -> Result<(), AdminError> {
    let control = &link.driver.control;
    let role = control.mirror(mirror.id).await?.map(|it| it.role);
    if !matches!(role, Some(hedgerow_protocol::MirrorRole::Secondary(_))) {
        for (disk, _) in created {
            control.delete_unused_standby(disk).await?;
        }
    }
    Ok(())
}

fn addition(mirror: &MirrorRecord, added: Vec<(VirtualDiskId, MemberIdentity)>) -> MirrorStep {
    let is_original =
        |(at, it): (usize, &(_, MemberIdentity))| it.1 == MemberIdentity::original(at);
    // Every feature level has `Adopt`.
    match mirror.members.is_empty() && added.iter().enumerate().all(is_original) {
        true => MirrorStep::Adopt(added.into_iter().map(|(disk, _)| disk).collect()),
        false => MirrorStep::AddMembers(added),
    }
}

async fn leave_out(
    link: &Link,
    mirror: &MirrorRecord,
    left_out: LeftOut,
    standby: Option<VirtualDiskId>,
) -> Result<(), AdminError> {
    let is_new = standby.is_some() || !left_out.has_members_of(&mirror.left_out());
    let (name, causes) = (&mirror.name, left_out.causes().filter(|_| is_new));
    let step = MirrorStep::LeaveOut(left_out, standby);
    link.driver.control.mirror_step(mirror, step).await?;
    if let Some(causes) = causes {
        event!(link.driver.env, Warn, "node", "mirror {name}: {causes}");
    }
    Ok(())
}

/// Handles a run that has failed at `disk`, and has left `round` behind. `names` are the primary's
/// for [`MirrorRecord::members`]. Succeeds if the next run goes on without one member.
pub(super) async fn pass_over(
    link: &Link,
    (mirror, names): (&MirrorRecord, &[String]),
    round: &MirrorRound,
    (disk, error): (VirtualDiskId, AdminError),
) -> Result<(), AdminError> {
    if is_outdated(&error) {
        return Err(error);
    }
    let name_of = |disk| {
        let mut named = mirror.members.iter().zip(names);
        (named.find(|(member, _)| member.disk == disk)).map_or(String::new(), |it| printable(it.1))
    };
    let (cause, now) = (error.text(), now(link));
    let lacks_room = matches!(error, AdminError::Refused(RefusalKind::NO_ROOM, _));
    let given_up = first_copy_to_give_up(mirror, round, (disk, lacks_room), now);
    if let Some((entry, retry_at)) = given_up.filter(|_| can_leave_out(link)) {
        let standby = entry.member.disk;
        let when = match lacks_room {
            true => "when it would fit".to_owned(),
            false => format!("at {retry_at}"),
        };
        let member = LeftOutMember {
            identity: entry.identity,
            name: name_of(standby),
            cause: printable(&format!(
                "its first copy was given up, and starts again {when}: {cause}"
            )),
            retry_at,
            lacks_room,
        };
        return leave_out(
            link,
            mirror,
            also_leaving_out(mirror, member),
            Some(standby),
        )
        .await;
    }
    if mirror.members.len() < 2 || lacks_room || !is_failure_lasting(mirror, now) {
        return Err(error);
    }
    Err(failed(others_wait(mirror, &name_of(disk), cause)))
}

/// The error of a mirror that the member `disk` stops.
pub(crate) fn others_wait(mirror: &MirrorRecord, disk: &str, cause: &str) -> String {
    let name = &mirror.name;
    format!(
        "{cause}. The other disks wait for {disk}; to copy them without it, remove it from the \
         mirror at the primary (CLI: `hedgerow mirror remove {name} {disk}`)"
    )
}
