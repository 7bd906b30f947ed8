//! `hedgerow dev`: its start, its idle cost, and load that it puts directly into its own proxy.
//!
//! Does not: measure latencies or mixed workloads, which that built-in client lacks.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::json;

use super::counters::cpu_s;
use super::figures::{Figures, Metric, Role, Target};
use super::meter::{SETTLE_TIMEOUT, await_quiet};
use super::process::{COMMAND_TIMEOUT, Folder, sleep};
use super::rounds::{Plan, System};
use super::workload::{LARGE_BYTES, Protocol, Workload};
use crate::cluster::{Dev, DevStart, free_ports};
use crate::usage::Usage;

/// Elections, first flushes and the sweep of a new cluster are over by then.
const SETTLE: Duration = Duration::from_secs(15);
/// The operations of the trial that finds out how many fit the time.
const TRIAL_OPERATIONS: u64 = 64;
/// The built-in client cannot be interrupted, so its runs are short.
const LONGEST_RUN_S: u64 = 2;
/// Well within the disk that `dev` creates.
const LARGEST_REGION_BYTES: u64 = 512 << 20;

/// A development cluster that nobody uses.
#[derive(Debug, Clone, Copy)]
pub(super) struct Idle {
    pub(super) ready_s: f64,
    pub(super) cpu_percent: f64,
    pub(super) memory_mib: f64,
}

pub(super) struct DevCluster {
    // Fields are dropped in this order: the process ends before its directory goes.
    dev: Dev,
    _folder: Folder,
    ready_at: Instant,
    region_bytes: u64,
}

impl DevCluster {
    pub(super) fn start(parent: &Path, binary: &Path, plan: &Plan) -> anyhow::Result<DevCluster> {
        let folder = Folder::create(parent.join("dev"))?;
        let data = folder.path().join("data");
        let mut start = DevStart::new(&data, free_ports(1)?[0]);
        start.program = binary.to_owned();
        start.limit = COMMAND_TIMEOUT;
        start.bench_proxy = true;
        Ok(DevCluster {
            dev: start.start()?,
            _folder: folder,
            ready_at: Instant::now(),
            region_bytes: plan.size_bytes.min(LARGEST_REGION_BYTES),
        })
    }

    /// Watches it for `window` while it is still unused, and then fills its disk.
    pub(super) fn prepare(&mut self, window: Duration) -> anyhow::Result<Idle> {
        let pid = self.dev.process.pid();
        sleep(SETTLE.saturating_sub(self.ready_at.elapsed()))?;
        let before = cpu_s(&[pid])?;
        sleep(window)?;
        let idle = Idle {
            ready_s: self.dev.ready_after.as_secs_f64(),
            cpu_percent: (cpu_s(&[pid])? - before) / window.as_secs_f64() * 100.0,
            memory_mib: Usage::of(pid)?.memory_bytes as f64 / f64::from(1 << 20),
        };
        self.load(Workload::LARGE_WRITE, self.region_bytes / LARGE_BYTES)?;
        Ok(idle)
    }

    /// Returns how long `operations` operations took.
    fn load(&mut self, workload: Workload, operations: u64) -> anyhow::Result<Duration> {
        let line = json!({
            "write": workload.writes(),
            "bytes": workload.bytes,
            "depth": workload.depth,
            "stride": stride(workload, self.region_bytes),
            "region_bytes": self.region_bytes,
            "operations": operations,
        });
        self.dev.process.say(&line.to_string())?;
        let seconds = self.dev.process.wait_line("ran ", COMMAND_TIMEOUT)?;
        let time = seconds.parse().map(Duration::try_from_secs_f64);
        Ok(time.with_context(|| format!("ran {seconds}"))??)
    }
}

impl System for DevCluster {
    fn targets(&self, _: &Plan, workload: Workload) -> Vec<Target> {
        let target = Target {
            system: "dev".into(),
            role: Role::Subject,
            protocol: Protocol::Proxy,
            profile: None,
        };
        Vec::from_iter((workload.is_plain() && !workload.is_mixed()).then_some(target))
    }

    fn daemons(&mut self) -> anyhow::Result<Vec<u32>> {
        self.dev.process.must_run()?;
        Ok(vec![self.dev.process.pid()])
    }

    fn run(&mut self, plan: &Plan, _: &Target, workload: Workload) -> anyhow::Result<Figures> {
        let time = Duration::from_secs(plan.seconds.min(LONGEST_RUN_S));
        let trial = self.load(workload, TRIAL_OPERATIONS)?;
        let fitting = time.as_nanos() * u128::from(TRIAL_OPERATIONS) / trial.as_nanos().max(1);
        let operations = u64::try_from(fitting)?.max(TRIAL_OPERATIONS);
        let daemons = self.daemons()?;
        let before = cpu_s(&daemons)?;
        let rate = operations as f64 / self.load(workload, operations)?.as_secs_f64();
        let cpu_us = (cpu_s(&daemons)? - before) * 1e6;
        await_quiet(&daemons, Duration::ZERO, SETTLE_TIMEOUT)?;
        let mut figures = Figures::default();
        figures.set(Metric::Rate, rate);
        figures.set(Metric::Throughput, rate * workload.bytes as f64);
        figures.set(Metric::ServerCpu, cpu_us / operations as f64);
        Ok(figures)
    }
}

/// The distance from one operation to the next. For a random workload it is near the golden section
/// of the region and shares no factor with it, so every block is visited before any is repeated.
fn stride(workload: Workload, region_bytes: u64) -> u64 {
    if !workload.is_random() {
        return workload.bytes;
    }
    let blocks = region_bytes / workload.bytes;
    let coprime = (blocks * 618 / 1000..blocks).find(|step| gcd(*step, blocks) == 1);
    coprime.unwrap_or(1) * workload.bytes
}

fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn scattered_operations_visit_every_block_once() {
        for region_bytes in [16 << 20, 21 << 20, 45 << 20] {
            let stride = stride(Workload::SMALL_WRITE, region_bytes);
            let blocks = region_bytes / 4096;
            let offsets = (0..blocks).map(|number| number * stride % region_bytes);
            assert_eq!(offsets.collect::<BTreeSet<_>>().len() as u64, blocks);
            assert!(stride > region_bytes / 2);
        }
    }
}
