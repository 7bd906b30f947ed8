//! Reads the files of a node's replicas from the drive, so that damage is found while the other replicas
//! are intact: [`StatePass`] for one state, and [`PeriodicScrub`] for all in turn.
//!
//! Invariants: a turn reads about [`TURN_BYTES`], and each state at most once; damage that memory cannot repair
//! stops the replica for `state_repair` only if there is a replacement, and never if it is the only voter.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use hedgerow_disk::sorted::ScrubCursor;
use hedgerow_disk::{Checked, Finding, StructureCursor};
use hedgerow_env::{Env, GroupId, event};
use openraft::async_runtime::watch::WatchReceiver as _;

use super::supervisor::Supervisor;
use crate::raft::replica::Replica;
use crate::store::state_store::StateStore;

/// With a turn every 20 s, a pass over 20 GiB takes 14 hours.
const TURN_BYTES: u64 = 8 << 20;
/// What one step reads of a pool's structures. With one in each turn, a full journal takes six hours.
pub(super) const STRUCTURE_BYTES: u64 = 1 << 20;

/// A pass over the state of one running replica.
pub(crate) struct StatePass {
    group: GroupId,
    store: Weak<StateStore>,
    cursor: ScrubCursor,
    /// The worst so far.
    pub(crate) finding: Finding,
}

/// What a step of a pass did.
pub(crate) enum Step {
    Read {
        bytes: u64,
    },
    Done,
    /// The replica has stopped.
    Interrupted,
}

/// Whether the replica of `group` may stop to have its state replaced.
async fn is_replaceable(supervisor: &Weak<Supervisor>, group: GroupId) -> bool {
    let Some(supervisor) = supervisor.upgrade() else {
        return false;
    };
    let Some(replica) = supervisor.host.running(group) else {
        return false;
    };
    let metrics = replica.raft.server_metrics();
    let membership = metrics.borrow_watched().membership_config.clone();
    let (me, log) = (replica.me.member, Arc::clone(&replica.log));
    drop(replica);
    let others = membership.nodes().filter(|(member, _)| **member != me);
    let peers = Vec::from_iter(others.map(|(_, peer)| peer.clone()));
    !membership.voter_ids().eq([me]) && supervisor.has_replacement(&log, me, &peers).await
}

fn log_finding(env: &Env, what: &str, finding: Finding) {
    match finding {
        Finding::Intact => {}
        Finding::Rewritten => event!(
            env,
            Warn,
            "raft",
            "scrub: {what} was damaged, and is rewritten"
        ),
        _ => event!(env, Warn, "raft", "scrub: {what} is damaged on the drive"),
    }
}

impl StatePass {
    /// `None` if no replica of `group` runs.
    pub(crate) fn begin(supervisor: &Weak<Supervisor>, group: GroupId) -> Option<Self> {
        Some(Self {
            group,
            store: Arc::downgrade(&supervisor.upgrade()?.host.running(group)?.state.store),
            cursor: ScrubCursor::default(),
            finding: Finding::Intact,
        })
    }

    pub(crate) async fn step(&mut self, supervisor: &Weak<Supervisor>) -> Step {
        let replica = supervisor
            .upgrade()
            .and_then(|supervisor| supervisor.host.running(self.group));
        let is_same = |it: &Arc<Replica>| self.store.ptr_eq(&Arc::downgrade(&it.state.store));
        let Some(replica) = replica.filter(is_same) else {
            return Step::Interrupted;
        };
        let state = replica.state.clone();
        drop(replica);
        let mut cursor = std::mem::take(&mut self.cursor);
        let step = move |store: &StateStore| (store.scrub_next(&mut cursor), cursor);
        let checked;
        (checked, self.cursor) = state.blocking(step).await;
        let health = state.store.health();
        match checked {
            Ok(Some(Checked { bytes, finding, .. })) => {
                let is_first = finding == Finding::Damaged && self.finding != finding;
                self.finding = self.finding.max(finding);
                if !health.corrupt.load(Ordering::Relaxed) {
                    log_finding(&state.env, &format!("the state of {}", self.group), finding);
                }
                if is_first {
                    // Marked before it asks, so that replicas which are all damaged do not all stop.
                    health.corrupt.store(true, Ordering::Relaxed);
                    if is_replaceable(supervisor, self.group).await {
                        health.set_damaged();
                    }
                }
                Step::Read { bytes }
            }
            Ok(None) => {
                let is_corrupt = self.finding == Finding::Damaged;
                health.corrupt.store(is_corrupt, Ordering::Relaxed);
                Step::Done
            }
            // The replica's watcher has learnt of the failure too.
            Err(_) => {
                if health.is_damaged() {
                    self.finding = Finding::Damaged;
                }
                Step::Interrupted
            }
        }
    }
}

/// The scrub that runs by itself.
#[derive(Default)]
pub(crate) struct PeriodicScrub {
    pass: Option<StatePass>,
    structures: StructureCursor,
}

impl PeriodicScrub {
    pub(crate) async fn turn(&mut self, supervisor: &Weak<Supervisor>) {
        let Some(shared) = supervisor.upgrade() else {
            return;
        };
        let pool = shared.scrubbed_pool.get().cloned();
        let first = self.pass.as_ref().map(|pass| pass.group);
        let mut groups = Vec::from_iter(shared.host.all_running().keys().copied());
        groups.retain(|group| Some(*group) >= first);
        drop(shared);
        if let Some(pool) = pool
            && let Ok(report) = pool
                .scrub_structures(self.structures, STRUCTURE_BYTES)
                .await
        {
            self.structures = report.next.unwrap_or_default();
        }
        let mut read_bytes = 0;
        for group in groups {
            let resumed = self.pass.take().filter(|pass| pass.group == group);
            let Some(mut pass) = resumed.or_else(|| StatePass::begin(supervisor, group)) else {
                continue;
            };
            while let Step::Read { bytes } = pass.step(supervisor).await {
                read_bytes += bytes;
                if read_bytes >= TURN_BYTES {
                    self.pass = Some(pass);
                    return;
                }
            }
        }
        self.pass = None;
    }
}
