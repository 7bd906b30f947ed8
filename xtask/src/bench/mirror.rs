//! The scenario `mirror`: a round of scattered changes, a round over a distant link, and a forced
//! promotion in the middle of a round.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde::Serialize;

use super::cluster::Build;
use super::figures::{Spread, number};
use super::meter::await_quiet;
use super::options::Options;
use super::process::{COMMAND_TIMEOUT, Folder, sleep, wait_for};
use super::report::Report;
use super::scenarios::{SETTLE_TIMEOUT, spread};
use super::workload::{LARGE_BYTES, SMALL_BYTES};
use crate::cluster::Gateway::Nbd;
use crate::cluster::{Cluster, Link, Node, await_mid_round, pair};
use crate::e2e::qemu;

pub(super) const DISK_BYTES: u64 = 1 << 40;
const CHANGED_BYTES: u64 = 1000 * SMALL_BYTES;
/// Of each direction.
const DELAY: Duration = Duration::from_millis(50);
/// Bytes a second: about 100 Mbit/s.
const LIMIT: u64 = 12 << 20;
/// A new limit applies within this time.
const LIMIT_DELAY: Duration = Duration::from_secs(3);
/// The round over the distant link takes 20 s at the limit.
const DISTANT_BYTES: u64 = 20 * LIMIT;
/// The scattered changes of the round that the promotion reverts.
const INTERRUPTED_BYTES: u64 = 16 << 20;
/// The longest wait for background work before a measurement.
const QUIET_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Serialize)]
pub(super) struct Mirror {
    scattered_blocks: u64,
    first_copy_s: f64,
    link_bytes: Spread,
    round_s: Spread,
    sync_s: Spread,
    distant_bytes_per_s: f64,
    promotion_s: f64,
}

impl Mirror {
    pub(super) fn rows(&self) -> Vec<(String, String)> {
        let (sent, rate) = (self.link_bytes.median, self.distant_bytes_per_s);
        let rows = [
            ("scattered blocks", self.scattered_blocks as f64),
            ("their first copy, s", self.first_copy_s),
            ("1,000 changed blocks: on the link, MB", sent / 1e6),
            ("ratio (aim: 1.5 or less)", sent / CHANGED_BYTES as f64),
            ("their round, s (aim: under 5)", self.round_s.median),
            ("sync --wait, s", self.sync_s.median),
            ("with 50 ms each way, MB/s", rate / 1e6),
            ("of the limit (aim: 0.8 or more)", rate / LIMIT as f64),
            ("forced promotion, s (aim: 10 or less)", self.promotion_s),
        ];
        rows.map(|(name, figure)| (name.into(), number(figure)))
            .into()
    }
}

fn scattered_blocks(options: &Options) -> u64 {
    options.rows() / 10
}

/// What a pool holds, with the write log's copies.
pub(super) fn data_bytes(options: &Options) -> u64 {
    let changed = options.rounds() as u64 * CHANGED_BYTES + DISTANT_BYTES + INTERRUPTED_BYTES;
    2 * (scattered_blocks(options) * SMALL_BYTES + changed)
}

struct Sites {
    ams: Cluster,
    fra: Cluster,
    link: Link,
    /// Last, so that the nodes end before their directory goes.
    folder: Folder,
}

struct Round {
    link_bytes: f64,
    /// As the secondary reports it.
    round_s: f64,
    command_s: f64,
}

pub(super) fn run(
    parent: &Path,
    build: &Build,
    options: &Options,
    report: &Report,
) -> anyhow::Result<Mirror> {
    ensure!(
        build.is_plain(),
        "the scenario mirror takes no --with, --without or --set"
    );
    let mut sites = Sites::start(parent, &build.binary)?;
    let scattered_blocks = scattered_blocks(options);
    report.progress("mirror: fragmenting the disk, and copying it");
    sites.write("randwrite", SMALL_BYTES, scattered_blocks * SMALL_BYTES)?;
    let first = sites.round("mirror create db --to fra --every 1h --wait")?;

    report.progress("mirror: rounds of 1,000 blocks");
    let mut rounds = Vec::new();
    for _ in 0..options.rounds() {
        sites.write("randwrite", SMALL_BYTES, CHANGED_BYTES)?;
        rounds.push(sites.round("mirror sync db --wait")?);
    }
    let of = |figure: fn(&Round) -> f64| spread(rounds.iter().map(figure).collect());

    report.progress("mirror: a distant link");
    sites.link.set_delay(DELAY);
    sites
        .fra
        .ask(&format!("peer set ams --bandwidth {LIMIT}"))?;
    sleep(LIMIT_DELAY)?;
    sites.write("write", LARGE_BYTES, DISTANT_BYTES)?;
    let distant = sites.round("mirror sync db --wait")?;

    report.progress("mirror: a forced promotion");
    Ok(Mirror {
        scattered_blocks,
        first_copy_s: first.command_s,
        link_bytes: of(|round| round.link_bytes),
        round_s: of(|round| round.round_s),
        sync_s: of(|round| round.command_s),
        distant_bytes_per_s: DISTANT_BYTES as f64 / distant.round_s,
        promotion_s: sites.promote()?,
    })
}

impl Sites {
    fn start(parent: &Path, binary: &Path) -> anyhow::Result<Self> {
        let folder = Folder::create(parent.join("mirror"))?;
        let start = |name| {
            let plan = Cluster::plan(&folder.path().join(name)).program(binary);
            plan.secured().serve(0, &[Nbd]).start()
        };
        let (ams, fra) = (start("ams")?, start("fra")?);
        ams.ask(&format!("disk create db {DISK_BYTES}"))?;
        ams.url("db")?;
        Ok(Self {
            link: pair(&ams, &fra)?,
            ams,
            fra,
            folder,
        })
    }

    /// Writes `bytes` of new random data. Random offsets differ from call to call.
    fn write(&self, order: &str, block_bytes: u64, bytes: u64) -> anyhow::Result<()> {
        let line = format!(
            "--name=mirror --ioengine=nbd --uri={} --rw={order} --bs={block_bytes} --iodepth=32 \
             --size={DISK_BYTES} --io_size={bytes} --refill_buffers --end_fsync=1 \
             --norandommap --random_generator=tausworthe64 --randrepeat=0",
            self.ams.nodes[0].nbd_url("db")
        );
        self.folder
            .run_within(Command::new("fio").args(line.split(' ')), SETTLE_TIMEOUT)?;
        let nodes = self.ams.nodes.iter().chain(&self.fra.nodes);
        let pids: anyhow::Result<Vec<u32>> = nodes.map(Node::pid).collect();
        await_quiet(&pids?, Duration::ZERO, QUIET_TIMEOUT).map(drop)
    }

    /// Measures a command at the primary that waits for one round.
    fn round(&self, line: &str) -> anyhow::Result<Round> {
        let (began, before) = (Instant::now(), self.link.bytes());
        self.ams.ask(line)?;
        let (time, link_bytes) = (began.elapsed(), self.link.bytes() - before);
        let shown = self.fra.ask("mirror show db")?;
        let round_ms = shown["mirror"]["last_round"]["duration_ms"].as_f64();
        Ok(Round {
            link_bytes: link_bytes as f64,
            round_s: round_ms.with_context(|| format!("no last round: {shown}"))? / 1e3,
            command_s: time.as_secs_f64(),
        })
    }

    /// Returns the seconds from the command to the first write of a host.
    fn promote(&mut self) -> anyhow::Result<f64> {
        self.fra.ask("peer set ams --bandwidth 2MiB")?;
        self.write("randwrite", SMALL_BYTES, INTERRUPTED_BYTES)?;
        await_mid_round([&self.ams, &self.fra], &self.link, "db", INTERRUPTED_BYTES)?;
        self.ams.nodes.iter_mut().try_for_each(Node::kill)?;
        let began = Instant::now();
        self.fra.ask("mirror promote db --force --yes")?;
        self.fra.ask("disk set db --allow-ip 127.0.0.1")?;
        let url = self.fra.nodes[0].nbd_url("db");
        wait_for("the first write", COMMAND_TIMEOUT, || {
            Ok(qemu::io(&url, &["write 0 4k"]).ok())
        })?;
        Ok(began.elapsed().as_secs_f64())
    }
}
