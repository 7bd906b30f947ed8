//! The rolling upgrade: three nodes of an earlier release become this build one at a time.
//!
//! Each node's portal serves one disk under [`Load`], so every restart cuts a client's connection.
//! Behind the load's region each disk holds data that only the release ever wrote.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::cli::Cli;
use super::identity;
use crate::e2e::cluster::{self, Node, free_ports};
use crate::e2e::image::noise;
use crate::e2e::load::{Load, REGION_BYTES};
use crate::e2e::{qemu, step};

/// Each node's disk, with its options.
const DISKS: [(&str, &[&str]); 3] = [
    ("plain", &[]),
    ("compressed", &["--compression"]),
    ("racks", &["--placement", "rack-aware"]),
];
const DISK_BYTES: usize = 2 * REGION_BYTES;
/// Operations that every client completes with each mix of builds.
const OPERATIONS_PER_STAGE: u64 = 20;
/// A node replays its journal before it is ready, while the others are under load.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The release notices a newer feature level as soon as it has replayed its Raft logs.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(60);
/// The exit code of a node that stopped itself.
const EXIT_HALTED: i32 = 70;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Build {
    Old,
    New,
}

struct Disk {
    url: String,
    identity: Vec<String>,
    /// What it must contain, but for the load's region.
    image: PathBuf,
    load: Load,
}

struct Cluster {
    old: PathBuf,
    new: PathBuf,
    /// Before the nodes, so that the clients stop while they still get answers.
    disks: Vec<Disk>,
    nodes: Vec<Node>,
}

/// Runs the upgrade in the empty `folder`, and returns its figures. `old_level` is the feature
/// level of `old`, if it is known.
pub(super) fn run(old: &Path, old_level: Option<u64>, folder: &Path) -> anyhow::Result<String> {
    eprintln!("-- upgrading from {} under load", old.display());
    let mut cluster = step("start three old nodes, write data, start the load", || {
        Cluster::start(old, folder)
    })?;
    step("new CLI, old nodes", || cluster.administer(Build::New, 0))?;
    cluster.roll(0, Build::New)?;
    cluster.roll(1, Build::New)?;
    step("both CLIs, old and new nodes", || {
        cluster.administer(Build::Old, 0)?;
        cluster.administer(Build::New, 1)?;
        cluster.administer(Build::New, 2)
    })?;
    let levels = cluster.cli(Build::New, 1).levels()?;
    ensure!(
        old_level.is_none_or(|level| level == levels.cluster),
        "{levels:?}, but the old build has level {old_level:?}"
    );
    let level = if levels.cluster < levels.newest {
        roll_and_finalise(&mut cluster)?
    } else {
        // Both builds have the same level, so there is nothing to finalise.
        cluster.roll(2, Build::New)?;
        cluster.roll(0, Build::Old)?;
        cluster.roll(0, Build::New)?;
        step("old CLI, new nodes", || cluster.administer(Build::Old, 2))?;
        levels.cluster
    };
    let load = step("stop the load, read every disk back", || {
        cluster.read_back()
    })?;
    step("stop the nodes", || {
        cluster.nodes.iter_mut().try_for_each(Node::terminate)
    })?;
    Ok(format!("feature level {level}; {load}"))
}

/// Upgrades the last old node and raises the feature level, which it returns.
fn roll_and_finalise(cluster: &mut Cluster) -> anyhow::Result<u64> {
    step("no finalising while an old node runs", || {
        cluster.must_not_finalise("needs_upgrade")
    })?;
    step("no finalising while the old node is down", || {
        cluster.nodes[2].kill()?;
        cluster.must_not_finalise("unavailable")?;
        cluster.restart(2, Build::Old)
    })?;
    cluster.roll(2, Build::New)?;
    cluster.roll(0, Build::Old)?;
    step("no finalising after that rollback", || {
        cluster.must_not_finalise("needs_upgrade")
    })?;
    cluster.roll(0, Build::New)?;
    let level = step("finalise", || {
        let level = cluster.cli(Build::New, 1).finalise()?;
        cluster.check().map(|()| level)
    })?;
    step("old CLI, finalised cluster", || {
        cluster.administer(Build::Old, 2)
    })?;
    step(
        "the old build refuses to serve; the new one returns",
        || {
            cluster.old_must_refuse(2)?;
            cluster.restart(2, Build::New)
        },
    )?;
    Ok(level)
}

impl Cluster {
    fn start(old: &Path, folder: &Path) -> anyhow::Result<Self> {
        let ports = free_ports(2 * DISKS.len())?;
        let addresses: Vec<String> = ports
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        let (addresses, portals) = addresses.split_at(DISKS.len());
        let mut cluster = Self {
            old: old.to_owned(),
            new: cluster::program(),
            disks: Vec::new(),
            nodes: Vec::new(),
        };
        for (index, portal) in portals.iter().enumerate() {
            let mut node = Node::configure(folder, index + 1, addresses, Some(portal))?;
            node.start_program(old, START_TIMEOUT)?;
            cluster.nodes.push(node);
        }
        cluster.cli(Build::Old, 0).wait_whole()?;
        for (index, portal) in portals.iter().enumerate() {
            let disk = cluster.create_disk(index, portal, folder)?;
            cluster.disks.push(disk);
        }
        cluster.check()?;
        Ok(cluster)
    }

    /// Creates a node's disk, fills it and starts its load.
    fn create_disk(&self, index: usize, portal: &str, folder: &Path) -> anyhow::Result<Disk> {
        let ((name, options), seed) = (DISKS[index], index as u64 + 1);
        let cli = self.cli(Build::Old, index);
        cli.ask(&[&["disk", "create", name, &DISK_BYTES.to_string()], options].concat())?;
        let url = cli.url(name, portal)?;
        // Half of it compresses, half does not.
        let mut contents = vec![0; REGION_BYTES];
        contents.extend(noise(seed, REGION_BYTES / 2));
        contents.extend(noise(seed, 1021).iter().cycle().take(REGION_BYTES / 2));
        let image = folder.join(format!("{name}.image"));
        std::fs::write(&image, contents)?;
        qemu::copy(&image, &url)?;
        Ok(Disk {
            identity: identity::read(&url)?,
            load: Load::start(&url, seed)?,
            url,
            image,
        })
    }

    fn program(&self, build: Build) -> &Path {
        match build {
            Build::Old => &self.old,
            Build::New => &self.new,
        }
    }

    fn cli(&self, build: Build, node: usize) -> Cli<'_> {
        Cli {
            program: self.program(build),
            address: &self.nodes[node].address,
        }
    }

    /// Replaces a node's build, as a service manager would.
    fn roll(&mut self, node: usize, build: Build) -> anyhow::Result<()> {
        let to = match build {
            Build::Old => "back to the old build",
            Build::New => "to the new build",
        };
        step(&format!("{} {to}", self.nodes[node].name), || {
            self.nodes[node].terminate()?;
            self.restart(node, build)
        })
    }

    /// Starts a stopped node, and waits until it has caught up.
    fn restart(&mut self, node: usize, build: Build) -> anyhow::Result<()> {
        let program = self.program(build).to_owned();
        self.nodes[node].start_program(&program, START_TIMEOUT)?;
        self.check()?;
        // Under load some write always lacks its last copy, so the status would never be whole.
        self.disks
            .iter()
            .for_each(|disk| disk.load.set_paused(true));
        let whole = self.cli(build, node).wait_whole();
        self.disks
            .iter()
            .for_each(|disk| disk.load.set_paused(false));
        // A node that exited explains more than a status that never became whole.
        self.nodes.iter_mut().try_for_each(Node::must_run)?;
        whole?;
        self.disks
            .iter_mut()
            .try_for_each(|disk| disk.load.advance(1))
    }

    /// Every client makes progress, every disk has its identity, and every node runs.
    fn check(&mut self) -> anyhow::Result<()> {
        for disk in &mut self.disks {
            disk.load.advance(OPERATIONS_PER_STAGE)?;
            identity::check(&disk.url, &disk.identity)?;
        }
        self.nodes.iter_mut().try_for_each(Node::must_run)
    }

    /// Runs the release's commands with the CLI of `build` against `node`.
    fn administer(&self, build: Build, node: usize) -> anyhow::Result<()> {
        let cli = self.cli(build, node);
        let status = cli.ask(&["status"])?;
        ensure!(status["disks"] == DISKS.len(), "status: {status}");
        let before = cli.disks()?;
        ensure!(before.len() == DISKS.len(), "disk list: {before:?}");
        cli.ask(&["shard", "list"])?;
        cli.ask(&["disk", "create", "scratch", "2GiB"])?;
        cli.ask(&["disk", "resize", "scratch", "1GiB"])?;
        let shown = cli.ask(&["disk", "show", "scratch"])?;
        ensure!(shown["disk"]["size_bytes"] == 1 << 30, "disk show: {shown}");
        cli.ask(&["disk", "delete", "scratch"])?;
        let after = cli.disks()?;
        ensure!(
            after == before,
            "disk list: {after:?}, but before: {before:?}"
        );
        Ok(())
    }

    /// `cluster upgrade` fails with the error `code`. It asks node 2, which runs the new build by
    /// then.
    fn must_not_finalise(&self, code: &str) -> anyhow::Result<()> {
        let cli = self.cli(Build::New, 1);
        let said = cli.attempt(&["cluster", "upgrade"])?;
        let levels = cli.levels()?;
        ensure!(
            !said.status.success()
                && said.text.contains(&format!("\"code\":\"{code}\""))
                && levels.cluster < levels.newest,
            "{levels:?} after `cluster upgrade` ({}): {}",
            said.status,
            said.text
        );
        Ok(())
    }

    fn old_must_refuse(&mut self, node: usize) -> anyhow::Result<()> {
        self.nodes[node].terminate()?;
        let mut process = self.nodes[node].spawn(&self.old)?;
        let ended = process.finish(REFUSAL_TIMEOUT).err();
        let text = ended.context("it exited with code 0")?.to_string();
        let halts = text.contains(&format!("exit status: {EXIT_HALTED}"))
            && text.contains("upgrade this node");
        // A pool that has reclaimed grains keeps it out before it reads any metadata.
        let is_kept_out =
            text.contains("exit status: 1") && text.contains("written by format version");
        ensure!(
            halts || is_kept_out,
            "it should name the newer format: {text}"
        );
        Ok(())
    }

    fn read_back(&mut self) -> anyhow::Result<String> {
        let (mut operations, mut longest) = (0, Duration::ZERO);
        for disk in &mut self.disks {
            let outcome = disk.load.finish()?;
            operations += outcome.operations;
            longest = longest.max(outcome.longest);
            let mut contents = std::fs::read(&disk.image)?;
            contents[..REGION_BYTES].copy_from_slice(&outcome.contents);
            std::fs::write(&disk.image, contents)?;
            qemu::compare(&disk.image, &disk.url, DISK_BYTES as u64).context(disk.url.clone())?;
        }
        let longest = longest.as_secs_f64();
        Ok(format!(
            "{operations} operations, no client error, longest wait {longest:.1} s"
        ))
    }
}
