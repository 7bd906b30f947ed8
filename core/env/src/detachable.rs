//! [`Detachable`]: work that must not stop half-way, without the cost of a task.
//!
//! Invariant: it runs to its end, in the caller's task or, once that drops it, in one of its own.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use crate::{BoxFuture, Env};

/// The caller has to poll it or drop it: others may be waiting for the work.
pub struct Detachable<T: 'static> {
    env: Env,
    name: &'static str,
    work: Option<BoxFuture<'static, T>>,
}

impl<T> Detachable<T> {
    /// `name` is that of the task, if it needs one.
    #[must_use]
    pub fn new(env: Env, name: &'static str, work: BoxFuture<'static, T>) -> Self {
        let work = Some(work);
        Self { env, name, work }
    }
}

impl<T> Future for Detachable<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let work = self.work.as_mut().expect("not polled after its end");
        let output = ready!(work.as_mut().poll(context));
        self.work = None;
        Poll::Ready(output)
    }
}

impl<T> Drop for Detachable<T> {
    fn drop(&mut self) {
        if let Some(work) = self.work.take() {
            self.env.spawn(self.name, async move { drop(work.await) });
        }
    }
}
