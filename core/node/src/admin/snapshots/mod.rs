//! Requests on snapshots, clones and the contents of disks (docs/protocol/snapshots.md).
//!
//! Invariants: with an `owner`, which is the tenant that asks, another's disk is *not found*; below
//! feature level 5 every request is refused with the advice to upgrade.

mod changes;
mod clone;
mod create;
mod diff;
mod grants;
mod holders;
mod list;
mod measure;
pub(crate) mod scheduler;
mod shards;
mod space;
mod transfer;
mod usage;

use std::sync::Arc;

use hedgerow_env::TenantId;
use hedgerow_protocol::{
    DiskEntry, Extensions, LEVEL_SNAPSHOTS, Principal, ReadSource, RefusalKind, RootAnswer,
    RootCommand, RootOutcome, RootQuery, SnapshotAnswer, SnapshotCommand, SnapshotOutcome,
    SnapshotQuery, SnapshotRecord, SnapshotRef, SnapshotReply, SnapshotReport, SnapshotRequest,
};

pub(super) use self::create::Wanted;
pub(super) use self::holders::Holder;
pub(super) use self::transfer::WriteHolders;
use self::transfer::Writing;
pub(super) use self::usage::{Measuring, RecentUsage};
use super::disks::no_such_disk;
use super::dispatch::match_boxed;
use super::scope::owns;
use super::{AdminError, AdminService, GROUP_TIMEOUT, unexpected, unexpected_answer};

/// What a snapshot's ranges are read as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    /// An image, which a bucket or a share is not.
    Image,
    /// Part of the backup of one of those, beside its rows.
    Bucket,
}

/// `label` is `DISK@SNAPSHOT`.
fn no_such_snapshot(label: &str) -> AdminError {
    let text = format!("there is no snapshot {label:?}; `hedgerow snapshot list` shows them");
    AdminError::Refused(RefusalKind::NOT_FOUND, text)
}

/// The size that operators see of a snapshot.
fn shown_size(record: &SnapshotRecord) -> u64 {
    (record.share()).map_or(record.size_bytes, |share| share.size_bytes)
}

/// Refuses `what`, which is only for images, if `source` is a share's snapshot.
fn refuse_share(source: &ReadSource, what: &str) -> Result<(), AdminError> {
    match source.snapshot.as_ref().and_then(SnapshotRecord::share) {
        Some(_) => {
            let what = format!("{what}: mount it, and copy the files from .snapshot");
            Err(super::shares::not_for_shares(&source.disk.name, &what))
        }
        None => Ok(()),
    }
}

/// A report without the snapshot's space.
fn report(disk: &str, mut record: SnapshotRecord) -> SnapshotReport {
    record.size_bytes = shown_size(&record);
    SnapshotReport {
        disk: disk.to_owned(),
        record,
        exclusive_bytes: None,
        extensions: Extensions::default(),
    }
}

impl AdminService {
    pub(super) async fn answer_snapshots(
        self: &Arc<Self>,
        caller: &Principal,
        request: SnapshotRequest,
    ) -> Result<SnapshotReply, AdminError> {
        use SnapshotRequest as R;
        let owner = caller.tenant();
        self.check_level(LEVEL_SNAPSHOTS).await?;
        let handler = match_boxed!(request {
            R::List { disk, after, limit, with_space } =>
                self.list_snapshots(owner, &disk, (after, limit), with_space).await,
            R::Show { disk, name } => self.show_snapshot(owner, &disk, &name).await,
            R::Space { disk } => self.report_space(owner, &disk).await,
            R::Family { disk } => self.report_family(owner, &disk).await,
            R::Diff { snapshot, base, offset, limit } =>
                self.diff(owner, (&snapshot, base.as_ref()), (offset, limit), Reading::Image).await,
            R::Read { snapshot, offset, length } =>
                self.read_snapshot(owner, &snapshot, (offset, length), Reading::Image).await,
            R::FindUnreadable { snapshot, offset, length } =>
                self.find_unreadable(owner, &snapshot, (offset, length)).await,
            R::Create { nonce, disks, name, description, keep_ms } => {
                let wanted = create::Wanted {
                    nonce,
                    disks: disks.into_iter().map(|name| (name, None)).collect(),
                    name,
                    owner,
                    keep_ms,
                    is_scheduled: false,
                    point: None,
                    description,
                };
                Ok(SnapshotReply::Snapshots(self.take_snapshots(wanted).await?))
            },
            R::Delete { snapshot, force } => {
                self.delete_snapshot(owner, snapshot.id, force).await?;
                Ok(SnapshotReply::Done)
            },
            R::Hold { snapshot, hold, is_held } =>
                self.hold_snapshot(owner, &snapshot, hold, is_held).await,
            R::Revert { nonce, snapshot, generation } =>
                self.revert(caller, nonce, &snapshot, generation).await,
            R::Clone(new) => self.clone_disk(owner, &new).await,
            R::Flatten { name, disk } => self.begin_flatten(owner, (&name, disk)).await,
            R::SetSchedule { name, disk, revision, schedule } =>
                self.set_schedule(owner, (&name, disk), revision, schedule).await,
            R::Write { name, disk, offset, data } =>
                self.write_disk(owner, (&name, disk), (offset, data), Writing::Plain).await,
            R::Fill { name, disk, offset, data } =>
                self.write_disk(owner, (&name, disk), (offset, data), Writing::Fill).await,
            R::RenewGrants { name, disk } => self.renew_grants(owner, (&name, disk)).await,
        });
        handler.await
    }

    pub(super) async fn ask_snapshots(
        &self,
        query: SnapshotQuery,
    ) -> Result<SnapshotAnswer, AdminError> {
        let query = RootQuery::Snapshots(query);
        match self.groups.root_query(query, GROUP_TIMEOUT).await? {
            RootAnswer::Snapshots(answer) => Ok(answer),
            _ => Err(unexpected_answer()),
        }
    }

    /// Proposes a command whose outcome is some snapshots, or only that it is done.
    async fn snapshot_command(
        &self,
        command: SnapshotCommand,
    ) -> Result<Vec<SnapshotRecord>, AdminError> {
        match self.command(RootCommand::Snapshots(command)).await? {
            RootOutcome::Snapshots(SnapshotOutcome::Snapshots(records)) => Ok(records),
            RootOutcome::Done => Ok(Vec::new()),
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        }
    }

    /// `None` if the disk or the snapshot does not exist, or is not `owner`'s.
    async fn source(
        &self,
        owner: Option<TenantId>,
        query: SnapshotQuery,
    ) -> Result<Option<ReadSource>, AdminError> {
        let SnapshotAnswer::Source(source) = self.ask_snapshots(query).await? else {
            return Err(unexpected_answer());
        };
        let source = source.filter(|source| owns(owner, &source.disk));
        Ok(source.map(|source| *source))
    }

    /// The disk as it is now.
    pub(super) async fn disk_source(
        &self,
        owner: Option<TenantId>,
        name: &str,
    ) -> Result<ReadSource, AdminError> {
        let (disk, snapshot) = (name.to_owned(), None);
        let source = self.source(owner, SnapshotQuery::Named { disk, snapshot });
        source.await?.ok_or_else(|| no_such_disk(name))
    }

    /// What `DISK` or `DISK@SNAPSHOT` names.
    pub(super) async fn source_called(&self, label: &str) -> Result<ReadSource, AdminError> {
        let Some((disk, snapshot)) = label.split_once('@') else {
            return self.disk_source(None, label).await;
        };
        let (disk, snapshot) = (disk.to_owned(), Some(snapshot.to_owned()));
        let source = self.source(None, SnapshotQuery::Named { disk, snapshot });
        source.await?.ok_or_else(|| no_such_snapshot(label))
    }

    async fn snapshot_named(
        &self,
        owner: Option<TenantId>,
        disk: &str,
        name: &str,
    ) -> Result<Option<SnapshotRecord>, AdminError> {
        let (disk, snapshot) = (disk.to_owned(), Some(name.to_owned()));
        let source = self.source(owner, SnapshotQuery::Named { disk, snapshot });
        Ok(source.await?.and_then(|source| source.snapshot))
    }

    pub(super) async fn snapshot_source(
        &self,
        owner: Option<TenantId>,
        snapshot: &SnapshotRef,
    ) -> Result<ReadSource, AdminError> {
        let source = self.source(owner, SnapshotQuery::ById(snapshot.id)).await?;
        source.ok_or_else(|| no_such_snapshot(&snapshot.label))
    }

    async fn entry_named(&self, name: &str) -> Result<Option<DiskEntry>, AdminError> {
        let mut listed = self.groups.disk_entries(Some(name), GROUP_TIMEOUT).await?;
        Ok(listed.entries.pop())
    }
}
