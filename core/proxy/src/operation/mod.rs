//! [`InflightOperations`]: the operations under way on one disk, so that they can be cancelled, and
//! the ranges that they lock. A proxy keeps it for longer than one attachment.
//!
//! Invariants: an operation runs in a task of its own, so a caller that goes away leaves no blob name
//! half-way; it starts when it has its range lock, and is settled when it has ended.

mod range_locks;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use hedgerow_env::Env;
use hedgerow_ports::OperationTag;
use hedgerow_protocol::IoStage;
use tokio::sync::Notify;

pub(crate) use self::range_locks::Sharing;
use self::range_locks::{LockId, RangeLocks};
use crate::error::IoError;
use crate::metrics::Trace;
use crate::timeouts::NO_SPACE_TIMEOUT;

/// A state-changing operation under way.
#[derive(Default)]
pub(crate) struct Operation {
    cancelled: AtomicBool,
    pub(crate) wake: Notify,
    settled: AtomicBool,
    settle: Notify,
    space_timeout: OnceLock<Duration>,
    /// Its blobs may use the stores' reserves.
    pub(crate) uses_reserve: bool,
    /// With `uses_reserve`: members that were removed from the cluster count towards its quorums.
    pub(crate) excuses_removed: bool,
    pub(crate) trace: Trace,

    /// The batches that it has joined.
    batches: Mutex<Vec<Arc<Self>>>,
}

impl Operation {
    pub(crate) fn traced(trace: Trace) -> Self {
        Self {
            trace,
            ..Self::default()
        }
    }

    /// For acknowledged writes that full stores have refused. It waits for space for ever.
    pub(crate) fn in_reserve() -> Self {
        Self {
            space_timeout: Duration::MAX.into(),
            uses_reserve: true,
            ..Self::default()
        }
    }

    fn batches(&self) -> MutexGuard<'_, Vec<Arc<Self>>> {
        self.batches.lock().expect("no panic under this lock")
    }

    /// Cancels `batch` when this operation is cancelled.
    pub(crate) fn forward_cancel(&self, batch: &Arc<Self>) {
        self.batches().push(Arc::clone(batch));
        if self.is_cancelled() {
            batch.cancel();
        }
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::SeqCst)
    }

    /// How long it waits for space in full stores.
    pub(crate) fn space_timeout(&self) -> Duration {
        *self.space_timeout.get().unwrap_or(&NO_SPACE_TIMEOUT)
    }

    /// Sets that; the first call counts.
    pub(crate) fn set_space_timeout(&self, timeout: Duration) {
        self.space_timeout.get_or_init(|| timeout);
    }

    /// Returns once it is cancelled.
    pub(crate) async fn cancelled(&self) {
        loop {
            let woken = self.wake.notified();
            if self.is_cancelled() {
                return;
            }
            woken.await;
        }
    }

    /// Asks for its end.
    pub(crate) fn cancel(&self) {
        self.cancelled.store(true, Ordering::SeqCst);
        self.wake.notify_waiters();
        for batch in self.batches().iter() {
            batch.cancel();
        }
    }
}

/// One disk, for as long as somebody of this proxy uses it.
#[derive(Default)]
pub(crate) struct InflightOperations {
    /// Attachments are taken one at a time: a second one of the same session would end the first.
    pub(crate) attaching: tokio::sync::Mutex<()>,
    operations: Mutex<BTreeMap<OperationTag, Arc<Operation>>>,
    range_locks: Mutex<RangeLocks>,
    left: Notify,
    waiters: AtomicUsize,
    waiter_arrived: Notify,
}

/// Somebody who may be waiting for a drain. No commit of the disk is delayed until this is dropped.
pub(crate) struct Waiter<'a>(&'a InflightOperations);

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiters.fetch_sub(1, Ordering::SeqCst);
    }
}

/// A range locked until dropped.
pub(crate) struct RangeGuard {
    inflight: Arc<InflightOperations>,
    id: LockId,
}

impl Drop for RangeGuard {
    fn drop(&mut self) {
        self.inflight.range_locks().leave(self.id);
        self.inflight.left.notify_waiters();
    }
}

impl RangeGuard {
    /// Returns when the range may be changed, or the operation is cancelled.
    pub(crate) async fn granted(&self, operation: &Operation) {
        let mut waiter = None;
        loop {
            let left = self.inflight.left.notified();
            let woken = operation.wake.notified();
            if operation.is_cancelled() || self.inflight.range_locks().may_go(self.id) {
                return;
            }
            waiter.get_or_insert_with(|| self.inflight.waiter());
            futures_util::future::select(std::pin::pin!(left), std::pin::pin!(woken)).await;
        }
    }
}

/// An operation that has locked its range.
#[must_use = "it is settled only by running it"]
pub(crate) struct Entered {
    tag: OperationTag,
    pub(crate) operation: Arc<Operation>,
    lock: RangeGuard,
}

impl Entered {
    /// Runs `work` when nothing older excludes it, and settles the operation. If it is cancelled
    /// first, `work` never starts: it may not have the range.
    pub(crate) async fn run<T, E: From<IoError>>(
        self,
        work: impl Future<Output = Result<T, E>> + Unpin,
    ) -> Result<T, E> {
        let Self {
            tag,
            operation,
            lock,
        } = self;
        let trace = &operation.trace;
        trace
            .during(IoStage::RangeLock, std::pin::pin!(lock.granted(&operation)))
            .await;
        let result = match operation.is_cancelled() {
            true => Err(IoError::Cancelled.into()),
            false => work.await,
        };
        let inflight = Arc::clone(&lock.inflight);
        drop(lock);
        inflight.operations().remove(&tag);
        operation.settled.store(true, Ordering::SeqCst);
        operation.settle.notify_waiters();
        result
    }
}

impl InflightOperations {
    fn range_locks(&self) -> MutexGuard<'_, RangeLocks> {
        self.range_locks.lock().expect("no panic under this lock")
    }

    fn operations(&self) -> MutexGuard<'_, BTreeMap<OperationTag, Arc<Operation>>> {
        self.operations.lock().expect("no panic under this lock")
    }

    pub(crate) fn waiter(&self) -> Waiter<'_> {
        self.waiters.fetch_add(1, Ordering::SeqCst);
        self.waiter_arrived.notify_waiters();
        Waiter(self)
    }

    /// Returns once there is a [`Waiter`].
    pub(crate) async fn has_waiter(&self) {
        let arrived = self.waiter_arrived.notified();
        if self.waiters.load(Ordering::SeqCst) == 0 {
            arrived.await;
        }
    }

    /// Returns when every earlier change has ended. Later ones wait from the first poll on, until the
    /// guard or this future is dropped.
    pub(crate) async fn lock_all(self: &Arc<Self>) -> RangeGuard {
        let lock = RangeGuard {
            inflight: Arc::clone(self),
            id: self.range_locks().enter(0..u64::MAX, Sharing::Exclusive),
        };
        lock.granted(&Operation::default()).await;
        lock
    }

    /// Locks the disk's rows. They lie beyond every block, so only [`Self::lock_all`] excludes it.
    pub(crate) fn lock_rows(self: &Arc<Self>) -> RangeGuard {
        let rows = u64::MAX - 1..u64::MAX;
        RangeGuard {
            inflight: Arc::clone(self),
            id: self.range_locks().enter(rows, Sharing::Shared),
        }
    }

    /// Locks the range and registers the operation. The caller runs it to its end with [`Entered::run`].
    pub(crate) fn enter(
        self: &Arc<Self>,
        tag: OperationTag,
        (range, sharing): (Range<u64>, Sharing),
        trace: Trace,
    ) -> Entered {
        let lock = RangeGuard {
            inflight: Arc::clone(self),
            id: self.range_locks().enter(range, sharing),
        };
        let operation = Arc::new(Operation::traced(trace));
        self.operations().insert(tag, Arc::clone(&operation));
        Entered {
            tag,
            operation,
            lock,
        }
    }

    /// Runs a change of `range` in a new task, when nothing older excludes it. None: the process is
    /// ending.
    pub(crate) async fn run<T, E, W>(
        self: &Arc<Self>,
        env: &Env,
        tag: OperationTag,
        lock: (Range<u64>, Sharing),
        trace: Trace,
        work: impl FnOnce(Arc<Operation>) -> W,
    ) -> Option<Result<T, E>>
    where
        T: Send + 'static,
        E: From<IoError> + Send + 'static,
        W: Future<Output = Result<T, E>> + Send + 'static,
    {
        let entered = self.enter(tag, lock, trace);
        let (answer, result) = tokio::sync::oneshot::channel();
        let work = Box::pin(work(Arc::clone(&entered.operation)));
        env.spawn("proxy-operation", async move {
            drop(answer.send(entered.run(work).await));
        });
        result.await.ok()
    }

    /// Asks for the end of an operation and returns when its outcome is settled: from then on it
    /// changes nothing.
    pub(crate) async fn cancel(&self, tag: OperationTag) {
        let Some(operation) = self.operations().get(&tag).cloned() else {
            return;
        };
        operation.cancel();
        loop {
            let settled = operation.settle.notified();
            if operation.settled.load(Ordering::SeqCst) {
                return;
            }
            settled.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_change_that_is_cancelled_while_it_waits_for_its_range_never_starts() {
        let inflight = Arc::new(InflightOperations::default());
        let enter = |tag| {
            inflight.enter(
                OperationTag(tag),
                (0..512, Sharing::Exclusive),
                Trace::default(),
            )
        };
        let _older = enter(1);
        let mut waiting = Box::pin(enter(2).run(std::future::ready(Ok(()))));
        assert_eq!((&mut waiting).now_or_never(), None);
        let mut cancelling = Box::pin(inflight.cancel(OperationTag(2)));
        assert_eq!((&mut cancelling).now_or_never(), None);
        assert_eq!(waiting.now_or_never(), Some(Err(IoError::Cancelled)));
        assert_eq!(cancelling.now_or_never(), Some(()));
    }
}
