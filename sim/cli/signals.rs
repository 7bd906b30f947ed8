//! Signals: a command that is interrupted keeps what it has found, and one that hangs says so.
//!
//! The first SIGINT or SIGTERM is noted, for whoever asks [`interrupted`]; the second ends the process at once.
//! Invariant: handlers set a flag, write a text that was there before, and exit; nothing else is safe in one.

use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use libc::c_int;

/// The exit code of a command that was interrupted and found nothing wrong until then.
pub(crate) const EXIT_INTERRUPTED: u8 = 130;
/// See [`tell_at_cpu_limit`].
const EXIT_HANG: c_int = 11;

static INTERRUPTED: AtomicBool = AtomicBool::new(false);
static AT_CPU_LIMIT: OnceLock<String> = OnceLock::new();

/// Has interrupts noted from now on.
pub(crate) fn note_interrupts() {
    for signal in [libc::SIGINT, libc::SIGTERM] {
        handle(signal, on_interrupt);
    }
}

/// Whether there was an interrupt.
pub(crate) fn interrupted() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

/// Keeps interrupts of this process's terminal from one that it starts: that one's work is finished, or given up, here.
pub(crate) fn keep_apart(command: &mut Command) -> &mut Command {
    command.process_group(0)
}

/// Has the end of this process by its limit of processor time say `text` and be a failure of liveness.
pub(crate) fn tell_at_cpu_limit(text: String) {
    let _said_before = AT_CPU_LIMIT.set(text);
    handle(libc::SIGXCPU, on_cpu_limit);
}

#[expect(unsafe_code, reason = "std handles no signals")]
fn handle(signal: c_int, handler: extern "C" fn(c_int)) {
    // SAFETY: both handlers do only what is safe in one.
    unsafe { libc::signal(signal, handler as libc::sighandler_t) };
}

#[expect(unsafe_code, reason = "nothing of std ends a process from a handler")]
extern "C" fn on_interrupt(_signal: c_int) {
    if INTERRUPTED.swap(true, Ordering::Relaxed) {
        // SAFETY: it may be called anywhere.
        unsafe { libc::_exit(EXIT_INTERRUPTED.into()) }
    }
}

#[expect(unsafe_code, reason = "nothing of std writes from a handler")]
extern "C" fn on_cpu_limit(_signal: c_int) {
    let text = AT_CPU_LIMIT.get().map_or("", String::as_str);
    // SAFETY: both may be called anywhere, and the text lives as long as the process.
    unsafe {
        let _written = libc::write(libc::STDOUT_FILENO, text.as_ptr().cast(), text.len());
        libc::_exit(EXIT_HANG)
    }
}
