//! Runs each scenario, and has two of them: reads after random writes, and restarts.
//!
//! Each runs on a new cluster of its own, with nothing else running.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde::Serialize;

use super::cluster::{Build, Cluster, JOURNAL_BYTES};
use super::clustered::{self, Clustered};
use super::duplicates::{self, Duplicates};
use super::erasure::{self, Erasure};
use super::figures::{Role, Spread, number};
use super::files::{self, Files};
use super::meter::await_quiet;
use super::mirror::{self, Mirror};
use super::objects::{self, Objects};
use super::options::{Options, Scenario};
use super::os;
use super::process::{COMMAND_TIMEOUT, wait_for};
use super::rebuild::{self, Rebuild};
use super::report::Report;
use super::rounds::System as _;
use super::scale::{self, Scale};
use super::steady;
use super::workload::{SMALL_BYTES, Workload};

/// Longer than a node's flush interval and than the pauses of compaction.
const SETTLED: Duration = Duration::from_secs(12);
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(300);
/// What a node stores for an empty file, with room to spare.
const ENTRY_BYTES: u64 = 2048;
/// The second size of `restart` and `scale`, as a multiple of the first.
pub(super) const GROWTH: u64 = 10;

/// What a scenario found for one build.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Finding {
    pub(super) system: String,
    pub(super) size_bytes: u64,
    #[serde(flatten)]
    pub(super) outcome: Outcome,
}

#[derive(Debug, Clone, Serialize)]
#[serde(tag = "scenario", rename_all = "kebab-case")]
pub(super) enum Outcome {
    AgedRead(AgedRead),
    Restart { sizes: Vec<Restart> },
    Duplicates(Duplicates),
    Files(Box<Files>),
    Scale(Box<Scale>),
    Rebuild(Rebuild),
    Erasure(Box<Erasure>),
    Mirror(Box<Mirror>),
    Objects(Box<Objects>),
    Clustered(Clustered),
    Tls { rates: Vec<super::tls::Rates> },
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct AgedRead {
    pub(super) fresh_bytes_per_s: Spread,
    pub(super) aged_bytes_per_s: Spread,
    /// None if the nodes were still busy at the time limit.
    pub(super) settled_after_s: Option<f64>,
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct Restart {
    pub(super) data_bytes: u64,
    pub(super) listening_s: Spread,
    pub(super) first_read_s: Spread,
}

pub(super) fn nodes(scenario: Scenario, options: &Options) -> u8 {
    match scenario {
        Scenario::Erasure => erasure::NODES,
        Scenario::Mirror => 2 * options.nodes,
        _ => options.nodes,
    }
}

/// The most that a pool will hold in `scenario`.
pub(super) fn pool_bytes(scenario: Scenario, options: &Options) -> u64 {
    let data_bytes = match scenario {
        Scenario::Steady => return steady::pool_bytes(options),
        Scenario::AgedRead | Scenario::Tls => options.size_bytes() * 4,
        Scenario::Restart => options.size_bytes() * (GROWTH + 1),
        Scenario::Rebuild => options.image_bytes() * 2,
        Scenario::Duplicates => options.image_bytes() * 3,
        Scenario::Files => options.size_bytes() * 8 + options.entries() * ENTRY_BYTES,
        Scenario::Erasure => erasure::POOL_DATA_BYTES,
        Scenario::Scale => scale::data_bytes(options),
        Scenario::Mirror => mirror::data_bytes(options),
        Scenario::Objects => objects::data_bytes(options),
        Scenario::Clustered => clustered::data_bytes(options),
    };
    JOURNAL_BYTES + data_bytes
}

pub(super) fn run(
    scenario: Scenario,
    options: &Options,
    build: &Build,
    parent: &Path,
    report: &mut Report,
) -> anyhow::Result<()> {
    report.progress(&format!("{}: starting a cluster", build.name));
    let pool_bytes = pool_bytes(scenario, options);
    let (size_bytes, capacity_bytes) = match scenario {
        Scenario::Duplicates | Scenario::Rebuild => (options.image_bytes(), pool_bytes * 4),
        Scenario::Scale => (options.rows() * GROWTH * SMALL_BYTES, pool_bytes * 4),
        Scenario::Erasure => (erasure::BUCKET_BYTES, pool_bytes * 8),
        Scenario::Mirror => (mirror::DISK_BYTES, pool_bytes),
        _ => (options.size_bytes(), pool_bytes * 4),
    };
    let build = &Build {
        nodes: nodes(scenario, options).into(),
        ..build.clone()
    };
    let start = || Cluster::start(parent, build, capacity_bytes, Some(scenario));
    let outcome = match scenario {
        // Its readings span builds, so it has tables of its own.
        Scenario::Steady => return steady::run(parent, build, options, report),
        Scenario::Erasure => {
            let mut found = erasure::run(&mut start()?, report)?;
            if options.peers && build.role == Role::Subject {
                let ceph = erasure::run_ceph(parent, pool_bytes, report).context("Ceph");
                found.ceph = ceph.map_err(|error| report.fail(format!("{error:#}"))).ok();
            }
            Outcome::Erasure(Box::new(found))
        }
        Scenario::AgedRead => Outcome::AgedRead(aged_read(&mut start()?, options, report)?),
        Scenario::Duplicates => {
            Outcome::Duplicates(duplicates::run(&mut start()?, size_bytes, report)?)
        }
        Scenario::Files => Outcome::Files(Box::new(files::run(&mut start()?, options, report)?)),
        Scenario::Scale => Outcome::Scale(Box::new(scale::run(&mut start()?, options, report)?)),
        Scenario::Rebuild => Outcome::Rebuild(rebuild::run(&mut start()?, size_bytes, report)?),
        Scenario::Mirror => Outcome::Mirror(Box::new(mirror::run(parent, build, options, report)?)),
        Scenario::Objects => {
            Outcome::Objects(Box::new(objects::run(&mut start()?, options, report)?))
        }
        Scenario::Clustered => {
            let found = clustered::run(parent, build, capacity_bytes, options, report)?;
            Outcome::Clustered(found)
        }
        Scenario::Tls => Outcome::Tls {
            rates: super::tls::run(parent, build, options, report)?,
        },
        Scenario::Restart => {
            let cluster = &mut start()?;
            cluster.create_disk(size_bytes * GROWTH)?;
            let small = restart(cluster, size_bytes, report)?;
            let sizes = vec![small, restart(cluster, size_bytes * GROWTH, report)?];
            Outcome::Restart { sizes }
        }
    };
    report.findings.push(Finding {
        system: build.name.clone(),
        size_bytes,
        outcome,
    });
    Ok(())
}

fn aged_read(
    cluster: &mut Cluster,
    options: &Options,
    report: &Report,
) -> anyhow::Result<AgedRead> {
    let bytes = options.size_bytes();
    let read = |cluster: &Cluster| {
        let pass = |_| {
            os::sync_file_system(cluster.folder.path())?;
            os::evict_all(cluster.folder.path())?;
            cluster.pass(Workload::LARGE_READ, bytes)
        };
        let rates: anyhow::Result<Vec<f64>> = (0..options.rounds()).map(pass).collect();
        anyhow::Ok(spread(rates?))
    };
    cluster.create_disk(bytes)?;
    report.progress("aged-read: writing in sequence, and reading once that has settled");
    cluster.pass(Workload::LARGE_WRITE, bytes)?;
    settle(cluster)?;
    let fresh_bytes_per_s = read(cluster)?;
    report.progress("aged-read: writing each block once, in random order");
    cluster.pass(Workload::SMALL_WRITES, bytes)?;
    report.progress("aged-read: waiting for compaction to settle");
    let settled_after_s = settle(cluster)?;
    Ok(AgedRead {
        fresh_bytes_per_s,
        aged_bytes_per_s: read(cluster)?,
        settled_after_s,
    })
}

/// Returns the seconds until background work ended; none if it did not.
pub(super) fn settle(cluster: &mut Cluster) -> anyhow::Result<Option<f64>> {
    let began = Instant::now();
    let is_settled = await_quiet(&cluster.daemons()?, SETTLED, SETTLE_TIMEOUT)?;
    Ok(is_settled.then(|| began.elapsed().saturating_sub(SETTLED).as_secs_f64()))
}

/// Fills the first `bytes`, and times a restart in each round.
fn restart(cluster: &mut Cluster, bytes: u64, report: &Report) -> anyhow::Result<Restart> {
    report.progress(&format!("restart: writing {} MiB", bytes >> 20));
    cluster.pass(Workload::LARGE_WRITE, bytes)?;
    // Otherwise the first round would replay a journal and the others would not.
    settle(cluster)?;
    let (mut listening, mut first_read) = (Vec::new(), Vec::new());
    for round in 0..report.plan.rounds {
        let pattern = format!("-P {} 0 4k", 1 + round % 255);
        let write = &mut qemu_io(cluster, &format!("write {pattern}"));
        cluster.folder.run(write)?;
        cluster.kill_nodes()?;
        let began = Instant::now();
        cluster.start_nodes()?;
        wait_for("the nodes to listen", COMMAND_TIMEOUT, || {
            cluster.daemons()?;
            Ok(cluster.is_listening().then_some(()))
        })?;
        listening.push(began.elapsed().as_secs_f64());
        wait_for("the first read", COMMAND_TIMEOUT, || {
            cluster.daemons()?;
            let read = &mut qemu_io(cluster, &format!("read {pattern}"));
            let read = cluster.folder.run(read);
            let is_wrong = |error| format!("{error:#}").contains("Pattern verification failed");
            let is_lost = read.as_ref().is_err_and(is_wrong);
            ensure!(!is_lost, "the last write before the kill was lost");
            Ok(read.ok())
        })?;
        let seconds = began.elapsed().as_secs_f64();
        report.progress(&format!("restart: first read after {} s", number(seconds)));
        first_read.push(seconds);
        cluster.await_health()?;
        cluster.attach()?;
    }
    Ok(Restart {
        data_bytes: bytes,
        listening_s: spread(listening),
        first_read_s: spread(first_read),
    })
}

pub(super) fn qemu_io(cluster: &Cluster, operation: &str) -> Command {
    let mut command = Command::new("qemu-io");
    command.args(["-f", "raw", "-c", operation, &cluster.nbd_url()]);
    command
}

pub(super) fn spread(values: Vec<f64>) -> Spread {
    Spread::of(values).expect("there is at least one round")
}
