//! Flattening of clones: the node that leads the root gives each one that is asked for a turn.
//!
//! It finds them in its own replica, and only after the replica has applied something. Its task
//! exists only while there are some, so an idle cluster sends nothing for it.
//!
//! Does not: keep anything durable. A new leader begins a new pass, and skips what was copied.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{Backoff, Env, Instant, VirtualDiskId, event};
use hedgerow_pages::{GroupReplica, root};
use hedgerow_protocol::{PendingFlatten, RootAnswer, RootQuery, SnapshotAnswer, SnapshotQuery};
use hedgerow_proxy::{Compactor, FlattenProgress, Flattened};

/// One clone is worked on for this long, so that a small one does not wait for a large one.
const TURN: Duration = Duration::from_secs(5);
/// Clones that have their turns together. Each is worked on in several containers.
const CLONES_AT_ONCE: usize = 2;
/// Pause between two rounds, and after a clone's first failure: a client's attach is over by then.
const PAUSE: Duration = Duration::from_millis(200);
/// The pause after a failure doubles up to this while nothing is copied. Each try writes a few log
/// entries.
const RETRY_MAX: Duration = Duration::from_secs(120);

/// Starts the task when there is work for it.
#[derive(Default)]
pub(super) struct Flattening {
    /// The replica's applied index when there was last none.
    at_rest: Option<u64>,
    is_running: Arc<AtomicBool>,
}

impl Flattening {
    /// `replica` is the root's, and leads.
    pub(super) async fn start_if_asked(
        &mut self,
        env: &Env,
        replica: &Arc<dyn GroupReplica>,
        compactor: &Arc<Compactor>,
    ) {
        let applied_index = replica.applied_index();
        if self.at_rest == Some(applied_index) || self.is_running.load(Ordering::SeqCst) {
            return;
        }
        let Some(clones) = asked_for(&**replica).await else {
            return;
        };
        if clones.is_empty() {
            self.at_rest = Some(applied_index);
            return;
        }
        self.is_running.store(true, Ordering::SeqCst);
        let work = flatten_all(env.clone(), Arc::clone(replica), Arc::clone(compactor));
        let is_running = Arc::clone(&self.is_running);
        env.spawn("flattener", async move {
            work.await;
            is_running.store(false, Ordering::SeqCst);
        });
    }
}

/// The clones to flatten, as this replica has them.
async fn asked_for(replica: &dyn GroupReplica) -> Option<Vec<PendingFlatten>> {
    let (answer, answered) = tokio::sync::oneshot::channel();
    let read = replica.read(Box::new(move |view, _| {
        let query = RootQuery::Snapshots(SnapshotQuery::Flattens);
        let clones = view.and_then(|view| root::query::answer(view, &query));
        // The node may be stopping.
        answer.send(clones).ok();
    }));
    read.await;
    match answered.await.ok()?.ok()? {
        RootAnswer::Snapshots(SnapshotAnswer::Flattens(clones)) => Some(clones),
        _ => None,
    }
}

#[derive(Default)]
struct Job {
    progress: FlattenProgress,
    not_before: Instant,
    failures: u32,
}

/// Works until nothing is left, or the replica leads no more.
async fn flatten_all(env: Env, replica: Arc<dyn GroupReplica>, compactor: Arc<Compactor>) {
    // A revert raises the epoch, and so discards what a pass has seen.
    let key = |clone: &PendingFlatten| (clone.disk.disk, clone.epoch);
    let mut jobs = BTreeMap::<(VirtualDiskId, u64), Job>::new();
    while let Some(clones) = asked_for(&*replica).await
        && !clones.is_empty()
    {
        jobs.retain(|job, _| clones.iter().any(|clone| key(clone) == *job));
        for some in clones.chunks(CLONES_AT_ONCE) {
            if !replica.leadership().is_leader {
                return;
            }
            let mut turns = Vec::new();
            for clone in some {
                let mut job = jobs.remove(&key(clone)).unwrap_or_default();
                let (env, compactor) = (&env, &compactor);
                turns.push(async move {
                    if job.not_before <= env.now() {
                        take_turn(env, compactor, clone, &mut job).await;
                    }
                    (key(clone), job)
                });
            }
            jobs.extend(join_all(turns).await);
        }
        env.sleep(PAUSE).await;
    }
}

async fn take_turn(env: &Env, compactor: &Compactor, clone: &PendingFlatten, job: &mut Job) {
    let steps = job.progress.steps();
    let turn = compactor.flatten(clone, &mut job.progress, env.now() + TURN);
    let ended = turn.await;
    if job.progress.steps() > steps {
        job.failures = 0;
    }
    match ended {
        Ok(Flattened::NotYet) => return,
        // If the root lists it again all the same, it is not asked in a tight loop.
        Ok(Flattened::Done) => {}
        Err(error) => {
            let text = format!(
                "flattening of {} is left for later: {error}",
                clone.disk.name
            );
            event!(env, Info, "compactor", "{text}");
        }
    }
    let pause = Backoff::new(PAUSE, RETRY_MAX).pause_after(job.failures);
    job.failures = job.failures.saturating_add(1);
    job.not_before = env.now() + pause;
}
