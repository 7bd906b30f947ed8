//! Lets writes that have arrived together share a blob.

use std::task::Poll;

/// How often a collector yields while its blob grows.
const YIELDS_MAX: usize = 4;

/// Yields to the other ready tasks for as long as the count of `waiting` writes rises. The writes of one
/// socket read are in those tasks.
pub(crate) async fn gather(waiting: impl Fn() -> usize) {
    let mut seen = 0;
    for _ in 0..YIELDS_MAX {
        match waiting() {
            count if count > seen => seen = count,
            _ => return,
        }
        yield_now().await;
    }
}

/// Lets the other ready tasks run once.
async fn yield_now() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
