//! [`Interruption`]: a signal that ends a test early, whatever phase it is in.

use std::pin::pin;

use futures_util::future::{Either, FutureExt as _, Shared, select};
use hedgerow_env::BoxFuture;

/// Why an interrupted test that found nothing is not *valid*.
pub const INTERRUPTED: &str = "the test was interrupted before its end";

/// Once it has happened, it cancels all later work too.
pub(super) struct Interruption(Shared<BoxFuture<'static, ()>>);

impl Interruption {
    /// Happens when `signal` completes.
    pub(super) fn new(signal: BoxFuture<'static, ()>) -> Self {
        Self(signal.shared())
    }

    /// Awaits `work`. Returns `None`, and drops `work`, if the test is interrupted first.
    pub(super) async fn or<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        match select(self.0.clone(), pin!(work)).await {
            Either::Left(_) => None,
            Either::Right((output, _)) => Some(output),
        }
    }
}
