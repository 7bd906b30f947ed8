//! What a node asks of its [`PagesHost`] beside starting replicas: status, retirement, scrubs and dumps.

use std::sync::Arc;

use hedgerow_disk::Store;
use hedgerow_env::{BoxFuture, GroupId};
use hedgerow_protocol::{MemberId, MetadataScrub, ReplicaHealth, ReplicaStatus, ScrubAction};

use super::PagesHost;
use crate::raft::host_config::HostError;
use crate::raft_types::term_of;
use crate::repair::dump::Dump;
use crate::repair::state_repair::Voters;

impl PagesHost {
    /// Every replica that its group may count as a member, by group.
    #[must_use]
    pub fn statuses(&self) -> Vec<ReplicaStatus> {
        let records = self.state.registry.records().into_iter();
        let statuses = records.filter_map(|record| {
            let (group, member) = (record.group, record.member.member);
            let health = self.supervisor.health_of(group)?;
            let last = self.supervisor.log(group).and_then(|log| match health {
                ReplicaHealth::Stuck => log.core().purged(),
                _ => log.core().last(),
            });
            let last = last.map(|id| (term_of(&id), id.index)).unwrap_or_default();
            Some(ReplicaStatus::new(group, member, health, last))
        });
        statuses.collect()
    }

    /// Retires this store's replica of `group`: its number never runs again. Harmless when there is
    /// none. What it leaves goes with [`PagesHost::forget`], or when its successor starts.
    ///
    /// # Errors
    /// [`HostError`].
    pub async fn retire_replica(&self, group: GroupId) -> Result<(), HostError> {
        self.retire_replica_boxed(group).await
    }

    #[inline(never)]
    fn retire_replica_boxed(&self, group: GroupId) -> BoxFuture<'_, Result<(), HostError>> {
        Box::pin(async move {
            if let Some(running) = self.state.running(group) {
                let reason = "it was retired".to_owned();
                let member = running.me.member;
                drop(running);
                self.supervisor.condemn_running(group, member, reason).await;
                return Ok(());
            }
            let _changing = self.state.changing.lock().await;
            self.supervisor.all_healing().remove(&group);
            match self.state.registry.record(group) {
                Some(record) if !record.retired => {
                    let reason = "it was retired".to_owned();
                    self.supervisor.condemn(group, record.member, reason).await
                }
                _ => Ok(()),
            }
        })
    }

    /// Stops the replica `member`, which `group` has removed, and frees its log and state. Its number
    /// never runs again. Harmless when it does not run.
    ///
    /// # Errors
    /// [`HostError`]: try again.
    pub fn leave(
        &self,
        group: GroupId,
        member: MemberId,
    ) -> BoxFuture<'static, Result<(), HostError>> {
        let supervisor = Arc::clone(&self.supervisor);
        Box::pin(async move { supervisor.leave(group, member).await })
    }

    /// The retired replicas that have no successor here.
    #[must_use]
    pub fn retired(&self) -> Vec<(GroupId, MemberId)> {
        let records = self.state.registry.records().into_iter();
        records
            .filter(|record| record.retired)
            .map(|record| (record.group, record.member.member))
            .collect()
    }

    /// The group counts `member` no more: removes its log and state. Harmless when they are gone.
    ///
    /// # Errors
    /// [`HostError`]: what is left goes when the group is asked again.
    pub fn forget(
        &self,
        group: GroupId,
        member: MemberId,
    ) -> BoxFuture<'static, Result<(), HostError>> {
        let (state, supervisor) = (Arc::clone(&self.state), Arc::clone(&self.supervisor));
        Box::pin(async move {
            let _changing = state.changing.lock().await;
            supervisor.forget(group, member).await
        })
    }

    /// Lets replicas whose states are damaged find their peers. Without it they know only the memberships
    /// that their logs and memory still have. Only the first call counts.
    pub fn find_voters_with(&self, voters: Voters) {
        self.supervisor.find_voters_with(voters);
    }

    /// Has the scrubs of the metadata check the structures of its `pool` too, among them the journal with the
    /// logs and votes. For a node on which HBlock does not scrub that pool. Only the first call counts.
    pub fn scrub_pool_too(&self, pool: Store) {
        self.supervisor.scrub_pool_too(pool);
    }

    /// Starts or reports a scrub. A new nonce restarts a running one.
    #[must_use]
    pub fn scrub(&self, action: ScrubAction) -> MetadataScrub {
        self.supervisor.scrub(action)
    }

    /// Dumps the replica of `group` as it is now. `ticket` tells concurrent dumps apart.
    ///
    /// # Errors
    /// No replica runs here, its state cannot be read, or there is no room for the copy.
    pub fn dump(&self, group: GroupId, ticket: u64) -> BoxFuture<'static, Result<Dump, String>> {
        Box::pin(Dump::take(Arc::clone(&self.state), group, ticket))
    }
}
