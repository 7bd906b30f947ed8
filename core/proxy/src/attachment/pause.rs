//! Stops an attachment's writes for a snapshot, which sees only the map, or for a change of mode.
//!
//! Invariant: when the writes are paused, the log is closed, every write and move of the term has a
//! known outcome, and for a snapshot no former holder can commit.

use std::sync::Arc;

use hedgerow_env::mutants::{Mutant, active};
use tokio::sync::OwnedMutexGuard;

use super::VirtualDisk;
use crate::error::IoError;
use crate::operation::RangeGuard;

/// Keeps a disk's writes and moves back, and its term from changing, until it is dropped.
pub(crate) struct PausedWrites {
    disk: VirtualDisk,
    _writes: RangeGuard,
    _term_change: OwnedMutexGuard<()>,
}

impl Drop for PausedWrites {
    fn drop(&mut self) {
        self.disk.0.pacing.resume_moves();
        self.disk.0.log.resume();
    }
}

impl VirtualDisk {
    /// Returns when nothing is being written to the disk, by this holder or an earlier one.
    pub(crate) async fn pause_writes(&self) -> Result<PausedWrites, IoError> {
        self.fence_former_writers().await?;
        // Clients go on while the log drains, without it.
        self.close_log().await?;
        self.pause_own_writes(self.close_log()).await
    }

    /// Call [`VirtualDisk::prepare_replacement`] first. It does not wait for every shard to be fenced.
    pub(crate) async fn pause_for_replacement(&self) -> Result<PausedWrites, IoError> {
        self.pause_own_writes(self.close_log_for_replacement())
            .await
    }

    async fn pause_own_writes(
        &self,
        close_log: impl Future<Output = Result<(), IoError>>,
    ) -> Result<PausedWrites, IoError> {
        let attachment = &self.0;
        let term_change = Arc::clone(&attachment.term_change).lock_owned().await;
        // Writes first: they may be waiting for compaction.
        let paused = PausedWrites {
            _writes: attachment.inflight.lock_all().await,
            _term_change: term_change,
            disk: self.clone(),
        };
        // The end of another pause may have let it open again.
        close_log.await?;
        attachment.pacing.pause_moves().await;
        if attachment.containers.has_open_sequence() || self.is_lost() {
            return Err(IoError::Fenced);
        }
        Ok(paused)
    }

    /// Drains the write log into the map, and keeps it closed for a while.
    pub(crate) async fn close_log(&self) -> Result<(), IoError> {
        match active(Mutant::PauseLeavesLogOpen) {
            true => Ok(()),
            false => self.0.log.close().await,
        }
    }

    /// Waits for a pause to end, and for the writes that it held back. No other begins until the
    /// guard is dropped.
    pub(crate) async fn unpaused(&self) -> tokio::sync::MutexGuard<'_, ()> {
        if let Ok(unpaused) = self.0.term_change.try_lock() {
            return unpaused;
        }
        let unpaused = self.0.term_change.lock().await;
        if !self.is_lost() {
            drop(self.0.inflight.lock_all().await);
        }
        unpaused
    }
}
