//! [`Store`]: what the scenario needs of Hedgerow and of Ceph, each with one full disk.
//!
//! A system is made fuller by *ballast*, a second disk that is written once. Hedgerow gets as
//! little as possible, because data that is never overwritten leaves its share of the spare space
//! to the cleaner.

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

use super::fullness::Usage;
use crate::bench::ceph::{self, Ceph};
use crate::bench::cluster::{Build, Cluster, DISK, JOURNAL_BYTES};
use crate::bench::figures::Role;
use crate::bench::fio::Disk;
use crate::bench::meter::{Client, Outcome, Patience};
use crate::bench::options::{Options, Scenario};
use crate::bench::process::Folder;
use crate::bench::report::Report;
use crate::bench::rounds::System as _;
use crate::bench::workload::{LARGE_BYTES, Workload};
use crate::cluster::list;

const BALLAST: &str = "ballast";
/// Thin, and larger than any correction.
const BALLAST_DISK_BYTES: u64 = 1 << 40;
/// A pool's metadata before it has data. Too low a guess only makes the pool grow.
const FIRST_METADATA_BYTES: u64 = 48 << 20;
/// The cleaner's reserve has three segments, of at least this size.
const SEGMENT_BYTES: u64 = 8 << 20;

pub(super) trait Store {
    /// How often the disk is overwritten before the first aged row, and again after a pause.
    const TURNOVERS: (f64, f64);
    /// The length of one round of ageing, after which the fullness is corrected.
    const ROUND_S: u64;
    /// When its background work has ended.
    const PATIENCE: Patience;

    fn folder(&self) -> &Folder;
    fn disk(&self) -> Disk;
    fn daemons(&mut self) -> anyhow::Result<Vec<u32>>;
    fn usage(&self) -> anyhow::Result<Usage>;
    fn ballast_bytes(&self) -> u64;
    /// Changes ballast or capacity, so that the load which gave `seen` gives `percent`.
    fn fit(&mut self, seen: Usage, percent: u64) -> anyhow::Result<()>;
    fn create_snapshot(&self, name: &str) -> anyhow::Result<()>;
    fn delete_snapshot(&self, name: &str) -> anyhow::Result<()>;

    /// Adds what the report's conditions say of it.
    fn describe(&self, _: &mut Report) -> anyhow::Result<()> {
        Ok(())
    }

    /// The writes that its write log has acknowledged, if it has one.
    fn logged_writes(&self) -> anyhow::Result<Option<f64>> {
        Ok(None)
    }

    /// Copies `snapshot` to a new directory. An operation is one MiB.
    fn backup(&self, _snapshot: &str) -> anyhow::Result<Client> {
        bail!("this system has no backup")
    }
}

pub(super) struct HedgerowStore {
    cluster: Cluster,
    role: Role,
    capacity_bytes: u64,
    ballast_bytes: u64,
    /// For `/metrics`.
    token: String,
}

/// The capacity that gives a pool `bytes` more of room. It keeps 5/64 of its capacity in reserve.
fn with_reserve(bytes: u64) -> u64 {
    (bytes / 59 * 64).next_multiple_of(LARGE_BYTES)
}

/// The capacity of a pool that `bytes` of data fill to about `percent`.
pub(super) fn capacity_for(bytes: u64, percent: u64) -> u64 {
    with_reserve(JOURNAL_BYTES + 3 * SEGMENT_BYTES + (bytes + FIRST_METADATA_BYTES) * 100 / percent)
}

impl HedgerowStore {
    pub(super) fn start(
        parent: &Path,
        build: &Build,
        options: &Options,
        percent: u64,
    ) -> anyhow::Result<HedgerowStore> {
        let bytes = options.steady_bytes();
        let capacity_bytes = capacity_for(bytes, percent);
        let mut cluster = Cluster::start(parent, build, capacity_bytes, Some(Scenario::Steady))?;
        cluster.create_disk(bytes)?;
        let size = format!("{}MiB", BALLAST_DISK_BYTES >> 20);
        cluster.ask(&["disk", "create", BALLAST, &size, "--residence=flash"])?;
        let token = cluster.ask(&["token", "create", "bench", "--role=admin"])?;
        let store = HedgerowStore {
            token: crate::cluster::text(&token, "/secret")?,
            cluster,
            role: build.role,
            capacity_bytes,
            ballast_bytes: 0,
        };
        (store.disk()).pass(store.folder(), Workload::LARGE_WRITE, bytes)?;
        Ok(store)
    }
}

impl Store for HedgerowStore {
    /// An idle disk is merged, so a pause undoes the ageing.
    const TURNOVERS: (f64, f64) = (2.0, 1.0);
    const ROUND_S: u64 = 4;
    const PATIENCE: Patience = Patience::UNTIL_MERGED;

    fn folder(&self) -> &Folder {
        &self.cluster.folder
    }

    fn disk(&self) -> Disk {
        Disk::nbd(&self.cluster.nbd_url()).with_new_data()
    }

    fn daemons(&mut self) -> anyhow::Result<Vec<u32>> {
        self.cluster.daemons()
    }

    fn usage(&self) -> anyhow::Result<Usage> {
        let status = self.cluster.ask(&["status"])?;
        let usage = usage_of(&status).with_context(|| format!("no space in {status}"))?;
        // A baseline's `status` may count the journal. The shown figure is rounded down.
        let shown = status["used_percent"].as_f64().unwrap_or(f64::NAN);
        ensure!(
            self.role != Role::Subject || (shown + 0.5 - usage.percent()).abs() <= 1.0,
            "`status` shows {shown} % used, but data and metadata take {:.1} %",
            usage.percent()
        );
        Ok(usage)
    }

    fn ballast_bytes(&self) -> u64 {
        self.ballast_bytes
    }

    fn fit(&mut self, seen: Usage, percent: u64) -> anyhow::Result<()> {
        let missing_bytes = seen.missing_bytes(percent);
        if missing_bytes < 0 {
            self.capacity_bytes += with_reserve(missing_bytes.unsigned_abs() * 100 / percent);
            return self.cluster.grow_pools(self.capacity_bytes);
        }
        let from = self.ballast_bytes;
        self.ballast_bytes += missing_bytes.unsigned_abs() / LARGE_BYTES * LARGE_BYTES;
        let ballast = Disk::nbd(&self.cluster.nbd_url_of(BALLAST));
        ballast.write_range(self.folder(), from..self.ballast_bytes)
    }

    fn create_snapshot(&self, name: &str) -> anyhow::Result<()> {
        let arguments = ["snapshot", "create", DISK, name];
        self.cluster.ask(&arguments).map(drop)
    }

    fn delete_snapshot(&self, name: &str) -> anyhow::Result<()> {
        // A backup leaves a hold.
        let arguments = ["snapshot", "delete", DISK, name, "--force", "--yes"];
        self.cluster.ask(&arguments).map(drop)
    }

    fn logged_writes(&self) -> anyhow::Result<Option<f64>> {
        let page = self.cluster.metrics(&self.token)?;
        Ok(Some(crate::e2e::aged::logged_writes(&page)))
    }

    fn backup(&self, snapshot: &str) -> anyhow::Result<Client> {
        let source = format!("{DISK}@{snapshot}");
        let target = format!("./backup-{snapshot}");
        let command = (self.cluster).command(&["backup", "create", &source, &target, "--full"]);
        Ok(Client::unmarked(&command, parse_backup))
    }
}

/// The mean of the pools.
fn usage_of(status: &Value) -> Option<Usage> {
    let pools = u64::try_from(list(status, "pools").len()).ok()?;
    let mean = |pointer| crate::cluster::pool_sum(status, pointer)?.checked_div(pools);
    let used_bytes = mean("/space/live_bytes")? + mean("/space/metadata_bytes")?;
    Some(Usage {
        used_bytes,
        total_bytes: used_bytes + mean("/available_bytes")?,
    })
}

fn parse_backup(output: &str) -> anyhow::Result<Outcome> {
    let created: Value = serde_json::from_str(output)?;
    let read_bytes = created["read_bytes"].as_f64();
    let read_bytes = read_bytes.with_context(|| format!("the backup printed {output}"))?;
    Ok(Outcome {
        operations: read_bytes / LARGE_BYTES as f64,
        read_bytes,
        ..Outcome::default()
    })
}

pub(super) struct CephStore {
    ceph: Ceph,
    osd_bytes: u64,
    ballast_bytes: u64,
}

impl CephStore {
    /// Large enough for the disk and a snapshot of all of it, at the lowest fullness.
    pub(super) fn osd_bytes(options: &Options) -> u64 {
        let lowest = options.full.iter().min().expect("--full has a default");
        (2 * options.steady_bytes() * 100 / lowest).next_multiple_of(ceph::OSD_STEP_BYTES)
    }

    pub(super) fn start(parent: &Path, options: &Options) -> anyhow::Result<CephStore> {
        let (osd_bytes, bytes) = (CephStore::osd_bytes(options), options.steady_bytes());
        let ceph = Ceph::with_image(parent, osd_bytes, bytes)?;
        ceph.create_image(BALLAST, 0)?;
        let store = CephStore {
            ceph,
            osd_bytes,
            ballast_bytes: 0,
        };
        (store.disk()).pass(store.folder(), Workload::LARGE_WRITE, bytes)?;
        Ok(store)
    }
}

impl Store for CephStore {
    /// BlueStore frees an overwritten block at once, and has neither a cleaner nor merges to start.
    const TURNOVERS: (f64, f64) = (0.25, 0.0);
    const ROUND_S: u64 = 2;
    const PATIENCE: Patience = Patience::UNTIL_QUIET;

    fn folder(&self) -> &Folder {
        &self.ceph.folder
    }

    fn disk(&self) -> Disk {
        ceph::image(DISK).with_new_data()
    }

    fn daemons(&mut self) -> anyhow::Result<Vec<u32>> {
        self.ceph.daemons()
    }

    fn usage(&self) -> anyhow::Result<Usage> {
        Ok(Usage {
            used_bytes: self.ceph.allocated_bytes()?,
            total_bytes: self.osd_bytes,
        })
    }

    fn ballast_bytes(&self) -> u64 {
        self.ballast_bytes
    }

    fn fit(&mut self, seen: Usage, percent: u64) -> anyhow::Result<()> {
        let from = self.ballast_bytes;
        let to = from.saturating_add_signed(seen.missing_bytes(percent));
        self.ballast_bytes = to / LARGE_BYTES * LARGE_BYTES;
        let size = self.ballast_bytes >> 20;
        if self.ballast_bytes != from {
            let resize = format!("rbd resize rbd/{BALLAST} --size {size} --allow-shrink");
            self.ceph.tool(&resize)?;
        }
        ceph::image(BALLAST).write_range(self.folder(), from..self.ballast_bytes)
    }

    fn create_snapshot(&self, name: &str) -> anyhow::Result<()> {
        let line = format!("rbd snap create rbd/{DISK}@{name}");
        self.ceph.tool(&line).map(drop)
    }

    fn delete_snapshot(&self, name: &str) -> anyhow::Result<()> {
        let line = format!("rbd snap rm rbd/{DISK}@{name}");
        self.ceph.tool(&line).map(drop)
    }

    fn describe(&self, report: &mut Report) -> anyhow::Result<()> {
        report.ceph_version = Some(self.ceph.version()?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_journal_is_not_used_space() {
        let pool = |live_bytes: u64| {
            let space =
                json!({ "live_bytes": live_bytes, "metadata_bytes": 10, "journal_bytes": 1000 });
            json!({ "space": space, "available_bytes": 90 - live_bytes })
        };
        let usage = usage_of(&json!({ "pools": [pool(60), pool(80)] }));
        assert_eq!(usage.map(Usage::percent), Some(80.0));
        assert_eq!(usage_of(&json!({ "pools": [] })), None);
    }
}
