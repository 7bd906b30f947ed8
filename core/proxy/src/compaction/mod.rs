//! Compaction of an attached disk: takes the steps that the [`Pacer`] plans, and makes writers wait
//! when it says so.
//!
//! Invariants: one step at a time, beside one of `merge`; the operator's limit holds unless writers wait; a writer waits only
//! while steps succeed, and never longer than [`WRITE_DELAY_MAX`]; a move is withdrawn before it would
//! keep a client from getting a sequence, at a pause and at a detach. It ends with the attachment.

pub(crate) mod budget;
mod coder;
pub(crate) mod compactor;
mod credit;
pub(crate) mod crowding;
pub(crate) mod cursor;
pub(crate) mod flatten;
pub(crate) mod flattener;
pub(crate) mod merge;
pub(crate) mod merge_plan;
mod orphaned_log;
pub(crate) mod pacer;
pub(crate) mod pack;
mod readable;
pub(crate) mod relocate;

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{Either, MaybeDone, join, maybe_done, select};
use hedgerow_env::{ContainerIndex, Instant, Sequence};
use hedgerow_protocol::MARKS_MAX;
use hedgerow_protocol::{CodingJob, IoStage};
use tokio::sync::Notify;

use crate::attachment::container::Container;
use crate::attachment::disk::{Attachment, IoError};
use crate::attachment::inflight::Operation;
use crate::compaction::budget::Budget;
use crate::compaction::crowding::Crowding;
use crate::compaction::merge_plan::MergePlan;
use crate::compaction::pacer::{Changed, Outcome, Pace, Pacer, Step};
use crate::compaction::relocate::count_garbage;
use crate::stalls::jobs::Job;

/// Pause between two steps while there is little garbage: with at most 1 MiB in each, half a MiB a
/// second beside clients that move hundreds.
const GENTLE_PAUSE: Duration = Duration::from_secs(2);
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
struct State {
    pacer: Pacer,
    merges: MergePlan,
    credit: credit::Credit,
    /// The containers in which a turn of erasure coding is under way.
    coding: std::collections::BTreeSet<ContainerIndex>,
    /// When the pacer is next told how full the stores are.
    crowding_due: Instant,
    /// Those of compaction, merging, flattening and erasure coding.
    open: Vec<OpenMove>,
    step_began: Option<Instant>,
    stopped: bool,
    /// The disk is paused for a snapshot: no move may open.
    is_paused: bool,
}

impl State {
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
#[derive(Default)]
pub(crate) struct Compaction {
    state: Mutex<State>,
    /// The attachment is a compactor's: losing it to a client is routine.
    is_background: AtomicBool,
    /// The containers in which a step of flattening is under way.
    pub(crate) flattening: Mutex<std::collections::BTreeSet<ContainerIndex>>,
    /// Counts the operations that clients have begun.
    pub(crate) requests: AtomicU64,
    pace_raised: Notify,
    progress: Notify,
}

impl Compaction {
    fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.state.lock().expect("no panic under this lock"))
    }

    pub(crate) fn set_background(&self) {
        self.is_background.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_background(&self) -> bool {
        self.is_background.load(Ordering::SeqCst)
    }

    /// A client's change was committed under `sequence`.
    pub(crate) fn note(&self, index: ContainerIndex, sequence: Sequence, changed: Changed) {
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
    fn note_coded(&self, now: Instant, job: CodingJob, earned_bytes: u64) {
        self.with(|state| state.credit.earn(now, job.used_percent, earned_bytes));
        self.progress.notify_waiters();
    }

    /// A merge has moved `bytes`. They are debt like a client's, for it left as many dead.
    pub(crate) fn note_merge(&self, index: ContainerIndex, bytes: u64) {
        if bytes > 0 {
            self.note(index, Sequence(0), Changed::Written(bytes));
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

    /// Lets moves open again after [`Attachment::pause_moves`].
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
}

impl Attachment {
    /// Compacts until the attachment ends.
    pub(crate) async fn compact(self: Arc<Self>, budget: Arc<Budget>) {
        let merging = async {
            // A merge gives a block its neighbour's version, which could outrank another holder's write.
            if self.env.tuning().merge_blobs && !self.is_clustered() {
                let _stopped_or_fenced = self.keep_merging(&budget).await;
            }
        };
        let working = pin!(join(self.take_steps(&budget), merging));
        select(pin!(self.state.wait_lost()), working).await;
        if let Some(stalls) = self.stalls.get() {
            stalls.jobs.forget(|container, job| {
                container.disk == self.record.disk && matches!(job, Job::Compaction | Job::Merge)
            });
        }
    }

    async fn take_steps(&self, budget: &Budget) -> Result<(), IoError> {
        let compaction = &self.compaction;
        let (mut ended, mut took) = (self.env.now(), Duration::ZERO);
        let mut payment = MaybeDone::Done(());
        while !compaction.with(|state| state.stopped) {
            let raised = pin!(compaction.pace_raised.notified());
            let Some((index, pace)) = self.plan() else {
                let _raised_or_due = self.env.timeout(GENTLE_PAUSE, raised).await;
                continue;
            };
            if pace != Pace::Full {
                let pause = if pace == Pace::Brisk {
                    took
                } else {
                    GENTLE_PAUSE
                };
                let rested = pin!(join(self.env.sleep_until(ended + pause), &mut payment));
                if let Either::Left(_) = select(raised, rested).await {
                    continue;
                }
            }
            // At full pace what is owed is forgiven; it must not keep its place in a shared queue.
            payment = MaybeDone::Done(());
            let began = self.env.now();
            let transferred_bytes = self.take_step(index).await?;
            ended = self.env.now();
            took = ended.since(began).min(GENTLE_PAUSE);
            if pace != Pace::Full {
                payment = maybe_done(budget.pay(transferred_bytes));
            }
        }
        Ok(())
    }

    fn plan(&self) -> Option<(ContainerIndex, Pace)> {
        let (now, is_idle) = (self.env.now(), self.is_idle());
        if self.lineage().is_some() {
            self.compaction
                .with(|state| state.pacer.expect_history(now));
        }
        self.update_crowding(now);
        let plan = self.compaction.with(|state| state.pacer.plan(now, is_idle));
        if plan.is_some_and(|(_, pace)| pace > Pace::Gentle) {
            return plan;
        }
        let containers = self.known_containers();
        self.compaction.with(|state| {
            for container in containers {
                state.pacer.know(container.id.index);
            }
            state.pacer.plan(now, is_idle)
        })
    }

    /// Tells the pacer how full the stores are. Below feature level 12 a disk with history keeps the
    /// usual threshold, since the listing of its rows has no other.
    fn update_crowding(&self, now: Instant) {
        let is_due = self.compaction.with(|state| state.crowding_due <= now);
        if !is_due {
            return;
        }
        let cluster = self.groups.directory().view().state;
        if cluster.feature_level < hedgerow_protocol::LEVEL_STAGING {
            return;
        }
        let containers = self.known_containers();
        let placements = containers.iter().filter_map(|one| one.placement());
        let crowding = placements.map(|one| Crowding::of(&cluster, &one)).max();
        let crowding = crowding.filter(|_| self.lineage().is_none() || self.has_grains());
        self.compaction.with(|state| {
            state.pacer.set_crowding(crowding.unwrap_or_default());
            state.crowding_due = now + CROWDING_PERIOD;
        });
    }

    /// Returns the bytes that it read and wrote.
    async fn take_step(&self, index: ContainerIndex) -> Result<u64, IoError> {
        let (container, began) = (self.container(index), self.env.now());
        let step = self.compaction.with(|state| {
            state.step_began = Some(began);
            state.pacer.begin(index)
        });
        let (outcome, transferred_bytes) = match step {
            Step::Count { after } => {
                let crowding = self.compaction.crowding();
                let counting = count_garbage(&self.groups, container.id, after, crowding);
                (counting.await, 0)
            }
            Step::Move { from } => self.relocate(&container, from).await?,
        };
        if matches!(outcome, Outcome::Failed(_)) {
            // The container may have moved to another shard.
            self.refresh_directory().await;
        }
        let now = self.env.now();
        let has_ended = self.compaction.with(|state| {
            state.step_began = None;
            if matches!(outcome, Outcome::Moved { bytes: 1.., .. }) {
                state.merges.note(index);
            }
            state.pacer.end(index, outcome, now)
        });
        if has_ended {
            self.note_pass_ended(&container, Job::Compaction);
        }
        self.compaction.progress.notify_waiters();
        Ok(transferred_bytes)
    }

    /// Delays a write while the disk has more garbage than its bound allows.
    pub(crate) async fn wait_for_compaction(&self, operation: &Operation) {
        let delay_until = || self.compaction.delay_until(|| self.env.now());
        if delay_until().is_none() {
            return;
        }
        let below_limit = pin!(async {
            loop {
                let progress = self.compaction.progress.notified();
                let Some(until) = delay_until() else { return };
                if self.env.deadline(until, progress).await.is_err() {
                    return;
                }
            }
        });
        let _wait = operation.trace.wait(IoStage::Pacing, || None);
        let (cancelled, lost) = (pin!(operation.cancelled()), pin!(self.state.wait_lost()));
        let over = select(select(cancelled, lost), below_limit);
        let _over_or_overdue = self.env.timeout(WRITE_DELAY_MAX, over).await;
    }

    /// Takes a sequence for a move, unless there is none or the disk is being detached. It waits for
    /// a pause to end; the term then stays the same until [`Compaction::close_move`].
    pub(crate) async fn open_move(
        &self,
        container: &Container,
    ) -> Result<Option<(Sequence, Arc<Operation>)>, IoError> {
        loop {
            let resumed = self.compaction.progress.notified();
            if self.compaction.with(|state| state.is_paused) {
                resumed.await;
                continue;
            }
            self.ensure_fenced(container).await?;
            let opened = self.compaction.with(|state| {
                let is_ready = !state.is_paused && self.is_fenced(container);
                is_ready.then(|| state.open_move(container))
            });
            if let Some(opened) = opened {
                return Ok(opened);
            }
        }
    }

    /// Voids the open move, and keeps others from opening until [`Compaction::resume_moves`]. Passes
    /// and debt stay as they are.
    pub(crate) async fn pause_moves(&self) {
        self.compaction.with(|state| state.is_paused = true);
        self.withdraw_move().await;
    }

    /// Ends compaction before a detach. A move in progress is voided, so that the last low-water mark
    /// covers it; if the shard is silent, the next fence frees its blob.
    pub(crate) async fn stop_compaction(&self) {
        self.compaction.with(|state| state.stopped = true);
        let _closed_or_overdue = self.env.timeout(STOP_TIMEOUT, self.withdraw_move()).await;
    }

    /// Returns when no move is open, or the attachment is lost.
    async fn withdraw_move(&self) {
        loop {
            let progress = self.compaction.progress.notified();
            let is_open = self.compaction.with(|state| {
                for open in &state.open {
                    open.operation.cancel();
                }
                !state.open.is_empty()
            });
            if !is_open || self.is_lost() {
                return;
            }
            progress.await;
        }
    }
}
