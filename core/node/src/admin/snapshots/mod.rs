//! Requests on snapshots, clones and the contents of disks (docs/protocol/snapshots.md).
//!
//! Invariant: with an `owner`, which is the tenant that asks, another's disk is *not found*.

mod changes;
mod clone;
mod create;
mod diff;
mod grants;
mod list;
mod point;
mod revert;
mod scheduler;
mod transfer;

use std::sync::Arc;

use hedgerow_env::Env;
use hedgerow_net::{GroupClient, Rpc};
use hedgerow_protocol::{
    Extensions, Principal, ReadSource, RootCommand, RootOutcome, SnapshotCommand, SnapshotOutcome,
    SnapshotRecord, SnapshotReply, SnapshotReport, SnapshotRequest,
};

pub(super) use self::create::{SnapshotFailure, SnapshotSpec};
pub(super) use self::point::{Occasion, PointTarget};
use self::revert::Revert;
pub(super) use self::scheduler::queue::{JobQueue, SnapshotJob};
use self::transfer::{WriteHolders, Writing};
use crate::admin::access::Access;
use crate::admin::cluster::{ClusterClient, unexpected};
use crate::admin::disks::Disks;
use crate::admin::guards::BucketGuards;
use crate::admin::holders::Holders;
use crate::admin::lookup::{Lookup, not_for_shares};
use crate::admin::survey::Surveyor;
use crate::control::{AdminError, match_boxed};

/// Answers the requests on snapshots, clones and the contents of disks.
pub(super) struct Snapshots {
    env: Env,
    rpc: Rpc,
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    access: Arc<Access>,
    holders: Arc<Holders>,
    guards: Arc<BucketGuards>,
    surveyor: Arc<Surveyor>,
    disks: Arc<Disks>,
    write_holders: WriteHolders,
}

/// What a snapshot's ranges are read as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    /// An image, which a bucket or a share is not.
    Image,
    /// Part of the backup of one of those, beside its rows.
    Bucket,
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
            Err(not_for_shares(&source.disk.name, &what))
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

impl Snapshots {
    pub(super) fn new(
        cluster: &Arc<ClusterClient>,
        lookup: &Arc<Lookup>,
        access: &Arc<Access>,
        holders: &Arc<Holders>,
        guards: &Arc<BucketGuards>,
        surveyor: &Arc<Surveyor>,
        disks: &Arc<Disks>,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: cluster.env().clone(),
            rpc: cluster.rpc().clone(),
            groups: cluster.groups().clone(),
            cluster: Arc::clone(cluster),
            lookup: Arc::clone(lookup),
            access: Arc::clone(access),
            holders: Arc::clone(holders),
            guards: Arc::clone(guards),
            surveyor: Arc::clone(surveyor),
            disks: Arc::clone(disks),
            write_holders: WriteHolders::default(),
        })
    }

    pub(super) async fn answer_snapshots(
        self: &Arc<Self>,
        caller: &Principal,
        request: SnapshotRequest,
    ) -> Result<SnapshotReply, AdminError> {
        use SnapshotRequest as R;
        let owner = caller.tenant();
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
                let wanted = create::SnapshotSpec {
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
                self.revert(caller, Revert { nonce, snapshot, generation, takes_undo: true }).await,
            R::RevertDisk { nonce, snapshot, generation, takes_undo } =>
                self.revert(caller, Revert { nonce, snapshot, generation, takes_undo }).await,
            R::Clone(new) => self.clone_disk(owner, &new).await,
            R::Flatten { name, disk } => self.begin_flatten(owner, (&name, disk)).await,
            R::SetSchedule { name, disk, revision, schedule } =>
                self.set_schedule(owner, (&name, disk), revision, (schedule, <_>::default())).await,
            R::SetTieredSchedule { name, disk, revision, schedule, tiers } =>
                self.set_schedule(owner, (&name, disk), revision, (Some(schedule), tiers)).await,
            R::Write { name, disk, offset, data } =>
                self.write_disk(owner, (&name, disk), (offset, data), Writing::Plain).await,
            R::Fill { name, disk, offset, data } =>
                self.write_disk(owner, (&name, disk), (offset, data), Writing::Fill).await,
            R::RenewGrants { name, disk } => self.renew_grants(owner, (&name, disk)).await,
        });
        handler.await
    }

    /// Proposes a command whose outcome is some snapshots, or only that it is done.
    async fn snapshot_command(
        &self,
        command: SnapshotCommand,
    ) -> Result<Vec<SnapshotRecord>, AdminError> {
        match self
            .cluster
            .command(RootCommand::Snapshots(command))
            .await?
        {
            RootOutcome::Snapshots(SnapshotOutcome::Snapshots(records)) => Ok(records),
            RootOutcome::Done => Ok(Vec::new()),
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        }
    }
}
