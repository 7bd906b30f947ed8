//! [`Shared`]: one part of a holder's state, with the signal that all parts have in common.

use std::sync::{Arc, Mutex};

use tokio::sync::Notify;

/// State that guards can reach when they are dropped. No guard may be dropped within `with`.
pub(super) struct Shared<T> {
    state: Arc<Mutex<T>>,
    changed: Arc<Notify>,
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self {
            state: Arc::clone(&self.state),
            changed: Arc::clone(&self.changed),
        }
    }
}

impl<T> Shared<T> {
    pub(super) fn new(state: T, changed: &Arc<Notify>) -> Self {
        Self {
            state: Arc::new(Mutex::new(state)),
            changed: Arc::clone(changed),
        }
    }

    pub(super) fn with<R>(&self, action: impl FnOnce(&mut T) -> R) -> R {
        action(&mut self.state.lock().expect("no panic under this lock"))
    }

    /// Makes a change, and wakes the holder's waiting tasks if that returns true.
    pub(super) fn signal(&self, change: impl FnOnce(&mut T) -> bool) {
        if self.with(change) {
            self.changed.notify_waiters();
        }
    }

    /// Makes a change, and wakes the holder's waiting tasks.
    pub(super) fn update(&self, change: impl FnOnce(&mut T)) {
        self.with(change);
        self.changed.notify_waiters();
    }
}
