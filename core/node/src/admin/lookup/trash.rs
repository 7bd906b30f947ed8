//! Finds the disks in the trash.

use std::collections::BTreeSet;

use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{
    DiskEntry, DiskState, LEVEL_SAFE_DEFAULTS, RecordTable, RootAnswer, RootQuery, TrashEntry,
    TrashFilter, TrashPage, TrashQuery,
};

use super::Lookup;
use super::disks::schedule_keys;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::{AdminError, unexpected_answer};

impl Lookup {
    /// Needs feature level 25.
    pub(in crate::admin) async fn trash_page(
        &self,
        query: TrashQuery,
    ) -> Result<TrashPage, AdminError> {
        let query = RootQuery::Trash(query);
        match self.groups.root_query(query, GROUP_TIMEOUT).await? {
            RootAnswer::Trash(page) => Ok(page),
            _ => Err(unexpected_answer()),
        }
    }

    /// All pages of the entries that match. Needs feature level 25.
    pub(in crate::admin) async fn trash(
        &self,
        filter: &TrashFilter,
    ) -> Result<Vec<TrashEntry>, AdminError> {
        let (mut entries, mut after) = (Vec::new(), None);
        loop {
            let query = TrashQuery {
                filter: filter.clone(),
                owner: None,
                after,
            };
            let page = self.trash_page(query).await?;
            entries.extend(page.entries);
            after = page.next;
            if after.is_none() {
                return Ok(entries);
            }
        }
    }

    /// The entry of a disk, if it is in the trash and is `owner`'s. Needs feature level 25.
    pub(in crate::admin) async fn trash_entry(
        &self,
        owner: Option<TenantId>,
        disk: VirtualDiskId,
    ) -> Result<Option<TrashEntry>, AdminError> {
        let query = TrashQuery {
            filter: TrashFilter::Disk(disk),
            owner,
            after: None,
        };
        Ok(self.trash_page(query).await?.entries.pop())
    }

    /// Whether some shard has yet to drop a disk that is destroyed.
    pub(in crate::admin) async fn is_dropping(&self) -> Result<bool, AdminError> {
        let query = RootQuery::PendingDrops;
        match self.groups.root_query(query, GROUP_TIMEOUT).await? {
            RootAnswer::Pending(drops) => Ok(!drops.is_empty()),
            _ => Err(unexpected_answer()),
        }
    }

    /// Every disk, and then those in the trash.
    pub(in crate::admin) async fn entries_with_trash(&self) -> Result<Vec<DiskEntry>, AdminError> {
        let mut listed = self.groups.disk_entries(None, GROUP_TIMEOUT).await?;
        if listed.has_retained() && listed.feature_level >= LEVEL_SAFE_DEFAULTS {
            let mut trashed = self.groups.retained_disks(GROUP_TIMEOUT).await?;
            let known = BTreeSet::from_iter(listed.entries.iter().map(|entry| entry.record.disk));
            trashed.retain(|entry| {
                entry.record.state == DiskState::Trashed && !known.contains(&entry.record.disk)
            });
            listed.entries.extend(trashed);
        }
        Ok(listed.entries)
    }

    /// Keeps of `orphans`, which are records of backups whose disk was not listed, those whose disk
    /// is destroyed. A disk in the trash gets its schedule back when it is undeleted.
    pub(in crate::admin) async fn spare_trashed(
        &self,
        orphans: &mut Vec<(RecordTable, Vec<u8>)>,
    ) -> Result<(), AdminError> {
        if orphans.is_empty()
            || self.groups.feature_level(GROUP_TIMEOUT).await? < LEVEL_SAFE_DEFAULTS
        {
            return Ok(());
        }
        // The trash first, so that a disk which is undeleted meanwhile is in one of the lists.
        let trashed = self.trash(&TrashFilter::All).await?.into_iter();
        let trashed =
            BTreeSet::from_iter(trashed.flat_map(|entry| schedule_keys(entry.record.id.disk)));
        orphans.retain(|(_, key)| !trashed.contains(key));
        if orphans.is_empty() {
            return Ok(());
        }
        let live = self.disks().await?.into_iter();
        let live = BTreeSet::from_iter(live.flat_map(|record| schedule_keys(record.disk)));
        // The job of a live disk is an orphan too once it has no schedule.
        orphans
            .retain(|(table, key)| *table != RecordTable::BACKUP_SCHEDULES || !live.contains(key));
        Ok(())
    }
}
