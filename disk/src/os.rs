//! The real file system behind the [`Disk`] seam: the only module of this crate that touches it.
//!
//! Reads, writes and syncs go through one io_uring for each pool where that is enabled and allowed;
//! every other call runs on tokio's blocking threads. Each directory has its share of the calls in
//! flight. Paths are confined below a root directory, whose lock file keeps a second process out.
//!
//! Invariants: a sync is `fdatasync` of the file; the first sync of a directory also covers those
//! above it on the same file system, up to the root, so that a new directory is durable with what
//! it holds; a directory that was synced is not created again until it is forgotten;
//! running out of space or quota is
//! always [`DiskError::NoSpace`], and running out of descriptors [`DiskError::NoDescriptors`].
//! Does not: retry a call that the device has failed.

#[cfg(not(target_os = "linux"))]
compile_error!(
    "Hedgerow requires Linux: it relies on pwritev2 with RWF_DSYNC, fallocate and CLOCK_BOOTTIME. \
     On another system, build and run it in a Linux virtual machine or container."
);

mod buffers;
mod calls;
mod device;
mod file;
mod file_systems;
mod locks;
mod request;
mod ring;
mod uncached;

use std::collections::BTreeSet;
use std::fs::{DirBuilder, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlockingFile, BoxFuture, Disk, DiskError, File, OpenMode};

use self::device::Devices;
use self::file::{Caching, OsFile};
pub use self::uncached::read_uncached;
use crate::thread_shares::{Share, ThreadShares};

/// The file in the root that is locked while a process uses it.
const LOCK_NAME: &str = ".lock";
/// Data belongs to the service's user alone.
const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;

/// How an [`OsDisk`] does its I/O. No setting changes what is stored or when it is durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OsOptions {
    /// Use io_uring where the kernel allows it. The tokio runtime needs its I/O and time drivers.
    pub io_uring: bool,
    /// [`Disk::open_direct`] and [`File::read_uncached`] use `O_DIRECT` where the file system has it.
    pub direct_io: bool,
    /// The most that idle I/O buffers may hold.
    pub buffer_bytes: u64,
}

/// What runs the reads, writes and syncs of an [`OsDisk`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Backend {
    /// io_uring.
    IoUring,
    /// The thread pool, as the options say.
    Threads,
    /// The thread pool, because the kernel is too old for io_uring or forbids it.
    Fallback {
        /// What the operating system said.
        reason: String,
    },
}

impl std::fmt::Display for Backend {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::IoUring => write!(formatter, "io_uring"),
            Self::Threads => write!(formatter, "a thread pool"),
            Self::Fallback { reason } => {
                write!(
                    formatter,
                    "a thread pool; io_uring is not available: {reason}"
                )
            }
        }
    }
}

/// The file system below one root directory.
pub struct OsDisk {
    root: Arc<Path>,
    devices: Arc<Devices>,
    backend: Backend,
    direct_io: bool,
    shares: ThreadShares,
    durable: Arc<DurableDirectories>,
}

/// The directories whose own names this process has made durable.
#[derive(Default)]
struct DurableDirectories(Mutex<BTreeSet<PathBuf>>);

impl DurableDirectories {
    fn contains(&self, directory: &Path) -> bool {
        let known = self.0.lock().expect("no panic under this lock");
        known.contains(directory)
    }

    /// Gives `sync` the directory `path`. The first time, those above it follow: an earlier
    /// process may have created them and died before it synced their names.
    fn sync(
        &self,
        root: &Path,
        path: &Path,
        mut sync: impl FnMut(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        sync(path)?;
        if self.contains(path) {
            return Ok(());
        }
        let device = path.metadata()?.dev();
        let above = path.ancestors().skip(1);
        for parent in above.take_while(|parent| parent.starts_with(root)) {
            // The operator made the mount point or link; the disk above it is not this pool's.
            if parent.metadata()?.dev() != device {
                break;
            }
            sync(parent)?;
        }
        let mut known = self.0.lock().expect("no panic under this lock");
        known.insert(path.to_path_buf());
        Ok(())
    }
}

impl OsDisk {
    /// Takes `root`, creating it when absent, as [`create_root`] does.
    ///
    /// # Errors
    /// [`DiskError::Locked`] when another process uses it.
    pub fn open(root: &Path) -> Result<Self, DiskError> {
        let options = OsOptions {
            io_uring: false,
            direct_io: true,
            buffer_bytes: 0,
        };
        Self::open_with(root, options)
    }

    /// As [`OsDisk::open`], which uses the thread pool and keeps no idle buffers, with `options`.
    ///
    /// # Errors
    /// [`DiskError::Locked`] when another process uses it.
    pub fn open_with(root: &Path, options: OsOptions) -> Result<Self, DiskError> {
        let fail = |operation| move |error| failure(&root.display().to_string(), operation, &error);
        create_root(root).map_err(fail("create"))?;
        let lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(FILE_MODE)
            .open(root.join(LOCK_NAME))
            .map_err(fail("lock"))?;
        if !locks::lock_root(&lock).map_err(fail("lock"))? {
            let path = root.display().to_string();
            return Err(DiskError::Locked { path });
        }
        let backend = match options.io_uring.then(ring::probe) {
            None => Backend::Threads,
            Some(Ok(())) => Backend::IoUring,
            Some(Err(error)) => Backend::Fallback {
                reason: error.to_string(),
            },
        };
        let devices = Devices::new(lock, backend == Backend::IoUring, options);
        Ok(Self {
            root: root.into(),
            devices: Arc::new(devices),
            backend,
            direct_io: options.direct_io,
            shares: ThreadShares::default(),
            durable: Arc::default(),
        })
    }

    /// What runs its reads, writes and syncs.
    #[must_use]
    pub fn backend(&self) -> &Backend {
        &self.backend
    }

    /// Begins no further call: its caller waits for ever. For a process that is about to exit.
    pub fn close(&self) {
        self.shares.close();
    }

    /// Whether a call in or below `directory` is in flight.
    #[must_use]
    pub fn is_busy(&self, directory: &str) -> bool {
        self.shares.below(directory).iter().any(Share::is_busy)
    }

    /// Closes the disk, and lets another process take the root and every file system that has no
    /// call in flight.
    pub fn release(&self) {
        self.close();
        self.devices.unlock(|pool| self.is_busy(pool));
    }

    /// The descriptor that holds the locks.
    #[must_use]
    pub fn lock_descriptor(&self) -> std::os::fd::RawFd {
        self.devices.lock_descriptor()
    }

    /// The real path of `path`, which must stay below the root.
    fn resolve(&self, path: &str) -> Result<PathBuf, DiskError> {
        let refuse = |reason: &str| DiskError::Device {
            path: path.to_owned(),
            operation: "resolve",
            reason: reason.to_owned(),
        };
        if path.is_empty() {
            return Ok(self.root.to_path_buf());
        }
        for part in path.split('/') {
            if part.is_empty() || part == "." || part == ".." || part == LOCK_NAME {
                return Err(refuse("parts of a path must be plain names"));
            }
            if part.bytes().any(|byte| byte == 0 || byte == b'\\') {
                return Err(refuse("names must not hold NUL or a backslash"));
            }
        }
        Ok(self.root.join(path))
    }

    /// Runs `job` on a file, within the share of its directory.
    fn run<T, J>(
        &self,
        path: &str,
        operation: &'static str,
        job: J,
    ) -> BoxFuture<'static, Result<T, DiskError>>
    where
        T: Send + 'static,
        J: FnOnce(&Path, &Path) -> io::Result<T> + Send + 'static,
    {
        self.run_within(self.shares.of(path), path, operation, job)
    }

    /// Runs `job` on a directory, within its own share: it may be a mount point.
    fn run_in<T, J>(
        &self,
        directory: &str,
        operation: &'static str,
        job: J,
    ) -> BoxFuture<'static, Result<T, DiskError>>
    where
        T: Send + 'static,
        J: FnOnce(&Path, &Path) -> io::Result<T> + Send + 'static,
    {
        let share = self.shares.of(&format!("{directory}/"));
        self.run_within(share, directory, operation, job)
    }

    fn run_within<T, J>(
        &self,
        share: Share,
        path: &str,
        operation: &'static str,
        job: J,
    ) -> BoxFuture<'static, Result<T, DiskError>>
    where
        T: Send + 'static,
        J: FnOnce(&Path, &Path) -> io::Result<T> + Send + 'static,
    {
        let resolved = self.resolve(path);
        let root = Arc::clone(&self.root);
        let name = path.to_owned();
        Box::pin(async move {
            let resolved = resolved?;
            blocking(share, name, operation, move || job(&root, &resolved)).await
        })
    }

    /// A blocking job that opens `path`, given its real path.
    fn opener(
        &self,
        path: &str,
        mode: OpenMode,
        caching: Caching,
    ) -> impl FnOnce(&Path) -> io::Result<OsFile> + Send + use<> {
        let (devices, durable) = (Arc::clone(&self.devices), Arc::clone(&self.durable));
        let (name, share) = (path.to_owned(), self.shares.of(path));
        move |resolved| {
            let file = open(resolved, mode, &durable)?;
            let device = devices.of(&name, &file)?;
            Ok(OsFile::new(file, name, (device, share), caching))
        }
    }

    fn open_file(
        &self,
        path: &str,
        mode: OpenMode,
        caching: Caching,
    ) -> BoxFuture<'static, Result<Arc<dyn File>, DiskError>> {
        let open = self.opener(path, mode, caching);
        self.run(path, "open", move |_, resolved| {
            Ok(Arc::new(open(resolved)?) as Arc<dyn File>)
        })
    }
}

impl Disk for OsDisk {
    fn forget(&self, directory: &str) {
        let is_stale = |path: &Path| {
            let name = path.strip_prefix(&self.root).ok().and_then(Path::to_str);
            name.is_some_and(|name| Path::new(name).starts_with(directory) && !self.is_in_use(name))
        };
        let mut durable = self.durable.0.lock().expect("no panic under this lock");
        durable.retain(|path| !is_stale(path) || active(Mutant::DirectoriesRemembered));
        drop(durable);
        if !self.is_in_use(directory) {
            self.devices.forget(directory);
        }
    }

    fn is_in_use(&self, directory: &str) -> bool {
        !self.shares.below(directory).is_empty()
    }

    fn is_stalled(&self, directory: &str, time: Duration) -> bool {
        let shares = self.shares.below(directory);
        shares.iter().any(|share| share.is_stalled_for(time))
    }

    fn open(
        &self,
        path: &str,
        mode: OpenMode,
    ) -> BoxFuture<'static, Result<Arc<dyn File>, DiskError>> {
        self.open_file(path, mode, Caching::Cached)
    }

    fn open_direct(
        &self,
        path: &str,
        mode: OpenMode,
    ) -> BoxFuture<'static, Result<Arc<dyn File>, DiskError>> {
        match self.direct_io {
            true => self.open_file(path, mode, Caching::Direct),
            false => self.open_file(path, mode, Caching::DirectDisabled),
        }
    }

    fn rename(&self, from: &str, to: &str) -> BoxFuture<'static, Result<(), DiskError>> {
        let target = self.resolve(to);
        self.run(from, "rename", |_, from| {
            let to = target.map_err(|error| io::Error::other(error.to_string()))?;
            std::fs::rename(from, to)
        })
    }

    fn remove(&self, path: &str) -> BoxFuture<'static, Result<(), DiskError>> {
        self.run(path, "remove", |_, path| std::fs::remove_file(path))
    }

    fn list(&self, directory: &str) -> BoxFuture<'static, Result<Vec<String>, DiskError>> {
        self.run_in(directory, "list", |_, path| {
            let mut names = Vec::new();
            let entries = match std::fs::read_dir(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(names),
                entries => entries?,
            };
            for entry in entries {
                // A name that is not UTF-8 is none of ours.
                names.extend(entry?.file_name().into_string().ok());
            }
            names.retain(|name| name != LOCK_NAME);
            names.sort_unstable();
            Ok(names)
        })
    }

    fn sync_directory(&self, directory: &str) -> BoxFuture<'static, Result<(), DiskError>> {
        let durable = Arc::clone(&self.durable);
        self.run_in(directory, "sync directory", move |root, path| {
            durable.sync(root, path, sync_directory)
        })
    }

    fn free_bytes(&self, directory: &str) -> BoxFuture<'static, Result<u64, DiskError>> {
        self.run_in(directory, "statvfs", |_, path| {
            Ok(file_systems::space(path)?.free_bytes)
        })
    }

    fn total_bytes(&self, directory: &str) -> BoxFuture<'static, Result<Option<u64>, DiskError>> {
        self.run_in(directory, "statvfs", |_, path| {
            // Some FUSE file systems report no size.
            Ok(Some(file_systems::space(path)?.total_bytes).filter(|bytes| *bytes > 0))
        })
    }

    fn mount_point(
        &self,
        directory: &str,
    ) -> BoxFuture<'static, Result<Option<String>, DiskError>> {
        self.run_in(directory, "find mount point", |_, path| {
            file_systems::mount_point(path)
        })
    }

    fn descriptor_limit(&self) -> Option<u64> {
        descriptor_limit()
    }

    fn open_blocking(
        &self,
        path: &str,
        mode: OpenMode,
    ) -> Result<Arc<dyn BlockingFile>, DiskError> {
        let resolved = self.resolve(path)?;
        let file = self.opener(path, mode, Caching::Cached)(&resolved);
        Ok(Arc::new(
            file.map_err(|error| failure(path, "open", &error))?,
        ))
    }
}

/// Runs `job` on a blocking thread. Once begun it runs to its end even when the caller stops waiting.
async fn blocking<T, J>(
    share: Share,
    path: String,
    operation: &'static str,
    job: J,
) -> Result<T, DiskError>
where
    T: Send + 'static,
    J: FnOnce() -> io::Result<T> + Send + 'static,
{
    let turn = share.turn().await;
    let running = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        job()
    });
    let outcome = running.await.unwrap_or_else(|_| Err(shutting_down()));
    outcome.map_err(|error| failure(&path, operation, &error))
}

fn shutting_down() -> io::Error {
    io::Error::other("the process is shutting down")
}

fn failure(path: &str, operation: &'static str, error: &io::Error) -> DiskError {
    let path = path.to_owned();
    if is_out_of_descriptors(error) {
        let reason = error.to_string();
        return DiskError::NoDescriptors { path, reason };
    }
    match error.kind() {
        io::ErrorKind::NotFound => DiskError::NotFound { path },
        io::ErrorKind::AlreadyExists => DiskError::AlreadyExists { path },
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => DiskError::NoSpace { path },
        io::ErrorKind::PermissionDenied => DiskError::Device {
            path,
            operation,
            reason: format!(
                "{error}; if the directory or its files have the wrong owner, use `chown -R`"
            ),
        },
        _ => DiskError::Device {
            path,
            operation,
            reason: error.to_string(),
        },
    }
}

fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

fn sync_directory(path: &Path) -> io::Result<()> {
    OpenOptions::new().read(true).open(path)?.sync_all()
}

/// Creates the directory `path` and those above it as far as they lack, each durable by its name: what
/// is synced below a directory is lost with it if its own name was never synced.
///
/// # Errors
/// What the operating system says.
pub fn create_root(path: &Path) -> io::Result<()> {
    create_synced(path, sync_directory)
}

/// Creates what lacks of `path`, and gives `sync` each directory that has a new name in it.
fn create_synced(path: &Path, mut sync: impl FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|ancestor| !ancestor.exists());
    let missing: Vec<&Path> = missing.collect();
    create_directories(&path)?;
    for parent in missing.iter().rev().filter_map(|created| created.parent()) {
        sync(parent)?;
    }
    Ok(())
}

fn create_directories(path: &Path) -> io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(DIRECTORY_MODE)
        .create(path)
}

fn open(path: &Path, mode: OpenMode, durable: &DurableDirectories) -> io::Result<std::fs::File> {
    let mut options = OpenOptions::new();
    // A link could lead out of the root.
    options
        .read(true)
        .write(true)
        .mode(FILE_MODE)
        .custom_flags(libc::O_NOFOLLOW);
    match mode {
        OpenMode::Existing => {}
        OpenMode::Create => {
            options.create(true);
        }
        OpenMode::CreateNew => {
            options.create_new(true);
        }
    }
    // A known directory that is gone was unmounted; creating it would fill the disk beneath.
    if mode != OpenMode::Existing
        && let Some(parent) = path.parent()
        && !durable.contains(parent)
    {
        create_directories(parent)?;
    }
    options.open(path)
}

/// The soft limit on this process's open files; `None` when there is none.
#[must_use]
pub fn descriptor_limit() -> Option<u64> {
    let soft = descriptor_limits().ok()?.rlim_cur;
    (soft != libc::RLIM_INFINITY).then_some(soft)
}

/// Raises the soft limit on this process's open files to the hard limit.
///
/// # Errors
/// What the operating system says; the limit is then unchanged.
#[expect(unsafe_code, reason = "the standard library has no setrlimit")]
pub fn raise_descriptor_limit() -> io::Result<()> {
    let mut limits = descriptor_limits()?;
    limits.rlim_cur = limits.rlim_max;
    // SAFETY: `limits` is a valid rlimit, which the call only reads.
    if unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limits) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

#[expect(unsafe_code, reason = "the standard library has no getrlimit")]
fn descriptor_limits() -> io::Result<libc::rlimit> {
    let mut limits = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: `limits` is a valid rlimit for the call to fill.
    if unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limits) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(limits)
}

#[cfg(test)]
mod io_tests;
#[cfg(test)]
#[path = "os_tests.rs"]
mod tests;
#[cfg(test)]
mod uncached_tests;
