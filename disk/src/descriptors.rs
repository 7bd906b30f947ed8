//! Disk calls that need a file descriptor, retried with backoff while there is none.
//!
//! EMFILE and ENFILE say nothing about the device and pass when somebody closes a file, so storage
//! code opens files and directories through these functions instead of calling the seam.
//!
//! Invariants: [`DiskError::NoDescriptors`] is never returned; a call that waits logs the cause.
//! Does not: give up. The caller's deadline, if it has one, ends the wait.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Backoff, DiskError, Env, File, OpenMode, event};

/// Most shortages end as soon as a concurrent call closes its file.
const PAUSE_FIRST: Duration = Duration::from_millis(10);
/// Well below the journal's silence timeout, which a retry has to reset.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A wait is logged when it begins and then once in so many retries: about twice a minute.
const RETRIES_PER_LOG_LINE: u64 = 32;

/// As [`hedgerow_env::Disk::open`].
///
/// # Errors
/// Any but [`DiskError::NoDescriptors`].
pub async fn open(env: &Env, path: &str, mode: OpenMode) -> Result<Arc<dyn File>, DiskError> {
    retry(env, || env.disk().open(path, mode), || {}).await
}

/// As [`hedgerow_env::Disk::list`].
///
/// # Errors
/// Any but [`DiskError::NoDescriptors`].
pub async fn list(env: &Env, directory: &str) -> Result<Vec<String>, DiskError> {
    retry(env, || env.disk().list(directory), || {}).await
}

/// As [`hedgerow_env::Disk::sync_directory`]. Only the open is ever retried, never a failed fsync.
///
/// # Errors
/// Any but [`DiskError::NoDescriptors`].
pub async fn sync_directory(env: &Env, directory: &str) -> Result<(), DiskError> {
    retry(env, || env.disk().sync_directory(directory), || {}).await
}

/// Repeats `call` while it finds no descriptor, and calls `on_shortage` before each pause.
///
/// # Errors
/// Any but [`DiskError::NoDescriptors`].
pub async fn retry<T, F>(
    env: &Env,
    call: impl Fn() -> F,
    on_shortage: impl Fn(),
) -> Result<T, DiskError>
where
    F: Future<Output = Result<T, DiskError>>,
{
    let (mut backoff, mut retries) = (Backoff::new(PAUSE_FIRST, PAUSE_MAX), 0_u64);
    loop {
        let error = match call().await {
            Err(error @ DiskError::NoDescriptors { .. }) => error,
            outcome => return outcome,
        };
        if retries.is_multiple_of(RETRIES_PER_LOG_LINE) {
            event!(env, Warn, "disk", "{error}; retrying");
        }
        on_shortage();
        env.sleep(backoff.next_pause()).await;
        retries += 1;
    }
}

#[cfg(test)]
#[path = "descriptors_tests.rs"]
mod tests;
