//! An operator's scrub of a node's metadata: the state of each replica, and the journal unless HBlock checks it.
//!
//! Invariants: a request is covered by a pass that began after it; a damaged replica counts as repaired only
//! when it runs again and has been checked anew, or when its group has removed it.
//! Does not: survive the process.

use std::collections::VecDeque;
use std::sync::{Arc, MutexGuard, Weak};
use std::time::Duration;

use hedgerow_disk::{Finding, Store, StructureCursor};
use hedgerow_env::{AbortOnDrop, Env, GroupId};
use hedgerow_net::GroupName;
use hedgerow_protocol::{MetadataScrub, ReplicaHealth, ScrubAction};

use super::state_scrub::{STRUCTURE_BYTES, StatePass, Step};
use super::supervisor::Supervisor;
use crate::raft::replica::ReplicaHandle;
use crate::replica::GroupReplica as _;

/// Requests remembered. Whoever follows an older one is told that it is unknown.
const NONCES_MAX: usize = 256;
/// Unrepaired parts that a report names; the log has all of them.
const NAMED_MAX: usize = 10;
/// How long replicas that do not run are waited for while no repair advances.
const PATIENCE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A drive that damages a state so often in a row is not going to keep it.
const FINDINGS_MAX: u32 = 3;

/// The newest scrub of a node's metadata.
#[derive(Default)]
pub(crate) struct ScrubJob {
    nonces: VecDeque<u64>,
    progress: MetadataScrub,
    task: Option<AbortOnDrop>,
}

impl Supervisor {
    pub(super) fn scrub_job(&self) -> MutexGuard<'_, ScrubJob> {
        self.scrub.lock().expect("no panic under this lock")
    }

    pub(crate) fn scrub_pool_too(&self, pool: Store) {
        self.scrubbed_pool.get_or_init(|| pool);
    }

    pub(crate) fn scrub(self: &Arc<Self>, action: ScrubAction) -> MetadataScrub {
        let (env, mut job) = (&self.env, self.scrub_job());
        match action {
            ScrubAction::Start { nonce } if !job.nonces.contains(&nonce) => {
                if job.nonces.len() == NONCES_MAX {
                    job.nonces.pop_front();
                }
                job.nonces.push_back(nonce);
                // The new pass finds again what was not repaired, but not what was.
                let repaired = u64::from(!job.progress.finished) * job.progress.repaired;
                job.progress = MetadataScrub::default();
                job.progress.started = Some(env.wall());
                (job.progress.damaged, job.progress.repaired) = (repaired, repaired);
                let (env, supervisor) = (env.clone(), Arc::downgrade(self));
                let pass = Pass {
                    env,
                    supervisor,
                    nonce,
                }
                .run();
                job.task = Some(self.env.spawn("raft-scrub", pass).abort_on_drop());
            }
            ScrubAction::Follow { nonce } if !job.nonces.contains(&nonce) => {
                return MetadataScrub::default();
            }
            ScrubAction::Start { .. } | ScrubAction::Follow { .. } | ScrubAction::Latest => {}
        }
        job.progress.clone()
    }
}

/// A replica that has no outcome yet.
#[derive(Default)]
struct Pending {
    group: GroupId,
    is_damaged: bool,
    /// It was retired for damage, so its group lacks a voter until a successor has joined.
    was_retired: bool,
    /// Passes over it that ended at damage.
    findings: u32,
}

struct Pass {
    env: Env,
    supervisor: Weak<Supervisor>,
    nonce: u64,
}

impl Pass {
    async fn run(self) {
        let Some(supervisor) = self.supervisor.upgrade() else {
            return;
        };
        let (pool, records) = (
            supervisor.scrubbed_pool.get().cloned(),
            supervisor.host.registry.records(),
        );
        drop(supervisor);
        let mut pending = Vec::from_iter(records.iter().map(|record| Pending {
            group: record.group,
            ..Pending::default()
        }));
        if let Some(pool) = pool {
            self.check_structures(&pool).await;
        }
        let mut advanced = None;
        loop {
            for mut replica in std::mem::take(&mut pending) {
                match self.advance(&mut replica).await {
                    Some(is_sound) => self.conclude(replica, is_sound),
                    None => pending.push(replica),
                }
            }
            let (chunks, now) = (self.copied_chunks(), self.env.now());
            let before = advanced.filter(|(before, _)| *before == chunks);
            let (_, since) = *advanced.insert(before.unwrap_or((chunks, now)));
            if pending.is_empty() || now.since(since) >= PATIENCE {
                break;
            }
            self.env.sleep(POLL_INTERVAL).await;
        }
        for replica in pending {
            // Its group has removed it, and has its successor on another node.
            let is_replaced = self.health(replica.group).is_none();
            self.conclude(replica, is_replaced);
        }
        self.update(|progress| progress.finished = true);
    }

    async fn check_structures(&self, pool: &Store) {
        let mut next = Some(StructureCursor::default());
        while let Some(from) = next.take() {
            let mut outcomes = (0, 1);
            if let Ok(report) = pool.scrub_structures(from, STRUCTURE_BYTES).await {
                self.update(|progress| progress.bytes_checked += report.bytes);
                (next, outcomes) = (report.next, (report.repaired, report.unrepaired));
            }
            let (repaired, unrepaired) = outcomes;
            self.update(|progress| progress.damaged += repaired + unrepaired);
            for number in 0..repaired + unrepaired {
                self.settle("the journal or the superblock".into(), number < repaired);
            }
        }
    }

    fn update(&self, change: impl FnOnce(&mut MetadataScrub)) {
        let Some(supervisor) = self.supervisor.upgrade() else {
            return;
        };
        let mut job = supervisor.scrub_job();
        if job.nonces.back() == Some(&self.nonce) {
            change(&mut job.progress);
        }
    }

    fn health(&self, group: GroupId) -> Option<ReplicaHealth> {
        self.supervisor.upgrade()?.health_of(group)
    }

    fn copied_chunks(&self) -> u64 {
        let Some(supervisor) = self.supervisor.upgrade() else {
            return 0;
        };
        let healing = supervisor.all_healing();
        healing
            .values()
            .filter_map(|it| it.state)
            .map(|it| it.most_chunks)
            .sum()
    }

    fn found_damaged(&self, replica: &mut Pending) {
        if !std::mem::replace(&mut replica.is_damaged, true) {
            self.update(|progress| progress.damaged += 1);
        }
    }

    fn conclude(&self, mut replica: Pending, is_sound: bool) {
        if !is_sound {
            self.found_damaged(&mut replica);
        }
        if replica.is_damaged {
            self.settle(
                format!("the replica of {}", GroupName(replica.group)),
                is_sound,
            );
        }
    }

    fn settle(&self, part: String, is_repaired: bool) {
        self.update(|progress| {
            if is_repaired {
                progress.repaired += 1;
                return;
            }
            progress.unrepaired += 1;
            if progress.unrepaired_parts.len() < NAMED_MAX {
                progress.unrepaired_parts.push(part);
            }
        });
    }

    /// Checks `replica` if it runs. Returns whether it is sound, or `None` to be called again.
    async fn advance(&self, replica: &mut Pending) -> Option<bool> {
        let group = replica.group;
        match self.health(group) {
            None => return (!replica.was_retired).then_some(true),
            Some(ReplicaHealth::Running) if replica.was_retired && !self.votes(group) => {}
            Some(ReplicaHealth::Running | ReplicaHealth::Corrupt) => {
                return self.check(replica).await;
            }
            Some(ReplicaHealth::Repairing | ReplicaHealth::Stuck) => self.found_damaged(replica),
            Some(ReplicaHealth::Retired) if self.supervisor.upgrade()?.is_lost(group) => {
                self.found_damaged(replica);
                replica.was_retired = true;
            }
            Some(_) => {}
        }
        None
    }

    fn votes(&self, group: GroupId) -> bool {
        let replica = self
            .supervisor
            .upgrade()
            .and_then(|it| it.host.running(group))
            .map(ReplicaHandle);
        replica.is_some_and(|it| it.leadership().voters.contains(&it.member()))
    }

    async fn check(&self, replica: &mut Pending) -> Option<bool> {
        let mut pass = StatePass::begin(&self.supervisor, replica.group)?;
        let is_done = loop {
            match pass.step(&self.supervisor).await {
                Step::Read { bytes } => self.update(|progress| progress.bytes_checked += bytes),
                Step::Done => break true,
                Step::Interrupted => break false,
            }
        };
        if pass.finding != Finding::Intact {
            self.found_damaged(replica);
        }
        let is_sound = pass.finding != Finding::Damaged;
        replica.findings += u32::from(!is_sound);
        if !is_done && replica.findings < FINDINGS_MAX {
            return None;
        }
        self.update(|progress| progress.replicas_checked += 1);
        Some(is_sound)
    }
}
