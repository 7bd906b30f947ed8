//! The scenario `clustered`: an exclusive and a shared clustered disk beside an ordinary disk, and
//! what hosts wait for when the holders change.
//!
//! Invariant: all load goes through the first node, so the three disks differ only in their mode.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde::Serialize;

use super::cluster::Build;
use super::figures::{Spread, number};
use super::fio::{self, Disk};
use super::meter::{STARTED, await_quiet};
use super::options::Options;
use super::process::{COMMAND_TIMEOUT, Folder, interrupt, sleep, wait_for};
use super::report::Report;
use super::scenarios::spread;
use super::workload::Workload;
use crate::cluster::Gateway::Nbd;
use crate::cluster::Mode::{Exclusive, Shared};
use crate::cluster::{Cluster, Node};
use crate::run::Background;

/// Each disk is named after its mode. Ratios are against the first.
const DISKS: [&str; 3] = ["ordinary", "exclusive", "shared"];
/// The disk whose holders change after the rounds.
const CHANGING: &str = DISKS[1];
/// Reads come first, so that they find disks that were written in sequence.
const WORKLOADS: [Workload; 4] = [
    Workload::SMALL_READ,
    Workload::SMALL_READS,
    Workload::SMALL_WRITE,
    Workload::SMALL_WRITES,
];
/// A write log closes after an idle second. Its drain must not slow the next disk's run.
const QUIET_TIME: Duration = Duration::from_secs(1);
/// The longest wait for background work before a run.
const QUIET_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the writer runs before and after a change.
const MARGIN: Duration = Duration::from_secs(2);
/// Most of the 32 s after which the disk is exclusive again. The writer starts only afterwards, so
/// that its longest write is unlikely to have another cause.
const ALONE_TIME: Duration = Duration::from_secs(22);
/// The writer is interrupted long before this.
const WRITER_S: u64 = 600;

#[derive(Debug, Clone, Serialize)]
pub(super) struct Clustered {
    rates: Vec<Rates>,
    longest_write_undisturbed_s: f64,
    longest_write_at_join_s: f64,
    longest_write_at_return_s: f64,
    first_request_at_join_s: f64,
    first_request_after_kill_s: f64,
}

/// Operations a second of one workload, and their ratios to those of the ordinary disk.
#[derive(Debug, Clone, Serialize)]
struct Rates {
    workload: String,
    #[serde(skip)]
    name: String,
    ordinary: Spread,
    exclusive: Spread,
    exclusive_ratio: Spread,
    shared: Spread,
    shared_ratio: Spread,
}

impl Clustered {
    pub(super) fn rows(&self) -> Vec<(String, String)> {
        let rates = self.rates.iter().flat_map(|rates| {
            [
                ("ordinary, ops/s", rates.ordinary),
                ("exclusive, ops/s", rates.exclusive),
                ("exclusive, ratio", rates.exclusive_ratio),
                ("shared, ops/s", rates.shared),
                ("shared, ratio", rates.shared_ratio),
            ]
            .map(|(what, figure)| (format!("{}: {what}", rates.name), figure.to_string()))
        });
        let waits = [
            (
                "longest write, undisturbed",
                self.longest_write_undisturbed_s,
            ),
            (
                "longest write while a node joins",
                self.longest_write_at_join_s,
            ),
            (
                "longest write at the return to exclusive",
                self.longest_write_at_return_s,
            ),
            (
                "first request of the joining node",
                self.first_request_at_join_s,
            ),
            (
                "first request after kill -9 of the holder",
                self.first_request_after_kill_s,
            ),
        ];
        let waits = waits.map(|(what, seconds)| (format!("{what}, ms"), number(seconds * 1e3)));
        rates.chain(waits).collect()
    }
}

/// What a pool holds, with garbage that awaits compaction.
pub(super) fn data_bytes(options: &Options) -> u64 {
    options.size_bytes() * 2 * DISKS.len() as u64
}

struct Site {
    /// Idle NBD connections, which keep the disks attached between runs.
    connections: Vec<Background>,
    cluster: Cluster,
    size_bytes: u64,
    /// Last, so that the nodes end before their directory goes.
    folder: Folder,
}

pub(super) fn run(
    parent: &Path,
    build: &Build,
    capacity_bytes: u64,
    options: &Options,
    report: &Report,
) -> anyhow::Result<Clustered> {
    ensure!(
        build.is_plain(),
        "the scenario clustered takes no --with, --without or --set"
    );
    let mut site = Site::start(parent, build, capacity_bytes, options.size_bytes())?;
    report.progress("clustered: filling three disks");
    site.create_disks()?;
    let mut rates = Vec::new();
    for workload in WORKLOADS {
        report.progress(&format!("clustered: {}", workload.name()));
        rates.push(site.compare(workload, options)?);
    }

    report.progress("clustered: a second node joins, and leaves");
    let (longest_write_undisturbed_s, ()) = site.beside_writer(|| Ok(()))?;
    let (longest_write_at_join_s, first_request_at_join_s) =
        site.beside_writer(|| site.time_request_at_second_node())?;
    sleep(ALONE_TIME)?;
    let longest_write_at_return_s = site.return_to_exclusive()?;

    report.progress("clustered: the sole holder is killed");
    Ok(Clustered {
        rates,
        longest_write_undisturbed_s,
        longest_write_at_join_s,
        longest_write_at_return_s,
        first_request_at_join_s,
        first_request_after_kill_s: site.kill_holder()?,
    })
}

impl Site {
    fn start(
        parent: &Path,
        build: &Build,
        capacity_bytes: u64,
        size_bytes: u64,
    ) -> anyhow::Result<Self> {
        let folder = Folder::create(parent.join("clustered"))?;
        let plan = Cluster::plan(&folder.path().join("cluster")).program(&build.binary);
        let plan = plan.serve(0..2, &[Nbd]).capacity(capacity_bytes);
        Ok(Self {
            connections: Vec::new(),
            cluster: plan.start()?,
            size_bytes,
            folder,
        })
    }

    fn create_disks(&mut self) -> anyhow::Result<()> {
        for (disk, flag) in DISKS.into_iter().zip(["", " --clustered", " --clustered"]) {
            let line = format!("disk create {disk} {}MiB{flag}", self.size_bytes >> 20);
            self.cluster.ask(&line)?;
            self.cluster.url(disk)?;
            self.connect(0, disk)?;
            self.disk(disk).fill(&self.folder, self.size_bytes)?;
        }
        self.connect(1, "shared")
    }

    fn connect(&mut self, node: usize, disk: &str) -> anyhow::Result<()> {
        let command = &mut self.qemu_io(node, disk, "sleep 2000000000");
        let connection = self.folder.spawn(&format!("{disk}-{node}"), command)?;
        self.connections.push(connection);
        Ok(())
    }

    fn qemu_io(&self, node: usize, disk: &str, operation: &str) -> Command {
        let mut command = Command::new("qemu-io");
        command.args(["-f", "raw", "-c", operation]);
        command.arg(self.cluster.nodes[node].nbd_url(disk));
        command
    }

    fn disk(&self, name: &str) -> Disk {
        Disk::nbd(&self.cluster.nodes[0].nbd_url(name))
    }

    /// Runs `workload` on each disk in each round. The order of the disks reverses with each round.
    fn compare(&self, workload: Workload, options: &Options) -> anyhow::Result<Rates> {
        let mut rounds = Vec::new();
        let mut order = [0, 1, 2];
        for _ in 0..options.rounds() {
            self.cluster.wait_until_held("exclusive", Exclusive, &[0])?;
            self.cluster.wait_until_held("shared", Shared, &[0, 1])?;
            let mut round = [0.0; DISKS.len()];
            for index in order {
                round[index] = self.rate(DISKS[index], workload, options.clustered_seconds())?;
            }
            rounds.push(round);
            order.reverse();
        }
        let of = |figure: fn(&[f64; 3]) -> f64| spread(rounds.iter().map(figure).collect());
        Ok(Rates {
            workload: workload.key(),
            name: workload.name(),
            ordinary: of(|round| round[0]),
            exclusive: of(|round| round[1]),
            exclusive_ratio: of(|round| round[1] / round[0]),
            shared: of(|round| round[2]),
            shared_ratio: of(|round| round[2] / round[0]),
        })
    }

    fn rate(&self, disk: &str, workload: Workload, seconds: u64) -> anyhow::Result<f64> {
        let mut client = self.disk(disk).client(workload, self.size_bytes, seconds);
        let limit = Duration::from_secs(seconds) + COMMAND_TIMEOUT;
        let outcome = fio::parse(&self.folder.run_within(&mut client.command, limit)?)?;
        if workload.writes() {
            sleep(QUIET_TIME)?;
        }
        let pids: anyhow::Result<Vec<u32>> = self.cluster.nodes.iter().map(Node::pid).collect();
        await_quiet(&pids?, Duration::ZERO, QUIET_TIMEOUT)?;
        Ok(outcome.operations / outcome.seconds)
    }

    /// Starts writes at depth 1 through the holder, and lets them run for [`MARGIN`].
    fn start_writer(&self) -> anyhow::Result<Background> {
        let marker = self.folder.path().join(STARTED);
        std::fs::remove_file(&marker).context("the rounds have left this file")?;
        let disk = self.disk(CHANGING);
        let mut client = disk.client(Workload::SMALL_WRITE, self.size_bytes, WRITER_S);
        let writer = self.folder.spawn("writer", &mut client.command)?;
        wait_for("the writer to connect", COMMAND_TIMEOUT, || {
            writer.running()?;
            Ok(marker.exists().then_some(()))
        })?;
        sleep(MARGIN)?;
        Ok(writer)
    }

    /// Returns the seconds of the holder's longest write around `change`, and the result of `change`.
    fn beside_writer<T>(
        &self,
        change: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<(f64, T)> {
        let writer = self.start_writer()?;
        let result = change()?;
        sleep(MARGIN)?;
        let output = interrupt(writer)?;
        let longest_s = fio::longest_s(&output)?;
        Ok((longest_s, result))
    }

    /// The time includes the connection, because an NBD client attaches a clustered disk as it opens.
    fn time_request_at_second_node(&self) -> anyhow::Result<f64> {
        let began = Instant::now();
        self.folder
            .run(&mut self.qemu_io(1, CHANGING, "write 0 4k"))?;
        Ok(began.elapsed().as_secs_f64())
    }

    /// Watches the holder's log, because polling `disk show` would slow the writer.
    fn return_to_exclusive(&self) -> anyhow::Result<f64> {
        let line = format!("{CHANGING}: now exclusive");
        let has_returned = || anyhow::Ok(self.cluster.nodes[0].log()?.contains(&line));
        let (longest_s, ()) = self.beside_writer(|| {
            ensure!(
                !has_returned()?,
                "the disk was exclusive before the writer ran"
            );
            wait_for("the return to exclusive", COMMAND_TIMEOUT, || {
                Ok(has_returned()?.then_some(()))
            })
        })?;
        Ok(longest_s)
    }

    /// The writer keeps the write log open, so the second node has to replay it.
    fn kill_holder(&mut self) -> anyhow::Result<f64> {
        self.cluster.wait_until_held(CHANGING, Exclusive, &[0])?;
        let _writer = self.start_writer()?;
        self.cluster.nodes[0].kill()?;
        self.time_request_at_second_node()
    }
}
