//! Waits for what a mirror's drivers do after a request has been answered.
//!
//! Invariant: a wait goes on only while something moves. Otherwise it ends with the cause.
//! Does not: undo a request when its wait ends.

use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_protocol::{
    MirrorAction, MirrorHandover, MirrorRecord, MirrorRole, MirrorState, MirrorSummary,
};

use super::mirror::{failure, own_failure};
use super::{Mirror, MirrorVerification};
use crate::{AdminClient, AdminError, ErrorCode};

/// Drivers act once a second.
const POLL: Duration = Duration::from_millis(250);
/// For the first point, and for both drivers to have seen each other's step.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(8);
/// Long enough for a driver to retry, and so to clear an error that is out of date.
const FAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// A revert, and the emptying of a disk, report no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Each attempt at a promotion is audited, so it is repeated sooner only if the state changes.
const PROMOTE_PAUSE: Duration = Duration::from_secs(5);
/// A comparison stops after so many differences; the cure is the same for any number.
const DIFFERENCES_MAX: usize = 100;

/// What [`AdminClient::await_mirror`] waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum MirrorGoal {
    /// The peer has created its disks, an error is known, or a few seconds have passed.
    Accepted,
    /// The peer has the point that was the newest when the wait began, or a later one.
    Copied,
    /// The final point of a demotion is taken.
    Demoted,
    /// This cluster serves the disks.
    Serving,
    /// This cluster has a new point after a resync.
    Resynced,
    /// The peer has a point with all of the present members.
    MembersCopied,
    /// The same, or a new error is known, or a few seconds have passed.
    MembersAccepted,
    /// The peer has a point from after the last change of members.
    MembersReleased,
}

impl MirrorGoal {
    fn is_reached(self, first: &MirrorRecord, mirror: &Mirror, waited: Duration) -> bool {
        let record = &mirror.record;
        match self {
            Self::Accepted => {
                let has_begun = mirror.round.is_some() || mirror.point.is_some();
                has_begun || mirror.error.is_some() || waited >= ACCEPT_TIMEOUT
            }
            Self::Copied => {
                let wanted = first.points.last().map(|point| point.watermark);
                record
                    .safe_point()
                    .is_some_and(|point| Some(point.watermark) >= wanted)
            }
            Self::Demoted => matches!(
                record.role,
                MirrorRole::Demoted(Some(_)) | MirrorRole::Secondary(_)
            ),
            Self::Serving => record.is_serving(),
            Self::MembersReleased => {
                (record.safe_point()).is_some_and(|it| !first.has_changed_since(it))
            }
            Self::MembersCopied => {
                Self::MembersReleased.is_reached(first, mirror, waited) && record.is_complete()
            }
            Self::MembersAccepted => {
                let is_copied = Self::MembersCopied.is_reached(first, mirror, waited);
                let is_old = only_leaves_out(mirror) && mirror.error == failure(first);
                is_copied || mirror.error.is_some() && !is_old || waited >= ACCEPT_TIMEOUT
            }
            Self::Resynced => !record.contents.is_resyncing,
        }
    }

    /// Why waiting longer cannot help.
    fn obstacle(self, record: &MirrorRecord) -> Option<&'static str> {
        use MirrorRole::{Demoted, Primary, Promoting, Secondary};
        match (self, record.role) {
            (Self::Serving, Secondary(None)) => Some(
                "the handover was withdrawn, because the peer no longer offers its final point",
            ),
            (Self::Copied | Self::MembersCopied | Self::MembersReleased, Secondary(_))
            | (Self::Demoted, Primary)
            | (Self::Resynced, Primary | Promoting | Demoted(_)) => Some("its role has changed"),
            _ => None,
        }
    }
}

/// Whether the mirror's error only names left-out members, so that the others are being copied.
fn only_leaves_out(mirror: &Mirror) -> bool {
    let record = &mirror.record;
    record.observed.link_fault.is_none()
        && own_failure(record).is_none()
        && !(record.observed.peer.iter()).any(MirrorSummary::is_stopped)
        && mirror.error.is_some()
}

/// A mirror that is being waited for.
struct Watch {
    mirror: Mirror,
    /// When it last made progress.
    moved: Instant,
    /// When it last made progress or had no fault.
    sound: Instant,
}

impl Watch {
    const fn new(mirror: Mirror, now: Instant) -> Self {
        Self {
            mirror,
            moved: now,
            sound: now,
        }
    }

    /// Takes the newest listing. Returns why the wait ends, if it does.
    fn step(&mut self, listed: Result<Mirror, AdminError>, now: Instant) -> Option<String> {
        let marks = |it: &Mirror| {
            let received = it.round.map(|round| round.received_bytes);
            (it.role, it.point.clone(), received)
        };
        let fault = match listed {
            Ok(mirror) => {
                if marks(&mirror) != marks(&self.mirror) {
                    (self.moved, self.sound) = (now, now);
                }
                self.mirror = mirror;
                self.fault()
            }
            Err(error) => Some(error.message),
        };
        match fault {
            Some(cause) if now.since(self.sound) >= FAULT_TIMEOUT => return Some(cause),
            Some(_) => {}
            None => self.sound = now,
        }
        let (seconds, state) = (STALL_TIMEOUT.as_secs(), self.mirror.state);
        (now.since(self.moved) >= STALL_TIMEOUT)
            .then(|| format!("nothing has moved for {seconds} s, in the state {state}"))
    }

    fn fault(&self) -> Option<String> {
        let Mirror {
            record,
            error,
            advice,
            ..
        } = &self.mirror;
        match (record.role, record.state()) {
            // Neither a revert nor the final point needs the peer.
            (MirrorRole::Promoting, _) => None,
            (MirrorRole::Demoted(None), _) => Some(own_failure(record)?.message.clone()),
            (_, MirrorState::Demoting | MirrorState::ReadyToPromote) => error.clone(),
            (_, MirrorState::Incomplete | MirrorState::Mirroring | MirrorState::FullCopy)
                if only_leaves_out(&self.mirror) =>
            {
                None
            }
            _ => error.as_ref().or(advice.as_ref()).cloned(),
        }
    }

    fn give_up(&self, cause: &str) -> AdminError {
        let Mirror {
            name, peer, record, ..
        } = &self.mirror;
        let outlook = match record.role {
            MirrorRole::Secondary(Some(MirrorHandover::Requested(_))) => format!(
                "the requested handover stays pending, and this cluster becomes the primary as \
                 soon as {peer} agrees"
            ),
            MirrorRole::Promoting => "the promotion goes on".into(),
            _ => format!("this cluster's role is {}", self.mirror.role),
        };
        let text = format!("mirror {name}: {cause}; {outlook}: see `hedgerow mirror show {name}`");
        AdminError::new(ErrorCode::Unavailable, text)
    }
}

const fn is_transient(error: &AdminError) -> bool {
    matches!(error.code, ErrorCode::Unavailable | ErrorCode::Unreachable)
}

impl AdminClient {
    async fn poll_mirror(&self, watch: &mut Watch) -> Result<(), AdminError> {
        self.env.sleep(POLL).await;
        let listed = match self.show_mirror(&watch.mirror.name).await {
            Ok(other) if other.record.id != watch.mirror.record.id => {
                let text = format!("mirror {} was deleted and created again", other.name);
                return Err(AdminError::new(ErrorCode::Changed, text));
            }
            Err(error) if !is_transient(&error) => return Err(error),
            listed => listed,
        };
        match watch.step(listed, self.env.now()) {
            Some(cause) => Err(watch.give_up(&cause)),
            None => Ok(()),
        }
    }

    /// Waits until `mirror`, as a request has just returned it, reaches `goal`.
    ///
    /// # Errors
    /// `Unavailable` with the cause if it makes no progress, `Changed`, or `NotFound`.
    pub async fn await_mirror(
        &self,
        mirror: Mirror,
        goal: MirrorGoal,
        progress: impl Fn(&Mirror),
    ) -> Result<Mirror, AdminError> {
        let (first, began) = (mirror.record.clone(), self.env.now());
        let mut watch = Watch::new(mirror, began);
        loop {
            if let Some(obstacle) = goal.obstacle(&watch.mirror.record) {
                let text = format!("mirror {}: {obstacle}", first.name);
                return Err(AdminError::new(ErrorCode::Changed, text));
            }
            let waited = self.env.now().since(began);
            if goal.is_reached(&first, &watch.mirror, waited) {
                return Ok(watch.mirror);
            }
            // The points of the other members are no progress for a member that is left out.
            let left_out = &watch.mirror.left_out_disks;
            let is_left_out = goal == MirrorGoal::MembersCopied
                && !left_out.is_empty()
                && (watch.mirror.uncopied_disks.iter()).all(|it| left_out.contains(it));
            if let Some(cause) = &watch.mirror.error
                && is_left_out
                && waited >= FAULT_TIMEOUT
            {
                return Err(watch.give_up(cause));
            }
            progress(&watch.mirror);
            self.poll_mirror(&mut watch).await?;
        }
    }

    /// Requests a planned promotion, and repeats that while the final point is being copied.
    ///
    /// # Errors
    /// As [`AdminClient::change_mirror`] and [`AdminClient::await_mirror`].
    pub async fn request_promotion(
        &self,
        seen: Mirror,
        progress: impl Fn(&Mirror),
    ) -> Result<Mirror, AdminError> {
        let (action, began) = (MirrorAction::Promote { force: false }, self.env.now());
        let mut watch = Watch::new(seen, began);
        loop {
            let error = match self.change_mirror(&watch.mirror, action).await {
                Err(it) if matches!(it.code, ErrorCode::Unavailable | ErrorCode::Changed) => it,
                result => return result,
            };
            let (state, asked) = (watch.mirror.state, self.env.now());
            // Rounds from a peer that still serves are no progress towards a promotion.
            let peer = watch.mirror.record.observed.peer.as_ref();
            let is_demoted = peer.is_some_and(|it| matches!(it.role, MirrorRole::Demoted(_)));
            if !is_demoted && asked.since(began) >= FAULT_TIMEOUT {
                return Err(error);
            }
            while watch.mirror.state == state && self.env.now().since(asked) < PROMOTE_PAUSE {
                progress(&watch.mirror);
                self.poll_mirror(&mut watch).await?;
            }
        }
    }

    /// Compares all of a mirror's two copies. It stops early after 100 differences.
    ///
    /// # Errors
    /// As [`AdminClient::compare_mirror`], once a part has failed for half a minute.
    pub async fn verify_mirror(
        &self,
        name: &str,
        progress: impl Fn(&MirrorVerification),
    ) -> Result<MirrorVerification, AdminError> {
        let (mut sum, mut moved) = (MirrorVerification::default(), self.env.now());
        loop {
            let result = self.compare_mirror(name, sum.next_cursor.as_deref()).await;
            let may_retry = self.env.now().since(moved) < FAULT_TIMEOUT;
            let part = match result {
                Ok(part) => part,
                Err(error) if error.code == ErrorCode::Unavailable && may_retry => {
                    self.env.sleep(POLL).await;
                    continue;
                }
                // A difference is a verdict, whatever the rest holds.
                Err(_) if !sum.differences.is_empty() => return Ok(sum),
                Err(error) => return Err(error),
            };
            sum.bytes += part.bytes;
            sum.rows += part.rows;
            sum.differences.extend(part.differences);
            (sum.next_cursor, moved) = (part.next_cursor, self.env.now());
            if sum.next_cursor.is_none() || sum.differences.len() >= DIFFERENCES_MAX {
                return Ok(sum);
            }
            progress(&sum);
        }
    }
}
