//! Gives every holder of a disk a new grant, so that each acts on the disk's present description.
//!
//! Invariant: after success nothing is written under a grant from before the request. A holder that
//! has paused writes again only under its next grant, and has fenced the holders before it.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{DiskRecord, SnapshotReply};

use super::Snapshots;
use super::create::RETRY_WINDOW;
use crate::control::AdminError;

/// Pause between attempts, most of which wait for the end of a silent holder's lease.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl Snapshots {
    pub(super) async fn renew_grants(
        self: &Arc<Self>,
        owner: Option<TenantId>,
        disk: (&str, VirtualDiskId),
    ) -> Result<SnapshotReply, AdminError> {
        let give_up = self.env.now() + RETRY_WINDOW;
        loop {
            let record = self.lookup.entry_called(owner, disk).await?.record;
            // The next holder gets a new grant, and fences each container before it uses it.
            if record.attachments.is_empty() || active(Mutant::CompletionKeepsGrants) {
                return Ok(SnapshotReply::Done);
            }
            let this = Arc::clone(self);
            let pausing = async move { this.pause_and_resume(owner, record).await };
            match self.env.to_the_end("renew-grants", pausing).await {
                Err(AdminError::TryAgain(_)) if self.env.now() < give_up => {}
                ended => return ended.map(|()| SnapshotReply::Done),
            }
            self.env.sleep(RETRY_PAUSE).await;
        }
    }

    async fn pause_and_resume(
        &self,
        owner: Option<TenantId>,
        record: DiskRecord,
    ) -> Result<(), AdminError> {
        let mut holders = self.holders.holders_of(&record).await?;
        let prepared = self.prepare_all(&mut holders).await;
        prepared.into_iter().collect::<Result<(), _>>()?;
        let nothing = |_| std::future::ready(Ok(()));
        Ok(self
            .while_paused(owner, &[record], holders, nothing)
            .await?)
    }
}
