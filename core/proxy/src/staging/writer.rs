//! The writer's side: stages writes, and keeps each range in a task of its own.
//!
//! Invariant: whatever became of an OPEN, a CLOSE follows, unless a staged write was not committed.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use futures_util::future::select;
use hedgerow_env::{BlobName, ContainerId, Env, PlacementEpoch, Sequence, StoreId, event};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    Liveness, Quorum, RangeId, ShardCommand, ShardOutcome, ShardRefusal, StagingCommand,
};
use tokio::sync::Notify;

use super::ranges::{Activity, Cover, Next, Offer, Ranges, Stored};
use crate::attachment::container::Container;
use crate::attachment::disk::{Attachment, BACKOFF, BACKOFF_MAX};
use crate::read::fetch::REFRESH_TIMEOUT;
use crate::recovery::audit::{self, StagingStep};
use crate::write::commit::Committers;
use crate::write::domains::range_members;

/// How long a pause or a release waits for its ranges to close. A shard that answers at all does so
/// sooner, and a range that stays open only costs a recovery.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

/// Ranges of one disk at a time. A pause has to close them, and the next holder to recover them.
const RANGES_MAX: usize = 2048;

/// What the ranges of one disk share.
#[derive(Default)]
pub(crate) struct DiskStaging {
    activity: Mutex<Activity>,
    ranges: AtomicUsize,
}

impl DiskStaging {
    fn activity(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock().expect("no panic under this lock")
    }
}

/// The ranges of one container.
#[derive(Default)]
pub(crate) struct Staging {
    ranges: Mutex<Ranges>,
    /// Rung when a range that is closing has changed.
    changed: Notify,
}

impl Staging {
    fn with<T>(&self, act: impl FnOnce(&mut Ranges) -> T) -> T {
        let mut ranges = self.ranges.lock().expect("no panic under this lock");
        act(&mut ranges)
    }

    /// As [`Self::with`], and wakes whoever waits for the range to close.
    fn change<T>(&self, act: impl FnOnce(&mut Ranges) -> T) -> T {
        let (result, concerns_closing) = self.with(|ranges| {
            let was_closing = ranges.is_closing();
            (act(ranges), was_closing || ranges.is_closing())
        });
        if concerns_closing {
            self.changed.notify_waiters();
        }
        result
    }

    async fn closed(&self) {
        loop {
            let changed = self.changed.notified();
            if !self.with(|ranges| ranges.is_closing()) {
                return;
            }
            changed.await;
        }
    }
}

/// A write that may be acknowledged before its commit. If it is dropped without
/// [`StagedWrite::committed`], its range is left to recovery.
#[must_use]
pub(crate) struct StagedWrite {
    staging: Arc<Staging>,
    is_committed: bool,
    /// Only in the simulator.
    judged: Option<(Env, BlobName)>,
}

impl StagedWrite {
    /// The shard has applied its commit.
    pub(crate) fn committed(mut self) {
        self.is_committed = true;
        if let Some((env, name)) = &self.judged {
            audit::leave(env, || StagingStep::Committed(*name));
        }
    }
}

impl Drop for StagedWrite {
    fn drop(&mut self) {
        self.staging
            .change(|ranges| ranges.ended(self.is_committed));
    }
}

impl Attachment {
    /// Stages a client's write if an open range covers it; else it may begin to open one.
    ///
    /// `acknowledged` must come from replies to the write itself. A seal does not stop a member from
    /// acknowledging a blob by its name.
    pub(crate) fn stage(
        &self,
        container: &Container,
        sequence: Sequence,
        epoch: PlacementEpoch,
        acknowledged: &BTreeSet<StoreId>,
    ) -> Option<StagedWrite> {
        // While the lease holds, no revert has discarded the range, and no later holder has listed the
        // disk's containers without this one. Nothing else here depends on clocks.
        if !self.env.tuning().parallel_commits || self.is_lost() || !self.lease_holds() {
            return None;
        }
        let write = Stored {
            writer: self.writer(),
            sequence,
            epoch,
            acknowledged,
        };
        let (staging, mut activity) = (&container.staging, self.staging.activity());
        activity.note_write(self.env.now());
        let disk = *activity;
        drop(activity);
        match staging.change(|ranges| ranges.offer(disk, write)) {
            Offer::Staged => {
                let name = BlobName {
                    container: container.id,
                    writer: write.writer,
                    sequence,
                };
                audit::leave(&self.env, || StagingStep::Staged(name));
                return Some(StagedWrite {
                    judged: self
                        .env
                        .events()
                        .is_judged()
                        .then(|| (self.env.clone(), name)),
                    staging: Arc::clone(staging),
                    is_committed: false,
                });
            }
            Offer::WorthOpening => self.open_range(container),
            Offer::Unstaged => {}
        }
        None
    }

    /// Closes every range, once the writes under way have ended. One that takes too long is closed
    /// later, or recovered by the next fence.
    pub(crate) async fn close_staged(&self) {
        let mut containers = self.known_containers();
        containers.retain(|container| {
            container.staging.change(|ranges| {
                ranges.stop();
                ranges.is_closing()
            })
        });
        if containers.is_empty() {
            return;
        }
        let closed = async {
            for container in &containers {
                container.staging.closed().await;
            }
        };
        if self.env.timeout(CLOSE_TIMEOUT, closed).await.is_err() {
            let name = &self.record.name;
            event!(
                self.env,
                Info,
                "proxy",
                "{name}: a staged range is still open"
            );
        }
    }

    fn open_range(&self, container: &Container) {
        let has_room = self.staging.ranges.load(Ordering::Relaxed) < RANGES_MAX;
        let Some(placement) = container.placement().filter(|_| has_room) else {
            return;
        };
        let Some((epoch, members, quorum)) = range_members(self, &placement) else {
            return;
        };
        let Some(number) = container.staging.with(Ranges::begin) else {
            return;
        };
        self.staging.ranges.fetch_add(1, Ordering::Relaxed);
        let term = self.term();
        let is_member = |store| members.iter().any(|one| one.store == store);
        let stores = placement.writable().map(|one| one.store);
        let keeper = Keeper {
            disk: Arc::clone(&self.staging),
            were_up: stores.map(|store| (store, is_member(store))).collect(),
            env: self.env.clone(),
            groups: self.groups.clone(),
            committers: Arc::clone(&self.committers),
            home: container.id,
            container: Arc::downgrade(&self.container(container.id.index)),
            staging: Arc::clone(&container.staging),
            id: RangeId {
                writer: term.writer,
                number,
            },
        };
        let open = StagingCommand::Open {
            container: container.id,
            id: keeper.id,
            generation: term.generation,
            epoch,
            members,
        };
        self.env
            .spawn("proxy-range", keeper.run(open, epoch, quorum));
    }
}

/// Opens and closes one range. It does not keep the attachment alive, and ends with it at the latest.
struct Keeper {
    env: Env,
    groups: GroupClient,
    committers: Arc<Committers>,
    home: ContainerId,
    container: Weak<Container>,
    staging: Arc<Staging>,
    disk: Arc<DiskStaging>,
    /// The writable members, and whether each was up when the range was opened.
    were_up: Vec<(StoreId, bool)>,
    id: RangeId,
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.disk.ranges.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Keeper {
    async fn run(self, open: StagingCommand, epoch: PlacementEpoch, quorum: Quorum) {
        let is_open = self.propose(open).await;
        match self.container.upgrade().filter(|_| is_open) {
            Some(container) => {
                let cover = Cover {
                    writer: self.id.writer,
                    epoch,
                    quorum,
                    first: container.with(|state| state.sequences.upcoming()),
                };
                let now = self.env.now();
                self.staging.with(|ranges| ranges.opened(now, cover));
            }
            None => self.staging.with(Ranges::stop),
        }
        if !is_open {
            // Whatever was in the way, the next write does not try again at once.
            self.env.sleep(BACKOFF_MAX).await;
        }
        if self.wait_for_end().await {
            self.close().await;
        }
    }

    /// Whether the range is to be closed.
    async fn wait_for_end(&self) -> bool {
        loop {
            let changed = pin!(self.staging.changed.notified());
            if !self.has_same_members() {
                self.staging.with(Ranges::stop);
            }
            let (now, disk) = (self.env.now(), *self.disk.activity());
            match self.staging.with(|ranges| ranges.next(now, disk)) {
                Next::WaitUntil(end) => drop(select(changed, self.env.sleep_until(end)).await),
                Next::WaitForCommits => changed.await,
                Next::Close => return true,
                Next::Abandon => return false,
            }
        }
    }

    /// Whether a new range would name the same members.
    fn has_same_members(&self) -> bool {
        let view = self.groups.directory().view();
        let mut members = self.were_up.iter();
        members.all(|(store, was_up)| (view.store_liveness(*store) == Liveness::Up) == *was_up)
    }

    async fn close(&self) {
        let (container, id, mut backoff) = (self.home, self.id, BACKOFF);
        while !self.propose(StagingCommand::Close { container, id }).await {
            if self.container.strong_count() == 0 {
                return;
            }
            self.env.sleep(backoff.next_pause()).await;
        }
        self.staging.change(Ranges::closed);
    }

    /// Whether the shard is known to have done it.
    async fn propose(&self, command: StagingCommand) -> bool {
        let Some(group) = self.groups.directory().shard_of(self.home) else {
            return false;
        };
        let command = ShardCommand::Staging(command);
        match self.committers.propose(group, command).await {
            Ok(ShardOutcome::Done) => return true,
            Ok(ShardOutcome::Refused(ShardRefusal::Moved { .. })) => {
                self.groups.refresh(self.env.now() + REFRESH_TIMEOUT).await;
            }
            Ok(_) | Err(_) => {}
        }
        false
    }
}
