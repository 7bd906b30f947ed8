//! The rolling upgrade: three nodes of 1.0.0, or of a later build, become this build one at a time.
//!
//! Each node's portal serves one disk under [`Load`], so every restart cuts a client's connection.
//! Behind the load's region each disk holds data that only the release ever wrote. If the old
//! build is a known release, hosts also have [`Shares`] mounted. One node is rolled back before the
//! level is raised.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::cli::Cli;
use super::disks::{DISK_BYTES, DISKS, FilledDisk};
use super::identity;
use super::shares::Shares;
use crate::cluster::Gateway::{Iscsi, Nfs};
use crate::cluster::{Cluster, Node, program};
use crate::e2e::load::{Load, REGION_BYTES};
use crate::e2e::{qemu, step};
use crate::run::Finished;

/// Operations that every client completes with each mix of builds.
const OPERATIONS_PER_STAGE: u64 = 20;
/// The exit code of a node that stopped itself.
const EXIT_HALTED: i32 = 70;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Build {
    Old,
    New,
}

struct Disk {
    filled: FilledDisk,
    load: Load,
}

struct Upgrade {
    old: PathBuf,
    new: PathBuf,
    /// Before the cluster, so that the clients stop while they still get answers.
    disks: Vec<Disk>,
    shares: Shares,
    cluster: Cluster,
}

/// Runs the upgrade in the empty `folder`, and returns its figures. `old_level` is the feature
/// level of `old`, if it is known.
pub(super) fn run(old: &Path, old_level: Option<u64>, folder: &Path) -> anyhow::Result<String> {
    eprintln!("-- upgrading from {} under load", old.display());
    let mut upgrade = step("start three old nodes, write data, start the load", || {
        Upgrade::start(old, old_level.is_some(), folder)
    })?;
    step("new CLI, old nodes", || upgrade.administer(Build::New, 0))?;
    upgrade.roll(0, Build::New)?;
    upgrade.roll(1, Build::New)?;
    step("both CLIs, old and new nodes", || {
        upgrade.administer(Build::Old, 0)?;
        upgrade.administer(Build::New, 1)?;
        upgrade.administer(Build::New, 2)
    })?;
    let levels = upgrade.cli(Build::New, 1).levels()?;
    ensure!(
        old_level.is_none_or(|level| level == levels.cluster),
        "{levels:?}, but the old build has level {old_level:?}"
    );
    let level = if levels.cluster < levels.newest {
        roll_and_finalise(&mut upgrade)?
    } else {
        // Both builds have the same level, so there is nothing to finalise.
        upgrade.roll(2, Build::New)?;
        upgrade.roll(0, Build::Old)?;
        upgrade.roll(0, Build::New)?;
        step("old CLI, new nodes", || upgrade.administer(Build::Old, 2))?;
        levels.cluster
    };
    let load = step("stop the load, read every disk back", || {
        upgrade.read_back()
    })?;
    step("stop the nodes", || upgrade.cluster.stop())?;
    Ok(format!("feature level {level}; {load}"))
}

/// Upgrades the last old node and raises the feature level, which it returns.
fn roll_and_finalise(upgrade: &mut Upgrade) -> anyhow::Result<u64> {
    step("no finalising while an old node runs", || {
        upgrade.must_not_finalise("needs_upgrade")
    })?;
    step("no finalising while the old node is down", || {
        upgrade.cluster.nodes[2].kill()?;
        upgrade.must_not_finalise("unavailable")?;
        upgrade.restart(2, Build::Old)
    })?;
    upgrade.roll(2, Build::New)?;
    upgrade.roll(0, Build::Old)?;
    step("no finalising after that rollback", || {
        upgrade.must_not_finalise("needs_upgrade")
    })?;
    upgrade.roll(0, Build::New)?;
    step("no finalising by the old command line", || {
        let said = upgrade
            .cli(Build::Old, 1)
            .attempt(&["cluster", "upgrade"])?;
        let levels = upgrade.cli(Build::New, 1).levels()?;
        ensure!(levels.cluster < levels.newest, "{}", said.text);
        Ok(())
    })?;
    let level = step("finalise", || {
        let level = upgrade.cli(Build::New, 1).finalise()?;
        upgrade.check().map(|()| level)
    })?;
    step("only new disks are closed", || upgrade.check_access())?;
    step("old CLI, finalised cluster", || {
        upgrade.administer(Build::Old, 2)
    })?;
    step(
        "the old build refuses to serve; the new one returns",
        || {
            upgrade.old_must_refuse(2)?;
            upgrade.restart(2, Build::New)
        },
    )?;
    Ok(level)
}

impl Upgrade {
    fn start(old: &Path, has_shares: bool, folder: &Path) -> anyhow::Result<Self> {
        let gateways: &[_] = if has_shares { &[Iscsi, Nfs] } else { &[Iscsi] };
        let plan = Cluster::plan(folder)
            .program(old)
            .default_settings()
            .serve(.., gateways);
        let mut upgrade = Self {
            old: old.to_owned(),
            new: program(),
            disks: Vec::new(),
            shares: Shares::default(),
            cluster: plan.start()?,
        };
        for index in 0..DISKS.len() {
            let portal = upgrade.cluster.nodes[index].endpoint(Iscsi);
            let filled =
                FilledDisk::create(upgrade.cli(Build::Old, index), index, &portal, folder)?;
            let load = Load::start(&filled.url, index as u64 + 1)?;
            upgrade.disks.push(Disk { filled, load });
        }
        if has_shares {
            upgrade.shares = Shares::mount(&upgrade.cluster)?;
        }
        upgrade.check()?;
        Ok(upgrade)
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
            address: &self.cluster.nodes[node].address,
        }
    }

    /// Replaces a node's build, as a service manager would.
    fn roll(&mut self, node: usize, build: Build) -> anyhow::Result<()> {
        let to = match build {
            Build::Old => "back to the old build",
            Build::New => "to the new build",
        };
        step(&format!("{} {to}", self.cluster.nodes[node].name), || {
            self.cluster.nodes[node].terminate()?;
            self.restart(node, build)
        })
    }

    /// Starts a stopped node, and waits until it has caught up.
    fn restart(&mut self, node: usize, build: Build) -> anyhow::Result<()> {
        self.cluster.nodes[node].program = self.program(build).to_owned();
        self.cluster.nodes[node].start()?;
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
        self.cluster.nodes.iter().try_for_each(Node::must_run)?;
        whole?;
        self.disks
            .iter_mut()
            .try_for_each(|disk| disk.load.advance(1))
    }

    /// Every client makes progress, every disk has its identity, and every node runs.
    fn check(&mut self) -> anyhow::Result<()> {
        for disk in &mut self.disks {
            disk.load.advance(OPERATIONS_PER_STAGE)?;
            identity::check(&disk.filled.url, &disk.filled.identity)?;
        }
        self.shares.use_all(&self.cluster)?;
        self.cluster.nodes.iter().try_for_each(Node::must_run)
    }

    /// What was open stays open and is listed by `doctor`, and a new disk is closed.
    fn check_access(&self) -> anyhow::Result<()> {
        let cli = self.cli(Build::New, 1);
        let shown = cli.ask(&["disk", "show", "plain"])?;
        ensure!(shown["disk"]["access"]["ip_ranges"][0] == "any", "{shown}");
        let findings = cli.attempt(&["doctor"])?.text;
        ensure!(findings.contains("may write compressed, "), "{findings}");
        self.shares.check_rules(&cli, &findings)?;
        let created = cli.ask(&["disk", "create", "new", "64MiB"])?;
        ensure!(created["disk"]["closed"] == true, "{created}");
        cli.ask(&["disk", "delete", "new"]).map(drop)
    }

    /// Runs the release's commands with the CLI of `build` against `node`.
    fn administer(&self, build: Build, node: usize) -> anyhow::Result<()> {
        let cli = self.cli(build, node);
        let status = cli.ask(&["status"])?;
        let count = DISKS.len() + self.shares.len();
        ensure!(status["disks"] == count, "status: {status}");
        let before = cli.disks()?;
        ensure!(before.len() == count, "disk list: {before:?}");
        cli.ask(&["shard", "list"])?;
        cli.ask(&["disk", "create", "scratch", "2GiB"])?;
        cli.ask(&["disk", "resize", "scratch", "1GiB", "--yes"])?;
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
        self.cluster.nodes[node].terminate()?;
        self.cluster.nodes[node].program.clone_from(&self.old);
        let Finished { status, text } = self.cluster.nodes[node].run_to_end()?;
        let halts = status.code() == Some(EXIT_HALTED) && text.contains("upgrade this node");
        // A pool that has reclaimed grains keeps it out before it reads any metadata.
        let is_kept_out = status.code() == Some(1) && text.contains("written by format version");
        ensure!(
            halts || is_kept_out,
            "it should name the newer format: {status}: {text}"
        );
        Ok(())
    }

    fn read_back(&mut self) -> anyhow::Result<String> {
        let (mut operations, mut longest) = (0, Duration::ZERO);
        for disk in &mut self.disks {
            let outcome = disk.load.finish()?;
            operations += outcome.operations;
            longest = longest.max(outcome.longest);
            let mut contents = std::fs::read(&disk.filled.image)?;
            contents[..REGION_BYTES].copy_from_slice(&outcome.contents);
            std::fs::write(&disk.filled.image, contents)?;
            qemu::compare(&disk.filled.image, &disk.filled.url, DISK_BYTES as u64)
                .context(disk.filled.url.clone())?;
        }
        let longest = longest.as_secs_f64();
        Ok(format!(
            "{operations} operations, no client error, longest wait {longest:.1} s"
        ))
    }
}
