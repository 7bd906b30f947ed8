//! Renames a disk or a share.
//!
//! Invariant: a disk is renamed only while no host is known to use it, since hosts reconnect by name.

use futures_util::FutureExt as _;
use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{AdminReply, BackupJobRecord, DiskEntry, RecordTable, RootCommand};

use super::Disks;
use crate::admin::lookup::{refuse_unfinished, schedule_keys};
use crate::control::AdminError;

impl Disks {
    pub(in crate::admin) async fn rename_disk(
        &self,
        owner: Option<TenantId>,
        disk: VirtualDiskId,
        revision: u64,
        name: String,
    ) -> Result<AdminReply, AdminError> {
        let entry = self.lookup.entry_for(owner, disk).await?;
        // The root answers a retry as done, and refuses a bucket or a mirrored disk.
        let options = &entry.options;
        let is_due =
            entry.record.name != name && !options.is_bucket() && options.mirrored().is_none();
        if is_due {
            self.check_new_name(&entry, &name).await?;
        }
        let command = &RootCommand::RenameDisk {
            disk,
            owner,
            revision,
            name,
        };
        let attempt = |entry| {
            let renaming = async move {
                if is_due {
                    self.await_unused(&entry).await?;
                }
                self.cluster.disk_command(command.clone()).await
            };
            renaming.boxed()
        };
        let renaming = self.holders.between_attachments(entry.clone(), attempt);
        let record = renaming.boxed().await?;
        if record.name != entry.record.name {
            self.pause_backup_expiry(disk).await;
        }
        let report = self.report_of_changed(record, options.protected).await;
        Ok(AdminReply::DiskReport(report.into()))
    }

    /// Refuses a name that a disk or share must not get, by a rename or by an undelete.
    pub(in crate::admin) async fn check_new_name(
        &self,
        entry: &DiskEntry,
        name: &str,
    ) -> Result<(), AdminError> {
        if matches!(name, "." | "..") {
            return Err(AdminError::invalid(format!(
                "name {name:?}: a URL's path cannot hold it"
            )));
        }
        if self.escapes_node_chap(entry, name).await? {
            return Err(AdminError::invalid(format!(
                "{} relies on a node's CHAP, which does not cover the name {name}: add that name \
                 to the node's iscsi.exports, or give the disk a login of its own",
                entry.record.name
            )));
        }
        Ok(())
    }

    /// If this fails, the expiry is still paused for as long as the disk has another name.
    pub(in crate::admin) async fn pause_backup_expiry(&self, disk: VirtualDiskId) {
        let pause = |mut record: Option<BackupJobRecord>| {
            record.iter_mut().for_each(BackupJobRecord::pause_expiry);
            Ok(record)
        };
        for key in schedule_keys(disk) {
            let pausing = (self.cluster).update_record(RecordTable::BACKUP_JOBS, &key, pause);
            drop(pausing.await);
        }
    }

    /// Refuses a disk that a host or an import uses, and has an idle holder release it.
    async fn await_unused(&self, entry: &DiskEntry) -> Result<(), AdminError> {
        let record = &entry.record;
        refuse_unfinished(record, None)?;
        if entry.options.is_share() {
            self.holders.refuse_clients(record, "renamed").await?;
            return self.holders.released_share(record.disk).await.map(drop);
        }
        self.holders.await_release(record, "renamed").await?;
        self.holders.await_logouts(entry).await
    }
}
