//! The upkeep of state files: gives the space of deleted rows back, and lets the periodic scrub run.
//!
//! A file shrinks in steps, beside entries.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use hedgerow_env::{Env, GroupId};

use crate::log::machine::StateHandle;
use crate::raft::host::HostState;
use crate::raft::replica::Replica;
use crate::repair::state_scrub::PeriodicScrub;
use crate::repair::supervisor::Supervisor;
use crate::store::state_store::StateStore;

const ROUND: Duration = Duration::from_secs(5);
/// The scrub has a turn in one of so many rounds.
const SCRUB_ROUNDS: u64 = 4;

/// Repeats a merge that found no space, and shortens a file of which much is free.
async fn shrink_runs(state: &StateHandle, is_busy: bool) {
    state.store.request_merge();
    let step = move |store: &StateStore| store.maintain(|file| file.shrink_step(is_busy));
    while state.store.file().is_oversized(is_busy) && state.blocking(step).await == Ok(true) {}
}

/// Looks after the replicas of `host`, one at a time, while it lives.
pub(super) async fn compact_states(env: Env, host: Weak<HostState>, supervisor: Weak<Supervisor>) {
    // The applied index of each at the last look.
    let mut indexes: BTreeMap<GroupId, u64> = BTreeMap::new();
    let mut scrub = PeriodicScrub::default();
    for round in 1_u64.. {
        env.sleep(ROUND).await;
        let Some(shared) = host.upgrade() else { return };
        let replicas: Vec<Arc<Replica>> = shared.all_running().values().cloned().collect();
        drop(shared);
        if let Some(supervisor) = supervisor.upgrade() {
            supervisor.close_idle_views();
        }
        indexes.retain(|group, _| replicas.iter().any(|replica| replica.group == *group));
        for replica in replicas {
            let (group, state) = (replica.group, replica.state.clone());
            drop(replica);
            let applied = state.store.applied_index();
            let is_busy = indexes.insert(group, applied).unwrap_or(0) != applied;
            shrink_runs(&state, is_busy).await;
        }
        if round.is_multiple_of(SCRUB_ROUNDS) {
            scrub.turn(&supervisor).await;
        }
    }
}
