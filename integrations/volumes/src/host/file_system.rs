//! [`FileSystem`]: makes, mounts and grows the file system of a block volume.
//!
//! Invariant: a disk is formatted only if the cluster says that it has no data, `blkid` finds no
//! signature, and its start reads as zeros.

use tokio::io::AsyncReadExt as _;

use super::command::{run, run_allowing};
use super::mounts;
use crate::error::{Kind, Result, on};

/// Covers the superblocks and partition tables that `blkid` knows. Unlike `blkid`, reading it
/// tells an I/O error from an absent signature.
const START_BYTES: usize = 1 << 20;
/// The exit codes of `blkid` for no signature, and for several.
const UNIDENTIFIED: [i32; 2] = [2, 8];
/// The smallest that `mkfs.xfs` makes.
const XFS_BYTES_MIN: u64 = 300 << 20;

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
        if let Some(found) = run_allowing(&probe, &UNIDENTIFIED).await? {
            let (found, known) = (found.trim(), [Self::Ext4, Self::Xfs].into_iter());
            let mut allowed = known.filter(|one| wanted.is_none_or(|wanted| wanted == *one));
            let wanted = wanted.map_or("ext4 or xfs", Self::name);
            let other = || Kind::Refused.because(format!("the disk has {found:?}, not {wanted}"));
            return allowed.find(|one| one.name() == found).ok_or_else(other);
        }
        let (file, mut start) = (tokio::fs::File::open(device).await, vec![0; START_BYTES]);
        let read = file.map_err(on(device))?.read_exact(&mut start).await;
        read.map_err(on(device))?;
        if !is_empty || start.iter().any(|byte| *byte != 0) {
            return Err(Kind::Refused
                .because("the disk has data but no file system; only an empty disk is formatted"));
        }
        let made = wanted.unwrap_or(Self::Ext4);
        // An empty disk reads as zeros, so it needs neither discarding nor a zeroed journal.
        let lazy = "nodiscard,lazy_itable_init=1,lazy_journal_init=1";
        match made {
            Self::Ext4 => run(&["mkfs.ext4", "-q", "-m", "0", "-E", lazy, device]).await?,
            Self::Xfs => run(&["mkfs.xfs", "-q", "-K", device]).await?,
        }
        Ok(made)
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
