//! Locks, as files in the repository. A job writes its lock and then reads the others, so of two
//! that conflict at least one sees the other, and backs off.
//!
//! Invariants: a job stops well before its lock can seem stale; whoever ignores a stale lock
//! deletes it first, and its owner looks for it before each step that needs it.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_admin::{AdminError, ErrorCode};
use hedgerow_env::{BoxFuture, WallTime};
use serde::{Deserialize, Serialize};

use crate::object::is_hex;
use crate::repository::{MARKER, SMALL_FILE_BYTES_MAX};
use crate::store::Store;
use crate::{BackupError, Progress, Repository, Result};

pub(crate) const LOCKS: &str = "locks";
/// A file that is deleted when the exclusive lock cannot be written.
const RESERVE: &str = "reserve";
const RESERVE_BYTES: usize = 256 << 10;
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// A job whose lock could not be refreshed for this long stops.
const HELD_MAX: Duration = Duration::from_secs(5 * 60);
/// A lock that is older is ignored. The rest after `HELD_MAX` is for clocks that differ.
const STALE_AFTER_MS: u64 = 15 * 60_000;
/// A backup, a restore or a check waits this long for an expiry to end.
const SHARED_WAIT_MAX: Duration = Duration::from_secs(20 * 60);
/// Otherwise only long enough to settle a race of two jobs that start together.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The longest pause between two attempts.
const PAUSE_MAX_MS: u64 = 1000;
/// The pause between attempts to delete a lock that its job could not release.
const RELEASE_RETRY: Duration = Duration::from_secs(2);

/// What a job needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Mode {
    /// Nothing is deleted meanwhile.
    Read,
    /// Nor is the disk of this identity backed up by another job.
    Backup(String),
    /// No other job runs.
    Exclusive,
}

impl Mode {
    fn conflicts_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Exclusive, _) | (_, Self::Exclusive) => true,
            (Self::Backup(one), Self::Backup(other)) => one == other,
            _ => false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Process {
    host: String,
    /// The boot, the PID namespace and the user: those who share it see each other's processes.
    scope: String,
    pid: u32,
    /// Tells the process from a later one with its PID.
    started: String,
}

/// When the process started, in ticks since boot; `None` if it has ended.
fn start_of(pid: u32) -> std::io::Result<Option<String>> {
    let status = match std::fs::read_to_string(format!("/proc/{pid}/stat")) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        status => status?,
    };
    // proc_pid_stat(5): after the name come the state, field 3, and the start, field 22.
    let mut fields = status.rsplit(") ").next().unwrap_or_default().split(' ');
    let is_zombie = fields.next() == Some("Z");
    Ok(fields.nth(18).filter(|_| !is_zombie).map(str::to_owned))
}

impl Process {
    fn own() -> Option<Self> {
        use std::os::unix::fs::MetadataExt as _;
        let kernel = |name| std::fs::read_to_string(format!("/proc/sys/kernel/{name}")).ok();
        let namespace = std::fs::metadata("/proc/self/ns/pid").ok()?.ino();
        let user = std::fs::metadata("/proc/self").ok()?.uid();
        let pid = std::process::id();
        Some(Self {
            host: kernel("hostname")?.trim().to_owned(),
            scope: format!("{}/{namespace}/{user}", kernel("random/boot_id")?.trim()),
            pid,
            started: start_of(pid).ok()??,
        })
    }

    fn has_ended(&self, asker: &Self) -> bool {
        let is_gone = |started: Option<String>| started.as_ref() != Some(&self.started);
        self.scope == asker.scope && start_of(self.pid).is_ok_and(is_gone)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LockFile {
    pub(crate) mode: Mode,
    /// For people.
    pub(crate) work: String,
    pub(crate) refreshed_ms: u64,
    pub(crate) process: Option<Process>,
}

impl LockFile {
    fn is_stale(&self, asker: &Self) -> bool {
        let processes = self.process.as_ref().zip(asker.process.as_ref());
        asker.refreshed_ms.saturating_sub(self.refreshed_ms) > STALE_AFTER_MS
            || processes.is_some_and(|(owner, asker)| owner.has_ended(asker))
    }

    fn describe(&self) -> String {
        let process = self.process.as_ref();
        let owner = process.map(|owner| format!(" (process {} on {})", owner.pid, owner.host));
        let (work, time) = (&self.work, WallTime(self.refreshed_ms));
        format!("{work}{}, last seen {time}", owner.unwrap_or_default())
    }
}

/// A lock that is held until [`Lock::during`] returns.
pub(crate) struct Lock<'a> {
    repository: &'a Repository,
    key: String,
    file: LockFile,
    is_released: AtomicBool,
}

/// Whether the lock `key` is known to be gone. A file system that is not mounted has no files, and
/// may bring the lock back.
async fn remove(store: &dyn Store, key: &str) -> bool {
    store.delete(key).await.is_ok() && store.exists(MARKER).await == Ok(true)
}

/// A node outlives its jobs, so what an outage or a cancelled job leaves would stop other jobs until
/// it is stale.
impl Drop for Lock<'_> {
    fn drop(&mut self) {
        if *self.is_released.get_mut() {
            return;
        }
        let (env, store) = (&self.repository.env, Arc::clone(&self.repository.store));
        let (clock, key) = (env.clone(), std::mem::take(&mut self.key));
        let stale_at = env.now() + Duration::from_millis(STALE_AFTER_MS);
        env.spawn("backup-unlock", async move {
            while clock.now() < stale_at {
                // First, since a write of the lock may still be under way.
                clock.sleep(RELEASE_RETRY).await;
                if remove(&*store, &key).await {
                    break;
                }
            }
        });
    }
}

impl Repository {
    /// Takes a lock for `work`, which is for people.
    pub(crate) async fn lock(
        &self,
        mode: Mode,
        work: &str,
        progress: &Progress,
    ) -> Result<Lock<'_>> {
        let (began, mut random) = (self.env.now(), self.env.random("backup-lock"));
        let mut file = LockFile {
            mode,
            work: work.to_owned(),
            refreshed_ms: 0,
            process: self.is_shared.then(Process::own).flatten(),
        };
        loop {
            file.refreshed_ms = self.env.cluster_time().estimate.0;
            let lock = Lock {
                repository: self,
                key: format!("{LOCKS}/{:016x}", random.bits()),
                file: file.clone(),
                is_released: false.into(),
            };
            match lock.write().await {
                // Nothing could ever be deleted from a full file system otherwise.
                Err(_) if file.mode == Mode::Exclusive && self.give_up_reserve().await => continue,
                written => written?,
            }
            let found = lock.conflict().await.transpose();
            let Some(found) = found else {
                return Ok(lock);
            };
            lock.release().await;
            let other = found?;
            let is_expiry = other.mode == Mode::Exclusive && file.mode != Mode::Exclusive;
            let limit = if is_expiry { SHARED_WAIT_MAX } else { WAIT_MAX };
            if self.env.now().since(began) >= limit {
                let message = format!(
                    "{} is in use by {}; a lock that is not seen for {} minutes is ignored",
                    self.location,
                    other.describe(),
                    STALE_AFTER_MS / 60_000
                );
                return Err(AdminError::new(ErrorCode::InUse, message).into());
            }
            progress.doing(format!("waiting for {}", other.describe()));
            progress.check()?;
            let pause = Duration::from_millis(random.below(PAUSE_MAX_MS));
            self.env.sleep(pause).await;
        }
    }

    /// Sets room aside for the exclusive lock, in a directory.
    pub(crate) async fn keep_reserve(&self) -> Result<()> {
        if !self.is_directory || self.store.exists(RESERVE).await? {
            return Ok(());
        }
        // A file system that compresses would keep no room for zeros.
        let mut contents = vec![0; RESERVE_BYTES];
        self.env.random("backup-reserve").fill(&mut contents);
        self.store.put(RESERVE, contents.into()).await
    }

    /// Whether there was one, and it is gone.
    async fn give_up_reserve(&self) -> bool {
        self.is_directory
            && self.store.exists(RESERVE).await == Ok(true)
            && self.store.delete(RESERVE).await.is_ok()
    }

    /// Runs `work`, which only reads, under a lock; or without one if none can be written, as on
    /// a read-only mount.
    pub(crate) async fn reading<T>(
        &self,
        name: &str,
        progress: &Progress,
        work: BoxFuture<'_, Result<T>>,
    ) -> Result<T> {
        self.require().await?;
        match self.lock(Mode::Read, name, progress).await {
            Ok(lock) => lock.during(work).await,
            Err(BackupError::Store(_)) => work.await,
            Err(error) => Err(error),
        }
    }
}

impl Lock<'_> {
    async fn write(&self) -> Result<()> {
        let mut file = self.file.clone();
        file.refreshed_ms = self.repository.env.cluster_time().estimate.0;
        let json = serde_json::to_vec(&file).expect("it has only string keys");
        self.repository.store.put(&self.key, json.into()).await
    }

    /// A live lock that conflicts with this one. Deletes the stale ones that it meets.
    async fn conflict(&self) -> Result<Option<LockFile>> {
        let store = &self.repository.store;
        for file in store.list(LOCKS).await? {
            let key = format!("{LOCKS}/{}", file.name);
            if key == self.key || !is_hex(&file.name) {
                continue;
            }
            let Some(json) = store.get(&key, SMALL_FILE_BYTES_MAX).await? else {
                continue;
            };
            // A lock is written atomically, and a live owner notices that it is gone.
            match serde_json::from_slice::<LockFile>(&json) {
                Ok(other) if !other.is_stale(&self.file) => {
                    if other.mode.conflicts_with(&self.file.mode) {
                        return Ok(Some(other));
                    }
                }
                _ => store.delete(&key).await?,
            }
        }
        Ok(None)
    }

    fn lost(&self, cause: &str) -> BackupError {
        let location = &self.repository.location;
        BackupError::Store(format!("the lock on {location} was lost: {cause}"))
    }

    /// Fails if another job has taken this lock for stale.
    pub(crate) async fn confirm(&self) -> Result<()> {
        match self.repository.store.exists(&self.key).await? {
            true => Ok(()),
            false => Err(self.lost("another process removed it; do the clocks agree?")),
        }
    }

    /// Returns only when the lock is lost.
    async fn keep_fresh(&self) -> BackupError {
        let env = &self.repository.env;
        let mut deadline = env.now() + HELD_MAX;
        loop {
            env.sleep(REFRESH_INTERVAL).await;
            let began = env.now();
            // A process that was suspended must not write its lock again.
            if began >= deadline {
                return self.lost("it could not be refreshed in time");
            }
            let refresh = async {
                let is_there = self.repository.store.exists(&self.key).await?;
                if is_there {
                    self.write().await?;
                }
                Ok::<bool, BackupError>(is_there)
            };
            match env.deadline(deadline, refresh).await {
                Ok(Ok(true)) => deadline = began + HELD_MAX,
                Ok(Ok(false)) => return self.lost("another process removed it"),
                Ok(Err(_)) => {}
                Err(_) => return self.lost("it could not be refreshed in time"),
            }
        }
    }

    async fn release(&self) {
        let is_gone = remove(&*self.repository.store, &self.key).await;
        self.is_released.store(is_gone, Ordering::Relaxed);
    }

    /// Runs `work`, and releases the lock. If the lock is lost first, `work` is dropped.
    pub(crate) async fn during<T>(&self, work: BoxFuture<'_, Result<T>>) -> Result<T> {
        let result = match select(pin!(self.keep_fresh()), work).await {
            Either::Left((error, _)) => Err(error),
            Either::Right((result, _)) => result,
        };
        self.release().await;
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_stale_when_it_is_old_or_its_process_is_known_to_have_ended() {
        let own = Process::own().unwrap();
        let lock = |refreshed_ms, scope: &str, started: &str| LockFile {
            mode: Mode::Read,
            work: String::new(),
            refreshed_ms,
            process: Some(Process {
                scope: scope.into(),
                started: started.into(),
                ..own.clone()
            }),
        };
        let asker = lock(STALE_AFTER_MS + 1, &own.scope, &own.started);
        assert!(!lock(1, &own.scope, &own.started).is_stale(&asker));
        assert!(!lock(1, "another machine", "1").is_stale(&asker));
        assert!(lock(0, "another machine", "1").is_stale(&asker));
        assert!(lock(1, &own.scope, "an earlier process").is_stale(&asker));
    }
}
