//! What a process that runs nodes sets up before anything else: signals and its descriptor limit.
//!
//! Invariants: once [`prepare`] has returned, SIGHUP does not kill it and no SIGINT or SIGTERM is
//! missed, whether or not anybody waits for it just then.
//! Does not: stop anything. Whoever awaits [`stop_signal`] does.

use std::io::IsTerminal as _;
use std::sync::Once;

use hedgerow_disk::os::raise_descriptor_limit;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Semaphore;

/// Never has a permit; it is closed, for good, at the first signal to stop.
static STOP: Semaphore = Semaphore::const_new(0);

/// Call it within the runtime, before a node is started.
pub(crate) fn prepare() {
    catch_stop_signals();
    // A closed terminal or a log rotation must not take disks away from their hosts. The handler
    // stays installed when its stream is dropped.
    drop(signal(SignalKind::hangup()).expect("SIGHUP can be caught"));
    // A node copes with the limit that it has, and says so when that is too low.
    drop(raise_descriptor_limit());
}

/// Has [`stop_signal`] also complete when the terminal on standard output is closed, so that a
/// foreground command does not keep its ports unseen. Any other SIGHUP is still ignored.
pub(crate) fn stop_with_terminal() {
    if !std::io::stdout().is_terminal() {
        return;
    }
    let mut hangups = signal(SignalKind::hangup()).expect("SIGHUP can be caught");
    drop(tokio::runtime::Handle::current().spawn(async move {
        while hangups.recv().await.is_some() {
            // A terminal that was hung up fails every ioctl.
            if !std::io::stdout().is_terminal() {
                STOP.close();
            }
        }
    }));
}

/// Has [`stop_signal`] also complete at SIGHUP, wherever the output goes, unless the process was
/// started with that signal ignored, as `nohup` does.
pub(crate) fn stop_at_hangup() {
    if ignores_hangups() {
        return;
    }
    let mut hangups = signal(SignalKind::hangup()).expect("SIGHUP can be caught");
    drop(tokio::runtime::Handle::current().spawn(async move {
        hangups.recv().await;
        STOP.close();
    }));
}

#[expect(unsafe_code, reason = "std does not expose signal dispositions")]
fn ignores_hangups() -> bool {
    let mut action = std::mem::MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: without a new action the call only fills `action`, and all zeros is a valid one.
    unsafe {
        libc::sigaction(libc::SIGHUP, std::ptr::null(), action.as_mut_ptr()) == 0
            && action.assume_init().sa_sigaction == libc::SIG_IGN
    }
}

/// Completes at SIGINT or SIGTERM, and at once if one has been caught already.
pub(crate) async fn stop_signal() {
    catch_stop_signals();
    STOP.acquire().await.expect_err("it has no permits");
}

/// Awaits `work`, or drops it and fails at SIGINT or SIGTERM.
pub(crate) async fn unless_stopped<T>(
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    tokio::select! {
        biased;
        () = stop_signal() => anyhow::bail!("interrupted"),
        result = work => result,
    }
}

/// From now on SIGINT and SIGTERM do not kill the process, but complete [`stop_signal`].
pub(crate) fn catch_stop_signals() {
    static CAUGHT: Once = Once::new();
    CAUGHT.call_once(|| {
        for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
            let mut signals = signal(kind).expect("SIGINT and SIGTERM can be caught");
            drop(tokio::runtime::Handle::current().spawn(async move {
                signals.recv().await;
                STOP.close();
            }));
        }
    });
}
