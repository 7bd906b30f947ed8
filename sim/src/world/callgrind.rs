//! Client requests to Valgrind's callgrind, as `valgrind.h` and `callgrind.h` define them.
//!
//! Without Valgrind a request does nothing. Only x86-64 has them here.

use std::ffi::CString;

/// Whether this processor's requests are implemented.
pub(crate) const IS_SUPPORTED: bool = cfg!(target_arch = "x86_64");

/// `VG_USERREQ_TOOL_BASE('C', 'T')`.
const BASE: usize = 0x4354_0000;
const TOGGLE_COLLECT: usize = BASE + 2;
const DUMP_STATS_AT: usize = BASE + 3;
const START_INSTRUMENTATION: usize = BASE + 4;
const STOP_INSTRUMENTATION: usize = BASE + 5;

#[cfg(target_arch = "x86_64")]
#[expect(unsafe_code, reason = "a request is a sequence of instructions")]
#[inline]
fn request(code: usize, argument: usize) {
    let words = [code, argument, 0, 0, 0, 0];
    // SAFETY: the rotations add up to 128 bits, so they leave rdi as it was, and the exchange does
    // nothing. Valgrind reads `words`, and writes only rdx.
    unsafe {
        std::arch::asm!(
            "rol rdi, 3", "rol rdi, 13", "rol rdi, 61", "rol rdi, 51", "xchg rbx, rbx",
            in("rax") words.as_ptr(),
            inout("rdx") 0_usize => _,
            options(nostack),
        );
    }
}

#[cfg(not(target_arch = "x86_64"))]
fn request(_code: usize, _argument: usize) {}

/// Starts or stops counting instructions.
#[inline]
pub(super) fn toggle_collect() {
    request(TOGGLE_COLLECT, 0);
}

/// Writes what was counted since the last dump to a file that names `label`.
pub(super) fn dump(label: &str) {
    let label = CString::new(label).expect("a label has no zero byte");
    request(DUMP_STATS_AT, label.as_ptr().expose_provenance());
}

/// While this is off nothing is counted, and the program runs several times as fast.
pub(super) fn instrument(is_on: bool) {
    match is_on {
        true => request(START_INSTRUMENTATION, 0),
        false => request(STOP_INSTRUMENTATION, 0),
    }
}
