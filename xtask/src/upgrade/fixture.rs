//! The stores in `tests/fixtures`: how they are written, packed and unpacked.
//!
//! Each is the directory of a release's `hedgerow dev`, killed with SIGKILL after its script. What
//! it must contain is not stored: a [`Model`] replays the script.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::dev_cluster::DevCluster;
use super::identity;
use super::model::Model;
use super::release::Release;
use super::script::Action::{CloneOf, Create, Delete};
use crate::e2e::step;
use crate::repository;
use crate::run::expected;

/// Each disk's SCSI identity, by name.
pub(crate) type Identities = BTreeMap<String, Vec<String>>;

fn path(release: &Release, extension: &str) -> PathBuf {
    repository::root().join(format!(
        "tests/fixtures/store-{}.{extension}",
        release.name()
    ))
}

/// Lets the release at `old` run the script in the empty `folder`, and packs what it leaves.
pub(super) fn write(
    release: &'static Release,
    old: &Path,
    folder: &Path,
) -> anyhow::Result<String> {
    let mut model = Model::new(folder);
    let mut cluster = step("start the release", || {
        DevCluster::start(release, old, folder)
    })?;
    cluster.cli().ask(&["disk", "delete", "demo"])?;
    let mut identities = Identities::new();
    for action in release.script.written {
        step(&format!("{action:?}"), || {
            cluster.perform(*action, &mut model)
        })?;
        match action {
            Create(name, ..) | CloneOf(_, name) => {
                identities.insert((*name).into(), identity::read(&cluster.url(name)?)?)
            }
            Delete(name) => identities.remove(*name),
            _ => None,
        };
    }
    cluster.dev.process.kill()?;
    ensure!(
        cluster.all_hold("journal", &model.label())?
            && !cluster.all_hold("extents", &model.label())?,
        "the last write was flushed before the kill; run this again"
    );
    std::fs::create_dir_all(
        path(release, "json")
            .parent()
            .context("it is in a folder")?,
    )?;
    step("pack the store", || pack(release, folder))?;
    std::fs::write(
        path(release, "json"),
        format!("{:#}\n", serde_json::to_value(identities)?),
    )?;
    let archive = path(release, "tar.xz");
    Ok(format!(
        "{}, {} bytes",
        archive.display(),
        archive.metadata()?.len()
    ))
}

fn pack(release: &Release, folder: &Path) -> anyhow::Result<()> {
    // Journals and segments are preallocated; tar skips their zeros only where they are holes.
    let mut copy = Command::new("cp");
    expected(
        copy.args(["-r", "--sparse=always", "data", "sparse"])
            .current_dir(folder),
    )?;
    let mut tar = Command::new("tar");
    tar.args(["--create", "--sparse", "--xz", "--sort=name", "--mtime=@0"]);
    tar.args([
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "--exclude=dev*.toml",
    ]);
    tar.arg("--file").arg(path(release, "tar.xz")).arg(".");
    // A window that spans the three replicas.
    expected(tar.env("XZ_OPT", "-9e").current_dir(folder.join("sparse")))?;
    Ok(())
}

/// Unpacks the store for a [`DevCluster`] in `folder`; returns what its disks hold, and who they
/// are.
pub(crate) fn unpack(release: &Release, folder: &Path) -> anyhow::Result<(Model, Identities)> {
    let data = folder.join("data");
    std::fs::create_dir(&data)?;
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--no-same-owner", "--touch", "--file"]);
    expected(tar.arg(path(release, "tar.xz")).current_dir(data))?;
    let mut model = Model::new(folder);
    release
        .script
        .written
        .iter()
        .try_for_each(|action| model.apply(*action))?;
    Ok((
        model,
        serde_json::from_slice(&std::fs::read(path(release, "json"))?)?,
    ))
}
