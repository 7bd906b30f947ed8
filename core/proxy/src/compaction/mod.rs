//! [`Mover`]: rewrites a disk's data without changing its contents, to free garbage, merge small blobs,
//! code data and flatten a clone. It takes its steps from `Pacing`.
//!
//! Invariants: one step of compaction at a time, beside one of `merge`; the operator's limit holds
//! unless writers wait. It ends with the attachment.

mod budget;
mod coding;
mod flatten;
mod merge;
mod pack;
mod readable;
mod relocate;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{Either, MaybeDone, join, maybe_done, select};
use hedgerow_env::{ContainerIndex, Env};
use hedgerow_net::GroupClient;

pub(crate) use self::budget::Budget;
pub use self::budget::SharedLimit;
pub(crate) use self::flatten::{chain_of, inherited};
pub(crate) use self::merge::{Merged, has_room, scattered_request};
pub(crate) use self::relocate::{ASK_TIMEOUT, count_garbage};
use crate::container::Containers;
use crate::error::IoError;
use crate::fence::Fences;
use crate::lease::DiskLease;
use crate::pacing::{CompactionStep, Pace, Pacing, StepOutcome};
use crate::placement::Placer;
use crate::read::MapReader;
use crate::stack::Stack;
use crate::stalls::Job;
use crate::write::BlobWriter;

/// Pause between two steps while there is little garbage: with at most 1 MiB in each, half a MiB a
/// second beside clients that move hundreds.
const GENTLE_PAUSE: Duration = Duration::from_secs(2);

/// Moves the data of one attachment, or of a detached disk under a compactor's grant.
pub(crate) struct Mover {
    env: Env,
    groups: GroupClient,
    lease: Arc<DiskLease>,
    containers: Arc<Containers>,
    placer: Arc<Placer>,
    fences: Arc<Fences>,
    pacing: Arc<Pacing>,
    reader: Arc<MapReader>,
    writer: Arc<BlobWriter>,
    budget: Arc<Budget>,
    /// The containers in which a turn of erasure coding is under way.
    coding: Mutex<BTreeSet<ContainerIndex>>,
    /// The same for a step of flattening.
    flattening: Mutex<BTreeSet<ContainerIndex>>,
}

impl Mover {
    pub(crate) fn new(stack: &Stack, budget: Arc<Budget>) -> Self {
        Self {
            env: stack.transport.env().clone(),
            groups: stack.transport.groups().clone(),
            lease: Arc::clone(&stack.lease),
            containers: Arc::clone(&stack.containers),
            placer: Arc::clone(&stack.placer),
            fences: Arc::clone(&stack.fences),
            pacing: Arc::clone(&stack.pacing),
            reader: Arc::clone(&stack.reader),
            writer: Arc::clone(&stack.writer),
            budget,
            coding: Mutex::default(),
            flattening: Mutex::default(),
        }
    }

    /// Compacts until the attachment ends.
    pub(crate) async fn compact(self: Arc<Self>) {
        let merging = async {
            if self.env.tuning().merge_blobs {
                let _stopped_or_fenced = self.keep_merging().await;
            }
        };
        let working = pin!(join(self.take_steps(), merging));
        select(pin!(self.lease.wait_lost()), working).await;
        self.lease.forget_jobs();
    }

    async fn take_steps(&self) -> Result<(), IoError> {
        let (mut ended, mut took) = (self.env.now(), Duration::ZERO);
        let mut payment = MaybeDone::Done(());
        while !self.pacing.is_stopped() {
            let raised = pin!(self.pacing.pace_raised());
            let Some((index, pace)) = self.pacing.plan() else {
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
                payment = maybe_done(self.budget.pay(transferred_bytes));
            }
        }
        Ok(())
    }

    /// Returns the bytes that it read and wrote.
    async fn take_step(&self, index: ContainerIndex) -> Result<u64, IoError> {
        let container = self.containers.get(index);
        let (outcome, transferred_bytes) = match self.pacing.begin_step(index) {
            CompactionStep::Count { after } => {
                let crowding = self.pacing.crowding();
                let counting = count_garbage(&self.groups, container.id, after, crowding);
                (counting.await, 0)
            }
            CompactionStep::Move { from } => self.relocate(&container, from).await?,
        };
        if matches!(outcome, StepOutcome::Failed(_)) {
            // The container may have moved to another shard.
            self.lease.refresh_directory().await;
        }
        if self.pacing.end_step(index, outcome) {
            self.lease.note_pass_ended(&container, Job::Compaction);
        }
        Ok(transferred_bytes)
    }
}

fn locked(indices: &Mutex<BTreeSet<ContainerIndex>>) -> MutexGuard<'_, BTreeSet<ContainerIndex>> {
    indices.lock().expect("no panic under this lock")
}
