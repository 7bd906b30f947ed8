//! [`Demand`]: requests that wait for a result which a driver produces.
//!
//! Invariants: a request gets a result whose production began after it was made; requests that
//! wait together share one; their number is bounded.

use std::sync::Mutex;

use tokio::sync::{Notify, oneshot};

/// Requests that may wait: one for each container that clients begin to write at the same time.
const WAITING_MAX: usize = 4096;

/// A waiting request: its question, and where its answer goes.
pub(crate) type Request<Q, T> = (Q, oneshot::Sender<T>);

/// Requests for a `T`, each with a `Q`.
pub(crate) struct Demand<Q, T> {
    waiting: Mutex<Vec<Request<Q, T>>>,
    asked: Notify,
}

impl<Q, T> Default for Demand<Q, T> {
    fn default() -> Self {
        Self {
            waiting: Mutex::default(),
            asked: Notify::new(),
        }
    }
}

impl<Q, T> Demand<Q, T> {
    /// Waits for the next result; `None` if the driver fails to produce it, or too many wait.
    pub(crate) async fn ask(&self, question: Q) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock().expect("no panic under this lock");
            waiting.retain(|(_, answer)| !answer.is_closed());
            if waiting.len() >= WAITING_MAX {
                return None;
            }
            waiting.push((question, answer));
        }
        self.asked.notify_one();
        answered.await.ok()
    }

    /// Completes when a request may be waiting.
    pub(crate) async fn asked(&self) {
        self.asked.notified().await;
    }

    /// The requests that wait now.
    pub(crate) fn take(&self) -> Vec<Request<Q, T>> {
        let mut waiting = self.waiting.lock().expect("no panic under this lock");
        waiting.retain(|(_, answer)| !answer.is_closed());
        std::mem::take(&mut *waiting)
    }
}
