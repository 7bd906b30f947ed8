//! The locks that keep two processes from writing to the same pools.
//!
//! A process locks the root's lock file as a whole (`flock`), and one byte of that file for each
//! file system that it uses, at the offset of the device number (an open file description lock).
//! A process that cannot exit because a drive hangs releases everything but that drive's byte. Its
//! successor can then use the other drives, and no late write reaches a pool that is open again.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::io;
use std::os::fd::AsRawFd as _;
use std::time::Duration;

/// How often, and how long apart, a lock is tried: one that was killed a moment ago holds it until
/// the kernel has closed its files.
const LOCK_ATTEMPTS: usize = 20;
const LOCK_PAUSE: Duration = Duration::from_millis(100);

/// Locks the root. Returns false if another process holds it.
#[expect(
    clippy::disallowed_methods,
    reason = "before there is an Env, in the thread that starts the process"
)]
pub(super) fn lock_root(lock: &File) -> io::Result<bool> {
    for _ in 0..LOCK_ATTEMPTS {
        match lock.try_lock() {
            Ok(()) => return Ok(true),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_PAUSE),
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
    Ok(false)
}

/// Locks the file system with this device number. A root without byte-range locks has only its own.
#[expect(
    clippy::disallowed_methods,
    reason = "on a blocking thread, at a pool's first file"
)]
pub(super) fn lock_device(lock: &File, device: u64) -> io::Result<()> {
    let is_held =
        |error: io::Error| matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::EACCES));
    // A drive that is only slow is released a moment later.
    for _ in 0..LOCK_ATTEMPTS {
        if !set(lock, libc::F_WRLCK, device, 1).is_err_and(is_held) {
            return Ok(());
        }
        std::thread::sleep(LOCK_PAUSE);
    }
    Err(io::Error::other(
        "an earlier process of this node still has requests in flight on this drive: take the \
         drive offline, so that they fail",
    ))
}

/// Releases the root, and every device that is not in `kept`.
pub(super) fn unlock_all_but(lock: &File, kept: &BTreeSet<u64>) {
    let mut from = 0;
    for &device in kept {
        if set(lock, libc::F_WRLCK, device, 1).is_err() {
            // Only the root's lock protects this device.
            return;
        }
        if device > from {
            drop(set(lock, libc::F_UNLCK, from, device - from));
        }
        from = device + 1;
    }
    drop(set(lock, libc::F_UNLCK, from, 0));
    drop(lock.unlock());
}

/// A `length` of 0 means all bytes from `start` on (fcntl(2)).
#[expect(unsafe_code, reason = "the standard library has no byte-range locks")]
fn set(lock: &File, kind: libc::c_int, start: u64, length: u64) -> io::Result<()> {
    let range = libc::flock {
        l_type: kind.try_into().map_err(io::Error::other)?,
        l_whence: 0,
        l_start: start.try_into().map_err(io::Error::other)?,
        l_len: length.try_into().map_err(io::Error::other)?,
        l_pid: 0,
    };
    // SAFETY: the descriptor is open, and the call only reads `range`.
    match unsafe { libc::fcntl(lock.as_raw_fd(), libc::F_OFD_SETLK, &raw const range) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
