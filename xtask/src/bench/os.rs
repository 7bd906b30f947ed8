//! The system calls of the benchmark that the standard library lacks.

#![expect(unsafe_code, reason = "each function wraps one call of the C library")]

use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use super::counters::Work;

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// From now on SIGINT, SIGTERM and SIGHUP only set [`is_interrupted`], so that destructors run.
pub(super) fn catch_interrupts() {
    extern "C" fn note(_: libc::c_int) {
        INTERRUPTED.store(true, Ordering::Relaxed);
    }
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
        // SAFETY: the handler only stores to an atomic.
        unsafe { libc::signal(signal, note as *const () as libc::sighandler_t) };
    }
}

pub(super) fn is_interrupted() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

/// Makes the kernel kill the program when the calling thread ends, even by `kill -9`.
pub(super) fn die_with_parent(command: &mut Command) {
    let ask = || {
        // SAFETY: this request takes one integer and touches no memory.
        check(unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as libc::c_ulong) })
    };
    // SAFETY: the closure makes one system call, which is allowed between fork and exec.
    unsafe { command.pre_exec(ask) };
}

/// The processor time of a process, with that of its threads that have ended.
pub(super) fn cpu_s(pid: u32) -> io::Result<f64> {
    let pid = libc::pid_t::try_from(pid).map_err(io::Error::other)?;
    let mut clock = 0;
    // SAFETY: `clock` is valid for the write.
    match unsafe { libc::clock_getcpuclockid(pid, &raw mut clock) } {
        0 => {}
        code => return Err(io::Error::from_raw_os_error(code)),
    }
    let mut time = MaybeUninit::<libc::timespec>::zeroed();
    // SAFETY: `time` is valid for the write.
    check(unsafe { libc::clock_gettime(clock, time.as_mut_ptr()) })?;
    // SAFETY: a struct of integers, which began as zeros.
    let time = unsafe { time.assume_init() };
    Ok(time.tv_sec as f64 + time.tv_nsec as f64 / 1e9)
}

/// The work of all children that have been waited for.
pub(super) fn children() -> io::Result<Work> {
    let mut usage = MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: `usage` is valid for the write.
    check(unsafe { libc::getrusage(libc::RUSAGE_CHILDREN, usage.as_mut_ptr()) })?;
    // SAFETY: a struct of integers, which began as zeros.
    let usage = unsafe { usage.assume_init() };
    let seconds = |time: libc::timeval| time.tv_sec as f64 + time.tv_usec as f64 / 1e6;
    Ok(Work {
        cpu_s: seconds(usage.ru_utime) + seconds(usage.ru_stime),
        switches: (usage.ru_nvcsw + usage.ru_nivcsw) as f64,
    })
}

/// The free space of the file system that holds `path`.
pub(super) fn free_bytes(path: &Path) -> io::Result<u64> {
    let file = File::open(path)?;
    let mut figures = MaybeUninit::<libc::statvfs>::zeroed();
    // SAFETY: the descriptor is open, and `figures` is valid for the write.
    check(unsafe { libc::fstatvfs(file.as_raw_fd(), figures.as_mut_ptr()) })?;
    // SAFETY: a struct of integers, which began as zeros.
    let figures = unsafe { figures.assume_init() };
    Ok(figures.f_bavail * figures.f_frsize)
}

/// Writes back the dirty pages of the file system that holds `path`.
pub(super) fn sync_file_system(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    // SAFETY: the descriptor is open.
    check(unsafe { libc::syncfs(file.as_raw_fd()) })
}

/// Drops all files below `folder` from the page cache.
pub(super) fn evict_all(folder: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            evict_all(&entry.path())?;
        } else if kind.is_file()
            // Compaction may have removed it.
            && let Ok(file) = File::open(entry.path())
        {
            evict(&file)?;
        }
    }
    Ok(())
}

/// Runs `work` while the files below `folder` are dropped from the page cache twenty times a second.
pub(super) fn uncached<T>(folder: &Path, work: impl FnOnce() -> T) -> io::Result<T> {
    sync_file_system(folder)?;
    evict_all(folder)?;
    let (done, is_done) = std::sync::mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let pause = std::time::Duration::from_millis(50);
            while is_done.recv_timeout(pause) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
                // A file may vanish meanwhile; the next round sees the rest.
                drop(evict_all(folder));
            }
        });
        let result = work();
        drop(done);
        Ok(result)
    })
}

/// Drops the file's clean pages from the page cache.
fn evict(file: &File) -> io::Result<()> {
    // SAFETY: the descriptor is open.
    match unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) } {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

fn check(result: libc::c_int) -> io::Result<()> {
    match result {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}
