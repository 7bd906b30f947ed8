//! What a run needs of the machine: programs, and disk space. Checked before anything starts.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;

use super::ceph::{Ceph, OSDS};
use super::cluster::JOURNAL_BYTES;
use super::options::{Options, Scenario};
use super::rounds::Plan;
use super::workload::Protocol;
use super::{os, scenarios};
use crate::ci::packages::{QEMU, require};
use crate::run::expected;

/// S3's objects, metadata and logs of one node.
const OTHER_BYTES: u64 = 512 << 20;

pub(super) fn check_programs(options: &Options, plan: &Plan) -> anyhow::Result<()> {
    let has_peers = options.peers;
    let has_s3 = plan.protocols.contains(&Protocol::S3) && !plan.workloads.is_empty()
        || options.scenario.contains(&Scenario::Erasure)
        || options.scenario.contains(&Scenario::Objects);
    let has_images = options.scenario.contains(&Scenario::Duplicates);
    let has_objects = options.scenario.contains(&Scenario::Scale);
    let has_metrics = options.scenarios().contains(&Scenario::Steady);
    let programs = [
        (true, "fio", "fio"),
        (true, "qemu-nbd", QEMU),
        (true, "qemu-io", QEMU),
        (true, "qemu-img", QEMU),
        (has_images, "ss", "iproute2"),
        (
            options.scenario.contains(&Scenario::Tls),
            "nbdcopy",
            "libnbd-bin",
        ),
        (has_s3, "wrk", "wrk"),
        (has_s3 || has_objects || has_metrics, "curl", "curl"),
        (options.perf_file().is_some(), "perf", "linux-perf"),
        (has_peers, "ceph", "ceph-common"),
        (has_peers, "monmaptool", "ceph-base"),
        (has_peers, "ceph-mon", "ceph-mon"),
        (has_peers, "ceph-osd", "ceph-osd"),
        (has_peers && has_s3, "radosgw", "radosgw"),
    ];
    let needed = programs.into_iter().filter(|(is_needed, ..)| *is_needed);
    require(&Vec::from_iter(needed.map(|row| (row.1, row.2))))?;
    let engines = expected(Command::new("fio").arg("--enghelp"))?;
    for (is_needed, engine) in [(true, "libaio"), (true, "nbd"), (has_peers, "rbd")] {
        let is_there = engines.split_whitespace().any(|word| word == engine);
        ensure!(
            is_there || !is_needed,
            "this fio lacks the engine {engine}; Debian's package has it"
        );
    }
    Ok(())
}

/// What a pool holds during the workloads, with garbage that awaits compaction.
pub(super) fn pool_bytes(plan: &Plan) -> u64 {
    JOURNAL_BYTES + plan.size_bytes * 4 + plan.thin_bytes() + OTHER_BYTES
}

/// A pool is far from full, so that no write is slowed for lack of space.
pub(super) fn capacity_bytes(plan: &Plan) -> u64 {
    pool_bytes(plan) * 8
}

pub(super) fn check_space(
    options: &Options,
    plan: &Plan,
    builds: usize,
    folder: &Path,
) -> anyhow::Result<()> {
    let gibibytes = |bytes: u64| bytes as f64 / f64::from(1 << 30);
    let needed = gibibytes(needed_bytes(options, plan, builds));
    let free = gibibytes(os::free_bytes(folder)?);
    ensure!(
        needed <= free,
        "this run needs about {needed:.1} GiB in {}, which has {free:.1} GiB free; \
         lower --size, compare fewer systems, or choose another --dir",
        folder.display()
    );
    Ok(())
}

/// The workloads' systems exist together, and then each scenario's cluster alone.
fn needed_bytes(options: &Options, plan: &Plan, builds: usize) -> u64 {
    let clusters = builds + usize::from(plan.protocols.contains(&Protocol::Proxy));
    let ceph = u64::from(options.peers) * OSDS * Ceph::osd_bytes(plan);
    let workloads =
        clusters as u64 * u64::from(options.nodes) * pool_bytes(plan) + ceph + plan.size_bytes;
    let scenarios = options.scenarios().into_iter();
    let scenarios = scenarios
        .map(|one| u64::from(scenarios::nodes(one, options)) * scenarios::pool_bytes(one, options));
    let workloads = (!plan.workloads.is_empty()).then_some(workloads);
    scenarios.chain(workloads).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_little_space_is_refused_with_both_figures() {
        let options = crate::parse::<Options>(&["--size", "16TiB", "--scenario", "restart"]);
        let options = options.unwrap();
        let plan = Plan::new(&options).unwrap();
        let error = check_space(&options, &plan, 1, Path::new(".")).unwrap_err();
        let message = error.to_string();
        assert!(message.contains("needs about 540675.0 GiB"), "{message}");
    }
}
