//! Finds disks by name or id, and decides whether a tenant may reach one.

use std::collections::BTreeSet;

use hedgerow_admin::DiskSettings;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{
    BackupScheduleRecord, ClusterView, DiskEntries, DiskEntry, DiskRecord, RecordTable,
    RefusalKind, RootAnswer, RootQuery, RootRefusal, TenancyAnswer, TenancyQuery,
};

use super::Lookup;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::{AdminError, unexpected_answer};

pub(in crate::admin) const BACKUP_SCHEDULES: RecordTable = RecordTable::BACKUP_SCHEDULES;

pub(in crate::admin) fn no_such_disk(name: &str) -> AdminError {
    let text = format!("no virtual disk is called {name:?} (CLI: `hedgerow disk list` shows them)");
    AdminError::Refused(RefusalKind::NOT_FOUND, text)
}

/// Refuses a request that needs the disk's holder, if the disk is a mirror's standby.
pub(in crate::admin) fn refuse_standby(entry: &DiskEntry) -> Result<(), AdminError> {
    entry.options.standby().map_or(Ok(()), |standby| {
        let text = standby.refusal(&entry.record.name);
        Err(AdminError::Refused(RefusalKind::PROTECTED, text))
    })
}

/// Whether a caller that is confined to `owner` may reach the disk.
pub(in crate::admin) fn owns(owner: Option<TenantId>, record: &DiskRecord) -> bool {
    owner.is_none_or(|owner| owner == record.tenant) || active(Mutant::TenantNotConfined)
}

/// The keys of a disk's first and second schedule, and of their jobs.
pub(in crate::admin) fn schedule_keys(disk: VirtualDiskId) -> [Vec<u8>; 2] {
    let second = [hedgerow_protocol::SECOND_SCHEDULE_KEY];
    [&b"d"[..], &second].map(|table| [table, &disk.0.to_be_bytes()].concat())
}

impl Lookup {
    pub(crate) async fn entry(&self, disk: VirtualDiskId) -> Result<DiskEntry, AdminError> {
        let entry = self.entries_by_id(disk).await?.entries.pop();
        let disk = disk.to_string();
        entry.ok_or_else(|| RootRefusal::NoSuchDisk { disk }.into())
    }

    /// A list with the disk of this id, or with none.
    pub(in crate::admin) async fn entries_by_id(
        &self,
        disk: VirtualDiskId,
    ) -> Result<DiskEntries, AdminError> {
        match self.ask_tenancy(TenancyQuery::DiskById(disk)).await? {
            TenancyAnswer::Page { entries, .. } => Ok(entries),
            _ => Err(unexpected_answer()),
        }
    }

    pub(in crate::admin) async fn disks(&self) -> Result<Vec<DiskRecord>, AdminError> {
        let query = RootQuery::Disks;
        match self.groups.root_query(query, GROUP_TIMEOUT).await? {
            RootAnswer::Disks(records) => Ok(records),
            _ => Err(unexpected_answer()),
        }
    }

    pub(in crate::admin) async fn find(&self, name: &str) -> Result<DiskRecord, AdminError> {
        let query = RootQuery::DiskByName(name.to_owned());
        match self.groups.root_query(query, GROUP_TIMEOUT).await? {
            RootAnswer::Disk(record) => record.ok_or_else(|| no_such_disk(name)),
            _ => Err(unexpected_answer()),
        }
    }

    /// The disk of this name, if a caller that is confined to `owner` may reach it.
    pub(in crate::admin) async fn find_for(
        &self,
        owner: Option<TenantId>,
        name: &str,
    ) -> Result<DiskRecord, AdminError> {
        let record = Some(self.find(name).await?).filter(|record| owns(owner, record));
        record.ok_or_else(|| no_such_disk(name))
    }

    /// The disk of this id, if a caller that is confined to `owner` may reach it.
    pub(in crate::admin) async fn entry_for(
        &self,
        owner: Option<TenantId>,
        disk: VirtualDiskId,
    ) -> Result<DiskEntry, AdminError> {
        let entry = Some(self.entry(disk).await?).filter(|entry| owns(owner, &entry.record));
        let disk = disk.to_string();
        entry.ok_or_else(|| RootRefusal::NoSuchDisk { disk }.into())
    }

    /// The disk of this id, if it has this name and is `owner`'s.
    pub(in crate::admin) async fn entry_called(
        &self,
        owner: Option<TenantId>,
        (name, disk): (&str, VirtualDiskId),
    ) -> Result<DiskEntry, AdminError> {
        match self.entry_for(owner, disk).await {
            Ok(entry) if entry.record.name == name => Ok(entry),
            Ok(_) | Err(AdminError::Refused(..)) => Err(no_such_disk(name)),
            Err(error) => Err(error),
        }
    }

    pub(in crate::admin) async fn entry_named(
        &self,
        name: &str,
    ) -> Result<Option<DiskEntry>, AdminError> {
        let mut listed = self.groups.disk_entries(Some(name), GROUP_TIMEOUT).await?;
        Ok(listed.entries.pop())
    }

    /// Adds the deleted disks that are in the trash or that clones still read, if `view` knows of any.
    pub(in crate::admin) async fn add_retained(
        &self,
        view: &ClusterView,
        disks: &mut Vec<DiskRecord>,
    ) -> Result<(), AdminError> {
        if view.state.has_retained() {
            let retained = self.groups.retained_disks(GROUP_TIMEOUT).await?;
            let ids: BTreeSet<_> = retained.iter().map(|entry| entry.record.disk).collect();
            disks.retain(|record| !ids.contains(&record.disk));
            disks.extend(retained.into_iter().map(|entry| entry.record));
        }
        Ok(())
    }

    /// The settings of a disk, as far as the root has them.
    pub(in crate::admin) async fn settings_of(
        &self,
        entry: &DiskEntry,
    ) -> Result<DiskSettings, AdminError> {
        let mut has_schedule = false;
        for key in schedule_keys(entry.record.disk) {
            let reading = (self.cluster).record::<BackupScheduleRecord>(BACKUP_SCHEDULES, &key);
            has_schedule |= reading.await?.0.is_some();
        }
        Ok(DiskSettings::from(entry).with_backup_schedule(has_schedule))
    }
}
