//! The scenario `rebuild`: how fast an empty node is filled, alone and beside a client at depth 1.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde::Serialize;

use super::cluster::Cluster;
use super::figures::number;
use super::fio::{self, Disk};
use super::process::{interrupt, sleep, wait_for};
use super::report::Report;
use super::scenarios::{SETTLE_TIMEOUT, settle};
use super::workload::Workload;

/// The client's run without a rebuild.
const BASELINE_S: u64 = 8;
/// The client writes only here, so that the rest stays in large blobs.
const CLIENT_BYTES: u64 = 16 << 20;
/// `status` makes every shard walk its containers, so it is not asked more often.
const POLL_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Serialize)]
pub(super) struct Rebuild {
    idle_bytes_per_s: f64,
    busy_bytes_per_s: f64,
    baseline_p99_us: f64,
    busy_p99_us: f64,
}

impl Rebuild {
    pub(super) fn rows(&self) -> Vec<(String, String)> {
        let (idle, busy) = (self.idle_bytes_per_s, self.busy_bytes_per_s);
        let rows = [
            ("without clients, MB/s", idle / 1e6),
            ("beside a client, MB/s", busy / 1e6),
            ("ratio (aim: 0.8 or more)", busy / idle),
            ("the client's p99 alone, ms", self.baseline_p99_us / 1e3),
            ("beside the rebuild, ms", self.busy_p99_us / 1e3),
            (
                "ratio (aim: 2 or less)",
                self.busy_p99_us / self.baseline_p99_us,
            ),
        ];
        rows.map(|(name, figure)| (name.into(), number(figure)))
            .into()
    }
}

pub(super) fn run(cluster: &mut Cluster, bytes: u64, report: &Report) -> anyhow::Result<Rebuild> {
    let disk = Disk::nbd(&cluster.nbd_url());
    let client = |seconds| {
        disk.client(Workload::SMALL_WRITE, CLIENT_BYTES, seconds)
            .command
    };
    let p99_us = |output: &str| fio::parse(output)?.p99_us.context("fio timed no write");
    cluster.create_disk(bytes)?;
    report.progress("rebuild: filling the disk");
    cluster.pass(Workload::LARGE_WRITE, bytes)?;
    settle(cluster)?;
    let baseline_p99_us = p99_us(&cluster.folder.run(&mut client(BASELINE_S))?)?;

    report.progress("rebuild: without clients");
    let left = lose_node(cluster, bytes)?;
    let idle_bytes_per_s = rate(cluster, left, bytes)?;
    settle(cluster)?;

    report.progress("rebuild: beside a client");
    let left = lose_node(cluster, bytes)?;
    let writer = cluster
        .folder
        .spawn("writer", &mut client(SETTLE_TIMEOUT.as_secs()))?;
    let busy_bytes_per_s = rate(cluster, left, bytes)?;
    Ok(Rebuild {
        idle_bytes_per_s,
        busy_bytes_per_s,
        baseline_p99_us,
        busy_p99_us: p99_us(&interrupt(writer)?)?,
    })
}

/// Replaces a node with an empty one. Returns what is left to copy once the copying has begun.
fn lose_node(cluster: &mut Cluster, bytes: u64) -> anyhow::Result<u64> {
    cluster.replace_last_node()?;
    await_missing(cluster, |left| left > bytes / 2)?;
    let left = await_missing(cluster, |left| left < bytes / 20 * 19)?;
    ensure!(
        left > bytes / 2,
        "the rebuild was too quick to time: use a larger --size"
    );
    Ok(left)
}

/// The rate from `left` bytes down to the last twentieth, which includes the client's writes in flight.
fn rate(cluster: &Cluster, left: u64, bytes: u64) -> anyhow::Result<f64> {
    let began = Instant::now();
    let rest = await_missing(cluster, |left| left < bytes / 20)?;
    Ok(left.saturating_sub(rest) as f64 / began.elapsed().as_secs_f64())
}

fn await_missing(cluster: &Cluster, is_reached: impl Fn(u64) -> bool) -> anyhow::Result<u64> {
    wait_for("the rebuild", SETTLE_TIMEOUT, || {
        sleep(POLL_PAUSE)?;
        let status = cluster.ask(&["status"]).unwrap_or_default();
        let is_complete = status["silent_groups"]
            .as_array()
            .is_some_and(Vec::is_empty);
        let left = status["under_replicated_bytes"].as_u64();
        Ok(left.filter(|left| is_complete && is_reached(*left)))
    })
}
