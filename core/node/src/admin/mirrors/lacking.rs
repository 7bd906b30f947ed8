//! What a demotion and a resync do about the members that the peer lacks.
//!
//! Invariant: a resync reverts no disk that the peer's mirror does not have.

use hedgerow_protocol::{
    LEVEL_SAFE_DEFAULTS, MirrorMember, MirrorPull, MirrorPulled, MirrorRecord, MirrorRole,
    MirrorStep, MirrorSummary, RefusalKind,
};

use super::Mirrors;
use crate::control::AdminError;
use crate::mirroring::{POLL_TIMEOUT, malformed_reply};

/// Names the members of `before` that its resync has released, and so are not among `members`.
pub(super) fn released_members(before: &MirrorRecord, members: &[MirrorMember]) -> Vec<String> {
    let (mirror, peer) = (&before.name, &before.peer);
    let released = before.members.iter().filter(|it| !members.contains(it));
    let warning = |MirrorMember { name, .. }: &MirrorMember| {
        format!(
            "{name} has left mirror {mirror}, because {peer} lacks it there. It keeps its data, is \
             served in this cluster, and is no longer mirrored"
        )
    };
    released.map(warning).collect()
}

impl Mirrors {
    /// Refuses a demotion after which the secondary could not take over.
    pub(super) async fn check_none_left_out(
        &self,
        mirror: &MirrorRecord,
    ) -> Result<(), AdminError> {
        let names = mirror.left_out_names();
        if names.is_empty() || !mirror.is_serving() || mirror.observed.link_fault.is_some() {
            return Ok(());
        }
        // The peer may have been promoted since its last answer, and then a resync is to follow.
        let answer = self.summary_at_peer(mirror).await.ok().flatten();
        if answer.is_none_or(|it| !matches!(it.role, MirrorRole::Secondary(_))) {
            return Ok(());
        }
        let (name, peer) = (&mirror.name, &mirror.peer);
        let text = format!(
            "{peer} has no copy of {}, so it could not take over: fix the cause that `hedgerow \
             mirror show {name}` names, or first run `hedgerow mirror remove {name} {}`",
            names.join(", "),
            names.join(" ")
        );
        Err(AdminError::Refused(RefusalKind::IN_USE, text))
    }

    /// Makes the resync `step` of a former primary release the members that the peer lacks.
    pub(super) async fn sparing_unshared(
        &self,
        mirror: &MirrorRecord,
        at_peer: Option<&MirrorSummary>,
        step: MirrorStep,
    ) -> Result<MirrorStep, AdminError> {
        let (MirrorRole::Demoted(_), &MirrorStep::Resync { common }) = (mirror.role, &step) else {
            return Ok(step);
        };
        match self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await {
            Err(AdminError::Refused(..)) => return Ok(step),
            checked => checked?,
        }
        let Some(point) = at_peer.and_then(|it| it.points.last().copied()) else {
            let text = format!("peer {} has not taken its first point yet", mirror.peer);
            return Err(AdminError::TryAgain(text));
        };
        let peer = self.paired_peer(&mirror.peer).await?;
        let question = MirrorPull::Describe(mirror.id, point);
        let shapes = match Box::pin(self.peers.pull(&peer, question, POLL_TIMEOUT)).await {
            Ok(MirrorPulled::Point(it)) if !it.members.is_empty() => it.members,
            Ok(_) => return Err(malformed_reply()),
            // The peer has replaced the point meanwhile.
            Err(AdminError::Refused(RefusalKind::NOT_FOUND, text)) => {
                return Err(AdminError::TryAgain(text));
            }
            Err(error) => return Err(error),
        };
        let shared = Vec::from_iter(shapes.iter().enumerate().map(|(at, it)| it.identity(at)));
        let mut lacking = mirror.entries();
        lacking.retain(|entry| !shared.contains(&entry.identity));
        if lacking.is_empty() {
            return Ok(step);
        }
        let disks = lacking.iter().map(|entry| entry.member.disk).collect();
        Ok(MirrorStep::ResyncWithout(common, disks))
    }
}
