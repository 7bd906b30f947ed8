//! [`Drive`]: ext4 on a loop device, which a test can freeze, corrupt, fail and replace. It needs root.

#![expect(
    unsafe_code,
    reason = "the standard library lacks ioctl(2) and SEEK_DATA"
)]

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use super::{START_TIMEOUT, STOP_TIMEOUT};
use crate::e2e::image::path_with_sbin;
use crate::run::{Background, expected};

/// The image is sparse, so only what is written takes room.
const IMAGE_BYTES: u64 = 32 << 30;
/// `EXT4_IOC_SHUTDOWN` and `EXT4_GOING_FLAGS_NOLOGFLUSH` of `linux/ext4.h`.
const SHUTDOWN: u32 = 0x8004_587d;
const WITHOUT_FLUSH: u32 = 2;
const PAGE_BYTES: usize = 4096;
/// How much of the image is read at once.
const WINDOW_BYTES: usize = 256 << 10;

pub(crate) struct Drive {
    image: PathBuf,
    mount_point: PathBuf,
    is_mounted: bool,
    /// Thaws the file system when its input ends.
    freezer: Option<Background>,
}

impl Drive {
    /// Makes a new file system in the file `image`, and mounts it.
    pub(super) fn mount(image: &Path, mount_point: &Path) -> anyhow::Result<Self> {
        Self::mount_sized(image, mount_point, IMAGE_BYTES)
    }

    pub(crate) fn mount_sized(
        image: &Path,
        mount_point: &Path,
        bytes: u64,
    ) -> anyhow::Result<Self> {
        // The loop device of a former drive may still have the old file open.
        drop(std::fs::remove_file(image));
        File::create_new(image)?.set_len(bytes)?;
        std::fs::create_dir_all(mount_point)?;
        // No blocks are reserved, so the drive is as full for root as for any user.
        let options =
            "-q -t ext4 -m 0 -T largefile -J size=16 -E lazy_itable_init,lazy_journal_init";
        expected(system("mke2fs").args(options.split(' ')).arg(image))?;
        let mut mount = system("mount");
        mount.args(["-o", "loop,noinit_itable"]);
        expected(mount.args([image, mount_point]))?;
        Ok(Self {
            image: image.to_owned(),
            mount_point: mount_point.to_owned(),
            is_mounted: true,
            freezer: None,
        })
    }

    /// Writes hang until [`Drive::thaw`].
    pub(crate) fn freeze(&mut self) -> anyhow::Result<()> {
        // The shell forks, and so is no descendant that a failed run of CI kills. If the test dies,
        // the shell's input ends. A file system that stayed frozen would keep its node for ever.
        let script = r#"fsfreeze -f "$0" && echo frozen; read -r _; fsfreeze -u "$0"; echo thawed"#;
        let mut shell = system("setsid");
        shell.args(["--fork", "sh", "-c", script]);
        let freezer = Background::start_talking("fsfreeze", shell.arg(&self.mount_point))?;
        let freezer = self.freezer.insert(freezer);
        freezer.wait_line("frozen", START_TIMEOUT).map(drop)
    }

    pub(crate) fn thaw(&mut self) -> anyhow::Result<()> {
        if let Some(mut freezer) = self.freezer.take() {
            freezer.say("")?;
            freezer.wait_line("thawed", STOP_TIMEOUT)?;
        }
        Ok(())
    }

    /// From now on requests fail with EIO, and whatever was not synced is lost.
    pub(crate) fn fail(&self) -> anyhow::Result<()> {
        let root = File::open(&self.mount_point)?;
        // SAFETY: the request reads one `u32` through the pointer, which outlives the call.
        if unsafe { libc::ioctl(root.as_raw_fd(), SHUTDOWN as _, &WITHOUT_FLUSH) } != 0 {
            return Err(std::io::Error::last_os_error()).context("shutting a file system down");
        }
        Ok(())
    }

    /// Flips a bit in each written page that `rots`, beneath the file system, whose page cache stays as
    /// it is. Returns how many.
    pub(crate) fn rot(&self, mut rots: impl FnMut(&[u8]) -> bool) -> anyhow::Result<u64> {
        expected(system("sync").arg("-f").arg(&self.mount_point))?;
        let image = File::options().read(true).write(true).open(&self.image)?;
        let (mut window, mut next, mut flipped) = (vec![0; WINDOW_BYTES], 0, 0);
        loop {
            // SAFETY: the descriptor is open, and the call touches no memory.
            let data = unsafe { libc::lseek(image.as_raw_fd(), next, libc::SEEK_DATA) };
            // It fails behind the last data.
            let Ok(start) = u64::try_from(data) else {
                return Ok(flipped);
            };
            let length = image.read_at(&mut window, start)?;
            let pages = window[..length].chunks(PAGE_BYTES);
            for (offset, page) in (start..).step_by(PAGE_BYTES).zip(pages) {
                if rots(page) {
                    image.write_all_at(&[page[0] ^ 1], offset)?;
                    flipped += 1;
                }
            }
            next = data + i64::try_from(WINDOW_BYTES)?;
        }
    }

    /// Drops the clean pages of all its files from the page cache.
    pub(crate) fn drop_cache(&self) -> anyhow::Result<()> {
        // A file may be removed meanwhile.
        let script = r#"sync -f "$0"; find "$0" -type f |
            while read -r file; do dd if="$file" iflag=nocache count=0 status=none; done; true"#;
        expected(system("sh").args(["-c", script]).arg(&self.mount_point)).map(drop)
    }

    /// Fails while a process has a file open on it, as an operator's `umount` does.
    pub(super) fn unmount(&mut self) -> anyhow::Result<()> {
        self.thaw()?;
        expected(system("umount").arg(&self.mount_point))?;
        self.is_mounted = false;
        Ok(())
    }
}

impl Drop for Drive {
    fn drop(&mut self) {
        if self.is_mounted && self.unmount().is_err() {
            drop(expected(system("umount").arg("-l").arg(&self.mount_point)));
        }
    }
}

fn system(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env("PATH", path_with_sbin());
    command
}
