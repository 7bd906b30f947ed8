//! What the requests on disks do about a disk that is a share, and requests to its holder.
//!
//! Invariants: replies show a share's size, never its addresses; nothing more is asked of the
//! cluster unless a disk has a share's addresses or option.

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{NodeId, TenantId, VirtualDiskId};
use hedgerow_protocol::{
    AdminReply, BucketRef, DiskEdit, DiskEntry, DiskRecord, HolderReply, LEASE_WAIT_MS,
    LEVEL_FILES, NewDisk, NodeRequest, RefusalKind, RestoreStep, RootAnswer, RootCommand,
    RootOutcome, RootQuery, SHARE_ADDRESS_BYTES, ShareAction, ShareCall, ShareCommand, ShareEdit,
    ShareLocks, ShareQuery, ShareShape, ShareStatus, ShareSummary, TRANSFER_BYTES_MAX,
    check_share_size,
};

use super::disks::no_such_disk;
use super::scope::owns;
use super::snapshots::Holder;
use super::{AdminError, AdminService, GROUP_TIMEOUT, unexpected, unexpected_answer};

/// The least block size of a share unless its creator chooses: the page of its clients.
const BLOCK_BYTES_DEFAULT: u32 = 4096;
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

/// `what` completes "which cannot ...".
pub(super) fn not_for_shares(name: &str, what: &str) -> AdminError {
    AdminError::invalid(format!("{name} is a share, which cannot {what}"))
}

/// The size that operators see of a disk.
pub(super) fn size_of(entry: &DiskEntry) -> u64 {
    (entry.options.share()).map_or(entry.record.size_bytes, |shape| shape.size_bytes)
}

/// Checks what a change or a clone of `entry` says of shares.
pub(super) fn check_edit(entry: &DiskEntry, edit: &DiskEdit) -> Result<(), AdminError> {
    let name = &entry.record.name;
    match edit.share() {
        Some(_) if !entry.options.is_share() => Err(AdminError::invalid(format!(
            "{name} is not a share, and only a share has exports"
        ))),
        Some(share) if share.awaits_restore => {
            Err(AdminError::invalid("only a new share can await a restore"))
        }
        _ => Ok(()),
    }
}

/// Makes `new` a share of `shape`.
pub(super) fn make_share(new: &mut NewDisk, shape: &ShareShape) -> Result<(), AdminError> {
    check_share_size(shape.size_bytes).map_err(AdminError::invalid)?;
    if new.name == "." || new.name == ".." {
        let text = format!("no client could mount a share called {:?}", new.name);
        return Err(AdminError::invalid(text));
    }
    new.size_bytes = SHARE_ADDRESS_BYTES;
    new.options.set_share(shape);
    Ok(())
}

impl AdminService {
    /// Makes `new`, which `edit` has planned, a share of its size.
    pub(super) async fn plan_share(
        &self,
        owner: Option<TenantId>,
        new: &mut NewDisk,
        (edit, share): (&DiskEdit, &ShareEdit),
    ) -> Result<(), AdminError> {
        self.check_level(LEVEL_FILES).await?;
        if share.awaits_restore && owner.is_some() {
            let text = "only an operator can restore a share";
            return Err(AdminError::Refused(RefusalKind::FORBIDDEN, text.into()));
        }
        if edit.policy.block_size.is_none() {
            new.policy.block_size = new.policy.block_size.max(BLOCK_BYTES_DEFAULT);
        }
        let shape = ShareShape {
            size_bytes: new.size_bytes,
            created: self.env.wall(),
            is_restoring: share.awaits_restore,
            ..ShareShape::default()
        };
        make_share(new, &shape)
    }

    pub(crate) async fn ask_shares(
        &self,
        query: ShareQuery,
    ) -> Result<Vec<ShareStatus>, AdminError> {
        let query = RootQuery::Shares(query);
        match self.groups.root_query(query, GROUP_TIMEOUT).await? {
            RootAnswer::Shares(shares) => Ok(shares),
            _ => Err(unexpected_answer()),
        }
    }

    async fn shares_among(
        &self,
        disks: Vec<VirtualDiskId>,
    ) -> Result<BTreeMap<VirtualDiskId, ShareStatus>, AdminError> {
        if disks.is_empty() {
            return Ok(BTreeMap::new());
        }
        match self.check_level(LEVEL_FILES).await {
            Err(AdminError::Refused(..)) => return Ok(BTreeMap::new()),
            other => other?,
        }
        let shares = self.ask_shares(ShareQuery::Of(disks)).await?;
        Ok(shares.into_iter().map(|one| (one.disk, one)).collect())
    }

    /// The size that operators see of a disk.
    pub(super) async fn shown_size(&self, record: &DiskRecord) -> Result<u64, AdminError> {
        let disk = (record.size_bytes == SHARE_ADDRESS_BYTES).then_some(record.disk);
        let share = self.shares_among(Vec::from_iter(disk)).await?.pop_first();
        Ok(share.map_or(record.size_bytes, |(_, share)| share.size_bytes))
    }

    /// Gives the shares their sizes in a reply that has only records.
    pub(super) async fn show_share_sizes(&self, reply: &mut AdminReply) -> Result<(), AdminError> {
        let views = match reply {
            AdminReply::Disk(view) => slice::from_mut(view),
            AdminReply::Disks(views) => views.as_mut_slice(),
            _ => return Ok(()),
        };
        let large = (views.iter()).filter(|view| view.record.size_bytes == SHARE_ADDRESS_BYTES);
        let disks = large.map(|view| view.record.disk).collect();
        let shares = self.shares_among(disks).await?;
        for view in views {
            if let Some(share) = shares.get(&view.record.disk) {
                view.record.size_bytes = share.size_bytes;
            }
        }
        Ok(())
    }

    /// The size and the summary of each of `entries` that is a share.
    pub(super) async fn share_summaries(
        &self,
        entries: &[DiskEntry],
    ) -> BTreeMap<VirtualDiskId, (u64, ShareSummary)> {
        let shares = || entries.iter().filter(|entry| entry.options.is_share());
        let disks = shares().map(|entry| entry.record.disk).collect();
        let statuses = self.shares_among(disks).await.unwrap_or_default();
        let summary = |entry: &DiskEntry| {
            let exports = entry.access_rules().and_then(|rules| rules.exports());
            let summary = ShareSummary {
                usage: statuses.get(&entry.record.disk).map(|one| one.usage),
                exports: exports.unwrap_or_default().0,
                is_restoring: entry.options.share().is_some_and(|one| one.is_restoring),
                ..ShareSummary::default()
            };
            (entry.record.disk, (size_of(entry), summary))
        };
        shares().map(summary).collect()
    }

    /// Asks `holder`, and whoever that names in its place.
    async fn call_share(
        &self,
        holder: &mut Holder,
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
    pub(super) async fn ask_to_release(&self, share: &DiskRecord) -> Result<(), AdminError> {
        let mut holder = self.holder_of(share).await?;
        (self.call_share(&mut holder, ShareAction::Release, RELEASE_CALL_TIMEOUT)).await;
        Ok(())
    }

    /// The share once it is detached, or as it is after its holder has declined for a while.
    pub(super) async fn released_share(
        &self,
        disk: VirtualDiskId,
    ) -> Result<DiskRecord, AdminError> {
        let (give_up, mut has_asked) = (self.env.now() + RELEASE_TIMEOUT, false);
        loop {
            let record = self.entry(disk).await?.record;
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
    pub(crate) async fn visit_share(&self, disk: VirtualDiskId, name: &str) -> Result<(), String> {
        let node = self.any_proxy().await;
        let mut holder = Holder {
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
    pub(super) async fn share_locks(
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
    pub(super) async fn restore_share(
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
            let entry = self.entry_called(None, (name, seen.disk)).await?;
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
        match self.command(RootCommand::Shares(command)).await? {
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
