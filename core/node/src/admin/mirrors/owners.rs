//! Makes the standbys of a peer follow the tenant that `peer set` chooses.
//!
//! Invariants: a standby takes no access rule or grant to its new tenant; a standby that an operator
//! has given to another tenant stays there; repeating a failed request continues it.

use futures_util::FutureExt as _;
use hedgerow_protocol::{
    DiskEdit, DiskEntry, Edit, Expectation, FormerAccess, PeerReply, PeerRequest,
};

use super::Mirrors;
use crate::control::AdminError;

impl Mirrors {
    /// As [`crate::admin::peers::Peers::answer_peers`], which lies below the layer of disks.
    pub(in crate::admin) async fn answer_peers(
        &self,
        request: PeerRequest,
        expected: &Expectation,
    ) -> Result<PeerReply, AdminError> {
        let PeerRequest::Set { name, edit } = &request else {
            return self.peers.answer_peers(request, expected).await;
        };
        let former = self
            .peers
            .check_edit(name, edit, expected)
            .boxed()
            .await?
            .tenant;
        let (name, tenant) = (name.clone(), edit.tenant.applied_to(former.clone()));
        if tenant == former {
            return self.peers.answer_peers(request, expected).await;
        }
        let hand_over =
            || (self.hand_over_standbys(&name, former.as_ref(), tenant.as_ref())).boxed();
        // The peer's record changes after them, since it says which standbys are left to follow.
        hand_over().await?;
        let reply = self.peers.answer_peers(request, expected).await?;
        // A standby may have been created meanwhile. The record has changed, so this is no refusal.
        let late = hand_over().await;
        late.map_err(|error| AdminError::Unknown(error.text().into()))?;
        Ok(reply)
    }

    async fn hand_over_standbys(
        &self,
        peer: &str,
        former: Option<&String>,
        tenant: Option<&String>,
    ) -> Result<(), AdminError> {
        let mut mirrors = self.lookup.mirrors().await?;
        mirrors.retain(|mirror| mirror.peer == peer);
        for member in mirrors.iter().flat_map(|mirror| &mirror.members) {
            let entry = self.lookup.entry(member.disk).await?;
            if entry.options.standby().is_none() || entry.labels().tenant.as_ref() != former {
                continue;
            }
            match self.hand_over(&entry, tenant, FormerAccess::Drop).await {
                Err(AdminError::Refused(kind, cause)) => {
                    let name = &entry.record.name;
                    let text = format!(
                        "the standby {name} cannot follow, though others may have: {cause}. Fix \
                         that, or choose its tenant with `hedgerow disk set {name} --tenant`, and \
                         then repeat this command"
                    );
                    return Err(AdminError::Refused(kind, text));
                }
                handed => handed?,
            }
        }
        Ok(())
    }

    /// Gives a standby to `tenant`.
    pub(super) async fn hand_over(
        &self,
        standby: &DiskEntry,
        tenant: Option<&String>,
        former: FormerAccess,
    ) -> Result<(), AdminError> {
        let mut edit = DiskEdit {
            tenant: tenant.cloned().map_or(Edit::Clear, Edit::Set),
            ..DiskEdit::default()
        };
        edit.set_former_access(former);
        let disk = (standby.record.name.as_str(), standby.record.disk);
        let changing = self.disks.change_disk(None, disk, standby.revision, &edit);
        changing.boxed().await.map(drop)
    }
}
