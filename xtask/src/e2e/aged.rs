//! fio verifies an aged disk on pools that are 80 % full, through `kill -9` and power cuts.
//!
//! Random overwrites keep merging, the cleaner and the reuse of pages at work. In each round fio gives every block of
//! the disk's first half a new pattern, and a fault strikes meanwhile. The second half keeps its
//! pattern, but shares blobs and segments with the first half, so the cleaner copies it. Both
//! halves are then verified.
//!
//! fio writes through `qemu-nbd`, which reconnects and resends unanswered requests as a host does.
//! It resends no acknowledged write, so a lost one shows as the pattern of the round before.

use std::net::TcpStream;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::loop_disk::{LoopDisk, need_root};
use super::power::Power;
use super::step;
use crate::cluster::Gateway::{Api, Nbd};
use crate::cluster::{Cluster, Node, free_ports, wait_until, wait_while_running};
use crate::run::Background;

/// Three pools fit.
const DEVICE_BYTES: u64 = 6 << 30;
const DISK_BYTES: u64 = 128 << 20;
const HOT: Range<u64> = 0..DISK_BYTES / 2;
const COLD: Range<u64> = DISK_BYTES / 2..DISK_BYTES;
/// Beside its journal and reserve, such a pool is about 80 % full with the disk and its metadata.
const CAPACITY_BYTES: u64 = 1378 << 20;
/// From 89 % on the write log is closed.
const USED_PERCENT: Range<u64> = 74..87;
/// More than the pools' spare space, so the cleaner must run.
const AGEING_BYTES: u64 = 2 * DISK_BYTES;
/// A fault strikes after so many logged writes: a third of a round.
const STRIKE_AFTER_WRITES: f64 = (DISK_BYTES / 2 / 4096 / 3) as f64;
/// Keeps syncs in flight, so that the cut finds unsynced writes.
const FLUSH_DELAY: Duration = Duration::from_millis(60);
/// Only bounds a hang.
const PASS_TIMEOUT: Duration = Duration::from_secs(900);

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// `kill -9` of a node that only stores.
    KillOne,
    /// `kill -9` of all nodes, which leaves the page cache.
    KillAll,
    PowerCut,
}

const KILLS: [Fault; 2] = [Fault::KillAll, Fault::KillOne];
const POWER_CUTS: usize = 20;

/// A cluster on a device whose power can be cut, and a host.
struct Rig {
    // Fields are dropped in this order: the processes end before their file system is unmounted.
    bridge: Background,
    cluster: Cluster,
    disk: Option<LoopDisk>,
    power: Power,
    bridge_port: u16,
    token: String,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    need_root()?;
    let mut rig = step("start three small nodes", || Rig::start(folder))?;
    step("fill the disk, and overwrite it twice at random", || {
        let whole = 0..DISK_BYTES;
        rig.write(&whole, 0, "")?.finish(PASS_TIMEOUT)?;
        let ageing = format!("--norandommap --io_size={AGEING_BYTES}");
        rig.write(&whole, 0, &ageing)?.finish(PASS_TIMEOUT)
    })?;
    let is_full = |status: &Value| {
        (status["used_percent"].as_u64()).filter(|percent| USED_PERCENT.contains(percent))
    };
    let percent = step("the pools are about 80 % full", || {
        rig.cluster.wait_for("status", is_full)
    })?;
    let (mut dropped_bytes, mut reusing_rounds) = (0, 0);
    let faults = KILLS.into_iter().chain([Fault::PowerCut; POWER_CUTS]);
    for (round, fault) in (1..).zip(faults) {
        step(&format!("overwrite half of it, with {fault:?}"), || {
            let mut fio = rig.under_way(round)?;
            reusing_rounds += usize::from(rig.has_reused_page_file()?);
            dropped_bytes += rig.strike(fault)?;
            fio.finish(PASS_TIMEOUT)?;
            rig.cluster.wait_until_whole()
        })?;
        step("every block has its last pattern", || {
            rig.verify(&HOT, round)?;
            rig.verify(&COLD, 0)
        })?;
    }
    ensure!(
        reusing_rounds > POWER_CUTS / 2,
        "pages were reused in only {reusing_rounds} rounds"
    );
    Ok(format!(
        "{POWER_CUTS} power cuts at {percent} % full; the device dropped {} KiB",
        dropped_bytes >> 10
    ))
}

impl Rig {
    fn start(folder: &Path) -> anyhow::Result<Rig> {
        let power = Power::new(folder, DEVICE_BYTES)?;
        let disk = LoopDisk::mount(&power, folder, true)?;
        let plan = Cluster::plan(folder).serve(0, &[Nbd, Api]);
        let plan = plan.configure(.., |config| {
            let directory = disk.mount.join(format!("node-{}", config.index + 1));
            config.set(json!({ "data_directory": directory }));
            config.pools[0].keys["residence"] = json!("flash");
        });
        let cluster = plan.capacity(CAPACITY_BYTES).start()?;
        let size = DISK_BYTES >> 20;
        cluster.ask(&format!("disk create volume {size}MiB --residence flash"))?;
        cluster.url("volume")?;
        let bridge_port = free_ports(1)?[0];
        Ok(Rig {
            bridge: start_bridge(&cluster.nodes[0], bridge_port)?,
            token: cluster.token("metrics", "admin")?,
            cluster,
            disk: Some(disk),
            power,
            bridge_port,
        })
    }

    /// fio on the blocks of `range`. A block's pattern has its offset and `round`.
    fn fio(&self, range: &Range<u64>, round: u32, options: &str) -> anyhow::Result<Background> {
        self.bridge.must_run()?;
        let (port, offset, size) = (self.bridge_port, range.start, range.end - range.start);
        let line = format!(
            "--name=aged --ioengine=nbd --uri=nbd://127.0.0.1:{port} --offset={offset} \
             --size={size} --bs=4k --iodepth=16 --randseed={round} --verify=pattern \
             --verify_pattern=%o\"round-{round}\" --verify_fatal=1 --verify_state_save=0 {options}"
        );
        let mut command = Command::new("fio");
        command.current_dir(&self.cluster.folder);
        Background::start("fio", command.args(line.split_whitespace()))
    }

    /// Writes each block once, in random order, unless `options` say otherwise.
    fn write(&self, range: &Range<u64>, round: u32, options: &str) -> anyhow::Result<Background> {
        let options = format!("--rw=randwrite --do_verify=0 {options}");
        self.fio(range, round, &options)
    }

    fn verify(&self, range: &Range<u64>, round: u32) -> anyhow::Result<()> {
        self.fio(range, round, "--rw=read")?.finish(PASS_TIMEOUT)
    }

    /// Starts the writes of `round`, and returns once the write log has acknowledged a part of
    /// them.
    fn under_way(&self, round: u32) -> anyhow::Result<Background> {
        let logged = || anyhow::Ok(logged_writes(&self.cluster.metrics(0, &self.token)?));
        let goal = logged()? + STRIKE_AFTER_WRITES;
        // The limit keeps the round from ending before the fault on a fast machine.
        let fio = self.write(&HOT, round, "--rate_iops=4000")?;
        wait_while_running(
            || fio.must_run().context("the round ended before its fault"),
            || Ok(logged()?.into()),
            |count| (count.as_f64()? >= goal).then_some(()),
        )?;
        Ok(fio)
    }

    /// Whether the first node has a page file that has passed to a later segment.
    fn has_reused_page_file(&self) -> anyhow::Result<bool> {
        let mount = &self.disk.as_ref().context("nothing is mounted")?.mount;
        let is_successor = |name: &str| {
            let (number, rest) = name.split_once('.')?;
            Some(number.trim_start_matches('0') != rest.split_once('-')?.0)
        };
        let files = std::fs::read_dir(mount.join("node-1/pool-0/extents"))?.flatten();
        let mut names = files.filter_map(|file| file.file_name().into_string().ok());
        Ok(names.any(|name| name.ends_with(".extent") && is_successor(&name) == Some(true)))
    }

    /// Also starts the nodes again. Returns the bytes that the device's cache has lost.
    fn strike(&mut self, fault: Fault) -> anyhow::Result<u64> {
        let mut dropped_bytes = 0;
        match fault {
            Fault::KillOne => self.cluster.nodes[2].kill()?,
            Fault::KillAll => self.cluster.kill_all()?,
            Fault::PowerCut => dropped_bytes = self.cut_power()?,
        }
        let nodes = self.cluster.nodes.iter_mut();
        (nodes.filter(|node| !node.is_started())).try_for_each(Node::start)?;
        Ok(dropped_bytes)
    }

    fn cut_power(&mut self) -> anyhow::Result<u64> {
        self.power.set_flush_delay(FLUSH_DELAY);
        // A device without power still answers, so the gateway must acknowledge nothing more.
        self.cluster.nodes[0].signal("STOP")?;
        let dropped_bytes = self.power.cut();
        self.power.set_flush_delay(Duration::ZERO);
        self.cluster.kill_all()?;
        self.disk.take().context("nothing is mounted")?.unmount()?;
        self.power.restore()?;
        self.disk = Some(LoopDisk::mount(&self.power, &self.cluster.folder, false)?);
        Ok(dropped_bytes)
    }
}

/// Serves the disk of `node` at `port`, and holds requests while the node is away.
fn start_bridge(node: &Node, port: u16) -> anyhow::Result<Background> {
    let (node_port, patience_s) = (node.port(Nbd), PASS_TIMEOUT.as_secs());
    let mut command = Command::new("qemu-nbd");
    command.args(["--persistent", "--shared=2", "--bind=127.0.0.1"]);
    command.args([&format!("--port={port}"), "--image-opts"]);
    command.arg(format!(
        "driver=nbd,server.type=inet,server.host=127.0.0.1,server.port={node_port},\
         export=volume,reconnect-delay={patience_s}"
    ));
    let bridge = Background::start("qemu-nbd", &mut command)?;
    wait_until(|| Ok(!bridge.is_running() || TcpStream::connect(("127.0.0.1", port)).is_ok()))?;
    ensure!(bridge.is_running(), "qemu-nbd ended{}", bridge.tail());
    Ok(bridge)
}

/// The writes that a node's write logs have acknowledged, from its page `/metrics`.
pub(crate) fn logged_writes(page: &str) -> f64 {
    let logged = page.lines().filter(|line| {
        line.starts_with("hedgerow_write_log_writes_total{") && line.contains("\"logged\"")
    });
    let counts = logged.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    counts.sum()
}
