//! Requests to the holder of a share: release, visit, locks and the steps of a restore.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{NodeId, TenantId, VirtualDiskId};
use hedgerow_protocol::{
    BucketRef, DiskRecord, HolderReply, LEASE_WAIT_MS, NodeRequest, RefusalKind, RestoreStep,
    RootCommand, RootOutcome, ShareAction, ShareCall, ShareCommand, ShareLocks, TRANSFER_BYTES_MAX,
};

use super::Holders;
use super::calls::HolderRef;
use crate::admin::cluster::{GROUP_TIMEOUT, unexpected};
use crate::admin::lookup::{no_such_disk, owns};
use crate::control::{AdminError, unexpected_answer};

/// A holder answers within this whether it has released a share.
const RELEASE_CALL_TIMEOUT: Duration = Duration::from_millis(2500);
/// How long a share is waited for whose clients have just left.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(4);
/// Pause between two requests to a holder.
const CALL_PAUSE: Duration = Duration::from_millis(200);
/// For a visit, or one step of a restore; below the client's time-out of 20 s.
const CALL_TIMEOUT: Duration = Duration::from_secs(14);
/// A step that was not taken is repeated for this long, which outlasts a dead holder's lease.
const RETRY_WINDOW: Duration = Duration::from_millis(LEASE_WAIT_MS + 3_000);
/// A share that changes hands more often than this during one request is looked up anew.
const REDIRECTS_MAX: usize = 3;

impl Holders {
    /// Asks `holder`, and whoever that names in its place.
    async fn call_share(
        &self,
        holder: &mut HolderRef,
        action: ShareAction,
        timeout: Duration,
    ) -> HolderReply {
        let deadline = self.env.now() + timeout;
        let is_bulk = matches!(action, ShareAction::Restore { .. });
        let (disk, name) = (holder.disk, holder.name.clone());
        let request = NodeRequest::Share(Box::new(ShareCall { disk, name, action }));
        for _ in 0..=REDIRECTS_MAX {
            let left = deadline.since(self.env.now());
            match self.call_holder(holder.node, &request, is_bulk, left).await {
                HolderReply::HeldBy(node) if node != holder.node => holder.node = node,
                reply => return reply,
            }
        }
        HolderReply::TryAgain("it is moving to another node".into())
    }

    /// Has the holder of an attached share release it, unless clients are using it.
    pub(in crate::admin) async fn ask_to_release(
        &self,
        share: &DiskRecord,
    ) -> Result<(), AdminError> {
        let mut holder = self.holder_of(share).await?;
        (self.call_share(&mut holder, ShareAction::Release, RELEASE_CALL_TIMEOUT)).await;
        Ok(())
    }

    /// The share once it is detached, or as it is after its holder has declined for a while.
    pub(in crate::admin) async fn released_share(
        &self,
        disk: VirtualDiskId,
    ) -> Result<DiskRecord, AdminError> {
        let (give_up, mut has_asked) = (self.env.now() + RELEASE_TIMEOUT, false);
        loop {
            let record = self.lookup.entry(disk).await?.record;
            if record.attachments.is_empty() || self.env.now() >= give_up {
                return Ok(record);
            }
            if std::mem::replace(&mut has_asked, true) {
                self.env.sleep(CALL_PAUSE).await;
            }
            self.ask_to_release(&record).await?;
        }
    }

    /// Has some proxy attach the share, so that it is settled.
    pub(in crate::admin) async fn visit_share(
        &self,
        disk: VirtualDiskId,
        name: &str,
    ) -> Result<(), String> {
        let node = self.any_proxy().await;
        let mut holder = HolderRef {
            disk,
            name: name.to_owned(),
            node: node.map_err(|error| error.text().to_owned())?,
        };
        match (self.call_share(&mut holder, ShareAction::Visit, CALL_TIMEOUT)).await {
            HolderReply::TryAgain(text)
            | HolderReply::Refused(text)
            | HolderReply::Unknown(text) => Err(text),
            _ => Ok(()),
        }
    }

    /// The locks of the share `name`, which must be `owner`'s.
    pub(in crate::admin) async fn share_locks(
        &self,
        owner: Option<TenantId>,
        name: &str,
    ) -> Result<ShareLocks, AdminError> {
        let mut listed = self.groups.disk_entries(Some(name), GROUP_TIMEOUT).await?;
        let entry = listed.entries.pop().filter(|one| owns(owner, &one.record));
        let entry = entry.ok_or_else(|| no_such_disk(name))?;
        if !entry.options.is_share() {
            return Err(AdminError::invalid(format!("{name} is not a share")));
        }
        let mut holder = self.holder_of(&entry.record).await?;
        let failed = |text| format!("the locks of share {name}: {text}");
        let mut list = match self
            .call_share(&mut holder, ShareAction::Locks, CALL_TIMEOUT)
            .await
        {
            HolderReply::Locks(list) => list,
            HolderReply::Gone => return Err(no_such_disk(name)),
            HolderReply::Refused(text) => {
                return Err(AdminError::Refused(RefusalKind::OTHER, failed(text)));
            }
            HolderReply::TryAgain(text) | HolderReply::Unknown(text) => {
                return Err(AdminError::TryAgain(failed(text)));
            }
            _ => return Err(unexpected_answer()),
        };
        let view = self.groups.directory().view();
        for lock in &mut list.locks {
            let node = NodeId(lock.gateway);
            let removed = || view.state.removed_node(node).map(|row| &row.name);
            lock.node = view
                .record(node)
                .map(|it| &it.name)
                .or_else(removed)
                .cloned();
        }
        Ok(list)
    }

    /// Takes one step of the restore of the share `seen`.
    pub(in crate::admin) async fn restore_share(
        &self,
        seen: &BucketRef,
        step: RestoreStep,
        data: Bytes,
    ) -> Result<(), AdminError> {
        let (name, began) = (&seen.name, self.env.now());
        if data.len() > TRANSFER_BYTES_MAX as usize {
            let text = format!("a step writes at most {TRANSFER_BYTES_MAX} bytes");
            return Err(AdminError::invalid(text));
        }
        let failed = |text: String| format!("the restore of share {name}: {text}");
        loop {
            let entry = self.lookup.entry_called(None, (name, seen.disk)).await?;
            let shape = entry.options.share().ok_or_else(|| no_such_disk(name))?;
            if step == RestoreStep::Finish {
                return self.finish_restore(&entry.record).await;
            }
            if !shape.is_restoring {
                let text = format!("share {name} is not being restored");
                return Err(AdminError::invalid(text));
            }
            self.proxy_for_contents(&entry.record)?;
            let mut holder = self.holder_of(&entry.record).await?;
            let (step, data) = (step.clone(), data.clone());
            let left = (began + CALL_TIMEOUT).since(self.env.now());
            let reply = self.call_share(&mut holder, ShareAction::Restore { step, data }, left);
            let cause = match reply.await {
                HolderReply::Done => return Ok(()),
                HolderReply::Gone => return Err(no_such_disk(name)),
                HolderReply::Refused(text) => {
                    return Err(AdminError::Refused(RefusalKind::OTHER, failed(text)));
                }
                // A step is idempotent.
                HolderReply::TryAgain(text) | HolderReply::Unknown(text) => text,
                _ => "unexpected answer of its holder".into(),
            };
            if self.env.now().since(began) >= RETRY_WINDOW {
                return Err(AdminError::TryAgain(failed(cause)));
            }
            self.env.sleep(CALL_PAUSE).await;
        }
    }

    /// A delayed step does no harm after this: it reaches only the attachment of the restore, and
    /// no file system starts before that has ended.
    async fn finish_restore(&self, share: &DiskRecord) -> Result<(), AdminError> {
        let command = ShareCommand::Restored { disk: share.disk };
        match self.cluster.command(RootCommand::Shares(command)).await? {
            RootOutcome::Done => {}
            RootOutcome::Refused(refusal) => return Err(refusal.into()),
            other => return Err(unexpected(&other)),
        }
        if !share.attachments.is_empty() {
            // Else the first client asks for it.
            self.ask_to_release(share).await.ok();
        }
        Ok(())
    }
}
