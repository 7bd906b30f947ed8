//! Finds snapshots, and the layers through which a snapshot or a disk is read.

use hedgerow_env::{TenantId, VirtualDiskId, WriterId};
use hedgerow_protocol::{
    ReadSource, RefusalKind, RootAnswer, RootQuery, SnapshotAnswer, SnapshotQuery, SnapshotRecord,
    SnapshotRef,
};

use super::Lookup;
use super::disks::{no_such_disk, owns};
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::{AdminError, unexpected_answer};

/// `label` is `DISK@SNAPSHOT`.
pub(in crate::admin) fn no_such_snapshot(label: &str) -> AdminError {
    let text = format!("there is no snapshot {label:?} (CLI: `hedgerow snapshot list` shows them)");
    AdminError::Refused(RefusalKind::NOT_FOUND, text)
}

impl Lookup {
    pub(in crate::admin) async fn ask_snapshots(
        &self,
        query: SnapshotQuery,
    ) -> Result<SnapshotAnswer, AdminError> {
        let query = RootQuery::Snapshots(query);
        match self.groups.root_query(query, GROUP_TIMEOUT).await? {
            RootAnswer::Snapshots(answer) => Ok(answer),
            _ => Err(unexpected_answer()),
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
    pub(in crate::admin) async fn disk_source(
        &self,
        owner: Option<TenantId>,
        name: &str,
    ) -> Result<ReadSource, AdminError> {
        let (disk, snapshot) = (name.to_owned(), None);
        let source = self.source(owner, SnapshotQuery::Named { disk, snapshot });
        source.await?.ok_or_else(|| no_such_disk(name))
    }

    /// What `DISK` or `DISK@SNAPSHOT` names.
    pub(in crate::admin) async fn source_called(
        &self,
        label: &str,
    ) -> Result<ReadSource, AdminError> {
        let Some((disk, snapshot)) = label.split_once('@') else {
            return self.disk_source(None, label).await;
        };
        let (disk, snapshot) = (disk.to_owned(), Some(snapshot.to_owned()));
        let source = self.source(None, SnapshotQuery::Named { disk, snapshot });
        source.await?.ok_or_else(|| no_such_snapshot(label))
    }

    pub(in crate::admin) async fn snapshot_named(
        &self,
        owner: Option<TenantId>,
        disk: &str,
        name: &str,
    ) -> Result<Option<SnapshotRecord>, AdminError> {
        let (disk, snapshot) = (disk.to_owned(), Some(name.to_owned()));
        let source = self.source(owner, SnapshotQuery::Named { disk, snapshot });
        Ok(source.await?.and_then(|source| source.snapshot))
    }

    pub(in crate::admin) async fn snapshot_source(
        &self,
        owner: Option<TenantId>,
        snapshot: &SnapshotRef,
    ) -> Result<ReadSource, AdminError> {
        let source = self.source(owner, SnapshotQuery::ById(snapshot.id)).await?;
        source.ok_or_else(|| no_such_snapshot(&snapshot.label))
    }

    /// Snapshots, and whether more follow.
    pub(in crate::admin) async fn snapshot_page(
        &self,
        disk: VirtualDiskId,
        (after, limit): (WriterId, u32),
        with_deleted: bool,
    ) -> Result<(Vec<SnapshotRecord>, bool), AdminError> {
        let query = SnapshotQuery::Page {
            disk,
            after,
            limit,
            with_deleted,
        };
        match self.ask_snapshots(query).await? {
            SnapshotAnswer::Page {
                snapshots,
                has_more,
            } => Ok((snapshots, has_more)),
            _ => Err(unexpected_answer()),
        }
    }
}
