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
use super::release::{RELEASES, Release};
use super::script::Action::{
    self, CloneOf, Create, Delete, KillDuringSplit, KillDuringWrites, Rename,
};
use super::script::Script;
use super::small_drive::SmallDrive;
use super::variants::VARIANTS;
use crate::cluster::{wait_for, wait_until};
use crate::e2e::step;
use crate::repository;
use crate::run::{expected, is_root};

/// Each disk's SCSI identity, by name.
pub(crate) type Identities = BTreeMap<String, Vec<String>>;

/// One store of `tests/fixtures`.
#[derive(Clone, Copy)]
pub(crate) struct Fixture {
    /// Its name in paths and messages.
    pub(crate) name: &'static str,
    /// The release that ran the script.
    pub(super) writer: &'static Release,
    /// The release on whose store the writer started. Without one it formed a new cluster.
    pub(super) base: Option<&'static Release>,
    pub(crate) script: &'static Script,
    /// Whether its file system was full at the kill, and is full again when it is opened.
    pub(super) is_short_of_space: bool,
}

/// A store in `data` below a folder, and what it must contain.
pub(crate) struct Store {
    pub(crate) model: Model,
    pub(crate) identities: Identities,
    /// Its file system, if the fixture is short of space and this process may mount one.
    pub(crate) drive: Option<SmallDrive>,
}

impl Fixture {
    /// Each release's own store, oldest first, and then the variants.
    pub(crate) fn all() -> impl Iterator<Item = Fixture> {
        RELEASES
            .iter()
            .map(Self::of)
            .chain(VARIANTS.iter().copied())
    }

    /// The store of a cluster that `release` formed.
    pub(super) fn of(release: &'static Release) -> Self {
        Self {
            name: release.name(),
            writer: release,
            base: None,
            script: &release.script,
            is_short_of_space: false,
        }
    }

    /// The feature level of its cluster.
    pub(crate) fn level(&self) -> u64 {
        self.base.unwrap_or(self.writer).level
    }

    /// Everything that was done to it, also by the release of its base.
    pub(super) fn written(&self) -> impl Iterator<Item = Action> {
        let earlier = self.base.map_or(&[][..], |base| base.script.written);
        earlier.iter().chain(self.script.written).copied()
    }

    fn path(&self, extension: &str) -> PathBuf {
        repository::root().join(format!("tests/fixtures/store-{}.{extension}", self.name))
    }

    /// Unpacks the store for a [`DevCluster`] in `folder`.
    pub(crate) fn unpack(&self, folder: &Path) -> anyhow::Result<Store> {
        let data = folder.join("data");
        std::fs::create_dir(&data)?;
        let drive = (self.is_short_of_space && is_root()?).then(|| SmallDrive::mount(&data));
        let drive = drive.transpose()?;
        let mut tar = Command::new("tar");
        tar.args(["--extract", "--no-same-owner", "--touch", "--file"]);
        expected(tar.arg(self.path("tar.xz")).current_dir(data))?;
        drive.iter().try_for_each(SmallDrive::allocate_holes)?;
        let mut model = Model::new(folder);
        self.written().try_for_each(|action| model.apply(action))?;
        Ok(Store {
            model,
            identities: serde_json::from_slice(&std::fs::read(self.path("json"))?)?,
            drive,
        })
    }

    /// Starts `program` on the store in `folder`, and checks that it has the states of its script.
    pub(crate) fn open(&self, program: &Path, folder: &Path) -> anyhow::Result<DevCluster> {
        let states = self.script.states.iter();
        for state in states.clone().filter(|state| state.is_in_files()) {
            state.check_files(&folder.join("data"))?;
        }
        let cluster = DevCluster::start(self.level(), program, folder)?;
        for state in states.filter(|state| !state.is_in_files()) {
            state.wait(&cluster)?;
        }
        Ok(cluster)
    }

    /// Lets the writer at `old` run the script in the empty `folder`, and packs what it leaves.
    pub(super) fn write(&self, old: &Path, folder: &Path) -> anyhow::Result<String> {
        let mut store = self.first_store(folder)?;
        self.run_script(&mut store, old, folder)?;
        let packed = step("pack the store", || pack(folder, self.base.is_some()))?;
        // The archive is complete, so the release may now change the store.
        step("check the states of the store", || {
            let cluster = self.open(old, folder)?;
            match self.script.written.last() {
                Some(KillDuringWrites(..)) => await_staged_recovery(&cluster)?,
                Some(KillDuringSplit(_)) => wait_until(|| cluster.has_opened_shard())
                    .context("the release found no split to continue")?,
                _ => {}
            }
            cluster.compare(&store.model)
        })?;
        let archive = self.path("tar.xz");
        let bytes = std::fs::copy(packed, &archive)?;
        let identities = serde_json::to_value(&store.identities)?;
        std::fs::write(self.path("json"), format!("{identities:#}\n"))?;
        Ok(format!("{}, {bytes} bytes", archive.display()))
    }

    /// What the writer starts on: the store of the base, or nothing.
    fn first_store(&self, folder: &Path) -> anyhow::Result<Store> {
        let Some(base) = self.base else {
            return Ok(Store {
                model: Model::new(folder),
                identities: Identities::new(),
                drive: None,
            });
        };
        ensure!(!self.is_short_of_space || is_root()?, "it needs root");
        let base = Self {
            is_short_of_space: self.is_short_of_space,
            ..Self::of(base)
        };
        base.unpack(folder)
    }

    /// Starts the writer, runs the script, and kills the writer.
    fn run_script(&self, store: &mut Store, old: &Path, folder: &Path) -> anyhow::Result<()> {
        let mut cluster = step("start the release", || {
            DevCluster::start(self.level(), old, folder)
        })?;
        if self.base.is_none() {
            cluster.cli().ask(&["disk", "delete", "demo"])?;
        }
        let (model, identities) = (&mut store.model, &mut store.identities);
        for action in self.script.written {
            step(&format!("{action:?}"), || cluster.perform(*action, model))?;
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
        if let Some(drive) = &store.drive {
            drive.fill()?;
            step("fill the drive", || SmallDrive::await_full(cluster.cli()))?;
        }
        let last = self.script.written.last();
        if !matches!(last, Some(KillDuringWrites(..) | KillDuringSplit(_))) {
            cluster.dev.process.kill()?;
        }
        if let Some(drive) = &store.drive {
            drive.make_room()?;
            drive.forget_mount_point()?;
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
        Ok(())
    }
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
fn pack(folder: &Path, is_variant: bool) -> anyhow::Result<PathBuf> {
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
        "--exclude=lost+found",
    ]);
    // It names a device of the writing machine. The release's own store shows that the file loads.
    tar.args(is_variant.then_some("--exclude=drives.json"));
    tar.arg("--file").arg(&archive).arg(".");
    // A window that spans the three replicas.
    expected(tar.env("XZ_OPT", "-9e").current_dir(folder.join("sparse")))?;
    Ok(archive)
}
