//! The stores in `tests/fixtures`: how they are written, packed and unpacked.
//!
//! Each is the directory of a release's `hedgerow dev`, killed with SIGKILL after its script. What
//! it must contain is not stored: a [`Model`] replays the script.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::dev_cluster::{DevCluster, holds};
use super::identity;
use super::model::Model;
use super::release::Release;
use super::script::Action::{CloneOf, Create, Delete, KillDuringWrites, Rename};
use crate::cluster::wait_for;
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
            // The T10 designator contains the disk's name.
            Rename(name, new) => {
                identities.remove(*name);
                identities.insert((*new).into(), identity::read(&cluster.url(new)?)?)
            }
            _ => None,
        };
    }
    let ends_staged = matches!(release.script.written.last(), Some(KillDuringWrites(..)));
    if !ends_staged {
        cluster.dev.process.kill()?;
    }
    ensure!(
        cluster.all_hold("journal", &model.label())?
            && !cluster.all_hold("extents", &model.label())?,
        "the last write was flushed before the kill; run this again"
    );
    ensure!(
        !holds(&cluster.dev.directory, &folder.to_string_lossy())?,
        "the store contains the path of its folder"
    );
    let packed = step("pack the store", || pack(folder))?;
    // The archive is complete, so the release may now change the store.
    step("check the states of the store", || {
        let cluster = open(release, old, folder)?;
        if ends_staged {
            await_staged_recovery(&cluster)?;
        }
        cluster.compare(&model)
    })?;
    std::fs::copy(packed, path(release, "tar.xz"))?;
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

/// Starts `program` on the store in `folder`, and checks that it has the states of its script.
pub(crate) fn open(
    release: &'static Release,
    program: &Path,
    folder: &Path,
) -> anyhow::Result<DevCluster> {
    let states = release.script.states.iter();
    for state in states.clone().filter(|state| state.is_in_files()) {
        state.check_files(&folder.join("data"))?;
    }
    let cluster = DevCluster::start(release, program, folder)?;
    for state in states.filter(|state| !state.is_in_files()) {
        state.wait(&cluster)?;
    }
    Ok(cluster)
}

/// Fails unless the log shows that the store had acknowledged writes that were not committed.
fn await_staged_recovery(cluster: &DevCluster) -> anyhow::Result<()> {
    let log = || Ok(cluster.dev.process.tail().into());
    let count_in = |line: &str| {
        let (before, _) = line.split_once(" staged writes of ")?;
        before.rsplit_once(": recovered ")?.1.parse::<u32>().ok()
    };
    // A compactor only seals a write log, and reports no writes. The next holder replays it.
    let count = wait_for(log, |log| {
        let mut counts = log.as_str()?.lines().filter_map(count_in);
        counts.find(|count| *count > 0)
    });
    let count = count.context("every write was committed before the kill; run this again")?;
    eprintln!("   the release recovered {count} staged writes");
    Ok(())
}

/// Returns the path of the archive.
fn pack(folder: &Path) -> anyhow::Result<PathBuf> {
    let archive = folder.join("store.tar.xz");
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
    tar.arg("--file").arg(&archive).arg(".");
    // A window that spans the three replicas.
    expected(tar.env("XZ_OPT", "-9e").current_dir(folder.join("sparse")))?;
    Ok(archive)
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
