//! [`Pacing`]: what commits tell compaction, and when writers wait for it. It has no task.
//!
//! Invariants: a writer waits only while steps succeed, and never longer than [`WRITE_DELAY_MAX`]; a
//! move is withdrawn before it would keep a client from getting a sequence, at a pause and at a detach.
//! Does not: move data (`compaction` does).

mod credit;
mod crowding;
mod cursor;
mod heat;
mod merge_plan;
mod pacer;

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::select;
use hedgerow_env::{ContainerIndex, Env, Instant, Sequence};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{CodingJob, IoStage, MARKS_MAX};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use self::credit::WriteCredit;
pub(crate) use self::credit::earned_bytes;
pub(crate) use self::crowding::Crowding;
pub(crate) use self::cursor::Cursor;
use self::heat::DiskHeat;
pub(crate) use self::heat::UnreportedHeat;
use self::merge_plan::MergePlan;
pub(crate) use self::merge_plan::{GENTLE_PAUSE_MAX, GENTLE_PAUSE_MIN, MergeStep};
use self::pacer::Pacer;
pub(crate) use self::pacer::{Changed, CompactionStep, Pace, Setback, StepOutcome};
use crate::container::{Container, Containers};
use crate::error::IoError;
use crate::fence::Fences;
use crate::lease::DiskLease;
use crate::operation::Operation;
use crate::transport::Transport;

/// Writers stop waiting for a step that has run this long: some node that it needs does not answer.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest that one write waits for compaction; initiators time out after 30 s or more.
const WRITE_DELAY_MAX: Duration = Duration::from_secs(10);

/// How long a detach waits for the shard to void a move; it answers in milliseconds.
const STOP_TIMEOUT: Duration = Duration::from_millis(300);

/// How often the fullness of the disk's stores is read; they report it no more often.
const CROWDING_PERIOD: Duration = Duration::from_secs(1);

/// A move is withdrawn when clients are this far ahead of it: three quarters of the sequences that
/// they can have above the low-water mark.
const OVERTAKEN_SEQUENCES: u64 = MARKS_MAX as u64 * 3 / 8;

/// A move that has a sequence, and so holds the low-water mark.
struct OpenMove {
    index: ContainerIndex,
    sequence: Sequence,
    operation: Arc<Operation>,
}

#[derive(Default)]
struct PacingState {
    pacer: Pacer,
    merges: MergePlan,
    credit: WriteCredit,
    /// When the pacer is next told how full the stores are.
    crowding_due: Instant,
    /// Those of compaction, merging, flattening and erasure coding.
    open: Vec<OpenMove>,
    step_began: Option<Instant>,
    stopped: bool,
    /// The disk is paused for a snapshot: no move may open.
    is_paused: bool,
}

impl PacingState {
    fn open_move(&mut self, container: &Container) -> Option<(Sequence, Arc<Operation>)> {
        if self.stopped {
            return None;
        }
        let sequence = container.with(|container| container.sequences.begin())?;
        let operation = Arc::<Operation>::default();
        self.open.push(OpenMove {
            index: container.id.index,
            sequence,
            operation: Arc::clone(&operation),
        });
        Some((sequence, operation))
    }
}

/// What compaction and the clients of one attachment share.
pub(crate) struct Pacing {
    env: Env,
    groups: GroupClient,
    lease: Arc<DiskLease>,
    containers: Arc<Containers>,
    fences: Arc<Fences>,
    state: Mutex<PacingState>,
    heat: DiskHeat,
    pace_raised: Notify,
    progress: Notify,
}

impl Pacing {
    pub(crate) fn new(
        transport: &Transport,
        lease: &Arc<DiskLease>,
        containers: &Arc<Containers>,
        fences: &Arc<Fences>,
    ) -> Self {
        Self {
            env: transport.env().clone(),
            groups: transport.groups().clone(),
            lease: Arc::clone(lease),
            containers: Arc::clone(containers),
            fences: Arc::clone(fences),
            state: Mutex::default(),
            heat: DiskHeat::new(&lease.record().policy),
            pace_raised: Notify::new(),
            progress: Notify::new(),
        }
    }

    /// The counts of clients' requests, by which containers change their tier.
    pub(crate) fn heat(&self) -> &DiskHeat {
        &self.heat
    }

    /// Completes when garbage asks for a faster pace.
    pub(crate) fn pace_raised(&self) -> Notified<'_> {
        self.pace_raised.notified()
    }

    /// The next step of compaction in the container at `index`.
    pub(crate) fn begin_step(&self, index: ContainerIndex) -> CompactionStep {
        let began = self.env.now();
        self.with(|state| {
            state.step_began = Some(began);
            state.pacer.begin(index)
        })
    }

    /// Notes how that step has ended, and wakes waiting writers. True if it has ended a pass.
    pub(crate) fn end_step(&self, index: ContainerIndex, outcome: StepOutcome) -> bool {
        let now = self.env.now();
        let has_ended = self.with(|state| {
            state.step_began = None;
            if matches!(outcome, StepOutcome::Moved { bytes: 1.., .. }) {
                state.merges.note(index);
            }
            state.pacer.end(index, outcome, now)
        });
        self.progress.notify_waiters();
        has_ended
    }

    fn with<T>(&self, act: impl FnOnce(&mut PacingState) -> T) -> T {
        act(&mut self.state.lock().expect("no panic under this lock"))
    }

    /// A client's change was committed under `sequence`.
    pub(crate) fn note_commit(&self, index: ContainerIndex, sequence: Sequence, changed: Changed) {
        let is_raised = self.with(|state| {
            for open in &state.open {
                if open.index == index && sequence.0 >= open.sequence.0 + OVERTAKEN_SEQUENCES {
                    open.operation.cancel();
                }
            }
            state.merges.note(index);
            state.credit.spend(changed);
            state.pacer.note(index, changed)
        });
        if is_raised {
            self.pace_raised.notify_one();
        }
    }

    /// A step of `job` has freed room for `earned_bytes` of writes.
    pub(crate) fn note_coded(&self, now: Instant, job: CodingJob, earned_bytes: u64) {
        self.with(|state| state.credit.earn(now, job.used_percent, earned_bytes));
        self.progress.notify_waiters();
    }

    /// A merge has moved `bytes`. They are debt like a client's, for it left as many dead.
    pub(crate) fn note_merge(&self, index: ContainerIndex, bytes: u64) {
        if bytes > 0 {
            self.note_commit(index, Sequence(0), Changed::Written(bytes));
        }
    }

    pub(crate) fn with_merges<T>(&self, act: impl FnOnce(&mut MergePlan) -> T) -> T {
        self.with(|state| act(&mut state.merges))
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.with(|state| state.stopped)
    }

    /// Whether garbage asks for more than the gentle pace.
    pub(crate) fn is_behind(&self, now: Instant) -> bool {
        let plan = self.with(|state| state.pacer.plan(now, false));
        plan.is_some_and(|(_, pace)| pace > Pace::Gentle)
    }

    pub(crate) fn crowding(&self) -> Crowding {
        self.with(|state| state.pacer.crowding)
    }

    /// Lets moves open again after [`Self::pause_moves`].
    pub(crate) fn resume_moves(&self) {
        self.with(|state| state.is_paused = false);
        self.progress.notify_waiters();
    }

    pub(crate) fn close_move(&self, operation: &Arc<Operation>) {
        let is_other = |open: &OpenMove| !Arc::ptr_eq(&open.operation, operation);
        self.with(|state| state.open.retain(is_other));
        self.progress.notify_waiters();
    }

    /// Until when writers wait at most; `None` if they need not.
    fn delay_until(&self, now: impl Fn() -> Instant) -> Option<Instant> {
        self.with(|state| {
            let waits = state.pacer.is_over_limit() && !state.stopped;
            let until = waits.then(|| state.step_began.unwrap_or_else(&now) + STALL_TIMEOUT);
            until.max(state.credit.delay_until(&now))
        })
    }

    pub(crate) fn plan(&self) -> Option<(ContainerIndex, Pace)> {
        let (now, is_idle) = (self.env.now(), self.lease.state().is_idle());
        if self.lease.lineage().is_some() {
            self.with(|state| state.pacer.expect_history(now));
        }
        self.update_crowding(now);
        let plan = self.with(|state| state.pacer.plan(now, is_idle));
        if plan.is_some_and(|(_, pace)| pace > Pace::Gentle) {
            return plan;
        }
        let containers = self.containers.known();
        self.with(|state| {
            for container in containers {
                state.pacer.know(container.id.index);
            }
            state.pacer.plan(now, is_idle)
        })
    }

    /// Tells the pacer how full the stores are.
    fn update_crowding(&self, now: Instant) {
        let is_due = self.with(|state| state.crowding_due <= now);
        if !is_due {
            return;
        }
        let cluster = self.groups.directory().view().state;
        let containers = self.containers.known();
        let placements = containers.iter().filter_map(|one| one.placement());
        let crowding = placements.map(|one| Crowding::of(&cluster, &one)).max();
        self.with(|state| {
            state.pacer.set_crowding(crowding.unwrap_or_default());
            state.crowding_due = now + CROWDING_PERIOD;
        });
    }

    /// Delays a write while the disk has more garbage than its bound allows. Merging yields to it from now on.
    pub(crate) async fn wait_for_compaction(&self, operation: &Operation) {
        self.with_merges(MergePlan::note_write);
        let delay_until = || self.delay_until(|| self.env.now());
        if delay_until().is_none() {
            return;
        }
        let below_limit = pin!(async {
            loop {
                let progress = self.progress.notified();
                let Some(until) = delay_until() else { return };
                if self.env.deadline(until, progress).await.is_err() {
                    return;
                }
            }
        });
        let _wait = operation.trace.wait(IoStage::Pacing, || None);
        let (cancelled, lost) = (pin!(operation.cancelled()), pin!(self.lease.wait_lost()));
        let over = select(select(cancelled, lost), below_limit);
        let _over_or_overdue = self.env.timeout(WRITE_DELAY_MAX, over).await;
    }

    /// Voids the open move, and keeps others from opening until [`Self::resume_moves`]. Passes
    /// and debt stay as they are.
    pub(crate) async fn pause_moves(&self) {
        self.with(|state| state.is_paused = true);
        self.withdraw_move().await;
    }

    /// Ends compaction before a detach. A move in progress is voided, so that the last low-water mark
    /// covers it; if the shard is silent, the next fence frees its blob.
    pub(crate) async fn stop_compaction(&self) {
        self.with(|state| state.stopped = true);
        let _closed_or_overdue = self.env.timeout(STOP_TIMEOUT, self.withdraw_move()).await;
    }

    /// Returns when no move is open, or the attachment is lost.
    async fn withdraw_move(&self) {
        loop {
            let progress = self.progress.notified();
            let is_open = self.with(|state| {
                for open in &state.open {
                    open.operation.cancel();
                }
                !state.open.is_empty()
            });
            if !is_open || self.lease.is_lost() {
                return;
            }
            progress.await;
        }
    }

    /// Takes a sequence for a move, unless there is none or the disk is being detached. It waits for
    /// a pause to end; the term then stays the same until [`Self::close_move`].
    pub(crate) async fn open_move(
        &self,
        container: &Container,
    ) -> Result<Option<(Sequence, Arc<Operation>)>, IoError> {
        loop {
            let resumed = self.progress.notified();
            if self.with(|state| state.is_paused) {
                resumed.await;
                continue;
            }
            self.fences.ensure_fenced(container).await?;
            let opened = self.with(|state| {
                let is_ready = !state.is_paused && self.fences.is_fenced(container);
                is_ready.then(|| state.open_move(container))
            });
            if let Some(opened) = opened {
                return Ok(opened);
            }
        }
    }
}
