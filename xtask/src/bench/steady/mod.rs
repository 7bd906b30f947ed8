//! The scenario `steady`: what a disk delivers once it has been overwritten, on pools of a stated
//! fullness. `docs/benchmark.md` has the method.
//!
//! [`driver`] ages a disk and measures each [`Row`], in the same way on each [`store::Store`].
//! [`results`] compares the systems.

mod driver;
mod fullness;
pub(super) mod results;
mod store;

use std::path::Path;

use self::driver::Driver;
use self::store::{CephStore, HedgerowStore, Store};
use super::cluster::Build;
use super::figures::Role;
use super::options::Options;
use super::process::sleep;
use super::report::Report;

/// One measurement. The variants are in the order in which they run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Row {
    /// Random 4 KiB writes at depth 32, before the disk is aged
    New,
    /// The same on the aged disk
    Uniform,
    /// 90 % of those writes to 10 % of the disk
    Skewed,
    /// Random 4 KiB writes at depth 1
    Qd1,
    /// A full backup to a directory
    Backup,
    /// One pass of 1 MiB writes at depth 8
    Large,
    /// As uniform, while one snapshot is kept and replaced
    Snapshot,
    /// As uniform, on a disk of class silver
    Silver,
}

impl Row {
    fn name(self) -> &'static str {
        match self {
            Row::New => "4 KiB, new disk",
            Row::Uniform => "4 KiB, uniform",
            Row::Skewed => "4 KiB, skewed",
            Row::Qd1 => "4 KiB, depth 1",
            Row::Backup => "backup",
            Row::Large => "1 MiB",
            Row::Snapshot => "4 KiB, snapshots",
            Row::Silver => "4 KiB, silver",
        }
    }

    /// The row of Ceph that it is compared with. Ceph has neither classes nor this backup.
    fn in_ceph(self) -> Option<Row> {
        match self {
            Row::Backup => None,
            Row::Silver => Some(Row::Uniform),
            row => Some(row),
        }
    }
}

/// The most that one of Hedgerow's pools or Ceph's OSDs takes.
pub(super) fn pool_bytes(options: &Options) -> u64 {
    let ceph = CephStore::osd_bytes(options) + super::ceph::DATABASE_BYTES;
    let lowest = options.full.iter().min().expect("--full has a default");
    let hedgerow = store::capacity_for(2 * options.steady_bytes(), *lowest);
    hedgerow.max(u64::from(options.peers) * ceph)
}

/// Measures the chosen rows at each fullness, and then on Ceph if that is to be compared with
/// `build`.
pub(super) fn run(
    parent: &Path,
    build: &Build,
    options: &Options,
    report: &mut Report,
) -> anyhow::Result<()> {
    let rows = options.steady_rows();
    let (silver, plain): (Vec<Row>, Vec<Row>) = rows.iter().partition(|row| **row == Row::Silver);
    let silver_build = Build {
        with: Some("silver".into()),
        ..build.clone()
    };
    // A build with a service has no second one.
    let silver = build.with.is_none().then_some((&silver_build, silver));
    for (build, rows) in std::iter::once((build, plain)).chain(silver) {
        // A pool cannot shrink, so each fullness has its own cluster.
        for &percent in &options.full {
            let steps = steps(&rows, &[percent], options);
            if !steps.is_empty() {
                let start = || HedgerowStore::start(parent, build, options, percent);
                measure((&build.name, build.role), start, &steps, options, report)?;
            }
        }
    }
    let mut rows = Vec::from_iter(rows.into_iter().filter_map(Row::in_ceph));
    rows.sort();
    rows.dedup();
    if options.peers && build.role == Role::Subject && !rows.is_empty() {
        let steps = steps(&rows, &options.full, options);
        let start = || CephStore::start(parent, options);
        measure(("ceph", Role::Peer), start, &steps, options, report)?;
    }
    Ok(())
}

/// Each row at each fullness. The new disk is measured only at the first fullness of the run.
fn steps(rows: &[Row], percents: &[u64], options: &Options) -> Vec<(Row, u64)> {
    let at = |percent: u64| rows.iter().map(move |row| (*row, percent));
    let all = percents.iter().copied().flat_map(at);
    Vec::from_iter(all.filter(|(row, percent)| *row != Row::New || *percent == options.full[0]))
}

/// Measures `steps` on one new cluster. An error ends only that cluster's steps.
fn measure<S: Store>(
    system: (&str, Role),
    start: impl FnOnce() -> anyhow::Result<S>,
    steps: &[(Row, u64)],
    options: &Options,
    report: &mut Report,
) -> anyhow::Result<()> {
    report.progress(&format!("{}: starting and filling", system.0));
    let outcome = start().and_then(|mut store| {
        store.describe(report)?;
        let mut driver = Driver::new(&mut store, system, options, report);
        (steps.iter()).try_for_each(|&(row, percent)| driver.measure(row, percent))
    });
    if let Err(error) = outcome {
        // Fails after Ctrl-C.
        sleep(std::time::Duration::ZERO)?;
        report.fail(format!("{}: {error:#}", system.0));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_run_in_their_order_and_the_new_disk_once() {
        let arguments = ["--only", "large,new", "--full", "80,50"];
        let options = crate::parse::<Options>(&arguments).unwrap();
        assert_eq!(
            steps(&options.steady_rows(), &options.full, &options),
            [(Row::New, 80), (Row::Large, 80), (Row::Large, 50)]
        );
    }
}
