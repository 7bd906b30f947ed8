//! The upkeep of state files: converts states to sorted runs, and gives the space of deleted rows back.
//!
//! Sorted runs shrink in steps, beside entries. A file of redb is compacted once it has lost half of its rows.
//! Entries and reads wait for that, so the leader of a large one first hands the group over
//! (`drivers/members.rs`); a follower's log goes on meanwhile.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use hedgerow_env::{ByteCount, Env, GroupId, Knob, event};
use openraft::async_runtime::watch::WatchReceiver as _;

use super::conversion::convert;
use crate::log::machine::StateHandle;
use crate::raft::host::HostState;
use crate::raft::replica::Replica;
use crate::repair::state_scrub::PeriodicScrub;
use crate::repair::supervisor::Supervisor;
use crate::store::state_store::StateStore;

const ROUND: Duration = Duration::from_secs(5);
/// The scrub has a turn in one of so many rounds.
const SCRUB_ROUNDS: u64 = 4;
/// Fewer deleted rows free too little.
const DELETED_ROWS_MIN: u64 = 50_000;
/// A leader compacts no more rows than this, unless it is the only voter and idle.
const LEADER_ROWS_MAX: u64 = 100_000;
/// A file that has more than this for each row has had more rows before this start.
const ROW_BYTES_MAX: u64 = 2048;

/// The rows of one state over time.
#[derive(Debug, Clone, Copy, Default)]
struct Trend {
    /// Since the last compaction.
    most: u64,
    last: u64,
    /// The applied index at the last look.
    applied: u64,
    /// The log says that its conversion waits for space.
    has_warned: bool,
}

impl Trend {
    fn new(file_bytes: u64) -> Self {
        let most = file_bytes / ROW_BYTES_MAX;
        Self {
            most,
            last: most,
            applied: 0,
            has_warned: false,
        }
    }

    /// Whether a compaction is due: half of the rows are gone, and their deletion has ended.
    fn look(&mut self, rows: u64) -> bool {
        let has_settled = rows >= self.last - self.last / 100;
        (self.most, self.last) = (self.most.max(rows), rows);
        has_settled && self.most - rows >= rows.max(Knob::CompactedRows.of(DELETED_ROWS_MIN))
    }
}

/// Repeats a merge that found no space, and shortens a file of which much is free.
async fn shrink_runs(state: &StateHandle, is_busy: bool) {
    state.store.request_merge();
    let step = move |store: &StateStore| store.maintain(|file| file.shrink_step(is_busy));
    while (state.store.runs()).is_some_and(|runs| runs.file.is_oversized(is_busy))
        && state.blocking(step).await == Ok(true)
    {}
}

/// Looks after the replicas of `host`, one at a time, while it lives.
pub(super) async fn compact_states(env: Env, host: Weak<HostState>, supervisor: Weak<Supervisor>) {
    let mut trends: BTreeMap<GroupId, Trend> = BTreeMap::new();
    let mut scrub = PeriodicScrub::default();
    for round in 1_u64.. {
        env.sleep(ROUND).await;
        let Some(shared) = host.upgrade() else { return };
        let replicas: Vec<Arc<Replica>> = shared.all_running().values().cloned().collect();
        let allows_runs = shared.allows_runs();
        drop(shared);
        if let Some(supervisor) = supervisor.upgrade() {
            supervisor.close_idle_views();
        }
        trends.retain(|group, _| replicas.iter().any(|replica| replica.group == *group));
        for replica in replicas {
            let (group, state) = (replica.group, replica.state.clone());
            let metrics = replica.raft.server_metrics().borrow_watched().clone();
            let follows = (metrics.current_leader).is_some_and(|it| it != replica.me.member);
            let is_alone = metrics.membership_config.voter_ids().count() == 1;
            drop(replica);
            let ((rows, before), applied) = (state.store.size(), state.store.applied_index());
            let trend = trends.entry(group).or_insert_with(|| Trend::new(before));
            let is_idle = std::mem::replace(&mut trend.applied, applied) == applied;
            if allows_runs
                && state.store.runs().is_none()
                && let Err(error) = convert(&host, group, &state, &mut trend.has_warned).await
            {
                event!(env, Warn, "raft", "{group}: converting its state: {error}");
            }
            if state.store.runs().is_some() {
                state.store.set_needs_pause(false);
                shrink_runs(&state, !is_idle).await;
                continue;
            }
            let (is_due, is_large) = (
                trend.look(rows),
                rows > Knob::LeaderRows.of(LEADER_ROWS_MAX),
            );
            state.store.set_needs_pause(is_due && is_large);
            if !is_due || (is_large && !follows && !(is_alone && is_idle)) {
                continue;
            }
            // A failure stays in the store, where the next entry meets it.
            if state.blocking(StateStore::compact).await == Ok(true) {
                trend.most = rows;
                state.store.set_needs_pause(false);
                let (before, after) = (ByteCount(before), ByteCount(state.store.size().1));
                event!(
                    env,
                    Info,
                    "raft",
                    "{group}: state compacted from {before} to {after}"
                );
            }
        }
        if round.is_multiple_of(SCRUB_ROUNDS) {
            scrub.turn(&supervisor).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_waits_until_half_of_many_rows_are_gone_and_no_more_go() {
        let mut trend = Trend::new(0);
        let rows = [
            60_000, 20_000, 20_000, 400_000, 250_000, 250_000, 150_000, 149_000,
        ];
        let due = rows.map(|rows| trend.look(rows));
        assert_eq!(due, [false, false, false, false, false, false, false, true]);
        let mut restarted = Trend::new(1 << 30);
        assert_eq!([1000, 1000].map(|rows| restarted.look(rows)), [false, true]);
    }
}
