//! Reads the shard table from the root, and finds the shard of a container.

use hedgerow_env::{ContainerId, GroupId};
use hedgerow_protocol::{RootAnswer, RootQuery, ShardTable, SplitRecord};

use super::{ClusterClient, GROUP_TIMEOUT};
use crate::control::{AdminError, unexpected_answer};

impl ClusterClient {
    pub(in crate::admin) async fn newest_table(&self) -> Result<ShardTable, AdminError> {
        let answer = self
            .groups
            .root_query(RootQuery::Table, GROUP_TIMEOUT)
            .await?;
        let RootAnswer::Table(table) = answer else {
            return Err(unexpected_answer());
        };
        self.groups.directory().learn_table(table.clone());
        Ok(table)
    }

    pub(in crate::admin) async fn table_and_split(
        &self,
    ) -> Result<(ShardTable, Option<SplitRecord>), AdminError> {
        let ask = |query| self.groups.root_query(query, GROUP_TIMEOUT);
        match (ask(RootQuery::Table).await?, ask(RootQuery::Split).await?) {
            (RootAnswer::Table(table), RootAnswer::Split(split)) => {
                self.groups.directory().learn_table(table.clone());
                Ok((table, split))
            }
            _ => Err(unexpected_answer()),
        }
    }

    pub(in crate::admin) fn shard_for(
        &self,
        container: ContainerId,
    ) -> Result<GroupId, AdminError> {
        let group = self.groups.directory().shard_of(container);
        group.ok_or_else(|| AdminError::TryAgain("no shard is known".into()))
    }
}
