//! Namespaces for one test, in which every port of loopback is free and mounts are private.

#![expect(
    unsafe_code,
    reason = "the standard library lacks unshare(2) and setns(2)"
)]

use std::fs::File;
use std::os::fd::AsRawFd;
use std::process::Command;

use anyhow::Context as _;

use crate::e2e::image::path_with_sbin;
use crate::run::expected;

/// Runs `test` on a thread in a new network namespace, which its child processes inherit.
pub(crate) fn isolated<T: Send>(
    test: impl FnOnce() -> anyhow::Result<T> + Send,
) -> anyhow::Result<T> {
    let run = || {
        // SAFETY: the call takes no pointer, and changes only the calling thread.
        if unsafe { libc::unshare(libc::CLONE_NEWNET) } != 0 {
            let error = std::io::Error::last_os_error();
            return Err(error).context("a network namespace needs root");
        }
        let mut ip = Command::new("ip");
        ip.env("PATH", path_with_sbin());
        expected(ip.args(["link", "set", "lo", "up"]))?;
        test()
    };
    on_new_thread(run)
}

/// As [`isolated`], and what `test` mounts is unmounted when its processes have ended.
pub(crate) fn isolated_with_mounts<T: Send>(
    test: impl FnOnce() -> anyhow::Result<T> + Send,
) -> anyhow::Result<T> {
    isolated(|| {
        // SAFETY: the call takes no pointer, and changes only the calling thread.
        if unsafe { libc::unshare(libc::CLONE_NEWNS) } != 0 {
            return Err(std::io::Error::last_os_error()).context("a mount namespace needs root");
        }
        expected(Command::new("mount").args(["--make-rprivate", "/"]))?;
        test()
    })
}

/// Whether this process may create namespaces.
pub(crate) fn is_allowed() -> bool {
    isolated(|| Ok(())).is_ok()
}

/// Runs `test` on a thread in the network namespace that `namespace` refers to.
pub(crate) fn within<T: Send>(
    namespace: &File,
    test: impl FnOnce() -> anyhow::Result<T> + Send,
) -> anyhow::Result<T> {
    let run = || {
        // SAFETY: the call takes no pointer, and changes only the calling thread.
        if unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) } != 0 {
            return Err(std::io::Error::last_os_error()).context("entering a network namespace");
        }
        test()
    };
    on_new_thread(run)
}

/// Runs `work` in the machine's own namespace, from which package registries can be reached.
pub(crate) fn outside<T: Send>(
    work: impl FnOnce() -> anyhow::Result<T> + Send,
) -> anyhow::Result<T> {
    // The main thread never leaves it.
    let own = "/proc/self/ns/net";
    if std::fs::read_link(own)? == std::fs::read_link("/proc/thread-self/ns/net")? {
        return work();
    }
    within(&File::open(own)?, work)
}

/// The thread takes the caller's name, which the output of a scenario shows.
fn on_new_thread<T: Send>(work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
    let name = std::thread::current().name().unwrap_or_default().to_owned();
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name(name);
        let ended = thread.spawn_scoped(scope, work)?.join();
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
