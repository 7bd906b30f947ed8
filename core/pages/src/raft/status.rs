//! Tells of each replica of a node whether it runs, and why not.

use std::sync::atomic::Ordering;

use hedgerow_env::GroupId;
use hedgerow_protocol::{ReplicaHealth, ReplicaStatus};

use super::host::{HostState, PagesHost};
use super::types::term_of;

impl HostState {
    /// `None` if the store has no replica of `group` that the group may count as a member.
    pub(super) fn health_of(&self, group: GroupId) -> Option<ReplicaHealth> {
        let is_retired = self.registry.record(group)?.retired;
        if let Some(replica) = self.running(group) {
            let health = replica.state.store.health();
            return Some(if health.is_damaged() {
                ReplicaHealth::Repairing
            } else if health.corrupt.load(Ordering::Relaxed) {
                ReplicaHealth::Corrupt
            } else {
                ReplicaHealth::Running
            });
        }
        if is_retired {
            return (self.all_departing().contains_key(&group)).then_some(ReplicaHealth::Retired);
        }
        let repair = self.all_healing().get(&group).and_then(|it| it.state);
        Some(match repair {
            Some(progress) if progress.is_stuck => ReplicaHealth::Stuck,
            Some(_) => ReplicaHealth::Repairing,
            None if self.is_lost(group) => ReplicaHealth::Retired,
            None => ReplicaHealth::Waiting,
        })
    }

    /// Whether the replica of `group` was given up since this start, and its group still counts it.
    pub(super) fn is_lost(&self, group: GroupId) -> bool {
        self.all_damaged().get(&group).is_some_and(|it| it.is_lost)
    }
}

impl PagesHost {
    /// Every replica that its group may count as a member, by group.
    #[must_use]
    pub fn statuses(&self) -> Vec<ReplicaStatus> {
        let records = self.0.registry.records().into_iter();
        let statuses = records.filter_map(|record| {
            let (group, member) = (record.group, record.member.member);
            let health = self.0.health_of(group)?;
            let last = self.0.log(group).and_then(|log| match health {
                ReplicaHealth::Stuck => log.core().purged(),
                _ => log.core().last(),
            });
            let last = last.map(|id| (term_of(&id), id.index)).unwrap_or_default();
            Some(ReplicaStatus::new(group, member, health, last))
        });
        statuses.collect()
    }
}
