//! [`Progress`]: how far a job is, and the way to stop it.

use std::fmt;
use std::sync::{Mutex, MutexGuard};

use hedgerow_env::ByteCount;

use crate::{BackupError, Result};

/// Shared between a job and whoever watches it.
#[derive(Debug, Default)]
pub struct Progress(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    view: ProgressView,
    is_interrupted: bool,
}

/// How far a job is at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProgressView {
    /// What it is doing.
    pub activity: String,
    /// Bytes that are done.
    pub done_bytes: u64,
    /// Bytes in all; 0 while that is unknown.
    pub total_bytes: u64,
}

impl fmt::Display for ProgressView {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.activity)?;
        if self.total_bytes == 0 {
            return Ok(());
        }
        let (done, total) = (ByteCount(self.done_bytes), ByteCount(self.total_bytes));
        write!(formatter, ": {done} of {total}")
    }
}

impl Progress {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic under this lock")
    }

    /// How far the job is now.
    #[must_use]
    pub fn view(&self) -> ProgressView {
        self.state().view.clone()
    }

    /// Asks the job to clean up and end with [`BackupError::Interrupted`].
    pub fn interrupt(&self) {
        self.state().is_interrupted = true;
    }

    pub(crate) fn check(&self) -> Result<()> {
        match self.state().is_interrupted {
            true => Err(BackupError::Interrupted),
            false => Ok(()),
        }
    }

    pub(crate) fn doing(&self, activity: impl Into<String>) {
        self.state().view.activity = activity.into();
    }

    pub(crate) fn begin(&self, total_bytes: u64) {
        let view = &mut self.state().view;
        (view.done_bytes, view.total_bytes) = (0, total_bytes);
    }

    pub(crate) fn advance(&self, bytes: u64) {
        let view = &mut self.state().view;
        view.done_bytes = view.done_bytes.saturating_add(bytes).min(view.total_bytes);
    }
}
