//! How a node's process ends or restarts, also while a drive hangs.
//!
//! A thread that waits for a hung drive cannot be killed. Its process then keeps its ports and its
//! lock after `exit`, its parent is not told, and `exec` waits. So such a process releases both by
//! hand. To restart, it starts a child process and passes on signals and the exit code.
//!
//! Invariant: a lock is released only after the last call that it protects has ended.

use std::collections::BTreeMap;
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hedgerow_disk::os::OsDisk;
use hedgerow_env::{Disk as _, Env, Instant, Level};
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;

use crate::log;
use crate::production::{EXIT_HALTED, EXIT_REMOVED, now};

/// Tells a restarted process how often in a row the first pool has failed soon after a start.
const FAILURES_VARIABLE: &str = "HEDGEROW_FIRST_POOL_FAILURES";
/// A first pool that fails within this time of a start has not recovered.
const RECOVERED_AFTER: Duration = Duration::from_mins(10);
/// After the first failure the pool is opened again, and after the second another drive takes over.
/// If that was refused the process exits, and its supervisor paces further attempts.
const RESTARTS_MAX: u32 = 2;
/// A drive that has answered nothing for this long is taken to hang.
const HUNG_AFTER: Duration = Duration::from_secs(2);
/// Between two starts of a child that fails, as in the packaged unit.
const RESPAWN_PAUSE: Duration = Duration::from_secs(5);
/// For files to be closed.
const CLOSE_POLLS: u32 = 10;
/// A node that is stopping is given up when a drive has answered nothing for this long.
const STOP_PATIENCE: Duration = Duration::from_secs(8);
const POLL: Duration = Duration::from_millis(20);

/// When the node started. Unset in a process that runs no node.
static STARTED: OnceLock<Instant> = OnceLock::new();
static DISK: OnceLock<Arc<OsDisk>> = OnceLock::new();
static HAS_SPARE_DRIVE: AtomicBool = AtomicBool::new(false);
/// The value of [`FAILURES_VARIABLE`] for the next process, once a restart is due.
static RESTART: OnceLock<u32> = OnceLock::new();
/// Has no permits, and is closed when the first pool has failed.
static FAILED: Semaphore = Semaphore::const_new(0);
/// The process that runs in place of this one, or 0.
static CHILD: AtomicI32 = AtomicI32::new(0);
static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// This process runs a node.
pub(crate) fn prepare() {
    STARTED.get_or_init(now);
}

pub(crate) fn note_disk(disk: &Arc<OsDisk>) {
    if STARTED.get().is_some() {
        DISK.get_or_init(|| Arc::clone(disk));
    }
}

/// Whether a restart can help when the first pool fails.
pub(crate) fn set_spare_drive(has_one: bool) {
    HAS_SPARE_DRIVE.store(has_one, Ordering::Relaxed);
}

/// Whether the first pool has failed again after a restart.
pub(crate) fn first_pool_keeps_failing() -> bool {
    failures() >= RESTARTS_MAX
}

fn failures() -> u32 {
    let count = std::env::var(FAILURES_VARIABLE).ok();
    count.and_then(|count| count.parse().ok()).unwrap_or(0)
}

/// Has [`finish`] start the node again.
pub(crate) fn restart_after_stop() {
    RESTART.get_or_init(|| 0);
}

/// Ends a node whose first pool has failed. If it has another drive, this closes the disk and returns,
/// and the main thread restarts the node. The runtime has to go on until the calls in flight have ended.
pub(crate) fn after_drive_failure() {
    let is_recent = (STARTED.get()).is_some_and(|started| now().since(*started) < RECOVERED_AFTER);
    let failures = if is_recent { failures() + 1 } else { 1 };
    let has_spare = HAS_SPARE_DRIVE.load(Ordering::Relaxed);
    if RESTART.get().is_some() || has_spare && failures <= RESTARTS_MAX {
        DISK.get().inspect(|disk| disk.close());
        RESTART.get_or_init(|| failures);
        return FAILED.close();
    }
    if let Some(disk) = tokio::task::block_in_place(hung_disk) {
        release(disk);
    }
    std::process::exit(EXIT_HALTED)
}

/// Completes when the main thread has to call [`finish`] at once.
pub(crate) async fn drive_failure() {
    drop(FAILED.acquire().await);
}

/// Awaits the node's `stop`, unless a drive hangs meanwhile. The stores are then left as a crash would.
pub(crate) async fn unless_hung(env: &Env, stop: impl Future<Output = ()>) {
    let mut stop = std::pin::pin!(stop);
    while env.timeout(STOP_PATIENCE / 4, stop.as_mut()).await.is_err() {
        if (DISK.get()).is_some_and(|disk| disk.is_stalled("", STOP_PATIENCE)) {
            return;
        }
    }
}

/// Stops `runtime`. Returns only if no restart is due, or with the exit code of the restarted node.
pub(crate) fn finish(runtime: Runtime) -> Option<ExitCode> {
    let hung = hung_disk();
    let Some(failures) = RESTART.get() else {
        runtime.shutdown_background();
        if let Some(disk) = hung {
            release(disk);
        }
        return None;
    };
    log::note(Level::Info, "node", "restarting");
    // Its path keeps the process's name for `ps`. After an upgrade only the link leads to this build.
    let path = std::env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(path.unwrap_or_else(|| "/proc/self/exe".into()));
    command.args(std::env::args_os().skip(1));
    command.env(FAILURES_VARIABLE, failures.to_string());
    let error = match hung {
        None => command.exec(),
        Some(disk) => {
            stop_within(runtime, HUNG_AFTER);
            release(disk);
            match supervise(&mut command, disk) {
                Ok(code) => return Some(ExitCode::from(code)),
                Err(error) => error,
            }
        }
    };
    log::note(Level::Error, "node", &format!("cannot restart: {error}"));
    std::process::exit(EXIT_HALTED)
}

/// Stops `runtime`, and waits at most `limit` for it.
///
/// `Runtime::shutdown_timeout` joins its threads without a limit once they have left their loops. A
/// thread that has sent a request to a hung drive through io_uring leaves its loop, but cannot exit.
fn stop_within(runtime: Runtime, limit: Duration) {
    let deadline = now() + limit;
    // If no thread can be started, dropping the runtime here would wait.
    let runtime = ManuallyDrop::new(runtime);
    let stop = move || ManuallyDrop::into_inner(runtime).shutdown_timeout(limit);
    let stopping = std::thread::Builder::new().spawn(stop);
    while stopping.as_ref().is_ok_and(|it| !it.is_finished()) && now() < deadline {
        pause();
    }
}

/// The node's disk if a drive hangs. It is closed then, and the other drives have no call in flight.
fn hung_disk() -> Option<&'static OsDisk> {
    let disk = DISK.get().filter(|disk| disk.is_busy(""))?;
    disk.close();
    let deadline = now() + HUNG_AFTER;
    while disk.is_busy("") && now() < deadline {
        pause();
    }
    disk.is_busy("").then_some(disk)
}

/// Frees the node's ports, and then its data directory, for another process.
fn release(disk: &OsDisk) {
    let (sockets, files) = descriptors(disk.lock_descriptor());
    close(&sockets);
    disk.release();
    // So that the other drives can be unmounted. Closing a file on the drive that hangs may hang too.
    for numbers in files.into_values() {
        drop(std::thread::Builder::new().spawn(move || close(&numbers)));
    }
    (0..CLOSE_POLLS).for_each(|_| pause());
    let text = "this process cannot end yet; only the drive that hangs stays locked";
    log::note(Level::Warn, "node", text);
}

#[expect(clippy::disallowed_methods, reason = "the runtime has stopped")]
fn pause() {
    std::thread::sleep(POLL);
}

/// The process's network sockets, and its files by the directory that has them, without the standard
/// streams and `lock`. The reactor panics without its own descriptors, which are neither.
fn descriptors(lock: RawFd) -> (Vec<RawFd>, BTreeMap<PathBuf, Vec<RawFd>>) {
    let (mut sockets, mut files) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for entry in std::fs::read_dir("/proc/self/fd")
        .into_iter()
        .flatten()
        .flatten()
    {
        let number = entry.file_name().to_str().and_then(|it| it.parse().ok());
        let Some(number) = number.filter(|number| *number > 2 && *number != lock) else {
            continue;
        };
        let target = std::fs::read_link(entry.path()).unwrap_or_default();
        match target.parent().filter(|_| target.is_absolute()) {
            Some(directory) if directory.starts_with("/proc") => {}
            Some(directory) => files.entry(directory.to_owned()).or_default().push(number),
            None => sockets.extend(is_network_socket(number).then_some(number)),
        }
    }
    (sockets, files)
}

/// Each number stays taken by a descriptor that fails every call, since other threads still use it.
#[expect(unsafe_code, reason = "the standard library has no dup3")]
fn close(numbers: &[RawFd]) {
    let mut options = std::fs::OpenOptions::new();
    let Ok(useless) = options.read(true).custom_flags(libc::O_PATH).open("/") else {
        return;
    };
    for number in numbers {
        // SAFETY: both numbers stay open descriptors, so their owners' calls fail cleanly.
        unsafe { libc::dup3(useless.as_raw_fd(), *number, libc::O_CLOEXEC) };
    }
}

#[expect(
    unsafe_code,
    reason = "the standard library cannot ask a foreign descriptor"
)]
fn is_network_socket(number: RawFd) -> bool {
    let mut domain: libc::c_int = libc::AF_UNIX;
    let mut length = libc::socklen_t::try_from(size_of_val(&domain)).expect("four bytes");
    let (level, option, value) = (libc::SOL_SOCKET, libc::SO_DOMAIN, (&raw mut domain).cast());
    // SAFETY: the call writes at most `length` bytes to `domain`, and fails for anything but a socket.
    unsafe { libc::getsockopt(number, level, option, value, &raw mut length) };
    domain != libc::AF_UNIX
}

/// Runs `command` in place of this process, and returns its exit code. While the drive hangs this
/// process's own supervisor would not learn of an exit, so a child that fails is started again.
#[expect(unsafe_code, reason = "the standard library has no signal handlers")]
fn supervise(command: &mut Command, disk: &OsDisk) -> std::io::Result<u8> {
    extern "C" fn pass_on(signal: libc::c_int) {
        IS_STOPPING.store(true, Ordering::Relaxed);
        if let child @ 1.. = CHILD.load(Ordering::Relaxed) {
            // SAFETY: `kill` is async-signal-safe.
            unsafe { libc::kill(child, signal) };
        }
    }
    // SAFETY: `prctl` is async-signal-safe. It has the child killed when this thread ends.
    unsafe {
        command.pre_exec(
            || match libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) {
                0 => Ok(()),
                _ => Err(std::io::Error::last_os_error()),
            },
        )
    };
    for signal in [libc::SIGINT, libc::SIGTERM] {
        // SAFETY: the handler has the signature that `signal` expects.
        unsafe { libc::signal(signal, pass_on as *const () as libc::sighandler_t) };
    }
    loop {
        let code = run_child(command, disk)?;
        let next_start = now() + RESPAWN_PAUSE;
        loop {
            let is_final = [0, EXIT_REMOVED].contains(&code) || IS_STOPPING.load(Ordering::Relaxed);
            disk.release();
            if is_final || !disk.is_busy("") {
                return Ok(code.try_into().unwrap_or(u8::MAX));
            }
            if now() >= next_start {
                break;
            }
            pause();
        }
    }
}

fn run_child(command: &mut Command, disk: &OsDisk) -> std::io::Result<i32> {
    let mut child = command.spawn()?;
    CHILD.store(child.id().cast_signed(), Ordering::Relaxed);
    loop {
        if let Some(status) = child.try_wait()? {
            CHILD.store(0, Ordering::Relaxed);
            let of_signal = status.signal().map(|signal| 128 + signal);
            return Ok(status.code().or(of_signal).unwrap_or(EXIT_HALTED));
        }
        // The drive is free for the child once its calls have ended.
        disk.release();
        pause();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::OnceCell;
    use std::sync::mpsc::{Receiver, channel};

    use super::*;

    /// Keeps its thread from exiting, as the kernel does, until it gets a message or gives up.
    struct SlowExit(Receiver<()>);

    impl Drop for SlowExit {
        fn drop(&mut self) {
            let _ = self.0.recv_timeout(Duration::from_secs(20));
        }
    }

    #[test]
    fn a_restart_does_not_wait_for_a_thread_that_cannot_exit() {
        thread_local!(static EXIT: OnceCell<SlowExit> = const { OnceCell::new() });
        let (runtime, (thaw, frozen)) = (Runtime::new().unwrap(), channel());
        let hang = move || EXIT.with(|exit| exit.set(SlowExit(frozen)).is_ok());
        assert!(runtime.block_on(runtime.spawn_blocking(hang)).unwrap());
        stop_within(runtime, Duration::from_millis(500));
        assert!(thaw.send(()).is_ok(), "it has waited for the thread");
    }
}
