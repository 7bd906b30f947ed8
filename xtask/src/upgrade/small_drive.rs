//! [`SmallDrive`]: a file system for one store, which another file fills almost completely.
//!
//! Free space belongs to a file system and not to an archive, so the shortage is made anew each
//! time the store is unpacked. It needs root.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use serde_json::Value;

use super::cli::Cli;
use crate::cluster::{Drive, list, wait_for};
use crate::run::expected;

/// The file that takes the free space.
pub(super) const BALLAST: &str = "ballast";
/// The image is sparse. A third of it is enough for a pool of `dev`.
const DRIVE_BYTES: u64 = 8 << 30;
/// For all three nodes together. It is less than one copy of their metadata takes.
const FREE_BYTES: u64 = 1 << 20;

pub(crate) struct SmallDrive {
    mount_point: PathBuf,
    _drive: Drive,
}

impl SmallDrive {
    /// Mounts an empty file system at `mount_point`, from an image beside it.
    pub(super) fn mount(mount_point: &Path) -> anyhow::Result<Self> {
        let image = mount_point.with_extension("img");
        Ok(Self {
            _drive: Drive::mount_sized(&image, mount_point, DRIVE_BYTES)?,
            mount_point: mount_point.to_owned(),
        })
    }

    /// Allocates the holes that unpacking left: nodes rely on their files being preallocated.
    ///
    /// Extent segments stay sparse. A start truncates the open segment, which would otherwise free
    /// about 64 MiB and end the shortage.
    pub(super) fn allocate_holes(&self) -> anyhow::Result<()> {
        let script = r#"for file; do fallocate -l "$(stat -c %s "$file")" "$file" || exit; done"#;
        let mut find = Command::new("find");
        find.arg(&self.mount_point)
            .args(["-type", "f", "-size", "+0", "!", "-name", "*.extent"]);
        expected(find.args(["-exec", "sh", "-c", script, "sh", "{}", "+"])).map(drop)
    }

    /// Takes all space but [`FREE_BYTES`].
    pub(crate) fn fill(&self) -> anyhow::Result<()> {
        let mut df = Command::new("df");
        df.args(["--sync", "--block-size=1", "--output=avail"]);
        let table = expected(df.arg(&self.mount_point))?;
        let free: u64 = table.lines().last().context("df")?.trim().parse()?;
        let mut fallocate = Command::new("fallocate");
        fallocate.args(["-l", &free.saturating_sub(FREE_BYTES).to_string()]);
        expected(fallocate.arg(self.mount_point.join(BALLAST))).map(drop)
    }

    /// Undoes [`SmallDrive::fill`].
    pub(crate) fn make_room(&self) -> anyhow::Result<()> {
        Ok(std::fs::remove_file(self.mount_point.join(BALLAST))?)
    }

    /// Clears the mount point in the marker of each node, since a fixture must not contain it. A
    /// node compares it only if the pool is empty.
    pub(super) fn forget_mount_point(&self) -> anyhow::Result<()> {
        for node in ["node-1", "node-2", "node-3"] {
            let path = self.mount_point.join(node).join("membership.json");
            let mut marker: Value = serde_json::from_slice(&std::fs::read(&path)?)?;
            marker["pools"]["pool-0"]["mount_point"] = Value::Null;
            std::fs::write(path, format!("{marker:#}"))?;
        }
        Ok(())
    }

    /// Waits until no pool admits a client's write.
    pub(super) fn await_full(cli: Cli<'_>) -> anyhow::Result<()> {
        let is_full = |pool: &&Value| pool["available_bytes"] == 0;
        let full = wait_for(
            || cli.ask(&["status"]),
            |status| (list(status, "pools").iter().filter(is_full).count() == 3).then_some(()),
        );
        full.context("a pool is not full")
    }
}
