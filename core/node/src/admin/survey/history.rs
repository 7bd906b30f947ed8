//! Asks the shards about a disk's history, across splits.
//!
//! Invariant: a list of container indices is complete up to its end. A shard clears what a split has
//! moved only after the root's table shows the new shard, and that table is read after the shards.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use hedgerow_env::{ContainerId, ContainerIndex, GroupId};
use hedgerow_net::GroupName;
use hedgerow_protocol::{
    DiskRecord, HistoryAnswer, HistoryQuery, LayerView, ShardRefusal, ShardReply, ShardRequest,
};

use super::Surveyor;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::admin::lookup::no_such_disk;
use crate::control::AdminError;

/// Containers that one request asks about at a time, so that it does not crowd out clients' reads.
pub(in crate::admin) const CONTAINERS_AT_ONCE: usize = 8;
/// Pause before a container that is moving to a new shard is asked for again.
const MOVED_PAUSE: Duration = Duration::from_millis(100);

pub(in crate::admin) fn unexpected_shard_answer() -> AdminError {
    AdminError::TryAgain("unexpected answer of a shard".into())
}

pub(in crate::admin) fn container_of(disk: &DiskRecord, index: ContainerIndex) -> ContainerId {
    ContainerId {
        family: disk.family,
        disk: disk.disk,
        index,
    }
}

/// The container indices from some index on at which a layer may have something.
#[derive(Debug, Default)]
pub(in crate::admin) struct Indices {
    pub(in crate::admin) found: BTreeSet<ContainerIndex>,
    /// Where the list ends; `None` if no container follows.
    pub(in crate::admin) next: Option<ContainerIndex>,
}

impl Indices {
    /// Adds one shard's page. The list ends where the shortest page does.
    fn add(&mut self, found: Vec<ContainerIndex>, next: Option<ContainerIndex>) {
        self.found.extend(found);
        self.next = self.next.into_iter().chain(next).min();
        if let Some(next) = self.next {
            self.found.split_off(&next);
        }
    }
}

impl Surveyor {
    /// One page of the indices of the layers of `views`, which are of the family of `disk`.
    pub(in crate::admin) async fn indices(
        &self,
        disk: &DiskRecord,
        views: &[LayerView],
        from: ContainerIndex,
    ) -> Result<Indices, AdminError> {
        let mut disks = Vec::new();
        for view in views {
            if !disks.contains(&view.disk) {
                disks.push(view.disk);
            }
        }
        let family = disk.family;
        let query = HistoryQuery::Indices {
            family,
            disks,
            from,
        };
        let (mut indices, mut asked) = (Indices::default(), Vec::new());
        let mut new = self.groups.directory().shards();
        loop {
            let pages = (new.iter()).map(|group| self.ask_history(disk, Some(*group), &query));
            for answer in try_join_all(pages).await? {
                let HistoryAnswer::Indices { found, next } = answer else {
                    return Err(unexpected_shard_answer());
                };
                indices.add(found, next);
            }
            asked.append(&mut new);
            let table = self.cluster.newest_table().await?;
            new.extend(table.distinct().iter().map(|record| record.group));
            new.retain(|group| !asked.contains(group));
            if new.is_empty() {
                return Ok(indices);
            }
        }
    }

    /// Asks `group`, or else the shard of the query's container.
    pub(in crate::admin) async fn ask_history(
        &self,
        disk: &DiskRecord,
        group: Option<GroupId>,
        query: &HistoryQuery,
    ) -> Result<HistoryAnswer, AdminError> {
        let deadline = self.env.now() + GROUP_TIMEOUT;
        loop {
            let of_container = || self.groups.directory().shard_of(query.container()?);
            let group = group.or_else(of_container);
            let group = group.ok_or_else(|| AdminError::TryAgain("no shard is known".into()))?;
            let request = ShardRequest::History(query.clone());
            let left = deadline.since(self.env.now());
            let refusal = match self.groups.shard(group, request, left).await? {
                ShardReply::History(answer) => return Ok(answer),
                ShardReply::Refused(ShardRefusal::Deleted) => return Err(no_such_disk(&disk.name)),
                ShardReply::Refused(refusal) => refusal,
                _ => return Err(unexpected_shard_answer()),
            };
            let is_moving = matches!(
                refusal,
                ShardRefusal::Moved { .. } | ShardRefusal::NotServing
            );
            if !is_moving || self.env.now() + MOVED_PAUSE >= deadline {
                return Err(AdminError::TryAgain(format!(
                    "{}: {refusal}",
                    GroupName(group)
                )));
            }
            self.env.sleep(MOVED_PAUSE).await;
            self.cluster.newest_table().await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_ends_where_the_shortest_page_does() {
        let mut indices = Indices::default();
        for (found, next) in [([1, 9], None), ([2, 4], Some(5)), ([3, 7], Some(8))] {
            indices.add(found.map(ContainerIndex).to_vec(), next.map(ContainerIndex));
        }
        assert_eq!(indices.found, [1, 2, 3, 4].map(ContainerIndex).into());
        assert_eq!(indices.next, Some(ContainerIndex(5)));
    }
}
