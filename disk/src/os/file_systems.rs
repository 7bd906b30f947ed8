//! Which file system holds a path, how large it is, and how it takes writes.
//!
//! Invariant: a path that does not exist yet belongs to the file system of its nearest existing
//! ancestor, where it would be created. Does not: change anything.

use std::ffi::{CString, OsString};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

/// The mount table; see proc_pid_mountinfo(5).
const MOUNT_TABLE: &str = "/proc/self/mountinfo";
/// The mount point's place among the fields of a line there, counted from 0.
const MOUNT_POINT_FIELD: usize = 4;

/// Sizes of a file system.
pub(super) struct Space {
    pub(super) total_bytes: u64,
    /// What an unprivileged user could still store.
    pub(super) free_bytes: u64,
}

/// The sizes of the file system that holds `path`.
#[expect(unsafe_code, reason = "the standard library has no statvfs")]
pub(super) fn space(path: &Path) -> io::Result<Space> {
    let path = nearest_existing(path)?.as_os_str();
    let path = CString::new(path.as_bytes()).map_err(io::Error::other)?;
    let mut answer = std::mem::MaybeUninit::<libc::statvfs>::zeroed();
    // SAFETY: the path is a NUL-terminated string and `answer` has room for one statvfs.
    if unsafe { libc::statvfs(path.as_ptr(), answer.as_mut_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call succeeded and filled it; all-zero bytes would be valid too.
    let answer = unsafe { answer.assume_init() };
    let free_blocks = usable_blocks(answer.f_bavail, answer.f_favail, answer.f_files);
    Ok(Space {
        total_bytes: answer.f_blocks.saturating_mul(answer.f_frsize),
        free_bytes: free_blocks.saturating_mul(answer.f_frsize),
    })
}

/// Without an inode no file can be made. Btrfs counts none, and makes them as it needs them.
const fn usable_blocks(free_blocks: u64, free_inodes: u64, total_inodes: u64) -> u64 {
    match total_inodes > 0 && free_inodes == 0 {
        true => 0,
        false => free_blocks,
    }
}

/// Where the file system that holds `path` is mounted; `None` without a readable mount table.
/// Fails with `NotFound` at a dangling symbolic link.
#[expect(clippy::disallowed_methods, reason = "this is the seam")]
pub(super) fn mount_point(path: &Path) -> io::Result<Option<String>> {
    let real = nearest_existing(path)?.canonicalize()?;
    match std::fs::read(MOUNT_TABLE) {
        Ok(table) => Ok(innermost_mount(&table, &real).map(|path| path.display().to_string())),
        Err(error) if super::is_out_of_descriptors(&error) => Err(error),
        Err(_) => Ok(None),
    }
}

/// Whether submitting a write to `file`, which is on `device`, never waits for that device.
///
/// io_uring tries each write in the submitting thread, and trusts the file system to refuse rather
/// than wait. XFS does. ext4 updates the modification time in its journal first, and waits if a
/// commit is writing that block, so it qualifies only without a journal.
#[expect(unsafe_code, reason = "the standard library has no fstatfs")]
#[expect(clippy::disallowed_methods, reason = "this is the seam")]
pub(super) fn submits_without_waiting(file: &std::fs::File, device: u64) -> bool {
    let mut answer = std::mem::MaybeUninit::<libc::statfs>::zeroed();
    // SAFETY: the descriptor is open while `file` is borrowed; `answer` has room for one statfs.
    if unsafe { libc::fstatfs(file.as_raw_fd(), answer.as_mut_ptr()) } != 0 {
        return false;
    }
    // SAFETY: the call succeeded and filled it; all-zero bytes would be valid too.
    if i128::from(unsafe { answer.assume_init() }.f_type) == i128::from(libc::XFS_SUPER_MAGIC) {
        return true;
    }
    let ext4_journal = || {
        let (major, minor) = (libc::major(device), libc::minor(device));
        let block = std::fs::read_link(format!("/sys/dev/block/{major}:{minor}")).ok()?;
        let settings = Path::new("/sys/fs/ext4").join(block.file_name()?);
        std::fs::read(settings.join("journal_task")).ok()
    };
    ext4_journal().is_some_and(|task| task.starts_with(b"<none>"))
}

/// `path` or its nearest ancestor that exists. A symbolic link exists, wherever it leads.
fn nearest_existing(path: &Path) -> io::Result<&Path> {
    for ancestor in path.ancestors() {
        match ancestor.symlink_metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            found => return found.map(|_| ancestor),
        }
    }
    Err(io::ErrorKind::NotFound.into())
}

/// The longest mount point in `table` at or above the canonical `path`.
fn innermost_mount(table: &[u8], path: &Path) -> Option<PathBuf> {
    let lines = table.split(|byte| *byte == b'\n');
    let fields = lines.filter_map(|line| line.split(|byte| *byte == b' ').nth(MOUNT_POINT_FIELD));
    let above = fields.map(unescape).filter(|mount| path.starts_with(mount));
    above.max_by_key(|mount| mount.as_os_str().len())
}

/// The kernel writes space, tab, newline and backslash as a backslash and three octal digits.
fn unescape(mut field: &[u8]) -> PathBuf {
    let octal = |digits: &[u8]| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok();
    let mut bytes = Vec::with_capacity(field.len());
    while let Some((&first, rest)) = field.split_first() {
        let escaped = rest.get(..3).filter(|_| first == b'\\').and_then(octal);
        bytes.push(escaped.unwrap_or(first));
        field = if escaped.is_some() { &rest[3..] } else { rest };
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_without_free_inodes_is_full_unless_it_counts_none() {
        assert_eq!(usable_blocks(500, 0, 100), 0);
        assert_eq!(usable_blocks(500, 1, 100), 500);
        assert_eq!(usable_blocks(500, 0, 0), 500);
    }

    #[test]
    fn the_innermost_mount_holds_a_path() {
        let table = b"31 22 8:17 / /mnt/disk\\0401 rw - xfs /dev/sdb1 rw\n\
                      22 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
                      32 22 8:33 / /mnt/disk rw - xfs /dev/sdc1 rw\n";
        for (path, mount) in [
            ("/mnt/disk 1/pool", "/mnt/disk 1"),
            ("/mnt/disk", "/mnt/disk"),
            ("/mnt/disk2/pool", "/"),
        ] {
            assert_eq!(innermost_mount(table, Path::new(path)), Some(mount.into()));
        }
    }
}
