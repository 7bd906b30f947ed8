//! The store in `tests/fixtures`: the script that wrote it, and how it is packed and unpacked.
//!
//! It is the directory of a `hedgerow dev` of the last release, killed with SIGKILL after
//! [`SCRIPT`]. What its disks must contain is not stored: a [`Model`] replays the script on plain
//! files.
//! Invariant: whoever changes the script writes the fixture again, with `--write-fixture`.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::cli::Cli;
use super::{identity, release};
use crate::e2e::cluster::{Dev, DevStart, free_ports, wait_until};
use crate::e2e::image::noise;
use crate::e2e::{qemu, step};
use crate::repository;
use crate::run::{collected, expected, limited};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
/// The size of a container.
const GIB: u64 = 1 << 30;
/// Data repeats with one of these periods. Snappy shrinks the short one, but the long one exceeds
/// its 64 KiB window; xz shrinks both, which keeps the fixture small. Both are odd, so that a
/// misplaced block reads differently.
pub(crate) const COMPRESSIBLE: usize = 1021;
pub(crate) const INCOMPRESSIBLE: usize = 66_001;
/// The release moves blobs from its journal to extent segments every 10 s.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);
/// A portal refreshes its list of disks every few seconds.
const RESIZE_TIMEOUT: Duration = Duration::from_secs(30);
/// Three nodes replay their journals one after the other.
const START_TIMEOUT: Duration = Duration::from_secs(90);

/// One thing that is done to a cluster. Disks are named; offsets and sizes are in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Action {
    /// Name, size, options of `disk create`.
    Create(&'static str, u64, &'static [&'static str]),
    /// Name, offset, length, period of the data.
    Write(&'static str, u64, u64, usize),
    /// Name, offset, length.
    Discard(&'static str, u64, u64),
    Resize(&'static str, u64),
    Delete(&'static str),
    SplitShard,
    /// A clean stop and a start.
    Restart,
    /// Waits until the preceding write is in an extent segment of every node.
    AwaitFlush,
}

use Action::{AwaitFlush, Create, Delete, Discard, Resize, Restart, SplitShard, Write};

/// What the release did.
pub(crate) const SCRIPT: &[Action] = &[
    // `dev` would create this one by itself, and far larger.
    Create("demo", GIB + 4 * MIB, &[]),
    Create("packed", 8 * MIB, &["--compression"]),
    Create("resized", 8 * MIB, &["--replication-factor", "2"]),
    Create("deleted", 8 * MIB, &[]),
    Write("deleted", 0, 64 * KIB, COMPRESSIBLE),
    Write("demo", 0, MIB, INCOMPRESSIBLE),
    Write("demo", GIB - 32 * KIB, 96 * KIB, COMPRESSIBLE),
    Write("packed", 0, 512 * KIB, COMPRESSIBLE),
    Write("packed", MIB, 192 * KIB, INCOMPRESSIBLE),
    Write("resized", 4 * MIB - 64 * KIB, 128 * KIB, COMPRESSIBLE),
    SplitShard,
    Restart,
    Delete("deleted"),
    // What the shrink cuts off must read as zeros after the growth.
    Resize("resized", 4 * MIB),
    Resize("resized", 16 * MIB),
    Write("resized", 12 * MIB, 8 * KIB, COMPRESSIBLE),
    Discard("demo", 256 * KIB, 128 * KIB),
    Discard("packed", 64 * KIB, 64 * KIB),
    Write("demo", 100 * KIB + 512, 20 * KIB, COMPRESSIBLE),
    AwaitFlush,
    // From here on, only the journal has it.
    Write("packed", 200 * KIB + 1536, 70 * KIB, COMPRESSIBLE),
    Discard("demo", GIB, 64 * KIB),
    Write("demo", 300 * KIB, 512, COMPRESSIBLE),
    Write("demo", 900 * KIB, 200 * KIB, INCOMPRESSIBLE),
];

/// Each disk's SCSI identity, by name.
pub(crate) type Identities = BTreeMap<String, Vec<String>>;

fn path(extension: &str) -> PathBuf {
    repository::root().join(format!(
        "tests/fixtures/store-{}.{extension}",
        release::name()
    ))
}

/// Lets the release at `old` run the script in the empty `folder`, and packs what it leaves.
pub(super) fn write(old: &Path, folder: &Path) -> anyhow::Result<String> {
    let mut model = Model::new(folder);
    let mut cluster = step("start the release", || DevCluster::start(old, folder))?;
    cluster.cli().ask(&["disk", "delete", "demo"])?;
    let mut identities = Identities::new();
    for action in SCRIPT {
        step(&format!("{action:?}"), || {
            cluster.perform(*action, &mut model)
        })?;
        match action {
            Create(name, ..) => {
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
    std::fs::create_dir_all(path("json").parent().context("it is in a folder")?)?;
    step("pack the store", || pack(folder))?;
    std::fs::write(
        path("json"),
        format!("{:#}\n", serde_json::to_value(identities)?),
    )?;
    let archive = path("tar.xz");
    Ok(format!(
        "{}, {} bytes",
        archive.display(),
        archive.metadata()?.len()
    ))
}

fn pack(folder: &Path) -> anyhow::Result<()> {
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
        "--exclude=dev.toml",
    ]);
    tar.arg("--file").arg(path("tar.xz")).arg(".");
    // A window that spans the three replicas.
    expected(tar.env("XZ_OPT", "-9e").current_dir(folder.join("sparse")))?;
    Ok(())
}

/// Unpacks the store for a [`DevCluster`] in `folder`; returns what its disks hold, and who they
/// are.
pub(crate) fn unpack(folder: &Path) -> anyhow::Result<(Model, Identities)> {
    let data = folder.join("data");
    std::fs::create_dir(&data)?;
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--no-same-owner", "--touch", "--file"]);
    expected(tar.arg(path("tar.xz")).current_dir(data))?;
    let mut model = Model::new(folder);
    SCRIPT.iter().try_for_each(|action| model.apply(*action))?;
    Ok((
        model,
        serde_json::from_slice(&std::fs::read(path("json"))?)?,
    ))
}

/// What the disks must contain: one sparse file for each.
pub(crate) struct Model {
    folder: PathBuf,
    sizes: BTreeMap<&'static str, u64>,
    writes: u32,
}

impl Model {
    fn new(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            sizes: BTreeMap::new(),
            writes: 0,
        }
    }

    fn image(&self, disk: &str) -> PathBuf {
        self.folder.join(format!("{disk}.image"))
    }

    /// The text that only the latest write contains.
    fn label(&self) -> String {
        format!("write number {};", self.writes)
    }

    /// One period of the latest write's data.
    fn pattern(&self, period: usize) -> Vec<u8> {
        let mut pattern = self.label().into_bytes();
        pattern.extend(noise(0, period - pattern.len()));
        pattern
    }

    fn apply(&mut self, action: Action) -> anyhow::Result<()> {
        let mut options = File::options();
        options.write(true).create(true).truncate(false);
        match action {
            Create(disk, size, _) | Resize(disk, size) => {
                options.open(self.image(disk))?.set_len(size)?;
                self.sizes.insert(disk, size);
            }
            Write(disk, offset, length, period) => {
                self.writes += 1;
                let data = self.pattern(period).into_iter().cycle();
                let data: Vec<u8> = data.take(length.try_into()?).collect();
                options
                    .open(self.image(disk))?
                    .write_all_at(&data, offset)?;
            }
            Discard(disk, offset, length) => {
                let zeros = vec![0; length.try_into()?];
                options
                    .open(self.image(disk))?
                    .write_all_at(&zeros, offset)?;
            }
            Delete(disk) => {
                std::fs::remove_file(self.image(disk))?;
                self.sizes.remove(disk);
            }
            SplitShard | Restart | AwaitFlush => {}
        }
        Ok(())
    }
}

/// `hedgerow dev` of either build, on `data` below a folder.
pub(crate) struct DevCluster {
    pub(crate) dev: Dev,
    program: PathBuf,
    folder: PathBuf,
    address: String,
    portal: String,
}

impl DevCluster {
    /// Starts it on ports that are free now. Nodes that moved find each other through their seeds.
    pub(crate) fn start(program: &Path, folder: &Path) -> anyhow::Result<Self> {
        let (data, ports) = (folder.join("data"), free_ports(4)?);
        let addresses: Vec<String> = ports
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        let (portal, nodes) = (&addresses[0], &addresses[1..]);
        std::fs::create_dir_all(&data)?;
        std::fs::write(
            data.join("dev.toml"),
            format!("rpc = {nodes:?}\niscsi = {portal:?}\n"),
        )?;
        let start = DevStart {
            program: program.to_owned(),
            limit: START_TIMEOUT,
            ..DevStart::new(&data, ports[0])
        };
        let cluster = Self {
            dev: start.start()?,
            program: program.to_owned(),
            folder: folder.to_owned(),
            address: nodes[0].clone(),
            portal: portal.clone(),
        };
        cluster.cli().wait_whole()?;
        Ok(cluster)
    }

    pub(crate) fn cli(&self) -> Cli<'_> {
        Cli {
            program: &self.program,
            address: &self.address,
        }
    }

    pub(crate) fn url(&self, disk: &str) -> anyhow::Result<String> {
        self.cli().url(disk, &self.portal)
    }

    /// Does `action` to the cluster and to the model.
    pub(crate) fn perform(&mut self, action: Action, model: &mut Model) -> anyhow::Result<()> {
        model.apply(action)?;
        let ask = |words: &[&str]| self.cli().ask(words).map(drop);
        match action {
            Create(disk, size, options) => {
                ask(&[&["disk", "create", disk, &size.to_string()], options].concat())
            }
            Write(disk, offset, length, period) => {
                // qemu-io splits its commands at spaces, so the file's name must not have any.
                std::fs::write(self.folder.join("pattern"), model.pattern(period))?;
                let mut qemu = limited(qemu::COPY_TIMEOUT, "qemu-io");
                qemu.args([
                    "-f",
                    "raw",
                    "-c",
                    &format!("write -s pattern {offset} {length}"),
                ]);
                let said = expected(qemu.arg(self.url(disk)?).current_dir(&self.folder))?;
                ensure!(
                    said.contains(&format!("wrote {length}/{length} ")),
                    "qemu-io: {said}"
                );
                Ok(())
            }
            Discard(disk, offset, length) => {
                qemu::io(&self.url(disk)?, &[&format!("discard {offset} {length}")])
            }
            Resize(disk, size) => {
                ask(&["disk", "resize", disk, &size.to_string()])?;
                self.await_size(disk, size)
            }
            Delete(disk) => ask(&["disk", "delete", disk]),
            SplitShard => ask(&["shard", "split", "1"]),
            Restart => {
                self.dev.interrupt()?;
                *self = Self::start(&self.program, &self.folder)?;
                Ok(())
            }
            AwaitFlush => {
                let end = Instant::now() + FLUSH_TIMEOUT;
                while !self.all_hold("extents", &model.label())? {
                    ensure!(Instant::now() < end, "the write is in no extent segment");
                    std::thread::sleep(Duration::from_millis(200));
                }
                Ok(())
            }
        }
    }

    /// The portal may report the former size for a moment after `disk resize` has returned.
    fn await_size(&self, disk: &str, size: u64) -> anyhow::Result<()> {
        let mut qemu = limited(RESIZE_TIMEOUT, "qemu-img");
        qemu.args(["info", "-f", "raw", "--output=json", &self.url(disk)?]);
        let info = || Ok(serde_json::from_str(&expected(&mut qemu)?)?);
        wait_until(RESIZE_TIMEOUT, info, |info| {
            (info["virtual-size"] == size).then_some(())
        })
    }

    /// Whether every node has `text` in a file of its pool's folder `kind`.
    fn all_hold(&self, kind: &str, text: &str) -> anyhow::Result<bool> {
        for node in 1..=3 {
            let files = self
                .dev
                .directory
                .join(format!("node-{node}/pool-0/{kind}"));
            let mut grep = Command::new("grep");
            grep.env("LC_ALL", "C").args(["-rqF", text]).arg(files);
            if !collected(&mut grep)?.status.success() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The cluster has exactly the model's disks, with their sizes and every byte of their
    /// contents.
    pub(crate) fn compare(&self, model: &Model) -> anyhow::Result<()> {
        let listed = self.cli().disks()?;
        let found = listed.iter().map(|(name, size)| (name.as_str(), *size));
        ensure!(
            found.eq(model.sizes.clone()),
            "{listed:?} instead of {:?}",
            model.sizes
        );
        for disk in model.sizes.keys() {
            let mut qemu = limited(qemu::COPY_TIMEOUT, "qemu-img");
            qemu.args(["compare", "-f", "raw", "-F", "raw"]);
            expected(qemu.arg(model.image(disk)).arg(self.url(disk)?))?;
        }
        Ok(())
    }
}
