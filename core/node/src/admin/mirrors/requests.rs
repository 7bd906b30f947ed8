//! Operators' requests on mirrors.
//!
//! Invariant: a forced promotion, a demotion and a deletion succeed without the peer.

use std::time::Duration;

use futures_util::future::try_join_all;
use hedgerow_env::VirtualDiskId;
use hedgerow_mirror::{Obstacle, check_deletion, promotion, resync};
use hedgerow_protocol::{
    GROUP_DISKS_MAX, MemberKind, MirrorAction, MirrorCommand, MirrorId, MirrorMember, MirrorPull,
    MirrorPulled, MirrorRecord, MirrorReply, MirrorRole, MirrorStep, MirrorSummary, NewMirror,
    PeerRecord, PointId, RefusalKind,
};

use super::Mirrors;
use super::lacking::released_members;
use crate::control::AdminError;
use crate::mirroring::{POLL_TIMEOUT, failed, malformed_reply};

/// A demotion waits this long for the disks to be released. A dead holder's lease ends within it,
/// and so does the quiet time of a bucket whose clients have just stopped.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(7);
/// Between its attempts.
const RELEASE_PAUSE: Duration = Duration::from_millis(200);

/// Which settings a reply names as left behind.
pub(in crate::admin) enum MirrorWarnings {
    None,
    OfCreation,
    /// Of these new members.
    OfAddition(Vec<VirtualDiskId>),
    /// With the secondary's record from before.
    OfPromotion(Box<MirrorRecord>),
    /// With the record from before.
    OfResync(Box<MirrorRecord>),
}

impl From<Obstacle> for AdminError {
    fn from(obstacle: Obstacle) -> Self {
        match obstacle {
            Obstacle::Wait(text) => Self::TryAgain(text),
            Obstacle::Refuse(text) => failed(text),
        }
    }
}

fn no_such_mirror(name: &str) -> AdminError {
    let text = format!("there is no mirror {name:?} (CLI: `hedgerow mirror list` shows them)");
    AdminError::Refused(RefusalKind::NOT_FOUND, text)
}

/// What a secondary that was `before` lacks, now that it is promoted with `members`.
fn lacking_members(before: &MirrorRecord, members: &[MirrorMember]) -> Vec<String> {
    let (peer, mut gone) = (&before.peer, before.uncopied_members());
    gone.retain(|member| !members.contains(member));
    let deleted = gone.into_iter().map(|MirrorMember { name, .. }| {
        format!("{name} had no finished copy, and was deleted in this cluster")
    });
    let left_out = (before.left_out_names().into_iter())
        .map(|name| format!("{name} was left out of the mirror's point: only {peer} has it"));
    deleted.chain(left_out).collect()
}

pub(super) fn not_primary(mirror: &MirrorRecord) -> AdminError {
    let name = &mirror.name;
    AdminError::invalid(format!(
        "this cluster is not the primary of mirror {name}: run the command at the primary; \
         `hedgerow mirror show {name}` says which cluster that is, if any"
    ))
}

impl Mirrors {
    /// The mirror, if it still has `revision`. `None` if the request with `nonce` has changed it.
    pub(in crate::admin) async fn mirror_to_change(
        &self,
        name: &str,
        id: MirrorId,
        (revision, nonce): (u64, u64),
    ) -> Result<Option<MirrorRecord>, AdminError> {
        match self
            .lookup
            .mirror(id)
            .await?
            .filter(|mirror| mirror.name == name)
        {
            Some(mirror) if mirror.revision == revision => Ok(Some(mirror)),
            Some(mirror) if mirror.nonce == nonce => Ok(None),
            Some(_) => {
                let text = format!("mirror {name} was changed meanwhile: look at it again");
                Err(AdminError::Refused(RefusalKind::CHANGED, text))
            }
            None => Err(no_such_mirror(name)),
        }
    }

    pub(in crate::admin) async fn mirror_named(
        &self,
        name: &str,
    ) -> Result<MirrorRecord, AdminError> {
        let mut mirrors = self.lookup.mirrors().await?.into_iter();
        (mirrors.find(|mirror| mirror.name == name)).ok_or_else(|| no_such_mirror(name))
    }

    /// The reply after a change, which has taken effect even if the record cannot be read.
    pub(in crate::admin) async fn reply_on_mirror(
        &self,
        id: MirrorId,
        warnings: MirrorWarnings,
    ) -> Result<MirrorReply, AdminError> {
        let mirrors = self.lookup.ask_mirrors(Some(id)).await;
        let mirrors = mirrors.map_err(|error| AdminError::Unknown(error.text().into()))?;
        let mut reports = Box::pin(self.report_mirrors(mirrors)).await;
        for report in &mut reports {
            let (mirror, mut members) = (&report.record, report.record.members.clone());
            let texts = match &warnings {
                MirrorWarnings::None => continue,
                MirrorWarnings::OfCreation => {
                    Box::pin(self.creation_warnings(&mirror.peer, &members)).await
                }
                MirrorWarnings::OfAddition(added) => {
                    members.retain(|member| added.contains(&member.disk));
                    Box::pin(self.creation_warnings(&mirror.peer, &members)).await
                }
                MirrorWarnings::OfPromotion(before) => {
                    let mut texts = lacking_members(before, &members);
                    texts.extend(Box::pin(self.promotion_warnings(mirror)).await);
                    texts
                }
                MirrorWarnings::OfResync(before) => released_members(before, &members),
            };
            report.set_warnings(&texts);
        }
        Ok(MirrorReply::Mirrors(reports))
    }

    pub(super) async fn paired_peer(&self, name: &str) -> Result<PeerRecord, AdminError> {
        let mut peers = Box::pin(self.lookup.peers()).await?.into_iter();
        peers.find(|peer| peer.name == name).ok_or_else(|| {
            let text = format!("no peer {name:?} is paired; `hedgerow peer list` shows the peers");
            AdminError::Refused(RefusalKind::NOT_FOUND, text)
        })
    }

    /// What the peer says of `mirror` now.
    pub(super) async fn summary_at_peer(
        &self,
        mirror: &MirrorRecord,
    ) -> Result<Option<MirrorSummary>, AdminError> {
        let peer = self.paired_peer(&mirror.peer).await?;
        match Box::pin(self.peers.pull(&peer, MirrorPull::List(None), POLL_TIMEOUT)).await? {
            MirrorPulled::List(list) => Ok(list.into_iter().find(|it| it.id == mirror.id)),
            _ => Err(malformed_reply()),
        }
    }

    pub(in crate::admin) async fn create_mirror(
        &self,
        mut new: NewMirror,
        disks: &[String],
    ) -> Result<(), AdminError> {
        if !(1..=GROUP_DISKS_MAX).contains(&disks.len()) {
            let text = format!("a mirror has 1 to {GROUP_DISKS_MAX} disks");
            return Err(AdminError::invalid(text));
        }
        if self.lookup.mirror(new.id).await?.is_some() {
            return Ok(());
        }
        self.paired_peer(&new.peer).await?;
        for name in disks {
            let entry = self
                .lookup
                .entry(self.lookup.find_for(None, name).await?.disk)
                .await?;
            Box::pin(self.check_mirrorable(&entry)).await?;
            new.disks.push(entry.record.disk);
        }
        self.mirror_command(MirrorCommand::Create(new)).await
    }

    pub(in crate::admin) async fn change_mirror(
        &self,
        mirror: &MirrorRecord,
        nonce: u64,
        action: MirrorAction,
    ) -> Result<(), AdminError> {
        use MirrorAction as A;
        let step = match action {
            A::Demote if matches!(mirror.role, MirrorRole::Demoted(_)) => None,
            A::Demote if mirror.role == MirrorRole::Primary => {
                return Box::pin(self.demote(mirror, nonce)).await;
            }
            A::SetInterval(every_ms) if mirror.is_serving() => {
                Some(MirrorStep::SetInterval(every_ms))
            }
            A::Sync if mirror.point(PointId(nonce)).is_some() => None,
            A::Sync if mirror.is_serving() => {
                return self.sync_mirror(mirror, PointId(nonce)).await;
            }
            A::Demote | A::SetInterval(_) | A::Sync => return Err(not_primary(mirror)),
            A::Promote { .. } if mirror.is_serving() => None,
            A::Promote { force: true } => Some(MirrorStep::Promote),
            A::Promote { force: false } | A::Resync { .. } => {
                let answer = self.summary_at_peer(mirror).await;
                let answer = answer
                    .as_ref()
                    .map(Option::as_ref)
                    .map_err(AdminError::text);
                match action {
                    A::Resync { full } => {
                        let (step, at_peer) =
                            (resync(mirror, answer, full)?, answer.ok().flatten());
                        Some(Box::pin(self.sparing_unshared(mirror, at_peer, step)).await?)
                    }
                    _ => promotion(mirror, answer)?,
                }
            }
            A::Delete { with_disks } => {
                let in_use = |text| AdminError::Refused(RefusalKind::IN_USE, text);
                check_deletion(mirror, with_disks).map_err(in_use)?;
                if with_disks {
                    Box::pin(self.check_members_unheld(mirror)).await?;
                }
                Some(MirrorStep::Delete { with_disks })
            }
        };
        match step {
            Some(step) => self.mirror_step(mirror, Some(nonce), step).await,
            None => Ok(()),
        }
    }

    /// A mirror's deletion has no force, so it passes no hold on the snapshots of its disks.
    async fn check_members_unheld(&self, mirror: &MirrorRecord) -> Result<(), AdminError> {
        for member in &mirror.members {
            let entry = self.lookup.entry(member.disk).await?;
            let checked = self.disks.check_snapshots_unheld(&entry, None, false).await;
            checked.map_err(|error| match error {
                AdminError::Refused(RefusalKind::HELD, text) => {
                    let cure = "which for a standby needs `hedgerow mirror promote --force` first";
                    AdminError::Refused(RefusalKind::HELD, format!("{text}, {cure}"))
                }
                other => other,
            })?;
        }
        Ok(())
    }

    /// The root refuses a repeated proposal, so only the record tells whether the point was taken.
    async fn sync_mirror(&self, mirror: &MirrorRecord, id: PointId) -> Result<(), AdminError> {
        let taken = match self.take_new_point(mirror, id).await {
            Ok(false) => Box::pin(self.sync_the_others(mirror, id)).await,
            taken => taken.map(drop),
        };
        if taken.is_err()
            && let Ok(Some(now)) = self.lookup.mirror(mirror.id).await
            && now.point(id).is_some()
        {
            return Ok(());
        }
        taken
    }

    /// Takes the point without the members that have been left out since `seen` was read.
    async fn sync_the_others(&self, seen: &MirrorRecord, id: PointId) -> Result<(), AdminError> {
        let now = self.lookup.mirror(seen.id).await?;
        match now.filter(|now| now.revision == seen.revision) {
            Some(now) if self.take_new_point(&now, id).await? => Ok(()),
            _ => Err(AdminError::TryAgain(format!(
                "mirror {} was changed meanwhile",
                seen.name
            ))),
        }
    }

    async fn demote(&self, mirror: &MirrorRecord, nonce: u64) -> Result<(), AdminError> {
        Box::pin(self.check_none_left_out(mirror)).await?;
        let members = || mirror.members.iter();
        try_join_all(members().map(|member| self.check_logged_out(member))).await?;
        let give_up = self.env.now() + RELEASE_TIMEOUT;
        loop {
            let attempt = async {
                try_join_all(members().map(|member| self.release_member(member))).await?;
                (self.mirror_step(mirror, Some(nonce), MirrorStep::Demote)).await
            };
            match attempt.await {
                Err(AdminError::Refused(RefusalKind::IN_USE, _)) if self.env.now() < give_up => {
                    self.env.sleep(RELEASE_PAUSE).await;
                }
                done => return done,
            }
        }
    }

    /// A host that has logged in has not attached the disk before its first command.
    async fn check_logged_out(&self, member: &MirrorMember) -> Result<(), AdminError> {
        if let Some(client) = self.holders.clients_of(member.disk).await.first() {
            let name = &member.name;
            let text =
                format!("{name} is in use by {client}: disconnect it before the mirror is demoted");
            return Err(AdminError::Refused(RefusalKind::IN_USE, text));
        }
        self.holders
            .await_logouts(&self.lookup.entry(member.disk).await?)
            .await
    }

    async fn release_member(&self, member: &MirrorMember) -> Result<(), AdminError> {
        if self
            .lookup
            .entry(member.disk)
            .await?
            .record
            .attachments
            .is_empty()
        {
            return Ok(());
        }
        match member.kind {
            // Its node releases it within seconds of the last session.
            MemberKind::Disk => Ok(()),
            MemberKind::Share => self.holders.released_share(member.disk).await.map(drop),
            MemberKind::Bucket(_) => self.holders.release_quiet_bucket(&member.name).await,
        }
    }
}
