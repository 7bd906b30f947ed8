//! The scenario `overwrite`: the lasting rate of small random writes on well-filled pools, beside Ceph's
//! on devices of the same size.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::ceph::{self, Ceph};
use super::cluster::{Cluster, DISK, JOURNAL_BYTES};
use super::fio::{self, Disk};
use super::meter::await_quiet;
use super::options::Options;
use super::process::{COMMAND_TIMEOUT, Folder, wait_for};
use super::report::Report;
use super::rounds::System as _;
use super::scenarios::{SETTLE_TIMEOUT, settle};
use super::workload::Workload;

/// The fresh rate is taken over one flush interval.
const FRESH_S: u64 = 10;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Serialize)]
pub(super) struct Overwrite {
    pub(super) full_percent: u64,
    pub(super) fresh_operations_per_s: f64,
    #[serde(flatten)]
    pub(super) rate: Lasting,
    /// The highest that `status` showed.
    pub(super) peak_used_percent: f64,
    pub(super) ceph: Option<Lasting>,
}

/// A rate over time.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Lasting {
    /// The mean of the last tenth of the run.
    pub(super) final_operations_per_s: f64,
    /// One for each second.
    pub(super) operations_per_s: Vec<f64>,
    pub(super) longest_write_s: Option<f64>,
    /// Whether the client ended early with an error.
    pub(super) failed: bool,
}

/// The capacity of a pool in which the disk takes the stated share of what clients can write. The rest is
/// the journal, 64 MiB for the cleaner and the first metadata, and 5/64 of the whole in reserve.
pub(super) fn pool_bytes(options: &Options) -> u64 {
    capacity_for(options.overwrite_bytes(), options.full)
}

/// The same for `bytes` that take `percent`.
pub(super) fn capacity_for(bytes: u64, percent: u64) -> u64 {
    let room = bytes * 100 / percent;
    (JOURNAL_BYTES + room + (64 << 20)) / 59 * 64
}

pub(super) fn run(
    cluster: &mut Cluster,
    options: &Options,
    report: &mut Report,
) -> anyhow::Result<Overwrite> {
    let (bytes, seconds) = (options.overwrite_bytes(), options.overwrite_seconds());
    cluster.create_disk(bytes)?;
    let disk = Disk::nbd(&cluster.nbd_url());

    report.progress("overwrite: the fresh rate, on a quarter of the disk");
    cluster.pass(Workload::LARGE_WRITE, bytes / 4)?;
    await_quiet(&cluster.daemons()?, Duration::from_secs(1), SETTLE_TIMEOUT)?;
    let fresh = &mut writes(&disk, bytes / 4, seconds.min(FRESH_S));
    let fresh = fio::parse(&cluster.folder.run(fresh)?)?;
    report.progress("overwrite: filling the pools");
    cluster.pass(Workload::LARGE_WRITE, bytes)?;
    settle(cluster)?;

    let (mut due, mut peak_used_percent, mut snapshots) = (Duration::ZERO, 0.0_f64, 0);
    let meanwhile = |elapsed: Duration, report: &Report| {
        if elapsed >= due {
            // A cluster in trouble may not answer, which is no reason to stop.
            let status = cluster.ask(&["status"]).unwrap_or_default();
            let used = status["used_percent"].as_f64().unwrap_or(f64::NAN);
            peak_used_percent = peak_used_percent.max(used);
            let at = due.as_secs();
            report.progress(&format!("overwrite: {at}/{seconds} s, {used:.0} % used"));
            due += PROGRESS_INTERVAL;
        }
        if (options.snapshot_seconds).is_some_and(|period| elapsed.as_secs() >= snapshots * period)
        {
            cluster.ask(&["snapshot", "create", DISK, &format!("s{}", snapshots + 1)])?;
            if snapshots > 0 {
                cluster.ask(&[
                    "snapshot",
                    "delete",
                    DISK,
                    &format!("s{snapshots}"),
                    "--yes",
                ])?;
            }
            snapshots += 1;
        }
        Ok(())
    };
    let rate = sustain((&cluster.folder, &disk), options, report, meanwhile)?;
    cluster.daemons()?;
    Ok(Overwrite {
        full_percent: options.full,
        fresh_operations_per_s: fresh.operations / fresh.seconds,
        rate,
        peak_used_percent,
        ceph: None,
    })
}

/// The same writes on a full image of the same size.
pub(super) fn run_ceph(
    parent: &Path,
    options: &Options,
    report: &mut Report,
) -> anyhow::Result<Lasting> {
    report.progress("overwrite: starting and filling Ceph");
    let ceph = Ceph::with_image(parent, pool_bytes(options), options.overwrite_bytes())?;
    report.ceph_version = Some(ceph.version()?);
    let (mut due, seconds) = (Duration::ZERO, options.overwrite_seconds());
    let meanwhile = |elapsed: Duration, report: &Report| {
        if elapsed >= due {
            report.progress(&format!("overwrite: Ceph, {}/{seconds} s", due.as_secs()));
            due += PROGRESS_INTERVAL;
        }
        Ok(())
    };
    sustain((&ceph.folder, &ceph::image()), options, report, meanwhile)
}

fn writes(disk: &Disk, bytes: u64, seconds: u64) -> Command {
    disk.client(Workload::SMALL_WRITES, bytes, seconds).command
}

/// Overwrites `disk` for the whole length of the scenario. `meanwhile` is called often.
fn sustain(
    (folder, disk): (&Folder, &Disk),
    options: &Options,
    report: &mut Report,
    mut meanwhile: impl FnMut(Duration, &Report) -> anyhow::Result<()>,
) -> anyhow::Result<Lasting> {
    let seconds = options.overwrite_seconds();
    // fio does not log its last, incomplete interval.
    let mut command = writes(disk, options.overwrite_bytes(), seconds + 2);
    command.args(["--write_iops_log=rate", "--log_avg_msec=1000"]);
    let (client, began) = (folder.spawn("client", &mut command)?, Instant::now());
    let limit = Duration::from_secs(seconds) + COMMAND_TIMEOUT;
    wait_for("the client to end", limit, || {
        meanwhile(began.elapsed(), report)?;
        Ok(client.has_ended().unwrap_or(true).then_some(()))
    })?;
    let output = client.output();
    let error = fio::parse(&output).err();
    if let Some(error) = &error {
        let at = began.elapsed().as_secs();
        report.fail(format!("overwrite ended after {at} s: {error:#}"));
    }
    let rates = fio::rates(&folder.read("rate_iops.1.log")?, seconds)?;
    Ok(Lasting {
        final_operations_per_s: last_tenth(&rates),
        operations_per_s: rates,
        longest_write_s: fio::longest_write_s(&output),
        failed: error.is_some(),
    })
}

fn last_tenth(rates: &[f64]) -> f64 {
    let count = rates.len().div_ceil(10);
    rates.iter().rev().take(count).sum::<f64>() / count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_fills_the_stated_share_of_a_pool_beside_its_journal_and_reserve() {
        let options = crate::parse::<Options>(&["--size", "8GiB"]).unwrap();
        let bytes = pool_bytes(&options);
        let beside_reserve = bytes - bytes / 16 - bytes / 64;
        assert_eq!((beside_reserve + 64) >> 20, (11 << 10) + 64);
    }

    #[test]
    fn the_final_rate_is_the_mean_of_the_last_tenth() {
        let rates: Vec<f64> = (1..=20).map(f64::from).collect();
        assert_eq!(last_tenth(&rates), 19.5);
        assert_eq!(last_tenth(&rates[..5]), 5.0);
    }
}
