//! The scenario `objects`: small PUTs with and without event notifications, how soon the events
//! arrive, and the cost of emptying a bucket at two sizes.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde::Serialize;

use super::cluster::Cluster;
use super::figures::{Spread, number};
use super::meter::await_quiet;
use super::options::Options;
use super::os;
use super::process::wait_for;
use super::receiver::Receiver;
use super::report::Report;
use super::rounds::System as _;
use super::s3::Gateway;
use super::scenarios::{GROWTH, SETTLE_TIMEOUT, spread};
use super::workload::{SMALL_BYTES, Workload};

/// The keys that wrk overwrites in turn.
const KEYS: u32 = 512;
/// Of one `DeleteObjects`, as `aws s3 rm` and rclone send it.
const BATCH_KEYS: u64 = 1000;
/// The nodes have freed what a run left once they have been quiet for so long.
const QUIET: Duration = Duration::from_secs(2);
/// The longest wait for that.
const QUIET_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Serialize)]
pub(super) struct Objects {
    plain_puts_per_s: Spread,
    notified_puts_per_s: Spread,
    /// From a change to the arrival of its event, during those PUTs.
    delay_p50_ms: f64,
    delay_p99_ms: f64,
    deletions: [Deletion; 2],
}

#[derive(Debug, Clone, Copy, Serialize)]
struct Deletion {
    objects: u64,
    /// For each object, as the client sees it.
    elapsed_ms: f64,
    /// For each object, of all nodes, until they have freed its space.
    cpu_ms: f64,
}

impl Objects {
    pub(super) fn rows(&self) -> Vec<(String, String)> {
        let (plain, notified) = (
            self.plain_puts_per_s.median,
            self.notified_puts_per_s.median,
        );
        let mut rows = vec![
            ("4 KiB PUTs a second".to_owned(), plain),
            ("with notifications".into(), notified),
            ("ratio (aim: 0.85 or more)".into(), notified / plain),
            ("median delay of an event, ms".into(), self.delay_p50_ms),
            ("99th percentile, ms (aim: 1000)".into(), self.delay_p99_ms),
        ];
        for Deletion {
            objects,
            elapsed_ms,
            cpu_ms,
        } in self.deletions
        {
            rows.push((format!("deleting {objects} objects, ms each"), elapsed_ms));
            rows.push(("the nodes' CPU time, ms each".into(), cpu_ms));
        }
        let rows = rows.into_iter();
        rows.map(|(name, figure)| (name, number(figure))).collect()
    }
}

/// The objects of the smaller bucket that is emptied.
fn objects(options: &Options) -> u64 {
    options.rows() / 50
}

/// What a pool holds, with the garbage of overwritten objects.
pub(super) fn data_bytes(options: &Options) -> u64 {
    (1 << 30) + objects(options) * (GROWTH + 1) * SMALL_BYTES * 2
}

pub(super) fn run(
    cluster: &mut Cluster,
    options: &Options,
    report: &Report,
) -> anyhow::Result<Objects> {
    cluster.await_health()?;
    let (plain, receiver) = (cluster.gateway()?, Receiver::start()?);
    let [notified, small, large] = ["notified", "small", "large"].map(|bucket| Gateway {
        bucket,
        ..plain.clone()
    });
    for gateway in [&plain, &notified] {
        gateway.create_bucket(&cluster.folder)?;
        gateway.upload(&cluster.folder, &[(SMALL_BYTES, KEYS)])?;
    }
    cluster.ask(&["destination", "set", "bench", &receiver.url()])?;
    cluster.ask(&["bucket", "notify", "add", notified.bucket, "bench"])?;

    report.progress("objects: PUTs without and with notifications, in turn");
    let (mut without, mut with, mut stored) = (Vec::new(), Vec::new(), 0.0);
    for _ in 0..report.plan.rounds {
        let (puts, seconds) = put(cluster, &plain, report)?;
        without.push(puts / seconds);
        let (puts, seconds) = put(cluster, &notified, report)?;
        with.push(puts / seconds);
        stored += puts;
        wait_for("every event", SETTLE_TIMEOUT, || {
            Ok((receiver.delays_ms().len() as f64 >= stored).then_some(()))
        })?;
    }
    let mut delays = receiver.delays_ms();
    delays.sort_unstable();
    let percentile = |percent: usize| delays[(delays.len() - 1) * percent / 100] as f64;
    Ok(Objects {
        plain_puts_per_s: spread(without),
        notified_puts_per_s: spread(with),
        delay_p50_ms: percentile(50),
        delay_p99_ms: percentile(99),
        deletions: [
            delete(cluster, &small, objects(options), report)?,
            delete(cluster, &large, objects(options) * GROWTH, report)?,
        ],
    })
}

/// The PUTs of one run, and its seconds.
fn put(cluster: &mut Cluster, gateway: &Gateway, report: &Report) -> anyhow::Result<(f64, f64)> {
    await_quiet(&cluster.daemons()?, QUIET, QUIET_TIMEOUT)?;
    let mut client = gateway.client(Workload::SMALL_WRITES, report.plan.seconds);
    let limit = Duration::from_secs(report.plan.seconds) + SETTLE_TIMEOUT;
    let outcome = (client.parse)(&cluster.folder.run_within(&mut client.command, limit)?)?;
    ensure!(outcome.operations > 0.0, "no operation completed");
    Ok((outcome.operations, outcome.seconds))
}

fn delete(
    cluster: &mut Cluster,
    gateway: &Gateway,
    objects: u64,
    report: &Report,
) -> anyhow::Result<Deletion> {
    report.progress(&format!("objects: storing and deleting {objects} objects"));
    let keys = Vec::from_iter((0..objects).map(|key| format!("key-{key:09}")));
    let batches = || keys.chunks(usize::try_from(BATCH_KEYS).expect("a small number"));
    gateway.create_bucket(&cluster.folder)?;
    for batch in batches() {
        gateway.put_small(&cluster.folder, batch)?;
    }
    let daemons = cluster.daemons()?;
    let cpu_s = || {
        daemons
            .iter()
            .map(|pid| os::cpu_s(*pid))
            .sum::<Result<f64, _>>()
    };
    await_quiet(&daemons, QUIET, QUIET_TIMEOUT)?;
    let (began, cpu_before_s) = (Instant::now(), cpu_s()?);
    for batch in batches() {
        gateway.delete(&cluster.folder, batch)?;
    }
    let elapsed = began.elapsed();
    await_quiet(&daemons, QUIET, QUIET_TIMEOUT)?;
    Ok(Deletion {
        objects,
        elapsed_ms: elapsed.as_secs_f64() * 1e3 / objects as f64,
        cpu_ms: (cpu_s()? - cpu_before_s) * 1e3 / objects as f64,
    })
}
