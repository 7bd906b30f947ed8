//! [`Drain`]: lets the requests that are in flight end before a node hands its clients over.
//!
//! Invariant: while it drains no request is admitted. One that arrives waits for those in flight, so
//! that its client does not use up its retries, and is then refused.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::Notify;

use crate::Instant;

#[derive(Default)]
struct State {
    is_draining: bool,
    admitted: usize,
    /// Those that wait, or are being refused.
    held: usize,
    delivered_by: Instant,
}

/// Shared by a node and its gateways.
#[derive(Clone, Default)]
pub struct Drain(Arc<(Mutex<State>, Notify)>);

/// A request, until its response has been written.
pub struct InFlight {
    drain: Drain,
    is_admitted: bool,
}

impl Drain {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.0.lock().expect("no panic under this lock")
    }

    /// Begins to drain, or admits requests again.
    pub fn set(&self, is_draining: bool) {
        if std::mem::replace(&mut self.state().is_draining, is_draining) != is_draining {
            self.0.1.notify_waiters();
        }
    }

    /// Whether every request has been answered.
    #[must_use]
    pub fn is_empty(&self, now: Instant) -> bool {
        let state = self.state();
        state.admitted + state.held == 0 && now >= state.delivered_by
    }

    /// Waits while it drains and other requests are in flight.
    pub async fn enter(&self) -> InFlight {
        self.state().held += 1;
        let mut request = InFlight {
            drain: self.clone(),
            is_admitted: false,
        };
        loop {
            let changed = pin!(self.0.1.notified());
            {
                let mut state = self.state();
                if !state.is_draining {
                    (state.held, state.admitted) = (state.held - 1, state.admitted + 1);
                    request.is_admitted = true;
                }
                if request.is_admitted || state.admitted == 0 {
                    return request;
                }
            }
            changed.await;
        }
    }
}

impl InFlight {
    /// If not, it must be refused.
    #[must_use]
    pub fn is_admitted(&self) -> bool {
        self.is_admitted
    }

    /// Its response may be in the socket's buffer until then.
    pub fn delivered_by(&self, time: Instant) {
        let mut state = self.drain.state();
        state.delivered_by = state.delivered_by.max(time);
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut state = self.drain.state();
        match self.is_admitted {
            true => state.admitted -= 1,
            false => state.held -= 1,
        }
        if state.is_draining && state.admitted == 0 {
            drop(state);
            self.drain.0.1.notify_waiters();
        }
    }
}
