//! The process's allocator, mimalloc, set up so that resident memory follows use.
//!
//! Does not: limit anything. Each cache and queue keeps to its share of the `memory` setting.

use std::cell::Cell;
use std::time::Duration;

use hedgerow_env::{Clock as _, Env, Instant};
use mimalloc::sys::{mi_option_allow_thp, mi_option_arena_purge_mult, mi_option_purge_delay};

use crate::BootClock;

/// The C library's allocator took an eighth of the time of small writes.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// As long as mimalloc keeps freed memory for reuse.
const COLLECT_PAUSE: Duration = Duration::from_secs(1);

/// How long a thread for blocking work is kept idle. Each keeps some MiB of freed memory until it ends.
pub const IDLE_THREAD_LIFETIME: Duration = Duration::from_millis(500);

/// With less memory than this, the program's code alone fills much of what the shares leave.
const SMALL_MEMORY_BYTES: u64 = 512 << 20;

/// Sets how soon freed memory returns to the system: after a second, or with little memory at once,
/// which costs page faults.
pub fn fit_into(memory_bytes: u64) {
    // By default an arena keeps freed memory four times as long as the delay.
    mimalloc::option_set(mi_option_arena_purge_mult, 1);
    if memory_bytes < SMALL_MEMORY_BYTES {
        mimalloc::option_set(mi_option_purge_delay, 0);
    }
}

/// With little memory, unmaps the program's code and constants again and again, so that only the
/// parts in use count as resident. Never returns.
pub async fn release_idle_code(env: &Env) {
    while env.tuning().memory_bytes < SMALL_MEMORY_BYTES {
        unmap_code();
        env.sleep(COLLECT_PAUSE).await;
    }
    std::future::pending().await
}

/// The kernel maps a page again from the page cache when it is next used.
#[expect(unsafe_code, reason = "the standard library has no madvise")]
fn unmap_code() {
    // The linker defines these: the program's first page, and the end of its code (`man 3 end`).
    unsafe extern "C" {
        static __executable_start: u8;
        static etext: u8;
    }
    let (start, end) = (&raw const __executable_start, &raw const etext);
    let length = end.addr().saturating_sub(start.addr());
    // SAFETY: these pages are read-only and not relocated, so they come back from the file
    // unchanged. A refusal only costs memory.
    unsafe { libc::madvise(start.cast_mut().cast(), length, libc::MADV_DONTNEED) };
}

/// mimalloc asks for transparent huge pages, with which one live object keeps 2 MiB resident.
#[expect(unsafe_code, reason = "the standard library has no prctl")]
pub fn disable_huge_pages() {
    // Otherwise mimalloc returns only whole free ranges of 2 MiB. It would make the call below
    // itself, but only when it starts, which is before `main`.
    mimalloc::option_set_enabled(mi_option_allow_thp, false);
    // SAFETY: plain integers. A refusal only costs memory.
    unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, 1_u64, 0_u64, 0_u64, 0_u64) };
}

/// For a thread that is about to sleep. mimalloc returns memory to the system only while it
/// allocates or frees whole pages, which an idle node may not do for a long time.
pub fn collect_if_due() {
    thread_local! {
        static DUE: Cell<Instant> = const { Cell::new(Instant::from_nanoseconds(0)) };
    }
    let now = BootClock.now();
    if now >= DUE.get() {
        DUE.set(now + COLLECT_PAUSE);
        mimalloc::collect(false);
    }
}
