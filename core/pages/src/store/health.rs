//! [`Health`]: what has gone wrong with a state.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

use crate::state::StateError;

/// What the store can learn of its file after a call failed.
#[derive(Debug, Default)]
pub(crate) struct Health {
    damaged: AtomicBool,
    /// It is damaged on the drive, and serves on because no peer could replace it.
    pub(crate) corrupt: AtomicBool,
    full: AtomicBool,
    unreadable: AtomicBool,
    found: Notify,
}

/// Why a state is given up while it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// A page is damaged.
    Damage,
    /// The disk had no space for it, or failed a read: that may pass.
    Waits,
}

impl Health {
    /// Whether a call found no space.
    pub(crate) fn is_full(&self) -> bool {
        self.full.load(Ordering::Acquire)
    }

    pub(super) fn set_full(&self) {
        self.full.store(true, Ordering::Release);
        self.found.notify_one();
    }

    /// Whether the device failed a read.
    pub(crate) fn is_unreadable(&self) -> bool {
        self.unreadable.load(Ordering::Acquire)
    }

    pub(super) fn set_unreadable(&self) {
        self.unreadable.store(true, Ordering::Release);
        self.found.notify_one();
    }

    /// Whether it stopped for what may pass.
    pub(crate) fn waits(&self) -> bool {
        self.is_full() || self.is_unreadable()
    }

    /// Whether a read met damage.
    pub(crate) fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Acquire)
    }

    /// Damage was met.
    pub(crate) fn set_damaged(&self) {
        self.damaged.store(true, Ordering::Release);
        self.found.notify_one();
    }

    /// The error for a call that failed with `text`, by what is known of the state.
    pub(crate) fn error(&self, text: String) -> StateError {
        if self.is_damaged() {
            StateError::Damaged(text)
        } else if self.is_full() {
            StateError::NoRoom(text)
        } else if self.is_unreadable() {
            StateError::Unreadable(text)
        } else {
            StateError::Stopped(text)
        }
    }

    /// Completes once the state cannot go on; for one waiter.
    pub(crate) async fn trouble(&self) -> Trouble {
        loop {
            if self.is_damaged() {
                return Trouble::Damage;
            }
            if self.waits() {
                return Trouble::Waits;
            }
            self.found.notified().await;
        }
    }
}
