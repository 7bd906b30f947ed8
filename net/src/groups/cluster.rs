//! Questions on the health of the cluster: its state, and the shards' reports on their copies.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{FamilyId, GroupId, VirtualDiskId};
use hedgerow_protocol::{
    ClusterView, GroupBody, GroupReply, LEVEL_SAFE_DEFAULTS, ROOT_GROUP, ReplicationReport,
    RootAnswer, RootQuery, ShardReply, ShardRequest, ViewIndex, WatchReport,
};

use super::{GroupClient, GroupError};

impl GroupClient {
    /// The topology and the cluster's state as of one log index. Linearizable.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn cluster_view(&self, timeout: Duration) -> Result<ClusterView, GroupError> {
        let (topology, state) = match self.root_query(RootQuery::ClusterState, timeout).await? {
            RootAnswer::ClusterState(topology, state) => (topology, *state),
            _ => return Err(GroupError::Unexpected { group: ROOT_GROUP }),
        };
        self.directory.learn_topology(topology.clone());
        self.directory.learn_state(state.clone());
        Ok(ClusterView {
            topology: Arc::new(topology),
            state: Arc::new(state),
        })
    }

    /// Sends a watcher's report to the root's leader.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn report_watched(
        &self,
        report: WatchReport,
        timeout: Duration,
    ) -> Result<(), GroupError> {
        match self
            .ask(ROOT_GROUP, GroupBody::Watched(report), timeout)
            .await?
        {
            GroupReply::Noted => Ok(()),
            _ => Err(GroupError::Unexpected { group: ROOT_GROUP }),
        }
    }

    /// The report of one shard, from a walk that went by `view` or a newer one.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn replication(
        &self,
        group: GroupId,
        view: &ClusterView,
        timeout: Duration,
    ) -> Result<ReplicationReport, GroupError> {
        self.replication_of(group, (view, None), timeout).await
    }

    /// As [`GroupClient::replication`]. With `disks`, the report need not have any others.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn replication_of(
        &self,
        group: GroupId,
        (view, disks): (&ClusterView, Option<&[(FamilyId, VirtualDiskId)]>),
        timeout: Duration,
    ) -> Result<ReplicationReport, GroupError> {
        let request = match disks.filter(|_| view.state.feature_level >= LEVEL_SAFE_DEFAULTS) {
            Some(disks) => ShardRequest::ReplicationOf(ViewIndex::of(view), disks.to_vec()),
            None => ShardRequest::Replication {
                topology_index: view.topology.index,
                state_index: view.state.index,
            },
        };
        match self.shard(group, request, timeout).await? {
            ShardReply::Replication(report) => Ok(report),
            _ => Err(GroupError::Unexpected { group }),
        }
    }
}
