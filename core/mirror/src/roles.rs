//! What a cluster does next, given its own record and the peer's answer.
//!
//! Invariant: the answer was asked for after the record was read, and the resulting command names
//! the record's revision. The safety of a handover rests on that order.

use hedgerow_env::WallTime;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::MirrorHandover::{Granted, Requested};
use hedgerow_protocol::MirrorRole::{Demoted, Primary, Promoting, Secondary};
use hedgerow_protocol::{MirrorRecord, MirrorStep, MirrorSummary, PointId, UNPROTECT_FIRST};

use crate::{is_resting, round_to_resume};

/// The peer's summary of a mirror, `None` if it has no such mirror, or why it did not answer.
pub type PeerAnswer<'a> = Result<Option<&'a MirrorSummary>, &'a str>;

/// What the driver has to do for a mirror.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Duty {
    /// Take a point.
    TakePoint,
    /// Create the disks as this point describes them.
    CreateDisks(PointId),
    /// Copy the first point, as its difference from the second. If they are the same, only the
    /// members that this cluster lacks in it.
    Copy(PointId, Option<PointId>),
    /// Propose this step.
    Propose(Box<MirrorStep>),
}

/// Why an operator's change is not made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// It passes by itself.
    Wait(String),
    /// The operator has to act.
    Refuse(String),
}

/// The driver's next duty. None of them gives up data that the peer lacks.
#[must_use]
pub fn duty(own: &MirrorRecord, peer: PeerAnswer<'_>, now: WallTime) -> Option<Duty> {
    let propose = |step| Some(Duty::Propose(Box::new(step)));
    if own.role == Demoted(None) || own.is_serving() && own.points.is_empty() {
        return Some(Duty::TakePoint);
    }
    let Some(peer) = peer.ok()? else {
        let with_disks = true;
        return propose(MirrorStep::Delete { with_disks }).filter(|_| own.members.is_empty());
    };
    if peer.is_recovered {
        return None;
    }
    match (own.role, peer.role) {
        (Primary, Secondary(None)) if own.is_recovered => propose(MirrorStep::Promote),
        _ if own.is_recovered => None,
        (Primary, Secondary(_)) => {
            let newest = own.points.last()?;
            // A point from the future shows that the clock was set back.
            let is_due = (now.0.checked_sub(newest.as_of.0)).is_none_or(|age| age >= own.every_ms);
            let may_join = (own.left_out().members().iter()).any(|it| !is_resting(it, now));
            let is_wanted =
                is_due || may_join || peer.contents.is_resyncing || own.has_changed_since(newest);
            (is_wanted && peer.points.contains(&newest.id)).then_some(Duty::TakePoint)
        }
        (Demoted(Some(last)), Secondary(Some(Requested(point)))) if point == last => {
            propose(MirrorStep::SetHandover(Some(Granted(last)))).filter(|_| own.is_complete())
        }
        (Secondary(Some(Requested(point))), Secondary(Some(Granted(last)))) if point == last => {
            propose(MirrorStep::Promote)
        }
        (Secondary(Some(Requested(point))), Demoted(Some(last))) if point == last => None,
        (Secondary(Some(Granted(_))), Secondary(_)) => None,
        (Secondary(Some(_)), _) => propose(MirrorStep::SetHandover(None)),
        (Secondary(None), Primary | Demoted(_)) => next_round(own, peer),
        _ => None,
    }
}

fn next_round(own: &MirrorRecord, peer: &MirrorSummary) -> Option<Duty> {
    let newest = *peer.points.last()?;
    if own.members.is_empty() {
        return Some(Duty::CreateDisks(newest));
    }
    let base = own.newest().filter(|_| !own.contents.may_replace);
    let is_current = base == Some(newest) && own.is_complete();
    if is_current || base.is_some_and(|base| !peer.points.contains(&base)) {
        return None;
    }
    match round_to_resume(own, newest) {
        Some(open) if peer.points.contains(&open.point) => Some(Duty::Copy(open.point, base)),
        // Only a round without a base removes what another round has written.
        Some(_) if base.is_some() => None,
        // This reverts the disks. The root refuses it once a round has replaced the base.
        None if own.round.is_some() && base.is_some() => {
            Some(Duty::Propose(Box::new(MirrorStep::Resync { common: base })))
        }
        _ => Some(Duty::Copy(newest, base)),
    }
}

fn answered<'a>(own: &MirrorRecord, peer: PeerAnswer<'a>) -> Result<&'a MirrorSummary, String> {
    peer?.ok_or_else(|| format!("peer {} does not have mirror {}", own.peer, own.name))
}

/// Whether the root accepts a forced promotion.
fn has_data(side: &MirrorSummary) -> bool {
    !(matches!(side.role, Secondary(_)) && side.points.is_empty())
}

/// The step of a promotion without force; `None` if the promotion is done or under way.
///
/// # Errors
/// [`Obstacle`].
pub fn promotion(own: &MirrorRecord, peer: PeerAnswer<'_>) -> Result<Option<MirrorStep>, Obstacle> {
    if own.is_serving() || matches!(own.role, Promoting | Secondary(Some(Requested(_)))) {
        return Ok(None);
    }
    let (name, other) = (&own.name, &own.peer);
    let refuse = |cause: String| {
        Obstacle::Refuse(match has_data(&own.summary()) {
            true => format!(
                "{cause}; `hedgerow mirror promote {name} --force` promotes this cluster without \
                 the writes that only {other} has"
            ),
            false => format!("{cause}; this cluster has no finished point to serve"),
        })
    };
    let peer = answered(own, peer).map_err(refuse)?;
    let can_follow = next_round(own, peer).is_some() || own.common_point(peer).is_some();
    match (own.role, peer.role) {
        (Demoted(_), Secondary(_)) if !own.is_recovered => Ok(Some(MirrorStep::Promote)),
        (Primary | Demoted(_), Secondary(None)) => Ok(Some(MirrorStep::Promote)),
        (Primary | Demoted(_), Demoted(_)) => Err(refuse(format!(
            "both clusters have been primaries of mirror {name}, so their data may differ"
        ))),
        (_, Primary | Promoting) if peer.is_recovered => Err(refuse(format!(
            "peer {other} was recovered, and its role in mirror {name} is not confirmed"
        ))),
        (_, Primary | Promoting) => {
            let command = |verb| format!("`hedgerow mirror {verb} {name}`");
            let [demote, resync] = ["demote", "resync"].map(command);
            let before = match own.role {
                Secondary(_) if can_follow && !own.is_recovered => String::new(),
                Primary => format!("{demote} and {resync} here, and then "),
                _ => format!("{resync} here, and then "),
            };
            let cause = format!(
                "peer {other} is the primary of mirror {name}: first run {before}{demote} at {other}"
            );
            Err(match own.role {
                Demoted(_) => Obstacle::Refuse(cause),
                _ => refuse(cause),
            })
        }
        (Secondary(_), Demoted(last)) if can_follow && !own.is_recovered && !peer.is_recovered => {
            handover_request(own, last).map(Some)
        }
        (Secondary(Some(Granted(_))), _) => Err(refuse(format!(
            "this cluster has handed mirror {name} over to {other}"
        ))),
        _ => Err(refuse(format!(
            "peer {other} has no final point of mirror {name} that this cluster could copy"
        ))),
    }
}

/// Asks for the handover once this cluster has all members in the peer's final point, `last`.
fn handover_request(own: &MirrorRecord, last: Option<PointId>) -> Result<MirrorStep, Obstacle> {
    let (name, other) = (&own.name, &own.peer);
    let has = |last: &PointId| own.newest() == Some(*last) && !own.contents.may_replace;
    let Some(last) = last.filter(|last| has(last) || active(Mutant::HandoverBeforeFinalPoint))
    else {
        return Err(Obstacle::Wait(format!(
            "the final point of mirror {name} has not arrived from {other} yet{}",
            (own.observed.fault.as_ref()).map_or(String::new(), |it| format!(": {}", it.message))
        )));
    };
    let lacking = own.left_out_names().join(", ");
    if lacking.is_empty() {
        return Ok(MirrorStep::SetHandover(Some(Requested(last))));
    }
    let causes = own.left_out().causes();
    Err(Obstacle::Wait(format!(
        "this cluster has no copy of {lacking}, so only a forced promotion is possible (CLI: \
         `hedgerow mirror promote {name} --force`){}",
        causes.map_or(String::new(), |causes| format!(". {causes}"))
    )))
}

/// The step that makes this cluster follow the peer.
///
/// # Errors
/// [`Obstacle`].
pub fn resync(
    own: &MirrorRecord,
    peer: PeerAnswer<'_>,
    full: bool,
) -> Result<MirrorStep, Obstacle> {
    let (name, other) = (&own.name, &own.peer);
    let promoting = || Obstacle::Wait(format!("a promotion of mirror {name} is under way"));
    if own.role == Promoting {
        return Err(promoting());
    }
    if own.role == Primary {
        return Err(Obstacle::Refuse(format!(
            "this cluster is a primary of mirror {name}: to replace its data with that of {other}, \
             run `hedgerow mirror demote {name}` first"
        )));
    }
    let peer = answered(own, peer).map_err(Obstacle::Refuse)?;
    if peer.role == Promoting {
        return Err(promoting());
    }
    if peer.role != Primary || peer.is_recovered {
        let remedy = match has_data(peer) {
            true => format!(
                "if its data is to stay, first run `hedgerow mirror promote {name}{}` at {other}",
                if needs_force(own, peer) {
                    " --force"
                } else {
                    ""
                }
            ),
            false => "it has no finished point to copy".into(),
        };
        return Err(Obstacle::Refuse(format!(
            "peer {other} is not the primary of mirror {name}: {remedy}"
        )));
    }
    if own.role == Demoted(None) {
        let text = format!("the snapshot of this cluster's data in mirror {name} is not taken yet");
        return Err(Obstacle::Wait(text));
    }
    let common = own.common_point(peer).map(|point| point.id);
    Ok(MirrorStep::Resync {
        common: common.filter(|_| !full && !own.contents.may_replace),
    })
}

/// Whether [`promotion`] would be refused at a peer that does not serve.
fn needs_force(own: &MirrorRecord, peer: &MirrorSummary) -> bool {
    match (peer.role, own.role) {
        (Primary | Demoted(_), Secondary(None)) => false,
        (Demoted(_), Secondary(_)) => peer.is_recovered,
        (Secondary(_), Demoted(_)) => {
            peer.is_recovered || own.is_recovered || own.common_point(peer).is_none()
        }
        _ => true,
    }
}

/// Refuses the deletions for which the root's own refusal would advise a command that is refused too.
///
/// # Errors
/// The cause, and what to run instead.
pub fn check_deletion(own: &MirrorRecord, with_disks: bool) -> Result<(), String> {
    let name = &own.name;
    match own.role {
        _ if with_disks || own.is_serving() || own.members.is_empty() => Ok(()),
        Promoting => Err(format!(
            "a promotion of mirror {name} is under way: delete the mirror when that has finished"
        )),
        Primary => Err(format!(
            "this cluster was recovered, and does not serve the disks of mirror {name}: keep them \
             with `hedgerow mirror promote {name} --force`, and then delete the mirror"
        )),
        Secondary(_) if own.points.is_empty() => Err(format!(
            "the disks of mirror {name} are standby copies without a finished point: run `hedgerow \
             mirror delete {name} --with-disks` ({UNPROTECT_FIRST})"
        )),
        Demoted(_) | Secondary(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{VirtualDiskId, WriterId};
    use hedgerow_protocol::{MemberKind, MirrorMember, MirrorPoint, MirrorRole, MirrorRound};

    use super::*;

    fn side(role: MirrorRole, points: &[u64]) -> MirrorRecord {
        let point = |id: &u64| MirrorPoint {
            id: PointId(*id),
            name: String::new(),
            watermark: WriterId(*id),
            as_of: WallTime(1000),
        };
        let (disk, name, kind) = (VirtualDiskId(1), "db".into(), MemberKind::Disk);
        MirrorRecord {
            role,
            every_ms: 5000,
            members: vec![MirrorMember { disk, name, kind }],
            points: points.iter().map(point).collect(),
            ..MirrorRecord::default()
        }
    }

    fn at(now: u64, own: &MirrorRecord, peer: &MirrorRecord) -> Option<Duty> {
        duty(own, Ok(Some(&peer.summary())), WallTime(now))
    }

    #[test]
    fn a_point_waits_for_the_interval_and_for_the_secondary() {
        let (primary, current) = (side(Primary, &[1, 2]), side(Secondary(None), &[2]));
        assert_eq!(at(5999, &primary, &current), None);
        assert_eq!(at(6000, &primary, &current), Some(Duty::TakePoint));
        assert_eq!(at(999, &primary, &current), Some(Duty::TakePoint));
        assert_eq!(at(9000, &primary, &side(Secondary(None), &[1])), None);
        let mut resynced = current;
        resynced.contents.is_resyncing = true;
        assert_eq!(at(1000, &primary, &resynced), Some(Duty::TakePoint));
        assert_eq!(duty(&primary, Err("silent"), WallTime(9000)), None);
    }

    #[test]
    fn an_open_round_is_finished_before_a_newer_one() {
        let (mut own, primary) = (side(Secondary(None), &[1]), side(Primary, &[1, 2, 3]));
        let copy = |point| Some(Duty::Copy(PointId(point), Some(PointId(1))));
        assert_eq!(at(0, &own, &primary), copy(3));
        own.round = Some(MirrorRound {
            point: PointId(2),
            ..MirrorRound::default()
        });
        assert_eq!(at(0, &own, &primary), copy(2));
    }

    #[test]
    fn diverged_data_is_never_given_up_unasked() {
        let primary = side(Primary, &[1]);
        for own in [
            side(Primary, &[1, 2]),
            side(Demoted(Some(PointId(2))), &[1, 2]),
            side(Secondary(None), &[7]),
        ] {
            assert_eq!(at(9000, &own, &primary), None, "{own:?}");
        }
        assert_eq!(
            duty(&side(Secondary(None), &[1]), Ok(None), WallTime(0)),
            None
        );
    }

    #[test]
    fn a_handover_needs_the_final_point_and_a_grant_for_it() {
        let (last, proposal) = (PointId(2), |step| Some(Duty::Propose(Box::new(step))));
        let demoted = side(Demoted(Some(last)), &[1, 2]);
        let promote =
            |points| promotion(&side(Secondary(None), points), Ok(Some(&demoted.summary())));
        assert!(matches!(promote(&[1]), Err(Obstacle::Wait(_))));
        assert!(matches!(promote(&[7]), Err(Obstacle::Refuse(_))));
        let request = Some(Requested(last));
        assert_eq!(promote(&[2]), Ok(Some(MirrorStep::SetHandover(request))));

        let asking = side(Secondary(request), &[2]);
        let granted = |point| side(Secondary(Some(Granted(PointId(point)))), &[point]);
        assert_eq!(at(0, &asking, &demoted), None);
        assert_eq!(at(0, &asking, &granted(2)), proposal(MirrorStep::Promote));
        for other in [granted(1), side(Primary, &[2])] {
            assert_eq!(
                at(0, &asking, &other),
                proposal(MirrorStep::SetHandover(None))
            );
        }
    }

    #[test]
    fn a_recovered_primary_serves_only_beside_a_secondary() {
        let mut own = side(Primary, &[9]);
        own.is_recovered = true;
        let confirm = Some(Duty::Propose(Box::new(MirrorStep::Promote)));
        assert_eq!(at(0, &own, &side(Secondary(None), &[1])), confirm);
        for role in [Primary, Promoting, Secondary(Some(Requested(PointId(1))))] {
            assert_eq!(at(0, &own, &side(role, &[1])), None);
        }
    }
}
