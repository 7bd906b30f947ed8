//! Runs each workload on all systems, in alternating rounds.
//!
//! Invariant: one client runs at a time, and the order of the targets reverses with each round. A
//! target whose run has failed gets no further round, so the n-th runs of all series are one round.

use std::time::{Duration, Instant};

use super::counters::cpu_s;
use super::figures::{Figures, Metric, Series, Target, number};
use super::meter::{QUIET_CORES, SETTLE_TIMEOUT, await_quiet};
use super::options::{AwaitFlush, Options};
use super::process::sleep;
use super::report::Report;
use super::workload::{Protocol, Reach, Workload};

/// What is to be measured.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) workloads: Vec<Workload>,
    pub(super) protocols: Vec<Protocol>,
    pub(super) size_bytes: u64,
    pub(super) seconds: u64,
    pub(super) rounds: usize,
    pub(super) await_flush: AwaitFlush,
    /// Whether any disk has a service, which may make use of repeated data.
    pub(super) has_services: bool,
}

impl Plan {
    pub(super) fn new(options: &Options) -> anyhow::Result<Plan> {
        Ok(Plan {
            workloads: options.workloads()?,
            protocols: options.protocols(),
            size_bytes: options.size_bytes(),
            seconds: options.seconds(),
            rounds: options.rounds(),
            await_flush: options.await_flush(),
            has_services: !options.with.is_empty(),
        })
    }

    pub(super) fn has(&self, reach: Reach) -> bool {
        let is_served = self.protocols.contains(&Protocol::Nbd);
        is_served && self.workloads.iter().any(|one| one.reach == reach)
    }

    /// What the thin disks may take by the end, at 8,000 writes a second.
    pub(super) fn thin_bytes(&self) -> u64 {
        let is_thin = |one: &&Workload| Reach::THIN.contains(&one.reach);
        let depths = self
            .workloads
            .iter()
            .filter(is_thin)
            .map(|one| u64::from(one.depth));
        let per_second: u64 = depths.map(|depth| (depth * (8 << 20)).min(32 << 20)).sum();
        per_second * self.seconds * (self.rounds as u64 + 1)
    }

    pub(super) fn has_blocks(&self) -> bool {
        self.protocols.iter().any(|protocol| protocol.is_block())
    }
}

/// Something that stores data and can be loaded.
pub(super) trait System {
    fn targets(&self, plan: &Plan, workload: Workload) -> Vec<Target>;

    /// Its process ids; an error if one has ended.
    fn daemons(&mut self) -> anyhow::Result<Vec<u32>>;

    /// One run on one of its targets.
    fn run(&mut self, plan: &Plan, target: &Target, workload: Workload) -> anyhow::Result<Figures>;
}

/// Adds each run to `report` as it ends, so that an error or Ctrl-C loses none.
pub(super) fn run(
    plan: &Plan,
    systems: &mut [Box<dyn System>],
    report: &mut Report,
) -> anyhow::Result<()> {
    let mut owners = Vec::new();
    for &workload in &plan.workloads {
        for (owner, system) in systems.iter().enumerate() {
            for target in system.targets(plan, workload) {
                owners.push(owner);
                report.series.push(Series {
                    target,
                    workload,
                    runs: Vec::new(),
                });
            }
        }
    }
    let turns = turns(&report.series, plan.rounds);
    for (done, &(round, index)) in turns.iter().enumerate() {
        let series = &mut report.series[index];
        if series.runs.len() < round {
            continue;
        }
        let name = format!("{}: {}", series.workload.name(), series.target.label());
        let place = format!("{}/{}", done + 1, turns.len());
        match undisturbed(plan, systems, owners[index], series) {
            Ok(figures) => {
                let rate = number(figures.get(Metric::Rate).unwrap_or_default());
                report.progress(&format!("{place} {name}: {rate} ops/s"));
                report.series[index].runs.push(figures);
            }
            Err(error) => {
                // Ctrl-C and a dead daemon end the benchmark; a failed client only its series.
                sleep(Duration::ZERO)?;
                daemons(systems)?;
                report.fail(format!("{name}: {error:#}"));
            }
        }
    }
    Ok(())
}

/// The round and the series of each run, in order. All rounds of a workload are consecutive.
fn turns(series: &[Series], rounds: usize) -> Vec<(usize, usize)> {
    let (mut turns, mut first) = (Vec::new(), 0);
    for workload in series.chunk_by(|one, next| one.workload == next.workload) {
        let mut order: Vec<usize> = (first..first + workload.len()).collect();
        for round in 0..rounds {
            turns.extend(order.iter().map(|&index| (round, index)));
            order.reverse();
        }
        first += workload.len();
    }
    turns
}

/// Repeats the run once if another system did background work during it.
fn undisturbed(
    plan: &Plan,
    systems: &mut [Box<dyn System>],
    owner: usize,
    series: &Series,
) -> anyhow::Result<Figures> {
    let mut others = daemons(systems)?;
    others.remove(owner);
    let read = || -> anyhow::Result<Vec<f64>> { others.iter().map(|pids| cpu_s(pids)).collect() };
    let mut attempt = || -> anyhow::Result<(Figures, bool)> {
        let (began, before) = (Instant::now(), read()?);
        let mut figures = systems[owner].run(plan, &series.target, series.workload)?;
        let used = read()?.into_iter().zip(before).map(|(to, from)| to - from);
        let cores = used.fold(0.0, f64::max) / began.elapsed().as_secs_f64();
        figures.set(Metric::OtherSystems, cores);
        Ok((figures, cores > QUIET_CORES))
    };
    let (figures, was_disturbed) = attempt()?;
    if !was_disturbed {
        return Ok(figures);
    }
    eprintln!("        another system was busy; repeating the run");
    for pids in &others {
        await_quiet(pids, Duration::ZERO, SETTLE_TIMEOUT)?;
    }
    Ok(attempt()?.0)
}

pub(super) fn daemons(systems: &mut [Box<dyn System>]) -> anyhow::Result<Vec<Vec<u32>>> {
    systems.iter_mut().map(|system| system.daemons()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::figures::Role;

    /// Fails in its `failing`-th run.
    struct Fake {
        name: &'static str,
        runs: u32,
        failing: u32,
    }

    impl System for Fake {
        fn targets(&self, _: &Plan, _: Workload) -> Vec<Target> {
            vec![Target {
                system: self.name.into(),
                role: Role::Subject,
                protocol: Protocol::Nbd,
                profile: None,
            }]
        }

        fn daemons(&mut self) -> anyhow::Result<Vec<u32>> {
            Ok(Vec::new())
        }

        fn run(&mut self, _: &Plan, _: &Target, _: Workload) -> anyhow::Result<Figures> {
            self.runs += 1;
            anyhow::ensure!(self.runs != self.failing, "out of space");
            Ok(Figures::default())
        }
    }

    #[test]
    fn rounds_alternate_and_a_failure_ends_only_its_series() {
        let mut report = Report::of(&["--workloads", "write_4k"]);
        let fake = |name, failing| -> Box<dyn System> {
            let runs = 0;
            Box::new(Fake {
                name,
                runs,
                failing,
            })
        };
        let plan = report.plan.clone();
        run(&plan, &mut [fake("a", 0), fake("b", 2)], &mut report).unwrap();
        let order = turns(&report.series, 2).into_iter().map(|turn| turn.1);
        assert_eq!(order.collect::<Vec<_>>(), [0, 1, 1, 0, 2, 3, 3, 2]);
        let runs = report.series.iter().map(|series| series.runs.len());
        assert_eq!(runs.collect::<Vec<_>>(), [3, 1, 3, 3]);
        assert_eq!(
            report.failures,
            ["random write 4 KiB, QD 1: b nbd: out of space"]
        );
    }
}
