//! Tells of each replica of a node whether it runs, and why not.

use std::sync::atomic::Ordering;

use hedgerow_env::GroupId;
use hedgerow_protocol::ReplicaHealth;

use super::supervisor::Supervisor;

impl Supervisor {
    /// `None` if the store has no replica of `group` that the group may count as a member.
    pub(crate) fn health_of(&self, group: GroupId) -> Option<ReplicaHealth> {
        let is_retired = self.host.registry.record(group)?.retired;
        if let Some(replica) = self.host.running(group) {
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
