//! The changes that are one command to the root: delete, hold, revert, flatten and schedules.
//!
//! Invariant: the root checks the owner as part of the command.

use std::time::Duration;

use futures_util::FutureExt as _;
use hedgerow_env::{Generation, TenantId, VirtualDiskId};
use hedgerow_protocol::{
    BucketCommand, DiskEntry, DiskRecord, LEVEL_GUARDS, Principal, RefusalKind, RootCommand,
    Schedule, SnapshotCommand, SnapshotId, SnapshotRef, SnapshotReply, check_snapshot_name,
};

use super::{Snapshots, report};
use crate::admin::holders::{after_release, in_use};
use crate::admin::lookup::{no_such_snapshot, refuse_standby};
use crate::admin::survey::Measuring;
use crate::control::AdminError;

/// A reply waits this long for the end of a revert; its task follows the rest.
const REVERT_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between looks at whether it has ended.
const REVERT_PAUSE: Duration = Duration::from_millis(50);
/// Attempts to revert a bucket or a share between its release and the next request for it.
const REVERTS_MAX: usize = 4;
const UNGUARDED_WARNING: &str = "below feature level 11, a host that still has the disk mounted can \
    write into the reverted data: unmount it everywhere, and run `hedgerow cluster upgrade`";

/// The generation that `disk` has once it is detached, unless something else has happened to it
/// since the requester saw `seen`. A release raises the generation by one; an attach and a release,
/// or a revert, raise it by more.
fn generation_when_detached(disk: &DiskRecord, seen: Generation) -> Option<Generation> {
    let detached = after_release(disk);
    (seen == disk.generation || seen.0 == detached.0 - 1).then_some(detached)
}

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

    pub(super) async fn revert(
        &self,
        caller: &Principal,
        nonce: u64,
        snapshot: &SnapshotRef,
        seen: Generation,
    ) -> Result<SnapshotReply, AdminError> {
        let (owner, mut warning) = (caller.tenant(), None);
        let entry = match self.lookup.entry_for(owner, snapshot.id.disk).await {
            Err(AdminError::Refused(..)) => return Err(no_such_snapshot(&snapshot.label)),
            other => other?,
        };
        refuse_standby(&entry)?;
        let grants = self.guards.guard_revert(&entry, snapshot).boxed().await?;
        // Under another generation this is a retry or is refused, and the root knows which.
        let detached = generation_when_detached(&entry.record, seen);
        let command = |generation| {
            RootCommand::Snapshots(SnapshotCommand::Revert {
                id: snapshot.id,
                owner,
                generation,
                nonce,
            })
        };
        let record = match detached {
            Some(_) if entry.options.is_bucket() => {
                let reverting =
                    self.revert_unless_locked(caller, &entry, (snapshot.id, nonce), command);
                let (record, overridden) = reverting.boxed().await?;
                warning = overridden;
                record
            }
            Some(_) if entry.options.is_share() => {
                self.revert_share(&entry.record, command).boxed().await?
            }
            Some(generation) => {
                self.holders
                    .await_release(&entry.record, "reverted")
                    .await?;
                self.holders.await_logouts(&entry).await?;
                self.cluster.disk_command(command(generation)).await?
            }
            None => self.cluster.disk_command(command(seen)).await?,
        };
        // The revert has begun, so a failure to see its end is not one of the request.
        let reverted = self.await_reverted(record.disk);
        self.env.timeout(REVERT_TIMEOUT, reverted).await.ok();
        if !entry.options.is_bucket()
            && let Err(AdminError::Refused(..)) = self.cluster.check_level(LEVEL_GUARDS).await
        {
            warning = Some(UNGUARDED_WARNING.into());
        }
        let mut reply = self.reply_changed(record, &entry).await;
        if let SnapshotReply::Disk(report) = &mut reply {
            report.warnings.extend(warning.into_iter().chain(grants));
        }
        Ok(reply)
    }

    /// Reverts a bucket by `command`, unless it has locks that `caller` cannot override. Returns
    /// the warning of an override too.
    async fn revert_unless_locked(
        &self,
        caller: &Principal,
        bucket: &DiskEntry,
        (id, nonce): (SnapshotId, u64),
        command: impl Fn(Generation) -> RootCommand,
    ) -> Result<(DiskRecord, Option<String>), AdminError> {
        // During a revert it has no holder, and the root knows whether this is a retry.
        if bucket.ancestry().is_reverting {
            let repeated = self.cluster.disk_command(command(Generation(0))).await?;
            return Ok((repeated, None));
        }
        let Some(overriding) = self.guards.check_locks(caller, bucket, "reverting").await? else {
            return Ok((self.revert_bucket(&bucket.record, command).await?, None));
        };
        let is_guarded = overriding.is_guarded;
        let reverting = self.revert_bucket(&bucket.record, move |generation| match is_guarded {
            true => RootCommand::Buckets(BucketCommand::RevertLocked {
                id,
                generation,
                nonce,
            }),
            false => command(generation),
        });
        let what = (bucket.record.name.as_str(), overriding.warning.as_str());
        let audit = self.access.audit_override_intent(caller, what).await?;
        let reverted = reverting.await;
        self.access.audit_override_outcome(audit, &reverted).await;
        Ok((reverted?, Some(overriding.warning)))
    }

    /// Any client's request attaches a bucket again, so the revert may lose a few races.
    async fn revert_bucket(
        &self,
        disk: &DiskRecord,
        command: impl Fn(Generation) -> RootCommand,
    ) -> Result<DiskRecord, AdminError> {
        for _ in 0..REVERTS_MAX {
            self.holders.release_bucket(&disk.name).await?;
            let generation = self.lookup.entry(disk.disk).await?.record.generation;
            match self.cluster.disk_command(command(generation)).await {
                Err(AdminError::Refused(RefusalKind::IN_USE | RefusalKind::CHANGED, _)) => {}
                done => return done,
            }
        }
        let name = &disk.name;
        let text = format!("bucket {name} is in use: stop its clients before it is reverted");
        Err(AdminError::Refused(RefusalKind::IN_USE, text))
    }

    /// A visit may attach a share again, so the revert may lose a few races.
    async fn revert_share(
        &self,
        disk: &DiskRecord,
        command: impl Fn(Generation) -> RootCommand,
    ) -> Result<DiskRecord, AdminError> {
        self.holders.refuse_clients(disk, "reverted").await?;
        for _ in 0..REVERTS_MAX {
            let released = self.holders.released_share(disk.disk).await?;
            if !released.attachments.is_empty() {
                break;
            }
            match self
                .cluster
                .disk_command(command(released.generation))
                .await
            {
                Err(AdminError::Refused(RefusalKind::IN_USE | RefusalKind::CHANGED, _)) => {}
                done => return done,
            }
        }
        Err(in_use(&disk.name, "in use", "reverted"))
    }

    async fn await_reverted(&self, disk: VirtualDiskId) {
        while (self.lookup.entry(disk).await).is_ok_and(|entry| entry.ancestry().is_reverting) {
            self.env.sleep(REVERT_PAUSE).await;
        }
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
        schedule: Option<Schedule>,
    ) -> Result<SnapshotReply, AdminError> {
        (schedule.iter().try_for_each(Schedule::check)).map_err(AdminError::invalid)?;
        let entry = self.lookup.entry_called(owner, (name, disk)).await?;
        let command = RootCommand::Snapshots(SnapshotCommand::SetSchedule {
            disk,
            owner,
            revision,
            schedule,
        });
        let record = self.cluster.disk_command(command).await?;
        Ok(self.reply_changed(record, &entry).await)
    }

    async fn reply_changed(&self, record: DiskRecord, before: &DiskEntry) -> SnapshotReply {
        let report =
            self.disks
                .report_measuring(record, before.options.protected, Measuring::Briefly);
        SnapshotReply::Disk(Box::new(report.await))
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{NodeId, WriterId};
    use hedgerow_protocol::{Attachment, ProxySession};

    use super::*;

    #[test]
    fn a_revert_outlasts_the_release_of_the_attachment_that_was_seen_and_nothing_else() {
        let mut disk = crate::tests::record(1, "a");
        disk.generation = Generation(5);
        let check = |disk: &DiskRecord| {
            [3, 4, 5, 6].map(|seen| Some(generation_when_detached(disk, Generation(seen))?.0))
        };
        assert_eq!(check(&disk), [None, Some(5), Some(5), None]);
        disk.attachments.push(Attachment {
            session: ProxySession {
                node: NodeId(1),
                incarnation: 1,
            },
            nonce: 1,
            writer: WriterId(1),
        });
        assert_eq!(check(&disk), [None, None, Some(6), None]);
    }
}
