//! A disk as one Linux process sees it: descriptors that run out, write-back errors that are
//! reported once per open file, and mount points.
//!
//! Does not: store anything; the disk beneath it does.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BlockingFile, BoxFuture, Disk, DiskError, Env, File, OpenMode};

type Answer<T> = BoxFuture<'static, Result<T, DiskError>>;

/// How long the sync of a write that failed takes; other syncs overtake it.
const FAILING_SYNC: Duration = Duration::from_millis(50);

#[derive(Default)]
struct State {
    open: usize,
    most_open: usize,
    limit: Option<usize>,
    /// Of the calls that need a descriptor, one in so many gets one.
    one_in: Option<u64>,
    calls: u64,
    refused: u64,
    fail_next_write: bool,
    /// Write-back errors so far, by path: the kernel's `errseq_t`.
    errors: BTreeMap<String, u64>,
    mount_points: BTreeMap<String, Option<String>>,
}

/// The disk; clones are handles on the same one.
#[derive(Clone)]
pub struct ProcessDisk {
    beneath: Env,
    state: Arc<Mutex<State>>,
}

impl ProcessDisk {
    /// A disk above that of `env`, and the same seams with this disk.
    #[must_use]
    pub fn above(env: &Env) -> (Self, Env) {
        let disk = Self {
            beneath: env.clone(),
            state: Arc::default(),
        };
        (disk.clone(), env.with_disk(Arc::new(disk)))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    /// Calls that need a descriptor fail while this many async files are open.
    pub fn limit_descriptors(&self, limit: Option<usize>) {
        self.state().limit = limit;
    }

    /// Only one in `calls` of the calls that need a descriptor gets one.
    pub fn grant_one_in(&self, calls: u64) {
        self.state().one_in = Some(calls);
    }

    /// How many calls got no descriptor.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.state().refused
    }

    /// The most async files that were open at once.
    #[must_use]
    pub fn most_open(&self) -> usize {
        self.state().most_open
    }

    /// The next write is accepted and never reaches the device, and its own sync is slow.
    pub fn fail_next_write_back(&self) {
        self.state().fail_next_write = true;
    }

    /// `directory` lies on the file system at `mount_point`; `None` makes it a dangling link.
    pub fn mount(&self, directory: &str, mount_point: Option<&str>) {
        let (directory, mount_point) = (directory.to_owned(), mount_point.map(str::to_owned));
        self.state().mount_points.insert(directory, mount_point);
    }

    fn find_descriptor(&self, path: &str) -> Result<(), DiskError> {
        let mut state = self.state();
        state.calls += 1;
        let is_granted = state.one_in.is_none_or(|n| state.calls.is_multiple_of(n));
        if is_granted && state.limit.is_none_or(|limit| state.open < limit) {
            return Ok(());
        }
        state.refused += 1;
        Err(DiskError::NoDescriptors {
            path: path.to_owned(),
            reason: "injected".to_owned(),
        })
    }

    fn with_descriptor<T: Send + 'static>(&self, path: &str, call: Answer<T>) -> Answer<T> {
        match self.find_descriptor(path) {
            Ok(()) => call,
            Err(error) => Box::pin(async { Err(error) }),
        }
    }

    fn errors(&self, path: &str) -> u64 {
        self.state().errors.get(path).copied().unwrap_or(0)
    }
}

impl Disk for ProcessDisk {
    fn forget(&self, directory: &str) {
        self.beneath.disk().forget(directory);
    }

    fn open(&self, path: &str, mode: OpenMode) -> Answer<Arc<dyn File>> {
        let (disk, path) = (self.clone(), path.to_owned());
        Box::pin(async move {
            disk.find_descriptor(&path)?;
            let file = disk.beneath.disk().open(&path, mode).await?;
            let seen = Arc::new(Mutex::new(disk.errors(&path)));
            {
                let mut state = disk.state();
                state.open += 1;
                state.most_open = state.most_open.max(state.open);
            }
            let description = Description {
                disk,
                path,
                file,
                seen,
                is_next_sync_slow: Mutex::new(false),
            };
            Ok(Arc::new(description) as Arc<dyn File>)
        })
    }

    fn rename(&self, from: &str, to: &str) -> Answer<()> {
        self.beneath.disk().rename(from, to)
    }

    fn remove(&self, path: &str) -> Answer<()> {
        self.beneath.disk().remove(path)
    }

    fn list(&self, directory: &str) -> Answer<Vec<String>> {
        self.with_descriptor(directory, self.beneath.disk().list(directory))
    }

    fn sync_directory(&self, directory: &str) -> Answer<()> {
        self.with_descriptor(directory, self.beneath.disk().sync_directory(directory))
    }

    fn free_bytes(&self, directory: &str) -> Answer<u64> {
        self.beneath.disk().free_bytes(directory)
    }

    fn mount_point(&self, directory: &str) -> Answer<Option<String>> {
        let path = directory.to_owned();
        let answer = match self.state().mount_points.get(directory) {
            Some(None) => Err(DiskError::NotFound { path }),
            known => Ok(known.cloned().flatten()),
        };
        self.with_descriptor(directory, Box::pin(async { answer }))
    }

    fn open_blocking(
        &self,
        path: &str,
        mode: OpenMode,
    ) -> Result<Arc<dyn BlockingFile>, DiskError> {
        // Blocking files are opened several at a time, and all must succeed together.
        if self.state().one_in.is_none() {
            self.find_descriptor(path)?;
        }
        self.beneath.disk().open_blocking(path, mode)
    }
}

/// An open file description.
struct Description {
    disk: ProcessDisk,
    path: String,
    file: Arc<dyn File>,
    /// The errors of the file that were reported here, or came before it was opened.
    seen: Arc<Mutex<u64>>,
    is_next_sync_slow: Mutex<bool>,
}

impl Drop for Description {
    fn drop(&mut self) {
        self.disk.state().open -= 1;
    }
}

impl File for Description {
    fn read_at(&self, offset: u64, length: usize) -> Answer<Bytes> {
        self.file.read_at(offset, length)
    }

    fn read_uncached(&self, offset: u64, length: usize) -> Answer<Bytes> {
        self.file.read_uncached(offset, length)
    }

    fn evict(&self, offset: u64, length: usize) -> BoxFuture<'static, ()> {
        self.file.evict(offset, length)
    }

    fn write_at(&self, offset: u64, parts: Vec<Bytes>) -> Answer<()> {
        let mut state = self.disk.state();
        if !std::mem::take(&mut state.fail_next_write) {
            return self.file.write_at(offset, parts);
        }
        *state.errors.entry(self.path.clone()).or_default() += 1;
        *self.is_next_sync_slow.lock().expect("one thread") = true;
        Box::pin(async { Ok(()) })
    }

    fn sync(&self) -> Answer<()> {
        let is_slow = std::mem::take(&mut *self.is_next_sync_slow.lock().expect("one thread"));
        let (disk, path) = (self.disk.clone(), self.path.clone());
        let (seen, sync) = (Arc::clone(&self.seen), self.file.sync());
        Box::pin(async move {
            if is_slow {
                disk.beneath.sleep(FAILING_SYNC).await;
            }
            sync.await?;
            let errors = disk.errors(&path);
            if std::mem::replace(&mut *seen.lock().expect("one thread"), errors) == errors {
                return Ok(());
            }
            // The thread that took the error is the last to return.
            disk.beneath.sleep(2 * FAILING_SYNC).await;
            Err(DiskError::Device {
                path,
                operation: "sync",
                reason: "write-back failed".to_owned(),
            })
        })
    }

    fn resize(&self, length: u64) -> Answer<()> {
        self.file.resize(length)
    }

    fn length(&self) -> Answer<u64> {
        self.file.length()
    }
}
