//! When a cluster leaves a member out, so that the others are copied without it.
//!
//! Invariants: only a member without a finished copy is left out, so a point never mixes times and
//! never loses a member; a mirror keeps a member to copy.

use hedgerow_env::{VirtualDiskId, WallTime};
use hedgerow_protocol::{LeftOut, LeftOutMember, MemberEntry, MirrorRecord, MirrorRound};

/// A failure that is younger may be an election, or the restart of a node.
const PATIENCE_MIN_MS: u64 = 15_000;
/// The other members wait no longer than this for a first copy that has stopped.
const PATIENCE_MAX_MS: u64 = 3_600_000;
/// A first copy that keeps failing delays the others for at most a third of the time.
const RETRY_FACTOR: u64 = 4;
/// The space of a copy that was given up is freed in the background.
const FREEING_MIN_MS: u64 = 60_000;
/// Between the checks whether a member that lacked room would fit.
pub const ROOM_CHECK_EVERY_MS: u64 = 30_000;
/// Between a primary's attempts at a member that it cannot snapshot. An attempt that fails delays
/// the other members' point by up to a quarter of this.
pub const SNAPSHOT_RETRY_MS: u64 = 60_000;

/// Whether a primary's next point leaves `member` out without trying it.
#[must_use]
pub fn is_resting(member: &LeftOutMember, now: WallTime) -> bool {
    // A longer wait shows that the clock was set back.
    (1..=SNAPSHOT_RETRY_MS).contains(&member.retry_at.0.saturating_sub(now.0))
}

fn has_failed_for(own: &MirrorRecord, duration_ms: u64, now: WallTime) -> bool {
    let mut faults = own.observed.fault.iter();
    own.observed.link_fault.is_none()
        && faults.any(|fault| {
            fault.warning().is_none() && now.0.saturating_sub(fault.since.0) >= duration_ms
        })
}

/// Whether the mirror's attempts have failed for too long to be a passing fault.
#[must_use]
pub fn is_failure_lasting(own: &MirrorRecord, now: WallTime) -> bool {
    has_failed_for(own, PATIENCE_MIN_MS, now)
}

/// The member whose first copy is given up, and when it is tried again. A run has just failed at
/// `disk`, and has left `round` behind.
///
/// The copy cannot be resumed from a later point, so the mirror first waits for as long as the
/// round has taken. It waits for room only if another copy was given up, which may still hold it.
#[must_use]
pub fn first_copy_to_give_up(
    own: &MirrorRecord,
    round: &MirrorRound,
    (disk, lacks_room): (VirtualDiskId, bool),
    now: WallTime,
) -> Option<(MemberEntry, WallTime)> {
    let spent_ms = round.totals.duration_ms.max(PATIENCE_MIN_MS);
    let has_stopped = own.round.iter().any(|before| before.cursor == round.cursor);
    let (mut entries, listed) = (own.entries(), own.left_out());
    let is_absent =
        |member: &LeftOutMember| entries.iter().all(|it| it.identity != member.identity);
    let may_be_freed = (listed.members().iter()).any(|it| it.lacks_room && is_absent(it));
    let least_ms = if lacks_room {
        FREEING_MIN_MS
    } else {
        PATIENCE_MIN_MS
    };
    let patience_ms = spent_ms.clamp(least_ms, PATIENCE_MAX_MS);
    let is_lasting = has_stopped && has_failed_for(own, patience_ms, now);
    let is_hopeless = is_lasting || lacks_room && !may_be_freed;
    if own.members.len() < 2 || !is_hopeless {
        return None;
    }
    let failed = entries.iter().position(|it| it.member.disk == disk)?;
    // A first copy earlier in the round may have taken the room that this member lacks.
    let first = if lacks_room { 0 } else { failed };
    let is_uncopied = |it: &MemberEntry| own.points.last().is_none_or(|point| !it.is_in(point));
    let entry = entries.drain(first..=failed).rfind(is_uncopied)?;
    // The check for room decides when the copy starts again, unless it has just proved wrong.
    let was_checked = listed.get(entry.identity).is_some_and(|it| it.lacks_room);
    let pause_ms = match lacks_room && !was_checked {
        true => ROOM_CHECK_EVERY_MS,
        false => spent_ms.saturating_mul(RETRY_FACTOR),
    };
    Some((entry, WallTime(now.0.saturating_add(pause_ms))))
}

/// The most bytes of which the nodes can hold `copies` copies, no two of them on one node.
#[must_use]
pub fn room_for_copies(mut spare_by_node: Vec<u64>, copies: u64) -> u64 {
    spare_by_node.sort_unstable();
    let mut room_bytes = u64::MAX;
    // The roomiest node holds at most one copy, so the others have to hold the rest.
    for rest in (1..=copies).rev() {
        room_bytes = room_bytes.min(spare_by_node.iter().sum::<u64>() / rest);
        spare_by_node.pop();
    }
    room_bytes
}

/// What `own` leaves out, and `member` too.
#[must_use]
pub fn also_leaving_out(own: &MirrorRecord, member: LeftOutMember) -> LeftOut {
    let mut members = own.left_out().members().to_vec();
    members.retain(|other| other.identity != member.identity);
    members.push(member);
    LeftOut::new(members)
}

#[cfg(test)]
mod tests {
    use hedgerow_env::WriterId;
    use hedgerow_protocol::{
        MemberIdentity, MemberKind, MirrorFault, MirrorMember, MirrorPoint, PointId,
    };

    use super::*;

    /// Whether a run has failed for lack of room.
    const NO_ROOM: bool = true;
    const DOWN: bool = false;

    /// Disk 2 has a finished copy, and disk 1 has none. The round has failed since the time 0.
    fn failing(spent_ms: u64) -> (MirrorRecord, MirrorRound) {
        let member = |disk| MirrorMember {
            disk: VirtualDiskId(disk),
            name: format!("db-{disk}"),
            kind: MemberKind::Disk,
        };
        let (mut own, mut round) = (MirrorRecord::default(), MirrorRound::default());
        own.add_members([(member(2), MemberIdentity::new(1, 0))]);
        own.points.push(MirrorPoint {
            id: PointId(1),
            name: String::new(),
            watermark: WriterId(1),
            as_of: WallTime(0),
        });
        own.add_members([(member(1), MemberIdentity::new(0, 7))]);
        round.totals.duration_ms = spent_ms;
        own.round = Some(round.clone());
        own.observed.fault = Some(MirrorFault {
            since: WallTime(0),
            message: "failed".into(),
        });
        (own, round)
    }

    fn given_up(spent_ms: u64, (disk, cause): (u64, bool), now_ms: u64) -> Option<(u64, u64)> {
        let ((own, round), failure) = (failing(spent_ms), (VirtualDiskId(disk), cause));
        let found = first_copy_to_give_up(&own, &round, failure, WallTime(now_ms));
        found.map(|(entry, retry_at)| (entry.member.disk.0, retry_at.0))
    }

    #[test]
    fn a_first_copy_is_given_up_once_it_has_stood_still_for_as_long_as_it_ran() {
        assert_eq!(given_up(0, (1, DOWN), 14_999), None);
        assert_eq!(given_up(0, (1, DOWN), 15_000), Some((1, 75_000)));
        assert_eq!(given_up(100_000, (1, DOWN), 99_999), None);
        assert_eq!(given_up(100_000, (1, DOWN), 100_000), Some((1, 500_000)));
        assert!(given_up(86_400_000, (1, DOWN), PATIENCE_MAX_MS).is_some());
    }

    #[test]
    fn a_member_with_a_finished_copy_is_never_left_out() {
        assert_eq!(given_up(0, (2, DOWN), 15_000), None);
        assert_eq!(given_up(0, (2, NO_ROOM), 15_000), Some((1, 45_000)));
    }

    fn oversized(identity: MemberIdentity) -> LeftOutMember {
        LeftOutMember {
            identity,
            name: "big".into(),
            cause: "in any words".into(),
            retry_at: WallTime(1),
            lacks_room: true,
        }
    }

    #[test]
    fn a_first_copy_waits_for_the_room_of_one_that_was_given_up() {
        let retry_at = |listed, now_ms| {
            let (mut own, round) = failing(20_000);
            own.set_left_out(&LeftOut::new(vec![oversized(listed)]));
            let failure = (VirtualDiskId(1), NO_ROOM);
            first_copy_to_give_up(&own, &round, failure, WallTime(now_ms)).map(|it| it.1.0)
        };
        let (other, itself) = (MemberIdentity::new(2, 7), MemberIdentity::new(0, 7));
        assert_eq!(retry_at(other, 59_999), None);
        assert_eq!(retry_at(other, 60_000), Some(90_000));
        assert_eq!(retry_at(itself, 0), Some(80_000));
    }

    #[test]
    fn a_member_whose_cause_is_not_kept_is_checked_for_room() {
        let members = (0..5).map(|number| oversized(MemberIdentity::new(number, 7)));
        let listed = LeftOut::new(members.collect());
        assert!(listed.members().iter().all(|it| it.lacks_room));
    }

    #[test]
    fn each_copy_needs_room_on_a_node_of_its_own() {
        assert_eq!(room_for_copies(vec![1000, 10, 1000], 3), 10);
        assert_eq!(room_for_copies(vec![1000, 10, 1000], 2), 1005);
        assert_eq!(room_for_copies(vec![30, 1000, 10, 20], 3), 30);
        assert_eq!(room_for_copies(vec![10, 20], 1), 30);
        assert_eq!(room_for_copies(vec![10, 20], 3), 0);
    }

    #[test]
    fn a_first_copy_without_room_is_given_up_at_once_although_it_creeps_on() {
        let (mut own, mut round) = failing(0);
        (own.observed.fault, round.cursor.member) = (None, 1);
        let failure = (VirtualDiskId(1), NO_ROOM);
        assert!(first_copy_to_give_up(&own, &round, failure, WallTime(0)).is_some());
    }

    #[test]
    fn a_run_that_has_advanced_gives_nothing_up() {
        let (own, mut round) = failing(0);
        round.cursor.member = 1;
        let failure = (VirtualDiskId(1), DOWN);
        assert_eq!(
            first_copy_to_give_up(&own, &round, failure, WallTime(15_000)),
            None
        );
    }
}
