//! An ext4 file system on an NBD export, such as a [`Power`] device: nbdfuse shows the device as a file through
//! FUSE, and a loop device without a cache of its own makes a disk of that file.
//!
//! Invariant: what is mounted and attached is let go of again, whatever happens in between.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};

use super::image::path_with_sbin;
use super::power::Power;
use crate::cluster::{START_TIMEOUT, STOP_TIMEOUT};
use crate::run::{Background, collected, expected, is_root};

/// The mounted file system.
pub(super) struct LoopDisk {
    pub(super) mount: PathBuf,
    /// The mount point of FUSE.
    file: PathBuf,
    /// `/dev/loopN`, while attached.
    loop_device: Option<String>,
    mounted: bool,
    /// Ends last; declared last, so that it is dropped last.
    daemon: Background,
}

fn system(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env("PATH", path_with_sbin());
    command
}

/// Loop devices and mounts are for root alone.
pub(super) fn need_root() -> anyhow::Result<()> {
    if !is_root()? {
        bail!("this story mounts a file system: run it as root, or name only the others");
    }
    Ok(())
}

impl LoopDisk {
    /// Makes a new file system on the device, or mounts the one that is there.
    pub(super) fn mount(power: &Power, folder: &Path, new: bool) -> anyhow::Result<LoopDisk> {
        Self::mount_export(power.port(), "", folder, new)
    }

    /// As [`LoopDisk::mount`], for the export of this name at a port of loopback.
    pub(super) fn mount_export(
        port: u16,
        export: &str,
        folder: &Path,
        new: bool,
    ) -> anyhow::Result<LoopDisk> {
        let file = folder.join("device");
        std::fs::write(&file, "")?;
        // Not qemu-storage-daemon: the FUSE export of QEMU 10.0 reuses a request's buffer while
        // the write waits for its socket, and so sends the data of a later write.
        let mut command = Command::new("nbdfuse");
        command.args(["--connections", "1"]).arg(&file);
        command.arg(format!("nbd://127.0.0.1:{port}/{export}"));
        let mut disk = LoopDisk {
            mount: folder.join("mount"),
            file: file.clone(),
            loop_device: None,
            mounted: false,
            daemon: Background::start("nbdfuse", &mut command)?,
        };
        let end = Instant::now() + START_TIMEOUT;
        while std::fs::metadata(&file)?.len() == 0 {
            disk.daemon.must_run()?;
            if Instant::now() > end {
                bail!("the FUSE export did not appear{}", disk.daemon.tail());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        let attach = ["-f", "--show", "--direct-io=on"];
        let device = expected(system("losetup").args(attach).arg(&file))?
            .trim()
            .to_owned();
        disk.loop_device = Some(device.clone());
        if new {
            expected(system("mkfs.ext4").args(["-q", "-F", &device]))?;
        }
        std::fs::create_dir_all(&disk.mount)?;
        expected(
            system("mount")
                .args(["-t", "ext4", &device])
                .arg(&disk.mount),
        )?;
        disk.mounted = true;
        Ok(disk)
    }

    /// Unmounts and lets go of the device. What the kernel still writes goes to the device as it is.
    pub(super) fn unmount(mut self) -> anyhow::Result<()> {
        self.release()?;
        self.daemon.must_run()
    }

    fn release(&mut self) -> anyhow::Result<()> {
        if self.mounted {
            // The kernel closes the files of a killed process's io_uring a moment after it has ended.
            let began = Instant::now();
            while let Err(error) = expected(system("umount").arg(&self.mount)) {
                if began.elapsed() > STOP_TIMEOUT {
                    return Err(error).context("something still uses it");
                }
                std::thread::sleep(Duration::from_millis(50));
            }
            self.mounted = false;
        }
        if let Some(device) = self.loop_device.take() {
            expected(system("losetup").args(["-d", &device]))?;
        }
        Ok(())
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        if self.mounted {
            // After an error; something may still have files open there.
            drop(collected(system("umount").arg("-l").arg(&self.mount)));
            self.mounted = false;
        }
        drop(self.release());
        // Asked to end it unmounts its export, but not if its server has gone before.
        drop(self.daemon.stop("TERM", START_TIMEOUT));
        drop(collected(system("umount").arg("-l").arg(&self.file)));
    }
}
