//! [`AttachmentState`]: an attachment's term, its progress from attach to loss, and its operations
//! in flight.
//!
//! An attachment is *settled* once every container that existed at the attach is fenced. It can be
//! *lost* before or after that.
//!
//! Invariants: settled, lost, owned and written never revert; exactly one caller ends an
//! attachment; a waiter registers before it checks its condition, so no wake-up from another thread
//! is missed. Only the term is behind a lock, since every request reads the flags.
//! Does not: do I/O, read the clock or log.

use std::pin::pin;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use futures_util::future::select;
use hedgerow_env::Generation;
use hedgerow_protocol::{DiskRecord, ProxySession};
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::term::{Standing, Term};
use crate::error::IoError;

/// The state that all tasks of one attachment share.
pub(crate) struct AttachmentState {
    term: Mutex<Term>,
    /// The generation that it last asked the root for after a pause; 0 before the first.
    asked_generation: AtomicU64,
    is_settled: AtomicBool,
    settled_signal: Notify,
    is_lost: AtomicBool,
    lost_signal: Notify,
    in_flight: AtomicU64,
    idle_signal: Notify,
    is_owned: AtomicBool,
    is_written: AtomicBool,
    is_read_only: OnceLock<bool>,
    directory_refresh: Arc<Semaphore>,
    copies_recheck: Arc<Semaphore>,
}

/// Work of which an attachment runs at most one instance at a time.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SingleFlight {
    /// Fetching a newer directory, because a container has moved.
    RefreshDirectory,
    /// Looking up again a range of which some copy was missing.
    RecheckCopies,
}

/// Counts an operation as in flight until dropped.
pub(crate) struct InFlight<'a>(&'a AttachmentState);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if self.0.in_flight.fetch_sub(1, SeqCst) == 1 {
            self.0.idle_signal.notify_waiters();
        }
    }
}

impl AttachmentState {
    pub(super) fn new(term: Term) -> Self {
        Self {
            term: Mutex::new(term),
            asked_generation: AtomicU64::new(0),
            is_settled: AtomicBool::new(false),
            settled_signal: Notify::new(),
            is_lost: AtomicBool::new(false),
            lost_signal: Notify::new(),
            in_flight: AtomicU64::new(0),
            idle_signal: Notify::new(),
            is_owned: AtomicBool::new(false),
            is_written: AtomicBool::new(false),
            is_read_only: OnceLock::new(),
            directory_refresh: Arc::new(Semaphore::new(1)),
            copies_recheck: Arc::new(Semaphore::new(1)),
        }
    }

    fn lock_term(&self) -> MutexGuard<'_, Term> {
        self.term.lock().expect("no panic under this lock")
    }

    /// The term does not change during `act`, which may lock containers.
    pub(crate) fn with_term<T>(&self, act: impl FnOnce(&Term) -> T) -> T {
        act(&self.lock_term())
    }

    /// Call this before asking the root for the next term, which raises the generation by one.
    pub(crate) fn expect_next_term(&self) {
        let next = self.lock_term().generation.0 + 1;
        self.asked_generation.store(next, SeqCst);
    }

    /// Whether this attachment has raised the generation to `seen` itself, or is about to. Reads
    /// are not paused, so one that began in the term before can meet the next.
    pub(super) fn has_asked_for(&self, seen: Generation) -> bool {
        (1..=self.asked_generation.load(SeqCst)).contains(&seen.0)
    }

    /// Runs `reset` and switches to `next`, as one step for [`Self::with_term`].
    pub(crate) fn begin_term(&self, next: Term, reset: impl FnOnce()) {
        let mut term = self.lock_term();
        assert!(
            next.generation > term.generation && next.writer > term.writer,
            "each term outranks the one before it"
        );
        reset();
        *term = next;
    }

    /// Applies [`Term::follow`] to the term of a clustered disk's holder.
    pub(super) fn follow(&self, record: &DiskRecord, session: ProxySession) -> Standing {
        self.lock_term().follow(record, session)
    }

    /// Every container that existed at the attach is fenced.
    pub(crate) fn mark_settled(&self) {
        self.is_settled.store(true, SeqCst);
        self.settled_signal.notify_waiters();
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.is_settled.load(SeqCst)
    }

    /// Fails once the attachment is lost, even if it had settled.
    pub(crate) async fn wait_settled(&self) -> Result<(), IoError> {
        loop {
            let (settled, lost) = (self.settled_signal.notified(), self.on_loss());
            if self.is_lost() {
                return Err(IoError::Fenced);
            }
            if self.is_settled() {
                return Ok(());
            }
            select(pin!(settled), pin!(lost)).await;
        }
    }

    /// Ends the attachment. Returns true to the first caller only.
    pub(super) fn mark_lost(&self) -> bool {
        let is_first = !self.is_lost.swap(true, SeqCst);
        if is_first {
            self.lost_signal.notify_waiters();
        }
        is_first
    }

    pub(super) fn is_lost(&self) -> bool {
        self.is_lost.load(SeqCst)
    }

    /// Completes only for a loss after this call, so a retry loop that races its pause with this
    /// cannot spin.
    pub(super) fn on_loss(&self) -> Notified<'_> {
        self.lost_signal.notified()
    }

    pub(crate) async fn wait_lost(&self) {
        let lost = self.on_loss();
        if !self.is_lost() {
            lost.await;
        }
    }

    pub(super) fn begin_operation(&self) -> InFlight<'_> {
        self.in_flight.fetch_add(1, SeqCst);
        InFlight(self)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.load(SeqCst) == 0
    }

    pub(crate) async fn wait_idle(&self) {
        loop {
            let idle = self.idle_signal.notified();
            if self.is_idle() {
                return;
            }
            idle.await;
        }
    }

    /// A caller other than a holder request uses the attachment, and will release it.
    pub(crate) fn mark_owned(&self) {
        self.is_owned.store(true, SeqCst);
    }

    pub(crate) fn is_owned(&self) -> bool {
        self.is_owned.load(SeqCst)
    }

    /// A client's change has been attempted.
    pub(crate) fn mark_written(&self) {
        self.is_written.store(true, SeqCst);
    }

    pub(crate) fn is_written(&self) -> bool {
        self.is_written.load(SeqCst)
    }

    /// The first value stays: the option is fixed when a disk is created.
    pub(crate) fn learn_read_only(&self, is_read_only: bool) {
        self.is_read_only.get_or_init(|| is_read_only);
    }

    /// `None` until it is learned, since a grant does not carry the disk's options.
    pub(crate) fn read_only(&self) -> Option<bool> {
        self.is_read_only.get().copied()
    }

    /// `None` if `job` is running already. It runs until the permit is dropped, so a cancelled
    /// job does not block the next.
    #[must_use]
    pub(crate) fn try_start(&self, job: SingleFlight) -> Option<OwnedSemaphorePermit> {
        let slot = match job {
            SingleFlight::RefreshDirectory => &self.directory_refresh,
            SingleFlight::RecheckCopies => &self.copies_recheck,
        };
        Arc::clone(slot).try_acquire_owned().ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use hedgerow_env::WriterId;

    use super::*;

    fn term(number: u64) -> Term {
        Term {
            generation: Generation(number),
            writer: WriterId(number),
            writers: vec![WriterId(number)],
            lineage: None,
            domain: None,
            takes_fills: false,
        }
    }

    fn attached() -> AttachmentState {
        AttachmentState::new(term(5))
    }

    #[test]
    fn a_generation_is_the_attachments_own_from_the_request_on() {
        let state = attached();
        let own = || [6, 7, 8].map(|seen| state.has_asked_for(Generation(seen)));
        assert_eq!(own(), [false; 3]);
        state.expect_next_term();
        assert_eq!(own(), [true, false, false]);
        state.begin_term(term(6), || {});
        assert_eq!(own(), [true, false, false]);
        state.expect_next_term();
        assert_eq!(own(), [true, true, false]);
    }

    #[test]
    fn a_new_term_begins_atomically_and_stays_settled() {
        let (state, mut was_locked) = (attached(), false);
        state.mark_settled();
        state.begin_term(term(6), || was_locked = state.term.try_lock().is_err());
        assert!(was_locked && state.is_settled());
        assert_eq!(state.with_term(|term| term.writer), WriterId(6));
    }

    #[test]
    fn settling_wakes_its_waiters() {
        let state = attached();
        let mut settled = pin!(state.wait_settled());
        assert_eq!(settled.as_mut().now_or_never(), None);
        state.mark_settled();
        assert_eq!(settled.now_or_never(), Some(Ok(())));
    }

    #[test]
    fn a_loss_wakes_all_waiters_and_overrides_settling() {
        let (state, fenced) = (attached(), Some(Err(IoError::Fenced)));
        let (mut settled, mut lost) = (pin!(state.wait_settled()), pin!(state.wait_lost()));
        assert_eq!(settled.as_mut().now_or_never(), None);
        assert_eq!(lost.as_mut().now_or_never(), None);
        let not_yet_polled = state.on_loss();
        state.mark_lost();
        assert_eq!(settled.now_or_never(), fenced);
        assert_eq!(lost.now_or_never(), Some(()));
        assert_eq!(not_yet_polled.now_or_never(), Some(()));
        state.mark_settled();
        assert_eq!(state.wait_settled().now_or_never(), fenced);
    }

    #[test]
    fn only_the_first_loss_counts() {
        let state = attached();
        assert!(!state.is_lost());
        assert!(state.mark_lost());
        let too_late = state.on_loss();
        assert!(!state.mark_lost());
        assert!(state.is_lost());
        assert_eq!(too_late.now_or_never(), None);
        assert_eq!(state.wait_lost().now_or_never(), Some(()));
    }

    #[test]
    fn idle_waits_for_the_last_operation_even_after_a_loss() {
        let state = attached();
        let (first, second) = (state.begin_operation(), state.begin_operation());
        let mut idle = pin!(state.wait_idle());
        state.mark_lost();
        drop(first);
        assert_eq!(idle.as_mut().now_or_never(), None);
        drop(second);
        // It begins between the wake-up and the waiter's next poll.
        let third = state.begin_operation();
        assert_eq!(idle.as_mut().now_or_never(), None);
        drop(third);
        assert_eq!(idle.now_or_never(), Some(()));
    }

    #[test]
    fn usage_flags_are_independent_and_read_only_is_learned_once() {
        let state = attached();
        let flags = || (state.is_owned(), state.is_written(), state.read_only());
        assert_eq!(flags(), (false, false, None));
        state.mark_owned();
        assert_eq!(flags(), (true, false, None));
        state.mark_written();
        state.learn_read_only(false);
        state.learn_read_only(true);
        assert_eq!(flags(), (true, true, Some(false)));
    }

    #[test]
    fn each_job_runs_once_at_a_time() {
        let state = attached();
        let start = || {
            [SingleFlight::RefreshDirectory, SingleFlight::RecheckCopies]
                .map(|job| state.try_start(job))
        };
        let can_start = || start().map(|permit| permit.is_some());
        let [_refresh, recheck] = start().map(Option::unwrap);
        assert_eq!(can_start(), [false, false]);
        drop(recheck);
        assert_eq!(can_start(), [false, true]);
    }
}
