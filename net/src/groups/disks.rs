//! Questions about disks: their entries and their usage.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;
use hedgerow_env::{GroupId, Instant};
use hedgerow_protocol::{
    DedupAnswer, DedupQuery, DiskEntries, DiskEntry, DiskRecord, DiskUsage, LEVEL_SAFE_DEFAULTS,
    OrphanUsage, ROOT_GROUP, RootAnswer, RootQuery, ShardReply, ShardRequest, SnapshotAnswer,
    SnapshotQuery, TenancyAnswer, TenancyQuery,
};

use super::{GroupClient, GroupError};

/// What brings a copy of the list of disks up to date.
#[derive(Debug, Clone)]
pub struct DiskListUpdate {
    /// The names whose entries are new, changed or gone; `None` if `list` replaces the copy.
    pub changed: Option<Vec<String>>,
    /// The entries, and what the list says of the cluster.
    pub list: DiskEntries,
}

impl DiskListUpdate {
    /// Removes from `copy`, which goes by the disks' names, what this replaces, and returns that.
    pub fn take_outdated<T>(&self, copy: &mut BTreeMap<String, T>) -> BTreeMap<String, T> {
        match &self.changed {
            None => std::mem::take(copy),
            Some(names) => names
                .iter()
                .filter_map(|it| copy.remove_entry(it))
                .collect(),
        }
    }
}

impl GroupClient {
    /// Every disk with its options and clients, or only the one called `name`. Linearizable.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn disk_entries(
        &self,
        name: Option<&str>,
        timeout: Duration,
    ) -> Result<DiskEntries, GroupError> {
        let name = name.map(str::to_owned);
        match self
            .root_query(RootQuery::Entries { name }, timeout)
            .await?
        {
            RootAnswer::Entries(entries) => Ok(entries),
            _ => Err(GroupError::Unexpected { group: ROOT_GROUP }),
        }
    }

    /// What has changed since the list of the [revision](DiskEntries::revision) `known`, or every
    /// disk; `None` if nothing has. Linearizable.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn disk_list_since(
        &self,
        known: Option<u64>,
        timeout: Duration,
    ) -> Result<Option<DiskListUpdate>, GroupError> {
        let update = |changed, list| Ok(Some(DiskListUpdate { changed, list }));
        let Some(known) = known else {
            return update(None, self.disk_entries(None, timeout).await?);
        };
        let query = match self.directory.view().state.feature_level >= LEVEL_SAFE_DEFAULTS {
            true => TenancyQuery::ChangesSince(known),
            false => TenancyQuery::EntriesUnless(known),
        };
        match self.root_query(RootQuery::Tenancy(query), timeout).await? {
            RootAnswer::Tenancy(TenancyAnswer::Unchanged) => Ok(None),
            RootAnswer::Tenancy(TenancyAnswer::Page { entries, .. }) => update(None, entries),
            RootAnswer::Tenancy(TenancyAnswer::Changes { names, entries }) => {
                update(Some(names), entries)
            }
            _ => Err(GroupError::Unexpected { group: ROOT_GROUP }),
        }
    }

    /// The disk of this id, unless it is deleted. Linearizable.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn disk_entry(
        &self,
        disk: hedgerow_env::VirtualDiskId,
        timeout: Duration,
    ) -> Result<DiskEntries, GroupError> {
        let query = RootQuery::Tenancy(TenancyQuery::DiskById(disk));
        match self.root_query(query, timeout).await? {
            RootAnswer::Tenancy(TenancyAnswer::Page { entries, .. }) => Ok(entries),
            _ => Err(GroupError::Unexpected { group: ROOT_GROUP }),
        }
    }

    /// The deleted disks that are in the trash, or whose data clones still need. Linearizable; needs
    /// feature level 5.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn retained_disks(&self, timeout: Duration) -> Result<Vec<DiskEntry>, GroupError> {
        let query = RootQuery::Snapshots(SnapshotQuery::Retained);
        match self.root_query(query, timeout).await? {
            RootAnswer::Snapshots(SnapshotAnswer::Entries(listed)) => Ok(listed.entries),
            _ => Err(GroupError::Unexpected { group: ROOT_GROUP }),
        }
    }

    /// The space that a disk takes, summed over all shards; not a snapshot while it is written.
    ///
    /// # Errors
    /// [`GroupError`]: a shard did not finish within `timeout`.
    pub async fn disk_usage(
        &self,
        disk: &DiskRecord,
        timeout: Duration,
    ) -> Result<DiskUsage, GroupError> {
        let deadline = self.env.now() + timeout;
        let shards = self.directory.shards().into_iter();
        let parts = shards.map(|group| self.usage_in(group, disk, deadline));
        let parts = try_join_all(parts).await?;
        let mut sum = DiskUsage::default();
        for part in &parts {
            sum.add_part(part);
        }
        Ok(sum)
    }

    /// What pins keep of dropped disks, summed over all shards. Needs feature level 8.
    ///
    /// # Errors
    /// [`GroupError`]: a shard did not finish within `timeout`.
    pub async fn orphan_usage(&self, timeout: Duration) -> Result<OrphanUsage, GroupError> {
        let deadline = self.env.now() + timeout;
        let shards = self.directory.shards().into_iter();
        let mut sum = OrphanUsage::default();
        for part in try_join_all(shards.map(|group| self.orphans_in(group, deadline))).await? {
            sum += part;
        }
        Ok(sum)
    }

    async fn orphans_in(
        &self,
        group: GroupId,
        deadline: Instant,
    ) -> Result<OrphanUsage, GroupError> {
        let (mut sum, mut after) = (OrphanUsage::default(), None);
        loop {
            let request = ShardRequest::Dedup(DedupQuery::Orphans { after });
            let reply = self.shard(group, request, deadline.since(self.env.now()));
            let ShardReply::Dedup(DedupAnswer::Orphans { usage, next }) = reply.await? else {
                return Err(GroupError::Unexpected { group });
            };
            sum += usage;
            after = next;
            if after.is_none() {
                return Ok(sum);
            }
        }
    }

    async fn usage_in(
        &self,
        group: GroupId,
        disk: &DiskRecord,
        deadline: Instant,
    ) -> Result<DiskUsage, GroupError> {
        let (mut sum, mut after) = (DiskUsage::default(), None);
        loop {
            let request = ShardRequest::Usage {
                family: disk.family,
                disk: disk.disk,
                after,
            };
            let left = deadline.since(self.env.now());
            let ShardReply::Usage { usage, next } = self.shard(group, request, left).await? else {
                return Err(GroupError::Unexpected { group });
            };
            sum.add_part(&usage);
            after = next;
            if after.is_none() {
                return Ok(sum);
            }
        }
    }
}
