//! What operators ask about shards: which there are, and to have one split.
//!
//! Does not: do the split (the root's leader does, `core/pages/src/drivers/split.rs`), or wait for it.

use futures_util::future::join_all;
use hedgerow_env::{GroupId, MapEpoch};
use hedgerow_protocol::{
    AdminReply, RefusalKind, RootAnswer, RootCommand, RootOutcome, RootQuery, RootRefusal,
    ShardList, ShardReply, ShardRequest, ShardSlots, ShardView, SplitRecord, SplitView, StatusView,
};

use super::Nodes;
use crate::admin::cluster::{GROUP_TIMEOUT, unexpected};
use crate::control::{AdminError, unexpected_answer};

fn view(split: &SplitRecord) -> SplitView {
    SplitView {
        from: split.from,
        to: split.to.group,
        opened: split.opened,
    }
}

impl Nodes {
    /// The split that is under way.
    pub(in crate::admin) async fn split_under_way(&self) -> Result<Option<SplitView>, AdminError> {
        let answer = self
            .groups
            .root_query(RootQuery::Split, GROUP_TIMEOUT)
            .await?;
        let RootAnswer::Split(split) = answer else {
            return Err(unexpected_answer());
        };
        Ok(split.as_ref().map(view))
    }

    /// Answers `ListShards`.
    pub(in crate::admin) async fn list_shards(&self) -> Result<AdminReply, AdminError> {
        // The split first: one that has ended meanwhile is in the table.
        let split = self.split_under_way().await?;
        let table = self.cluster.newest_table().await?;
        let mut sums = StatusView::default();
        let shards = self.shards(&mut sums).await.into_iter().map(|view| {
            let range = table.range_of(view.shard).unwrap_or_default();
            ShardSlots { view, range }
        });
        Ok(AdminReply::Shards(ShardList {
            epoch: table.epoch,
            shards: shards.collect(),
            split,
        }))
    }

    /// Answers `SplitShard`.
    pub(in crate::admin) async fn split_shard(
        &self,
        group: GroupId,
        epoch: MapEpoch,
    ) -> Result<AdminReply, AdminError> {
        // Shards are never removed, so one that a current table lacks has never existed.
        if self.cluster.newest_table().await?.range_of(group).is_none() {
            let text = format!(
                "there is no shard {} (CLI: `hedgerow shard list` shows them)",
                group.0
            );
            return Err(AdminError::Refused(RefusalKind::NOT_FOUND, text));
        }
        match self
            .cluster
            .command(RootCommand::SplitShard { group, epoch })
            .await?
        {
            RootOutcome::Splitting(split) => Ok(AdminReply::Splitting(view(&split))),
            RootOutcome::Refused(refusal @ RootRefusal::TableChanged { .. }) => {
                Err(AdminError::TryAgain(refusal.to_string()))
            }
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        }
    }

    /// Asks every shard, and adds to the sums of `view`.
    pub(in crate::admin) async fn shards(&self, view: &mut StatusView) -> Vec<ShardView> {
        let directory = self.groups.directory();
        let table = directory.table();
        let records = table.distinct();
        // All at once: each shard without a leader takes the whole time-out.
        let ask = |group| {
            self.groups
                .shard(group, ShardRequest::Statistics, GROUP_TIMEOUT)
        };
        let replies = join_all(records.iter().map(|record| ask(record.group))).await;
        let mut shards = Vec::new();
        for (record, reply) in records.iter().zip(replies) {
            let shard = record.group;
            let containers = match reply {
                Ok(ShardReply::Statistics(statistics)) => {
                    view.under_replicated_bytes += statistics.under_replicated_bytes;
                    Some(statistics.containers)
                }
                Ok(_) | Err(_) => {
                    view.silent_groups.push(shard.0);
                    None
                }
            };
            // Only a leader answers, and who answered is remembered.
            let leader = containers.and_then(|_| directory.leader_of(shard));
            shards.push(ShardView {
                shard,
                leader: leader.map(|leader| leader.node),
                members: record.members.iter().map(|member| member.node).collect(),
                containers,
            });
        }
        shards
    }
}
