//! [`ActivePath`]: runs the I/O of one controller under its claim.
//!
//! Invariants: no request begins once the controller has stopped; a change returns only when it can
//! no longer take effect, or with an unknown outcome, which closes the controller.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use hedgerow_env::{BoxFuture, Env, Instant, Latch};
use hedgerow_ports::{BlockDevice, BlockError, Claim, ClaimState, OperationTag};
use tokio::sync::oneshot;

use crate::catalog::Subsystem;
use crate::command::Status;
use crate::controller::PathHealth;
use crate::ending::Ending;
use crate::io::{DEALLOCATE_BYTES_MAX, DEALLOCATE_RANGES_MAX};

/// A command that takes longer is cancelled, and the host sends it again. Linux would reset the
/// controller after 30 s. A write waits 15 s for space, and that error must reach the host.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);
/// A path has stalled only if a request has waited this long for the disk, and not for memory or data.
const STALL_TIME: Duration = Duration::from_secs(10);
/// The pause before a request that found the disk unavailable is made again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Shared by the commands that are running.
pub(crate) struct ActivePath {
    env: Env,
    subsystem: Arc<dyn Subsystem>,
    claim: Arc<dyn Claim>,
    pub(crate) device: Arc<dyn BlockDevice>,
    /// The controller's: why its I/O has ended.
    stopped: Latch<Ending>,
    tags: AtomicU64,
    /// Requests that the disk has answered for good.
    answered: AtomicU64,
    _in_use: oneshot::Sender<()>,
}

/// What a command needs to know when its time is up.
#[derive(Clone, Copy)]
struct Attempt {
    began: Instant,
    deadline: Instant,
    answered_before: u64,
    /// The status for a failure of the medium.
    medium_error: Status,
}

impl ActivePath {
    /// The receiver resolves when the path has been dropped, so when its last command has ended.
    pub(crate) fn new(
        env: Env,
        subsystem: Arc<dyn Subsystem>,
        claim: Arc<dyn Claim>,
        stopped: Latch<Ending>,
    ) -> (Arc<Self>, oneshot::Receiver<()>) {
        let (in_use, unused) = oneshot::channel();
        let path = Self {
            env,
            subsystem,
            device: claim.device(),
            claim,
            stopped,
            tags: AtomicU64::new(0),
            answered: AtomicU64::new(0),
            _in_use: in_use,
        };
        (Arc::new(path), unused)
    }

    /// For the controller's timers. The caller's reference must be the only one that is no command's.
    pub(crate) fn health(self: &Arc<Self>) -> PathHealth {
        PathHealth {
            claim: self.claim.state(),
            is_busy: Arc::strong_count(self) > 1,
            answered: self.answered.load(Relaxed),
        }
    }

    pub(crate) async fn read(
        &self,
        offset: u64,
        length: u32,
        deadline: Instant,
    ) -> Result<Bytes, Status> {
        let attempt = self.attempt(deadline, Status::UNRECOVERED_READ_ERROR);
        loop {
            self.check(attempt)?;
            let mut reading = self.device.read(offset, length);
            let Some(result) = self.until_interrupted(attempt, &mut reading).await else {
                return Err(Status::PATH_ERROR);
            };
            if let Some(result) = self.settle(attempt, result).await {
                return result;
            }
        }
    }

    pub(crate) async fn write(
        &self,
        offset: u64,
        data: Bytes,
        deadline: Instant,
    ) -> Result<(), Status> {
        let write = |tag| self.device.write(offset, data.clone(), tag);
        self.change(deadline, write).await
    }

    pub(crate) async fn write_zeroes(
        &self,
        range: Range<u64>,
        unmap: bool,
        deadline: Instant,
    ) -> Result<(), Status> {
        let length = range.end - range.start;
        let write = |tag| self.device.write_zeroes(range.start, length, unmap, tag);
        self.change(deadline, write).await
    }

    /// A host may ignore the limits that it was told, so long ranges and lists run in parts.
    pub(crate) async fn deallocate(
        &self,
        ranges: Vec<Range<u64>>,
        deadline: Instant,
    ) -> Result<(), Status> {
        let mut parts = ranges.into_iter().flat_map(|Range { start, end }| {
            let starts = (0..(end - start).div_ceil(DEALLOCATE_BYTES_MAX))
                .map(move |number| start + number * DEALLOCATE_BYTES_MAX);
            starts.map(move |start| start..end.min(start + DEALLOCATE_BYTES_MAX))
        });
        loop {
            let some = Vec::from_iter(parts.by_ref().take(DEALLOCATE_RANGES_MAX.into()));
            if some.is_empty() {
                return Ok(());
            }
            let changes = (some.into_iter()).map(|part| self.write_zeroes(part, true, deadline));
            // Joined, not raced: each must settle before the command ends.
            let results = join_all(Vec::from_iter(changes)).await;
            results.into_iter().collect::<Result<(), _>>()?;
        }
    }

    pub(crate) async fn flush(&self, deadline: Instant) -> Result<(), Status> {
        self.change(deadline, |_| self.device.flush()).await
    }

    async fn change(
        &self,
        deadline: Instant,
        start: impl Fn(OperationTag) -> BoxFuture<'static, Result<(), BlockError>>,
    ) -> Result<(), Status> {
        let attempt = self.attempt(deadline, Status::WRITE_FAULT);
        loop {
            self.check(attempt)?;
            let tag = OperationTag(self.tags.fetch_add(1, Relaxed));
            let mut changing = start(tag);
            let result = match self.until_interrupted(attempt, &mut changing).await {
                Some(result) => result,
                None => join(self.device.cancel(tag), changing).await.1,
            };
            if let Some(result) = self.settle(attempt, result).await {
                return result;
            }
        }
    }

    fn attempt(&self, deadline: Instant, medium_error: Status) -> Attempt {
        Attempt {
            began: self.env.now(),
            deadline,
            answered_before: self.answered.load(Relaxed),
            medium_error,
        }
    }

    /// Whether a request may begin.
    fn check(&self, attempt: Attempt) -> Result<(), Status> {
        match self.stopped.get().is_none() && self.env.now() < attempt.deadline {
            true => Ok(()),
            false => Err(Status::PATH_ERROR),
        }
    }

    /// `None` if the controller has stopped or the command's time is up.
    async fn until_interrupted<T>(
        &self,
        attempt: Attempt,
        request: &mut BoxFuture<'static, T>,
    ) -> Option<T> {
        let in_time = self.env.deadline(attempt.deadline, request);
        let result = self.stopped.unless_set(in_time).await.ok()?;
        if result.is_err() {
            self.note_overdue(attempt);
        }
        result.ok()
    }

    /// Ends the path if the disk has answered nothing during a command's whole time. Hosts cannot
    /// choose another path, so they would resend their commands here for ever.
    fn note_overdue(&self, attempt: Attempt) {
        let is_silent = self.answered.load(Relaxed) == attempt.answered_before
            && self.env.now() >= attempt.began + STALL_TIME;
        if is_silent && !self.device.is_throttled() && self.subsystem.has_other_paths() {
            self.stopped.set(Ending::Stalled);
        }
    }

    /// The command's result; `None`, after a pause, if the request is to be made again.
    async fn settle<T>(
        &self,
        attempt: Attempt,
        result: Result<T, BlockError>,
    ) -> Option<Result<T, Status>> {
        let result = match result {
            Ok(value) => Ok(value),
            Err(BlockError::NoSpace) => Err(Status::CAPACITY_EXCEEDED),
            Err(BlockError::OutOfRange) => Err(Status::OUT_OF_RANGE),
            Err(BlockError::ReadOnly) => Err(Status::WRITE_PROTECTED),
            Err(BlockError::Reserved) => Err(Status::RESERVATION_CONFLICT),
            Err(BlockError::Gone) => Err(Status::INVALID_NAMESPACE),
            Err(BlockError::Medium(_)) => Err(attempt.medium_error),
            Err(BlockError::OutcomeUnknown) => {
                self.stopped.set(Ending::OutcomeUnknown);
                return Some(Err(Status::PATH_ERROR));
            }
            Err(BlockError::Cancelled) if self.check(attempt).is_err() => return None,
            Err(
                BlockError::Busy
                | BlockError::Unavailable
                | BlockError::Key(_)
                | BlockError::Cancelled,
            ) => {
                self.pause(attempt).await;
                return None;
            }
        };
        self.answered.fetch_add(1, Relaxed);
        Some(result)
    }

    async fn pause(&self, attempt: Attempt) {
        if self.claim.state() == ClaimState::Ended {
            return self.stopped.set(Ending::ClaimEnded);
        }
        let paused = self.stopped.unless_set(self.env.sleep(RETRY_PAUSE)).await;
        if paused.is_ok() && self.env.now() >= attempt.deadline {
            self.note_overdue(attempt);
        }
    }
}
