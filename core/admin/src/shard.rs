//! Shards: their JSON forms, and the requests that list and split them.
//!
//! Does not: cancel a split. One that has begun runs to its end, whether or not anybody waits.

use std::time::Duration;

use hedgerow_env::{GroupId, NodeId};
use hedgerow_protocol::{AdminReply, AdminRequest, ShardList, ShardView, SplitView};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, node_id};

/// How often a split in progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A shard and its replicas. [`Shards`] identifies nodes by id, the cluster's status by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct ShardSummary {
    /// Its number.
    pub shard: u32,
    /// The node that leads it; `None` when no leader answered.
    pub leader: Option<String>,
    /// The nodes that have its replicas.
    pub members: Vec<String>,
    /// The containers that it has placed; `None` when no leader answered.
    pub containers: Option<u64>,
}

impl ShardSummary {
    pub(crate) fn new(view: &ShardView, label: impl Fn(NodeId) -> String) -> Self {
        Self {
            shard: view.shard.0,
            leader: view.leader.map(&label),
            members: view.members.iter().copied().map(&label).collect(),
            containers: view.containers,
        }
    }
}

/// A shard and its share of all containers: those whose hash ends in `pattern`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Shard {
    /// The shard.
    #[serde(flatten)]
    pub summary: ShardSummary,
    /// The length of the pattern in bits.
    pub bits: u8,
    /// The low bits of the hash.
    pub pattern: u32,
}

/// How far a split is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum SplitStage {
    /// Half of the old shard is being copied into the new one.
    Copying,
    /// The new shard serves, and what moved is being removed from the old one.
    Clearing,
}

/// A split in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
pub struct Split {
    /// The shard that is split.
    pub from: u32,
    /// The new shard.
    pub to: u32,
    /// How far it is.
    pub stage: SplitStage,
}

impl From<SplitView> for Split {
    fn from(view: SplitView) -> Self {
        Self {
            from: view.from.0,
            to: view.to.0,
            stage: match view.opened {
                true => SplitStage::Clearing,
                false => SplitStage::Copying,
            },
        }
    }
}

/// The shard table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Shards {
    /// The epoch of the table.
    pub map_epoch: u64,
    /// The shards, by number.
    pub shards: Vec<Shard>,
    /// The split in progress.
    pub split: Option<Split>,
}

impl From<ShardList> for Shards {
    fn from(list: ShardList) -> Self {
        let shards = list.shards.iter().map(|slots| Shard {
            summary: ShardSummary::new(&slots.view, node_id),
            bits: slots.range.bits,
            pattern: slots.range.pattern,
        });
        Self {
            map_epoch: list.epoch.0,
            shards: shards.collect(),
            split: list.split.map(Into::into),
        }
    }
}

impl AdminClient {
    /// The shard table.
    ///
    /// # Errors
    /// No answer.
    pub async fn list_shards(&self) -> Result<Shards, AdminError> {
        Ok(self.shard_list().await?.into())
    }

    /// Starts to split a shard, or returns the split of it that is already in progress.
    ///
    /// # Errors
    /// No such shard, another split is in progress, or no answer.
    pub async fn start_split(&self, shard: u32) -> Result<Split, AdminError> {
        let (group, list) = (GroupId(shard), self.shard_list().await?);
        if let Some(split) = list.split.filter(|split| split.from == group) {
            return Ok(split.into());
        }
        let epoch = list.epoch;
        match self.call(AdminRequest::SplitShard { group, epoch }).await? {
            AdminReply::Splitting(split) => Ok(split.into()),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    /// Waits for the end of `split`, and calls `on_stage` for each stage that it sees.
    ///
    /// # Errors
    /// No answer. The split goes on regardless.
    pub async fn wait_for_split(
        &self,
        split: Split,
        mut on_stage: impl FnMut(Split),
    ) -> Result<(), AdminError> {
        let mut seen = None;
        while let Some(now) = self.current_split().await?.filter(|now| now.to == split.to) {
            if seen.replace(now) != Some(now) {
                on_stage(now);
            }
            self.env.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub(crate) async fn current_split(&self) -> Result<Option<Split>, AdminError> {
        match self.call(AdminRequest::ShowSplit).await? {
            AdminReply::Split(split) => Ok(split.map(Into::into)),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    async fn shard_list(&self) -> Result<ShardList, AdminError> {
        match self.call(AdminRequest::ListShards).await? {
            AdminReply::Shards(list) => Ok(list),
            other => Err(AdminError::unexpected(&other)),
        }
    }
}
