//! The duties of the root's leader for snapshots: prunes and reverts in the shards, and the sweep
//! of deleted disks' snapshots.
//!
//! Invariants: each [`Lane`] is a task that exists only while it has work, so an idle cluster pays
//! nothing and a shard that does not answer holds up no other; the disks of a lane take turns; a
//! cursor is used only in the shard, and for the prune or revert, that returned it.
//! Does not: store cursors. A new leader begins each shard again, which repeats no change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join_all;
use hedgerow_env::{GroupId, Knob, Phase, VirtualDiskId, event};
use hedgerow_protocol::{
    GroupBody, GroupReply, HistoryCommand, HistoryOutcome, PendingPrune, PendingRevert, Prune,
    ROOT_GROUP, Revert, RootCommand, RootRequest, ShardCommand, ShardOutcome, SnapshotCommand,
};

use super::Drivers;
use crate::root::snapshots::work::{self, Lane};
use crate::service::read_local;
use crate::state::{StateError, View};

/// Disks that a lane works on at once. Their steps share log entries, behind which commits wait.
const TURN_DISKS: usize = 4;
/// Steps of one disk before the next ones have their turn.
const TURN_STEPS: usize = 16;

/// The lanes whose tasks were started, and whether each still runs.
pub(super) type Lanes = BTreeMap<Lane, Arc<AtomicBool>>;

/// One disk's prune or revert in one shard.
struct Job {
    disk: VirtualDiskId,
    /// Its first step.
    command: HistoryCommand,
    /// Tells the root of its end, and tells it from the disk's other jobs.
    report: SnapshotCommand,
}

/// How a job's turn ended.
enum Turn {
    Finished,
    /// It goes on from this cursor.
    Paused(Vec<u8>),
    /// It is tried again from this cursor, after a pause.
    Failed(Vec<u8>),
}

impl Job {
    fn prune(prune: PendingPrune, group: GroupId) -> Option<Self> {
        let (disk, revision) = (prune.disk.disk, prune.retention.revision);
        let command = HistoryCommand::Prune(Box::new(Prune {
            family: prune.disk.family,
            disk,
            layer: *prune.disk.layers.first()?,
            retention: prune.retention,
            gaps: prune.gaps,
            deleted_at: prune.deleted_at,
            from: Vec::new(),
        }));
        let report = SnapshotCommand::Pruned {
            disk,
            revision,
            group,
        };
        Some(Self {
            disk,
            command,
            report,
        })
    }

    fn revert(revert: PendingRevert, group: GroupId) -> Self {
        let (disk, writer) = (revert.disk.disk, revert.writer);
        let command = HistoryCommand::Revert(Box::new(Revert {
            family: revert.disk.family,
            generation: revert.generation,
            writer,
            retention: revert.retention,
            source: revert.source,
            from: Vec::new(),
        }));
        let report = SnapshotCommand::Reverted {
            disk,
            writer,
            group,
        };
        Self {
            disk,
            command,
            report,
        }
    }

    /// The next jobs of `lane`, of disks after `after`.
    fn read(view: &dyn View, lane: Lane, after: VirtualDiskId) -> Result<Vec<Self>, StateError> {
        Ok(match lane {
            Lane::Prunes(group) => {
                let prunes = work::prunes(view, group, after, TURN_DISKS)?.into_iter();
                prunes.filter_map(|one| Self::prune(one, group)).collect()
            }
            Lane::Reverts(group) => {
                let reverts = work::reverts(view, group, after, TURN_DISKS)?.into_iter();
                reverts.map(|one| Self::revert(one, group)).collect()
            }
            Lane::Sweep => Vec::new(),
        })
    }

    fn phase(&self) -> Phase {
        match self.command {
            HistoryCommand::Revert(_) => Phase::Revert,
            _ => Phase::Prune,
        }
    }

    fn step(&self, from: &[u8]) -> ShardCommand {
        let mut command = self.command.clone();
        if let HistoryCommand::Prune(prune) = &mut command {
            prune.from = from.to_vec();
        } else if let HistoryCommand::Revert(revert) = &mut command {
            revert.from = from.to_vec();
        }
        ShardCommand::History(command)
    }
}

impl Drivers {
    /// Starts the tasks of those lanes that have none.
    pub(super) fn start_lanes(&self, wanted: BTreeSet<Lane>, lanes: &mut Lanes) {
        lanes.retain(|_, runs| runs.load(Ordering::SeqCst));
        for lane in wanted {
            if lanes.contains_key(&lane) {
                continue;
            }
            let (drivers, runs) = (self.clone(), Arc::new(AtomicBool::new(true)));
            lanes.insert(lane, Arc::clone(&runs));
            self.env.spawn("pages-history", async move {
                match lane {
                    Lane::Prunes(group) | Lane::Reverts(group) => drivers.push(lane, group).await,
                    Lane::Sweep => drivers.sweep_snapshots().await,
                }
                runs.store(false, Ordering::SeqCst);
            });
        }
    }

    /// Reads the root's state, while it is led here.
    async fn read_as_leader<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn View) -> Result<T, StateError> + Send + 'static,
    ) -> Option<T> {
        let (replica, _) = self.leading_root()?;
        // The loop that starts the lanes reads the same state, and logs its failures.
        read_local(&replica, |view, _| read(view)).await.ok()
    }

    /// Whether the root has applied `commands`.
    async fn applied(&self, commands: Vec<RootCommand>) -> bool {
        let body = GroupBody::Root(RootRequest::Propose(commands));
        matches!(self.ask(ROOT_GROUP, body).await, GroupReply::Root(_))
    }

    async fn sweep_snapshots(&self) {
        while self.read_as_leader(work::has_sweep).await == Some(true) {
            let command = RootCommand::Snapshots(SnapshotCommand::Sweep);
            if !self.applied(vec![command]).await {
                return;
            }
        }
    }

    /// Walks round the jobs of a shard's lane until there are none.
    async fn push(&self, lane: Lane, group: GroupId) {
        const START: VirtualDiskId = VirtualDiskId(0);
        // Cursors of the last lap and of this one, so that those of deleted disks are forgotten.
        let (mut former, mut cursors) = (BTreeMap::new(), BTreeMap::new());
        let mut after = START;
        loop {
            let read = self.read_as_leader(move |view| Job::read(view, lane, after));
            let Some(jobs) = read.await else {
                return;
            };
            let Some(last) = jobs.last() else {
                if after == START {
                    return;
                }
                (former, after) = (std::mem::take(&mut cursors), START);
                continue;
            };
            after = last.disk;
            let turns = jobs.iter().map(|job| {
                let known: Option<(SnapshotCommand, Vec<u8>)> = former.remove(&job.disk);
                let from = known.filter(|(report, _)| *report == job.report);
                self.turn(group, job, from.map(|(_, from)| from).unwrap_or_default())
            });
            let turns = join_all(turns).await;
            let (mut reports, mut has_failed) = (Vec::new(), false);
            for (job, turn) in jobs.into_iter().zip(turns) {
                has_failed |= matches!(turn, Turn::Failed(_));
                match turn {
                    Turn::Finished => reports.push(RootCommand::Snapshots(job.report)),
                    Turn::Paused(from) | Turn::Failed(from) => {
                        cursors.insert(job.disk, (job.report, from));
                    }
                }
            }
            has_failed |= !reports.is_empty() && !self.applied(reports).await;
            if has_failed {
                self.env.sleep(self.config.round / 2).await;
            }
        }
    }

    async fn turn(&self, group: GroupId, job: &Job, mut from: Vec<u8>) -> Turn {
        let _phase = self.env.phase(job.phase());
        for _ in 0..Knob::TurnSteps.of(TURN_STEPS) {
            match self.shard_command(group, job.step(&from)).await {
                Some(ShardOutcome::History(HistoryOutcome::Step { next })) => match next {
                    Some(next) => from = next,
                    None => return Turn::Finished,
                },
                Some(other) => {
                    let (disk, work) = (job.disk, job.phase().name());
                    event!(
                        self.env,
                        Info,
                        "pages",
                        "{group}: {work} of {disk}: {other:?}"
                    );
                    return Turn::Failed(from);
                }
                None => return Turn::Failed(from),
            }
        }
        Turn::Paused(from)
    }
}
