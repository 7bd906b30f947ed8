//! The production side of the seams: one [`Env`] per node on a tokio runtime, TCP and real files.
//!
//! Invariant: a panic anywhere ends the process (no panic is caught on the data path); a halted
//! node ends its process too. If it restarts over a failed drive, its disk is closed until then (`exit.rs`).

use std::path::Path;
use std::sync::{Arc, Once};

use anyhow::Context as _;
use hedgerow_disk::os::{Backend, OsDisk, OsOptions, descriptor_limit};
use hedgerow_env::{
    BlockingFile, BoxFuture, Clock, Disk, DiskError, Env, EnvParts, File, HaltReason, Instant,
    Level, MemoryShare, OpenMode, Random, Seeds, Tuning, WallTime, event,
};
use hedgerow_net::tcp::TcpNetwork;
use hedgerow_runtime::{BootClock, TokioTasks};
use rand::TryRng as _;
use rand::rngs::SysRng;
use tokio::runtime::Handle;

use crate::log::{self, Stderr};

/// Exit code of a node that stopped itself (EX_SOFTWARE).
pub(crate) const EXIT_HALTED: i32 = 70;
/// Exit code of a node that was removed from its cluster (EX_CONFIG): a restart does not help.
pub(crate) const EXIT_REMOVED: i32 = 78;

/// How much is logged.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Logging {
    pub(crate) level: Level,
}

/// A node's settings for speed and memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Performance {
    pub(crate) tuning: Tuning,
    /// See [`OsOptions::io_uring`].
    pub(crate) io_uring: bool,
    /// See [`OsOptions::direct_io`].
    pub(crate) direct_io: bool,
}

impl Performance {
    /// For a command that touches a few files and runs no node.
    pub(crate) fn for_command() -> Self {
        Self {
            io_uring: false,
            ..Self::default()
        }
    }
}

impl Default for Performance {
    fn default() -> Self {
        Self {
            tuning: Tuning::default(),
            io_uring: true,
            direct_io: true,
        }
    }
}

/// The production [`Env`] of the node called `name`, with its files below `root`.
///
/// # Errors
/// The root directory cannot be created or is in use by another process.
pub(crate) fn production_env(
    name: &str,
    root: &Path,
    logging: Logging,
    performance: Performance,
) -> anyhow::Result<Env> {
    let disk = open_disk(root, performance)?;
    let backend = disk.backend().clone();
    let env = node_env(name, logging, Arc::new(BootClock), disk);
    if let Some(user) = owner_other_than_root(root) {
        let root = root.display();
        event!(
            env,
            Warn,
            "node",
            "this node runs as root, but {root} belongs to user {user}. That user cannot start it \
             again before `chown -R {user}` of the directory and its pools"
        );
    }
    if backend != Backend::Threads {
        static LOGGED: Once = Once::new();
        LOGGED.call_once(|| event!(env, Info, "disk", "file I/O uses {backend}"));
    }
    Ok(env.with_tuning(performance.tuning))
}

/// The user to whom `directory` belongs, if this process runs as root and that user is another.
pub(crate) fn owner_other_than_root(directory: &Path) -> Option<u32> {
    use std::os::unix::fs::MetadataExt as _;

    let owner = |path: &Path| path.metadata().map(|found| found.uid()).ok();
    let is_root = owner(Path::new("/proc/self")) == Some(0);
    owner(directory).filter(|user| is_root && *user != 0)
}

/// Runs the self-test of the erasure kernel before a node serves, and logs the result once for the process.
pub(crate) fn log_erasure_kernel(env: &Env) {
    static LOGGED: Once = Once::new();
    LOGGED.call_once(|| {
        let kernel = hedgerow_erasure::Kernel::get();
        for name in kernel.rejected() {
            event!(
                env,
                Warn,
                "erasure",
                "the kernel {name} computes wrong results on this processor and is not used"
            );
        }
        let name = kernel.name();
        event!(
            env,
            Info,
            "erasure",
            "erasure coding uses the kernel {name}"
        );
    });
}

fn open_disk(root: &Path, performance: Performance) -> anyhow::Result<Arc<OsDisk>> {
    let options = OsOptions {
        io_uring: performance.io_uring,
        direct_io: performance.direct_io,
        buffer_bytes: performance.tuning.share(MemoryShare::Buffers),
    };
    let disk = OsDisk::open_with(root, options).with_context(|| root.display().to_string())?;
    let disk = Arc::new(disk);
    crate::exit::note_disk(&disk);
    Ok(disk)
}

/// The [`Env`] of a node under test: as in production, but for a clock and a disk that obey.
#[cfg(feature = "testing")]
pub(crate) fn testing_env(
    name: &str,
    root: &Path,
    logging: Logging,
    performance: Performance,
    test: &crate::testing::TestSection,
) -> anyhow::Result<Env> {
    use crate::testing::{SharedClock, SharedDisk, TestClock, TestDisk, obey};

    let clock = Arc::new(TestClock::new(Arc::new(BootClock)));
    let real = open_disk(root, performance)?;
    let disk = Arc::new(TestDisk::new(real, test.manner()));
    obey(test.control.clone(), Arc::clone(&clock), Arc::clone(&disk));
    let clock = Arc::new(SharedClock(clock));
    let disk = Arc::new(SharedDisk(disk));
    Ok(node_env(name, logging, clock, disk).with_tuning(performance.tuning))
}

fn node_env(name: &str, logging: Logging, clock: Arc<dyn Clock>, disk: Arc<dyn Disk>) -> Env {
    let runtime = Handle::current();
    Env::new(EnvParts {
        clock,
        tasks: tasks(&runtime, name),
        seeds: Arc::new(SystemSeeds),
        network: Arc::new(TcpNetwork::new(runtime).with_descriptor_limit(descriptor_limit())),
        disk,
        events: Arc::new(Stderr {
            name: name.to_owned(),
            level: logging.level,
        }),
    })
}

/// An [`Env`] for commands that only talk to nodes.
pub(crate) fn client_env(logging: Logging) -> Env {
    let runtime = Handle::current();
    Env::new(EnvParts {
        clock: Arc::new(BootClock),
        tasks: tasks(&runtime, "client"),
        seeds: Arc::new(SystemSeeds),
        network: Arc::new(TcpNetwork::new(runtime)),
        disk: Arc::new(NoDisk),
        events: Arc::new(Stderr {
            name: "client".into(),
            level: logging.level,
        }),
    })
}

/// The monotonic time of the machine.
pub(crate) fn now() -> Instant {
    BootClock.now()
}

/// The wall time of the machine.
pub(crate) fn wall() -> WallTime {
    BootClock.wall()
}

/// Makes every panic end the process, after its message.
pub(crate) fn abort_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        std::process::abort();
    }));
}

fn tasks(runtime: &Handle, name: &str) -> Arc<TokioTasks> {
    let name = name.to_owned();
    let halt = Box::new(move |reason| halt(&name, &reason));
    Arc::new(TokioTasks::new(runtime.clone(), halt))
}

fn halt(name: &str, reason: &HaltReason) {
    let line = format!("{name}: stopped itself: {reason}");
    log::note(Level::Error, name, &line);
    std::process::exit(match reason {
        // A wrong owner or mode is no drive failure. Restarting would hit the same error, and
        // repeated failures would move the node to another drive although this one works.
        HaltReason::DiskFailed(cause) if hedgerow_node::is_access_denied(cause) => EXIT_HALTED,
        HaltReason::DiskFailed(_) => return crate::exit::after_drive_failure(),
        HaltReason::Removed(_) => EXIT_REMOVED,
        _ => EXIT_HALTED,
    });
}

/// Commands that only talk to nodes keep nothing.
struct NoDisk;

fn no_disk<T: Send + 'static>(path: &str) -> BoxFuture<'static, Result<T, DiskError>> {
    let path = path.to_owned();
    Box::pin(async move { Err(no_disk_error(&path)) })
}

fn no_disk_error(path: &str) -> DiskError {
    let reason = "a client command has no disk".to_owned();
    DiskError::Device {
        path: path.to_owned(),
        operation: "open",
        reason,
    }
}

impl Disk for NoDisk {
    fn open(
        &self,
        path: &str,
        _mode: OpenMode,
    ) -> BoxFuture<'static, Result<Arc<dyn File>, DiskError>> {
        no_disk(path)
    }

    fn rename(&self, from: &str, _to: &str) -> BoxFuture<'static, Result<(), DiskError>> {
        no_disk(from)
    }

    fn remove(&self, path: &str) -> BoxFuture<'static, Result<(), DiskError>> {
        no_disk(path)
    }

    fn list(&self, directory: &str) -> BoxFuture<'static, Result<Vec<String>, DiskError>> {
        no_disk(directory)
    }

    fn sync_directory(&self, directory: &str) -> BoxFuture<'static, Result<(), DiskError>> {
        no_disk(directory)
    }

    fn free_bytes(&self, directory: &str) -> BoxFuture<'static, Result<u64, DiskError>> {
        no_disk(directory)
    }

    fn open_blocking(
        &self,
        path: &str,
        _mode: OpenMode,
    ) -> Result<Arc<dyn BlockingFile>, DiskError> {
        Err(no_disk_error(path))
    }
}

/// Randomness from the operating system.
pub(crate) struct SystemSeeds;

impl Seeds for SystemSeeds {
    fn stream(&self, _label: &str) -> Random {
        let secret = self.secret(8);
        let mut seed = [0; 8];
        seed.copy_from_slice(&secret);
        Random::from_seed(u64::from_le_bytes(seed))
    }

    fn secret(&self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        SysRng
            .try_fill_bytes(&mut bytes)
            .expect("the operating system gives random bytes");
        bytes
    }
}
