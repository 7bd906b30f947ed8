//! redb's storage over a verified file of the disk crate.
//!
//! Invariants: a change that the device failed stops the node, and a failed sync is never retried: redb
//! takes no call after one that failed, and a node whose replica is mute would be taken for sound. What
//! a read found damaged is remembered, so that the store can tell damage from failure: this replica is mended or
//! replaced, and the node lives on. A call that found no space, and a read that the device failed, end this backend
//! alone, since both may pass; no later call of it reaches the file, which may be open anew by then.
//! Does not: cache, or verify (the file under it does both as far as needed).

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hedgerow_disk::{VerifiedError, VerifiedFile};
use hedgerow_env::{DiskError, Env, HaltReason};

use crate::store::health::Health;

/// The backend.
#[derive(Debug)]
pub(crate) struct Backend {
    env: EnvHandle,
    pub(crate) file: Arc<VerifiedFile>,
    health: Arc<Health>,
    length: Arc<AtomicU64>,
    is_abandoned: Arc<AtomicBool>,
}

struct EnvHandle(Env);

impl std::fmt::Debug for EnvHandle {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Env")
    }
}

fn is_full(error: &VerifiedError) -> bool {
    matches!(error, VerifiedError::Disk(DiskError::NoSpace { .. }))
}

fn is_device(error: &VerifiedError) -> bool {
    matches!(error, VerifiedError::Disk(DiskError::Device { .. }))
}

impl Backend {
    /// A backend on `file`.
    pub(crate) fn new(env: Env, file: VerifiedFile, health: Arc<Health>) -> Self {
        Self {
            env: EnvHandle(env),
            length: Arc::new(file.len().into()),
            file: Arc::new(file),
            health,
            is_abandoned: Arc::default(),
        }
    }

    /// Follows the length of the file.
    pub(crate) fn length(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.length)
    }

    /// Once this is set, no call reaches the file.
    pub(super) fn abandonment(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_abandoned)
    }

    fn failed(&self, error: VerifiedError) -> io::Error {
        if matches!(
            error,
            VerifiedError::Mismatch { .. } | VerifiedError::Damaged { .. }
        ) {
            self.health.set_damaged();
        }
        if is_full(&error) {
            self.health.set_full();
        }
        io::Error::other(error)
    }

    fn change_failed(&self, error: VerifiedError) -> io::Error {
        if is_device(&error) {
            let text = format!("Pages state: {error}");
            self.env.0.halt(HaltReason::DiskFailed(text));
        }
        self.failed(error)
    }

    fn check_running(&self) -> io::Result<()> {
        if self.is_abandoned.load(Ordering::Acquire) {
            return Err(io::Error::other("the state was converted to sorted runs"));
        }
        if self.health.waits() {
            return Err(io::Error::other(
                "stopped until the disk has space and can be read",
            ));
        }
        Ok(())
    }
}

impl redb::StorageBackend for Backend {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.check_running()?;
        self.file.read(offset, out).map_err(|error| {
            if is_device(&error) {
                self.health.set_unreadable();
            }
            self.failed(error)
        })
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.check_running()?;
        self.length.store(length, Ordering::Relaxed);
        self.file
            .set_len(length)
            .map_err(|error| self.change_failed(error))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.check_running()?;
        self.file.sync().map_err(|error| {
            // Nothing was promised on a sync that found no space: the log has it all.
            if !is_full(&error) {
                let text = format!("sync of Pages state: {error}");
                self.env.0.halt(HaltReason::DiskFailed(text));
            }
            self.failed(error)
        })
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.check_running()?;
        self.file
            .write(offset, data)
            .map_err(|error| self.change_failed(error))
    }
}
