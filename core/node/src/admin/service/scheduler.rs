//! Starts the scheduled snapshots and expiries that are due, on the node that leads the root.
//!
//! Invariants: nothing runs before the root has had a schedule or an expiry time, and nothing is sent
//! while nothing is due; each disk has a task of its own.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{Env, WallTime};
use hedgerow_pages::root::query;
use hedgerow_pages::{GroupReplica, View};
use hedgerow_protocol::{
    DiskRecord, RootAnswer, RootQuery, Schedule, SnapshotAnswer, SnapshotQuery, is_unfinished,
};

use super::AdminService;
use super::endpoint::AdminState;
use crate::admin::snapshots::{JobQueue, SnapshotJob};
use crate::control::RootReplica;

/// Pause between two looks at what is due: a snapshot is this late at most.
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// The disks whose schedules ask for a snapshot, and whether some snapshot has expired.
type DueWork = (Vec<(DiskRecord, Schedule)>, bool);

/// `None` if nothing is due at `now`, or the state cannot be read.
fn due(view: &dyn View, now: WallTime) -> Option<DueWork> {
    match query::answer(view, &RootQuery::Snapshots(SnapshotQuery::Due(now))) {
        Ok(RootAnswer::Snapshots(SnapshotAnswer::Due { disks, has_expired })) => {
            (has_expired || !disks.is_empty()).then_some((disks, has_expired))
        }
        _ => None,
    }
}

async fn read_due(replica: &dyn GroupReplica, now: WallTime) -> Option<DueWork> {
    let (answer, answered) = tokio::sync::oneshot::channel();
    let read = replica.read(Box::new(move |view, _index| {
        // The node may be stopping.
        answer.send(view.ok().and_then(|view| due(view, now))).ok();
    }));
    read.await;
    answered.await.ok()?
}

/// This node's scheduler.
pub(crate) struct Scheduler {
    env: Env,
    admin: Arc<AdminState>,
    root: RootReplica,
    is_needed: AtomicBool,
    is_started: AtomicBool,
    queue: Mutex<JobQueue>,
}

impl Scheduler {
    pub(crate) fn new(env: Env, admin: Arc<AdminState>, root: RootReplica) -> Arc<Self> {
        Arc::new(Self {
            env,
            admin,
            root,
            is_needed: AtomicBool::new(false),
            is_started: AtomicBool::new(false),
            queue: Mutex::default(),
        })
    }

    /// Notes whether anything will ever be due by this state of the node's root replica.
    pub(crate) fn observe(&self, view: &dyn View) {
        if !self.is_needed.load(Ordering::SeqCst) && due(view, WallTime(u64::MAX)).is_some() {
            self.is_needed.store(true, Ordering::SeqCst);
        }
    }

    /// Starts the rounds, once [`Scheduler::observe`] has seen a need for them.
    pub(crate) fn start_if_needed(self: &Arc<Self>) {
        if self.is_needed.load(Ordering::SeqCst) && !self.is_started.swap(true, Ordering::SeqCst) {
            self.env.spawn("snapshot-schedules", Arc::clone(self).run());
        }
    }

    fn queue(&self) -> MutexGuard<'_, JobQueue> {
        self.queue.lock().expect("no panic under this lock")
    }

    async fn run(self: Arc<Self>) {
        loop {
            let leader = (self.root)().filter(|replica| replica.leadership().is_leader);
            if let (Some(replica), Some(admin)) = (leader, self.admin.service()) {
                // Schedules go by the time that a new snapshot is given.
                let now = self.env.cluster_time();
                let mut due = read_due(&*replica, now.latest).await.unwrap_or_default();
                if due.1 && now.earliest != now.latest {
                    let surely_due = read_due(&*replica, now.earliest).await;
                    due.1 = surely_due.is_some_and(|(_, has_expired)| has_expired);
                }
                due.1 &= !admin
                    .groups
                    .directory()
                    .view()
                    .state
                    .settings
                    .settings
                    .is_held();
                self.start_jobs(&admin, due, now.latest);
            }
            self.env.sleep(ROUND_PAUSE).await;
        }
    }

    fn start_jobs(self: &Arc<Self>, admin: &Arc<AdminService>, due: DueWork, now: WallTime) {
        let (mut disks, has_expired) = due;
        disks.retain(|(disk, _)| !is_unfinished(&disk.description));
        let snapshots = disks.into_iter().map(|(disk, schedule)| {
            let job = SnapshotJob::snapshot(disk.disk, schedule, now);
            (job, Some((disk.name, schedule)))
        });
        let expiry = has_expired.then_some((SnapshotJob::Expire, None));
        let jobs = expiry.into_iter().chain(snapshots).collect();
        let begun = self.queue().begin(jobs, self.env.now());
        for (job, disk) in begun {
            let (this, admin) = (Arc::clone(self), Arc::clone(admin));
            self.env.spawn("scheduled-snapshot", async move {
                let is_done = match disk {
                    Some((name, schedule)) => {
                        admin.snapshots.take_scheduled(job, name, schedule).await
                    }
                    None => admin.snapshots.expire_snapshots().await,
                };
                this.queue().end(job, is_done, this.env.now());
            });
        }
    }
}
