//! Routes each [`MirrorRequest`] to the layer of mirrors, or to the mirror driver for a comparison.

use hedgerow_protocol::{
    MirrorAction, MirrorReply, MirrorRequest, MirrorRole, NewMirror, RefusalKind,
};

use super::AdminService;
use crate::admin::mirrors::MirrorWarnings;
use crate::control::{AdminError, match_boxed};

impl AdminService {
    pub(super) async fn answer_mirrors(
        &self,
        request: MirrorRequest,
    ) -> Result<MirrorReply, AdminError> {
        use MirrorRequest as R;
        let handler = match_boxed!(request {
            R::List(name) => {
                let mut mirrors = match name {
                    Some(name) => vec![self.mirrors.mirror_named(&name).await?],
                    None => self.lookup.mirrors().await?,
                };
                mirrors.sort_by(|one, other| one.name.cmp(&other.name));
                Ok(MirrorReply::Mirrors(self.mirrors.report_mirrors(mirrors).await))
            },
            R::Create { id, name, disks, peer, every_ms } => {
                let created = self.env.cluster_time().earliest;
                let new = NewMirror { id, name, peer, every_ms, created, disks: Vec::new() };
                self.mirrors.create_mirror(new, &disks).await?;
                self.mirrors.reply_on_mirror(id, MirrorWarnings::OfCreation).await
            },
            R::Change { name, id, revision, nonce, action } => {
                let mut warnings = MirrorWarnings::None;
                match self.mirrors.mirror_to_change(&name, id, (revision, nonce)).await {
                    Ok(Some(mirror)) => {
                        self.mirrors.change_mirror(&mirror, nonce, action).await?;
                        if let (MirrorRole::Secondary(_), MirrorAction::Promote { .. }) =
                            (mirror.role, action)
                        {
                            warnings = MirrorWarnings::OfPromotion(Box::new(mirror));
                        } else if matches!(action, MirrorAction::Resync { .. }) {
                            warnings = MirrorWarnings::OfResync(Box::new(mirror));
                        }
                    }
                    Err(AdminError::Refused(RefusalKind::NOT_FOUND, _))
                        if matches!(action, MirrorAction::Delete { .. }) => {}
                    unchanged => drop(unchanged?),
                }
                self.mirrors.reply_on_mirror(id, warnings).await
            },
            R::AddMembers(change) => {
                let (seen, mut added) = ((change.revision, change.nonce), Vec::new());
                let finding = self.mirrors.mirror_to_change(&change.name, change.id, seen);
                if let Some(mirror) = finding.await? {
                    added = self.mirrors.add_members(&mirror, &change).await?;
                }
                self.mirrors.reply_on_mirror(change.id, MirrorWarnings::OfAddition(added)).await
            },
            R::RemoveMembers(change) => {
                let seen = (change.revision, change.nonce);
                let finding = self.mirrors.mirror_to_change(&change.name, change.id, seen);
                if let Some(mirror) = finding.await? {
                    self.mirrors.remove_members(&mirror, &change).await?;
                }
                self.mirrors.reply_on_mirror(change.id, MirrorWarnings::None).await
            },
            R::Verify { name, from } => {
                let mirror = self.mirrors.mirror_named(&name).await?;
                Ok(MirrorReply::Compared(self.mirror_driver.verify_mirror(&mirror, from).await?))
            },
        });
        handler.await
    }
}
