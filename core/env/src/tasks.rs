//! Tasks. Every task spawned here has its [`Env`] in a thread-local while it is polled; that is the
//! only ambient state of the program, and it exists for the Raft runtime's static functions.

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::{BoxFuture, Env};

/// Why a node stops itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HaltReason {
    /// A broken invariant: continuing could lose or corrupt data.
    Invariant(String),
    /// A disk that held journal or Pages state failed a call (a failed sync is never retried). No
    /// other error is named so: the simulator tolerates this where it failed a disk, and only there.
    DiskFailed(String),
    /// A peer knows more of this store than the store itself: an old image was restored.
    RolledBack(String),
    /// Something that the node cannot serve without is not to be had, though its disks work: an
    /// address in use, a record that does not decode.
    CannotServe(String),
    /// The cluster has committed to something that this build does not know: upgrade the node. Nothing is
    /// wrong with its disks.
    BuildTooOld(String),
    /// An operator removed this node from the cluster.
    Removed(String),
}

impl std::fmt::Display for HaltReason {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Invariant(text) => write!(formatter, "broken invariant: {text}"),
            Self::DiskFailed(text) => write!(formatter, "disk failed: {text}"),
            Self::RolledBack(text) => write!(formatter, "store rolled back: {text}"),
            Self::CannotServe(text) => write!(formatter, "cannot serve: {text}"),
            Self::BuildTooOld(text) => write!(formatter, "upgrade this node: {text}"),
            Self::Removed(text) => write!(formatter, "removed from the cluster: {text}"),
        }
    }
}

/// The tasks seam of one node.
pub trait Tasks: Send + Sync {
    /// Runs `future` to its end unless aborted or the node stops.
    fn spawn(&self, name: &'static str, future: BoxFuture<'static, ()>) -> TaskHandle;
    /// Runs a blocking job: on a bounded thread pool in production; in place, its time charged
    /// afterwards, in the simulator.
    fn blocking(&self, name: &'static str, job: Box<dyn FnOnce() + Send>)
    -> BoxFuture<'static, ()>;
    /// Whether [`Env::inline`] may run a job in the calling task.
    fn allows_inline_jobs(&self) -> bool {
        false
    }

    /// Completes once the other tasks that are ready have had a turn.
    fn yield_now(&self) -> BoxFuture<'static, ()> {
        let mut has_yielded = false;
        Box::pin(std::future::poll_fn(move |context| {
            if std::mem::replace(&mut has_yielded, true) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        }))
    }

    /// Stops this node: nothing of it acts afterwards. In production the process exits when the
    /// node is alone in it. After a failed disk it closes the disk instead, and may restart the node.
    fn halt(&self, reason: HaltReason);
}

/// Aborts a task at its next suspension.
pub trait AbortHandle: Send + Sync {
    /// Aborts; harmless when the task has ended.
    fn abort(&self);
}

/// A running task. Dropping the handle lets the task run on.
pub struct TaskHandle(Arc<dyn AbortHandle>);

impl TaskHandle {
    /// Wraps an implementation's abort handle.
    #[must_use]
    pub fn new(handle: Arc<dyn AbortHandle>) -> Self {
        Self(handle)
    }

    /// Aborts the task at its next suspension.
    pub fn abort(&self) {
        self.0.abort();
    }

    /// A guard that aborts the task when dropped.
    #[must_use]
    pub fn abort_on_drop(self) -> AbortOnDrop {
        AbortOnDrop(self)
    }
}

/// Aborts its task when dropped.
pub struct AbortOnDrop(TaskHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

thread_local! {
    static CURRENT: RefCell<Option<Env>> = const { RefCell::new(None) };
}

/// The [`Env`] of the task that is being polled on this thread, if any.
#[must_use]
pub fn current_env() -> Option<Env> {
    CURRENT.with(|current| current.borrow().clone())
}

/// Wraps `future` so that [`current_env`] finds `env` whenever it is polled (and while it is dropped
/// after a last poll it finds nothing). [`Env::spawn`] does this for every task.
pub fn with_current_env<T: Send + 'static>(
    env: Env,
    future: BoxFuture<'static, T>,
) -> BoxFuture<'static, T> {
    let env = Some(env);
    Box::pin(InEnv { env, future })
}

struct InEnv<T> {
    /// Changes places with what is current while the future is polled.
    env: Option<Env>,
    future: BoxFuture<'static, T>,
}

impl<T> Future for InEnv<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let Self { env, future } = &mut *self;
        let _exchanged = Exchanged::new(env);
        future.as_mut().poll(context)
    }
}

/// Puts the previous value back even when the poll panics.
struct Exchanged<'a>(&'a mut Option<Env>);

impl<'a> Exchanged<'a> {
    fn new(env: &'a mut Option<Env>) -> Self {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, env));
        Self(env)
    }
}

impl Drop for Exchanged<'_> {
    fn drop(&mut self) {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, self.0));
    }
}
