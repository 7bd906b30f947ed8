//! The changes that are one command to the root: delete, hold, flatten and schedules.
//!
//! Invariant: the root checks the owner as part of the command.

use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{
    DiskEntry, DiskRecord, KeepTiers, LEVEL_SAFE_DEFAULTS, RootCommand, Schedule, SnapshotCommand,
    SnapshotId, SnapshotRef, SnapshotReply, check_snapshot_name,
};

use super::{Snapshots, report};
use crate::admin::survey::Measuring;
use crate::control::AdminError;

impl Snapshots {
    pub(super) async fn delete_snapshot(
        &self,
        owner: Option<TenantId>,
        id: SnapshotId,
        force: bool,
    ) -> Result<(), AdminError> {
        let command = SnapshotCommand::Delete { id, owner, force };
        self.snapshot_command(command).await.map(drop)
    }

    pub(super) async fn hold_snapshot(
        &self,
        owner: Option<TenantId>,
        snapshot: &SnapshotRef,
        hold: String,
        is_held: bool,
    ) -> Result<SnapshotReply, AdminError> {
        check_snapshot_name("hold", &hold).map_err(AdminError::invalid)?;
        let disk = self.lookup.snapshot_source(owner, snapshot).await?.disk;
        let command = SnapshotCommand::Hold {
            id: snapshot.id,
            owner,
            hold,
            is_held,
        };
        let records = self.snapshot_command(command).await?.into_iter();
        let reports = records.map(|record| report(&disk.name, record));
        Ok(SnapshotReply::Snapshots(reports.collect()))
    }

    pub(super) async fn begin_flatten(
        &self,
        owner: Option<TenantId>,
        (name, disk): (&str, VirtualDiskId),
    ) -> Result<SnapshotReply, AdminError> {
        let entry = self.lookup.entry_called(owner, (name, disk)).await?;
        let command = RootCommand::Snapshots(SnapshotCommand::Flatten { disk, owner });
        let record = self.cluster.disk_command(command).await?;
        Ok(self.reply_changed(record, &entry).await)
    }

    pub(super) async fn set_schedule(
        &self,
        owner: Option<TenantId>,
        (name, disk): (&str, VirtualDiskId),
        revision: u64,
        (schedule, tiers): (Option<Schedule>, KeepTiers),
    ) -> Result<SnapshotReply, AdminError> {
        (schedule.iter().try_for_each(Schedule::check)).map_err(AdminError::invalid)?;
        let entry = self.lookup.entry_called(owner, (name, disk)).await?;
        let command = RootCommand::Snapshots(match schedule.filter(|_| !tiers.is_empty()) {
            Some(schedule) => {
                self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await?;
                SnapshotCommand::SetTieredSchedule {
                    disk,
                    owner,
                    revision,
                    schedule,
                    tiers,
                }
            }
            None => SnapshotCommand::SetSchedule {
                disk,
                owner,
                revision,
                schedule,
            },
        });
        let record = self.cluster.disk_command(command).await?;
        Ok(self.reply_changed(record, &entry).await)
    }

    pub(super) async fn reply_changed(
        &self,
        record: DiskRecord,
        before: &DiskEntry,
    ) -> SnapshotReply {
        let report =
            self.disks
                .report_measuring(record, before.options.protected, Measuring::Briefly);
        SnapshotReply::Disk(Box::new(report.await))
    }
}
