//! Reads that return what the drive has, and the eviction of cached pages. All calls block.
//!
//! A read opens the file a second time with `O_DIRECT`, through `/proc/self/fd`, which also leads to a
//! file that was renamed or removed. The kernel first writes the dirty pages of the range, and leaves the
//! clean ones cached. Where that cannot be done, the range is evicted before and after a buffered read.
//!
//! Invariants: a lack of descriptors or of `O_DIRECT` never fails a read; no call consumes a write-back
//! error, which the next sync of the caller's file must report.
//! Does not: bypass the drive's own cache, or a file system that serves `O_DIRECT` from memory.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::DIRECT_ALIGNMENT;

use super::buffers::{Buffer, Buffers, IdleBudget};
use super::calls;
use crate::codec::{align_up, narrow, wide};

/// The kernel evicts only the folios that a range covers completely. None is larger with pages of 4 KiB.
const FOLIO_BYTES_MAX: u64 = 2 << 20;

/// Reads `length` bytes at `offset` of `file` from the drive; fewer only where the file ends. It blocks, and
/// adds nothing to the page cache.
///
/// # Errors
/// What the operating system says.
pub fn read_uncached(file: &File, offset: u64, length: usize) -> io::Result<Bytes> {
    let buffers = Buffers::new(Arc::new(IdleBudget::new(0)));
    read(file, &buffers, true, offset, length)
}

/// As [`read_uncached`]. It uses `O_DIRECT` only with `direct_io`.
pub(super) fn read(
    file: &File,
    buffers: &Arc<Buffers>,
    direct_io: bool,
    offset: u64,
    length: usize,
) -> io::Result<Bytes> {
    let end = (file.metadata()?.len()).min(offset.saturating_add(wide(length)));
    if end <= offset {
        return Ok(Bytes::new());
    }
    let start = offset - offset % wide(DIRECT_ALIGNMENT);
    let wanted = narrow(end - start);
    let mut buffer = buffers.take(wanted.next_multiple_of(DIRECT_ALIGNMENT), DIRECT_ALIGNMENT);
    let direct = direct_io.then(|| reopen(file, libc::O_DIRECT)).flatten();
    match direct.map(|direct| fill(&direct, start, wanted, &mut buffer)) {
        Some(Ok(())) => {}
        Some(Err(error)) if !calls::is_unsupported(&error) => return Err(error),
        // Also if the file system took the flag, but needs a larger alignment.
        Some(Err(_)) | None => fill_evicting(file, start, wanted, &mut buffer)?,
    }
    let bytes = buffer.freeze();
    let end = wanted.min(bytes.len());
    Ok(bytes.slice(narrow(offset - start).min(end)..end))
}

/// Drops the clean pages that overlap a range, and some around it.
pub(super) fn evict(file: &File, offset: u64, length: usize) {
    let start = offset - offset % FOLIO_BYTES_MAX;
    // To the kernel a length of 0 means the rest of the file.
    if length > 0 {
        let length = align_up(offset - start + wide(length), FOLIO_BYTES_MAX);
        advise(file, start, length, libc::POSIX_FADV_DONTNEED);
    }
}

/// Another open file description of `file`, with flags of its own.
fn reopen(file: &File, flags: libc::c_int) -> Option<File> {
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let opened = OpenOptions::new().read(true).custom_flags(flags).open(path);
    opened.ok().inspect(calls::skip_access_times)
}

/// Reads until `buffer` has `wanted` bytes, or the file ends.
fn fill(file: &File, start: u64, wanted: usize, buffer: &mut Buffer) -> io::Result<()> {
    while buffer.filled() < wanted && calls::read_some(file, start, buffer, 0)? > 0 {}
    Ok(())
}

fn fill_evicting(file: &File, start: u64, wanted: usize, buffer: &mut Buffer) -> io::Result<()> {
    // Read-ahead would cache pages beyond the range. It is turned off for one description only.
    let own = reopen(file, 0).inspect(|own| advise(own, 0, 0, libc::POSIX_FADV_RANDOM));
    let file = own.as_ref().unwrap_or(file);
    evict(file, start, wanted);
    let filled = fill(file, start, wanted, buffer);
    evict(file, start, wanted);
    filled
}

#[expect(unsafe_code, reason = "the standard library has no posix_fadvise")]
fn advise(file: &File, offset: u64, length: u64, advice: libc::c_int) {
    if let (Ok(offset), Ok(length)) = (offset.try_into(), length.try_into()) {
        // SAFETY: plain integers and a descriptor that is open while `file` is borrowed.
        unsafe { libc::posix_fadvise(file.as_raw_fd(), offset, length, advice) };
    }
}
