//! Checks that this build refuses a store whose file system has no room to convert the metadata.
//!
//! `hedgerow dev` starts its nodes in order, so the refusal is that of `node-1`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use hedgerow_env::ByteCount;

use super::dev_cluster::DevCluster;
use super::small_drive::BALLAST;
use crate::run::expected;

const REFUSAL: &str = "not enough space to convert the metadata";
/// What the manual says that each group needs besides the size of its files.
const GROUP_OVERHEAD_BYTES: u64 = 128 << 10;
/// What it says that a node needs to open its pool.
const OPENING_BYTES: u64 = 8 << 20;

/// `start` must fail on the store in `data`, name the space needed, and leave its files alone.
pub(crate) fn check_refusal(
    data: &Path,
    start: impl FnOnce() -> anyhow::Result<DevCluster>,
) -> anyhow::Result<()> {
    let needed = ByteCount(needed_bytes(&data.join("node-1/pool-0/pages"))?);
    let before = checksums(data)?;
    let refusal = start().err().context("it started without room")?;
    let said = format!("{refusal:#}");
    for part in ["exit status: 1\n", REFUSAL, &format!(", {needed} needed")] {
        ensure!(said.contains(part), "the refusal lacks {part:?}: {said}");
    }
    let after = checksums(data)?;
    let changed = Vec::from_iter(before.symmetric_difference(&after));
    ensure!(changed.is_empty(), "files have changed: {changed:?}");
    Ok(())
}

/// The space that the conversion of the states in `pages` needs, by the manual's rule.
fn needed_bytes(pages: &Path) -> anyhow::Result<u64> {
    let mut bytes = OPENING_BYTES;
    for entry in std::fs::read_dir(pages)? {
        let entry = entry?;
        if let Some((_, suffix)) = entry.file_name().to_string_lossy().split_once(".state") {
            bytes += entry.metadata()?.len() + u64::from(suffix.is_empty()) * GROUP_OVERHEAD_BYTES;
        }
    }
    Ok(bytes)
}

/// The checksum, length and path of each file below `data`.
fn checksums(data: &Path) -> anyhow::Result<BTreeSet<String>> {
    let mut find = Command::new("find");
    find.current_dir(data).args([".", "-type", "f"]);
    // The test itself writes these.
    for path in ["dev.toml", BALLAST] {
        find.args(["!", "-path", &format!("./{path}")]);
    }
    let lines = expected(find.args(["-exec", "cksum", "{}", "+"]))?;
    Ok(lines.lines().map(str::to_owned).collect())
}
