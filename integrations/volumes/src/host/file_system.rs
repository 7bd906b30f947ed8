//! [`FileSystem`]: makes, checks, mounts and grows the file system of a block volume.
//!
//! Invariant: a disk is formatted only if the cluster says that it has no data, `blkid` finds no
//! signature, and its start reads as zeros; or if it has a driver's mark and no finished file system.

use std::time::Duration;

use tokio::io::AsyncReadExt as _;

use super::command::{run, run_allowing, run_within};
use super::{format_mark, mounts};
use crate::error::{Kind, Result, on};

/// Covers the superblocks and partition tables that `blkid` knows. Unlike `blkid`, reading it
/// tells an I/O error from an absent signature.
const START_BYTES: usize = 1 << 20;
/// The exit codes of `blkid` for no signature, and for several.
const UNIDENTIFIED: [i32; 2] = [2, 8];
/// The smallest that `mkfs.xfs` makes.
const XFS_BYTES_MIN: u64 = 300 << 20;
/// Of `sb_inprogress` in XFS's superblock, which `mkfs.xfs` sets first and clears last.
const XFS_IN_PROGRESS_OFFSET: usize = 126;
/// The exit codes of `e2fsck` for errors that it has corrected.
const CORRECTED: [i32; 3] = [1, 2, 3];
/// A check starts over when it is killed, so one of many terabytes must be able to finish.
const CHECK_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileSystem {
    Ext4,
    Xfs,
}

impl FileSystem {
    /// `None` for an empty name.
    pub(crate) fn parse(name: &str) -> Result<Option<Self>> {
        match name {
            "" => Ok(None),
            "ext4" => Ok(Some(Self::Ext4)),
            "xfs" => Ok(Some(Self::Xfs)),
            _ => Err(Kind::Invalid.because(format!("file system {name:?}: use ext4 or xfs"))),
        }
    }

    /// Refuses a volume that could be created but never mounted.
    pub(crate) fn check_size(self, size_bytes: u64) -> Result<()> {
        if self == Self::Xfs && size_bytes < XFS_BYTES_MIN {
            return Err(Kind::OutOfRange.because("xfs needs at least 300 MiB"));
        }
        Ok(())
    }

    fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
        }
    }

    /// The file system on `device`. If it has none, `wanted` or ext4 is made if `is_empty`.
    pub(super) async fn prepare(
        device: &str,
        wanted: Option<Self>,
        is_empty: bool,
    ) -> Result<Self> {
        let probe = [
            "blkid", "-p", "-o", "value", "-s", "TYPE", "-s", "PTTYPE", device,
        ];
        let found = run_allowing(&probe, &UNIDENTIFIED).await?;
        let (file, mut start) = (tokio::fs::File::open(device).await, vec![0; START_BYTES]);
        let read = file.map_err(on(device))?.read_exact(&mut start).await;
        read.map_err(on(device))?;
        let is_unfinished = match found.as_deref().map(str::trim) {
            // `mkfs.ext4` writes its superblock last.
            None => true,
            Some("xfs") => start[XFS_IN_PROGRESS_OFFSET] != 0,
            Some(_) => false,
        };
        let is_interrupted = is_unfinished && !format_mark::find(device).await?.is_empty();
        let is_blank = is_empty && start.iter().all(|byte| *byte == 0);
        let file_system = match found.filter(|_| !is_interrupted) {
            Some(found) => Self::accept(found.trim(), wanted)?,
            None if is_interrupted || is_blank => wanted.unwrap_or(Self::Ext4).make(device).await?,
            None => {
                let cause = "the disk has data but no file system; only an empty disk is formatted";
                return Err(Kind::Refused.because(cause));
            }
        };
        format_mark::clear(device).await?;
        Ok(file_system)
    }

    fn accept(found: &str, wanted: Option<Self>) -> Result<Self> {
        let known = [Self::Ext4, Self::Xfs].into_iter();
        let mut allowed = known.filter(|one| wanted.is_none_or(|wanted| wanted == *one));
        let wanted = wanted.map_or("ext4 or xfs", Self::name);
        let other = || Kind::Refused.because(format!("the disk has {found:?}, not {wanted}"));
        allowed.find(|one| one.name() == found).ok_or_else(other)
    }

    async fn make(self, device: &str) -> Result<Self> {
        format_mark::set(device).await?;
        // Nothing was ever mounted from it, so it needs neither discarding nor a zeroed journal.
        let lazy = "nodiscard,lazy_itable_init=1,lazy_journal_init=1";
        match self {
            Self::Ext4 => run(&["mkfs.ext4", "-q", "-F", "-m", "0", "-E", lazy, device]).await?,
            Self::Xfs => run(&["mkfs.xfs", "-q", "-f", "-K", device]).await?,
        }
        Ok(self)
    }

    /// Makes the repairs that are safe without a person, if the kernel has recorded an error. What
    /// is left does not stop the mount, or the intact files could not be copied out.
    pub(super) async fn check(self, disk: &str, device: &str) {
        if self == Self::Ext4
            && let Err(error) =
                run_within(CHECK_TIMEOUT, &["e2fsck", "-p", device], &CORRECTED).await
        {
            eprintln!("{disk} needs a manual check: {:?}", error.message);
        }
    }

    /// Whether the kernel has recorded an error in the ext4 on `device`, and so refuses to grow it.
    pub(super) async fn has_errors(device: &str) -> bool {
        let header = run_allowing(&["dumpe2fs", "-h", device], &[]).await;
        let header = header.ok().flatten().unwrap_or_default();
        let mut states = header
            .lines()
            .filter_map(|line| line.strip_prefix("Filesystem state:"));
        states.any(|state| state.contains("with errors"))
    }

    pub(super) async fn mount(self, device: &str, path: &str, flags: &[&str]) -> Result<()> {
        // A clone has the UUID of its source, which may be mounted here too.
        let own: &[&str] = if self == Self::Xfs { &["nouuid"] } else { &[] };
        mounts::mount(self.name(), device, path, &[own, flags].concat()).await
    }

    /// Makes it fill its device, while it is mounted at `path`.
    pub(super) async fn grow(self, device: &str, path: &str) -> Result<()> {
        match self {
            Self::Ext4 => run(&["resize2fs", device]).await,
            Self::Xfs => run(&["xfs_growfs", "-d", path]).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use tempfile::NamedTempFile;

    use super::*;

    /// A sparse file in place of a disk.
    struct Image(String, NamedTempFile);

    impl Image {
        fn new(bytes: u64) -> Self {
            let file = NamedTempFile::new().unwrap();
            file.as_file().set_len(bytes).unwrap();
            Self(file.path().display().to_string(), file)
        }

        /// What `mkfs.ext4` has written just before its last step.
        async fn interrupt_mkfs(&self) {
            FileSystem::Ext4.make(&self.0).await.unwrap();
            self.wipe_superblock();
        }

        fn wipe_superblock(&self) {
            self.1.as_file().write_all_at(&[0; 1024], 1024).unwrap();
        }

        async fn prepare_used(&self) -> Result<FileSystem> {
            FileSystem::prepare(&self.0, None, false).await
        }
    }

    #[tokio::test]
    async fn an_interrupted_format_is_repeated_also_after_the_disk_has_grown() {
        for bytes in [1 << 20, 3 << 20, 64 << 20, 513 << 20, 10 << 30] {
            let image = Image::new(bytes);
            image.interrupt_mkfs().await;
            image.1.as_file().set_len(bytes * 3).unwrap();
            assert_eq!(image.prepare_used().await.unwrap(), FileSystem::Ext4);
            run(&["e2fsck", "-f", "-n", &image.0]).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_file_system_that_was_ready_to_mount_is_never_formatted_again() {
        let image = Image::new(64 << 20);
        // The driver dies after `mkfs` has ended, and the next attempt only removes the marks.
        FileSystem::Ext4.make(&image.0).await.unwrap();
        run(&["e2label", &image.0, "kept"]).await.unwrap();
        image.prepare_used().await.unwrap();
        let label = run_allowing(&["e2label", &image.0], &[]).await.unwrap();
        assert_eq!(label.as_deref(), Some("kept\n"));

        image.wipe_superblock();
        assert_eq!(image.prepare_used().await.unwrap_err().kind, Kind::Refused);
    }
}
