//! The scenario `erasure`: large objects with 4+2 beside three copies and beside Ceph's 4+2, reads without
//! one and two nodes, and the space that coded objects take.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde::Serialize;

use super::ceph::Ceph;
use super::cluster::Cluster;
use super::figures::{Spread, number};
use super::meter::await_quiet;
use super::process::{Folder, sleep, wait_for};
use super::report::Report;
use super::rounds::System as _;
use super::s3::Gateway;
use super::scenarios::{SETTLE_TIMEOUT, spread};
use super::workload::{LARGE_BYTES, Workload};
use crate::cluster::{has_five_replicas, list, pool_sum};

pub(super) const NODES: u8 = 6;
/// What a pool holds, with the garbage of overwritten objects.
pub(super) const POOL_DATA_BYTES: u64 = 2 << 30;
/// The objects of one bucket.
pub(super) const BUCKET_BYTES: u64 = 64 << 20;
const SMALL_OBJECT_BYTES: u64 = 16 << 10;
/// Stores have freed what they can once their live bytes have not changed for so long.
const STEADY: Duration = Duration::from_secs(6);
/// The longest wait for the background work of one run, before the next begins.
const QUIET_TIMEOUT: Duration = Duration::from_secs(3);
/// `status` makes every shard walk its containers, so it is not asked more often.
const POLL_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Serialize)]
pub(super) struct Erasure {
    copies: Rates,
    coded: Rates,
    /// Without one node, and without two.
    degraded_get_bytes_per_s: [Spread; 2],
    large_space: Space,
    small_space: Space,
    pub(super) ceph: Option<Rates>,
}

#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Rates {
    put_bytes_per_s: Spread,
    get_bytes_per_s: Spread,
}

/// What the pools gained for each byte of an object.
#[derive(Debug, Clone, Copy, Serialize)]
struct Space {
    live: f64,
    /// Its files grow in steps, so this is coarse.
    metadata: f64,
}

impl Erasure {
    pub(super) fn rows(&self) -> Vec<(String, String)> {
        let medians =
            |it: Rates| [it.put_bytes_per_s, it.get_bytes_per_s].map(|it| it.median / 1e6);
        let ([put, get], [copies_put, copies_get]) = (medians(self.coded), medians(self.copies));
        let [one_down, two_down] = self.degraded_get_bytes_per_s.map(|it| it.median / 1e6);
        let mut rows = vec![
            ("PUT with three copies, MB/s", copies_put),
            ("PUT with 4+2, MB/s", put),
            ("ratio (aim: above 1)", put / copies_put),
            ("GET with three copies, MB/s", copies_get),
            ("GET with 4+2, MB/s", get),
            ("ratio (aim: 0.9 or more)", get / copies_get),
            ("GET without one node, MB/s", one_down),
            ("ratio (aim: 0.5 or more)", one_down / copies_get),
            ("GET without two nodes, MB/s", two_down),
            ("ratio (aim: 0.5 or more)", two_down / copies_get),
            ("space of 1 MiB objects (aim: 1.6)", self.large_space.live),
            ("their metadata", self.large_space.metadata),
            ("space of 16 KiB objects (aim: 1.8)", self.small_space.live),
            ("their metadata", self.small_space.metadata),
        ];
        if let Some([ceph_put, ceph_get]) = self.ceph.map(medians) {
            rows.extend([
                ("PUT with Ceph's 4+2, MB/s", ceph_put),
                ("Hedgerow's ratio (aim: above 1)", put / ceph_put),
                ("GET with Ceph's 4+2, MB/s", ceph_get),
                ("Hedgerow's ratio", get / ceph_get),
            ]);
        }
        let rows = rows.into_iter();
        rows.map(|(name, figure)| (name.into(), number(figure)))
            .collect()
    }
}

pub(super) fn run(cluster: &mut Cluster, report: &Report) -> anyhow::Result<Erasure> {
    cluster.await_health()?;
    await_answer(cluster, &["status"], has_five_replicas)?;
    let replicated = cluster.gateway()?;
    let [large, small] = ["large", "small"].map(|bucket| Gateway {
        bucket,
        ..replicated.clone()
    });
    report.progress("erasure: measuring space");
    let mut used = steady_usage(cluster)?;
    let large_space = space(cluster, &large, LARGE_BYTES, &mut used)?;
    let small_space = space(cluster, &small, SMALL_OBJECT_BYTES, &mut used)?;

    report.progress("erasure: three copies and 4+2 in turn");
    replicated.create_bucket(&cluster.folder)?;
    fill(&replicated, &cluster.folder, LARGE_BYTES)?;
    let daemons = cluster.daemons()?;
    let [copies, coded] = rates([&replicated, &large], &cluster.folder, &daemons, report)?;
    await_coded(cluster, &large)?;

    let mut degraded = |lost: usize| {
        report.progress(&format!("erasure: reading without {lost} of the nodes"));
        cluster.kill_last_node()?;
        await_answer(cluster, &["status"], |status| {
            let down = (list(status, "nodes").iter()).filter(|node| node["state"] != "up");
            down.count() == lost && list(status, "silent_groups").is_empty()
        })?;
        let get = |_| rate(&large, &cluster.folder, Workload::LARGE_READ, report);
        let runs: anyhow::Result<_> = (0..report.plan.rounds).map(get).collect();
        runs.map(spread)
    };
    Ok(Erasure {
        copies,
        coded,
        degraded_get_bytes_per_s: [degraded(1)?, degraded(2)?],
        large_space,
        small_space,
        ceph: None,
    })
}

pub(super) fn run_ceph(
    parent: &Path,
    osd_bytes: u64,
    report: &mut Report,
) -> anyhow::Result<Rates> {
    report.progress("erasure: starting Ceph");
    let (mut ceph, gateway) = Ceph::with_erasure(parent, osd_bytes)?;
    report.ceph_version = Some(ceph.version()?);
    gateway.create_bucket(&ceph.folder)?;
    fill(&gateway, &ceph.folder, LARGE_BYTES)?;
    report.progress("erasure: measuring Ceph");
    let daemons = ceph.daemons()?;
    rates([&gateway], &ceph.folder, &daemons, report).map(|[rates]| rates)
}

fn fill(gateway: &Gateway, folder: &Folder, object_bytes: u64) -> anyhow::Result<()> {
    let keys = u32::try_from(BUCKET_BYTES / object_bytes)?;
    gateway.upload(folder, &[(object_bytes, keys)])
}

/// The buckets take turns in each round, so that a drift of the machine meets all of them.
fn rates<const N: usize>(
    buckets: [&Gateway; N],
    folder: &Folder,
    daemons: &[u32],
    report: &Report,
) -> anyhow::Result<[Rates; N]> {
    let mut runs = buckets.map(|_| (Vec::new(), Vec::new()));
    for _ in 0..report.plan.rounds {
        for (gateway, (puts, gets)) in buckets.iter().zip(&mut runs) {
            puts.push(rate(gateway, folder, Workload::LARGE_WRITE, report)?);
            await_quiet(daemons, Duration::ZERO, QUIET_TIMEOUT)?;
            gets.push(rate(gateway, folder, Workload::LARGE_READ, report)?);
        }
    }
    Ok(runs.map(|(puts, gets)| Rates {
        put_bytes_per_s: spread(puts),
        get_bytes_per_s: spread(gets),
    }))
}

/// Bytes a second in one run.
fn rate(
    gateway: &Gateway,
    folder: &Folder,
    workload: Workload,
    report: &Report,
) -> anyhow::Result<f64> {
    let mut client = gateway.client(workload, report.plan.seconds);
    let limit = Duration::from_secs(report.plan.seconds) + SETTLE_TIMEOUT;
    let outcome = (client.parse)(&folder.run_within(&mut client.command, limit)?)?;
    ensure!(outcome.operations > 0.0, "no operation completed");
    Ok((outcome.read_bytes + outcome.written_bytes) / outcome.seconds)
}

/// Creates and fills a coded bucket. `used` is the pools' usage before, and then after.
fn space(
    cluster: &Cluster,
    gateway: &Gateway,
    object_bytes: u64,
    used: &mut [u64; 2],
) -> anyhow::Result<Space> {
    cluster.ask(&[
        "bucket",
        "create",
        gateway.bucket,
        "--erasure=4+2",
        "--erasure-after=1s",
    ])?;
    fill(gateway, &cluster.folder, object_bytes)?;
    await_coded(cluster, gateway)?;
    let before = std::mem::replace(used, steady_usage(cluster)?);
    let [live, metadata] =
        [0, 1].map(|at| used[at].saturating_sub(before[at]) as f64 / BUCKET_BYTES as f64);
    Ok(Space { live, metadata })
}

/// The live bytes and the metadata of all pools.
fn steady_usage(cluster: &Cluster) -> anyhow::Result<[u64; 2]> {
    let (mut last, mut since) = (None, Instant::now());
    wait_for("the pools to settle", SETTLE_TIMEOUT, || {
        sleep(POLL_PAUSE)?;
        let status = cluster.ask(&["status"])?;
        let live = pool_sum(&status, "/space/live_bytes");
        if live != last {
            (last, since) = (live, Instant::now());
        }
        let usage = live.zip(pool_sum(&status, "/space/metadata_bytes"));
        Ok(usage.filter(|_| since.elapsed() >= STEADY).map(Into::into))
    })
}

fn await_coded(cluster: &Cluster, gateway: &Gateway) -> anyhow::Result<()> {
    await_answer(cluster, &["bucket", "show", gateway.bucket], |shown| {
        let coding = &shown["bucket"]["coding"];
        coding["waiting_bytes"] == 0 && coding["coded_bytes"].as_u64() >= Some(BUCKET_BYTES)
    })
}

/// Errors are retried, since a cluster that elects a leader may refuse to answer.
fn await_answer(
    cluster: &Cluster,
    arguments: &[&str],
    holds: impl Fn(&serde_json::Value) -> bool,
) -> anyhow::Result<()> {
    let what = format!("the expected answer of `{}`", arguments.join(" "));
    wait_for(&what, SETTLE_TIMEOUT, || {
        sleep(POLL_PAUSE)?;
        Ok(cluster.ask(arguments).ok().filter(&holds).map(drop))
    })
}
