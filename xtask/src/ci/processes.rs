//! The step `e2e`: end-to-end tests and fault tests, from one queue.

use super::{Options, Run, Tally};
use crate::e2e::Scenario;
use crate::e2e::runner::{JOBS, Runner};

/// The name of the step. `--skip` of it leaves out the end-to-end tests.
pub(super) const STEP: &str = "e2e";
/// What `--skip` calls the fault tests.
pub(super) const FAULT_TESTS: &str = "jepsen";

/// What a run may take, less the time to build this program.
const RUN_SECONDS: u64 = 57 * 60;

/// The process tests of this run, in their order.
pub(super) fn choose(options: &Options, changed: &[String]) -> Vec<&'static Scenario> {
    let mut scenarios = match options.quick {
        true => Scenario::touched_by(changed),
        false => Scenario::ordered_for(changed, options.long),
    };
    scenarios.retain(|one| {
        !options.skips(if one.is_fault_test() {
            FAULT_TESTS
        } else {
            STEP
        })
    });
    scenarios
}

/// Whether the steps that follow need the rest of the time. They take about three quarters of what the programs
/// took to build, on any machine.
fn is_late(build_seconds: u64, seconds: u64) -> bool {
    seconds + build_seconds * 3 / 4 > RUN_SECONDS
}

pub(super) fn check(run: &Run) -> anyhow::Result<Tally> {
    let can_run = |one: &&Scenario| one.tool.is_none_or(|tool| run.can_use(tool, one.name));
    let scenarios = Vec::from_iter(run.scenarios.iter().copied().filter(can_run));
    let names = Vec::from_iter(scenarios.iter().map(|one| one.name));
    eprintln!("{} process tests: {}", names.len(), names.join(" "));
    let progress = &run.progress;
    let touched = scenarios
        .iter()
        .rposition(|one| one.covers_any(&run.changed));
    let (needed, build_seconds) = (touched.map_or(0, |last| last + 1), progress.seconds());
    let late_from =
        || (run.has_time_limit && is_late(build_seconds, progress.seconds())).then_some(needed);
    let results = Runner {
        scenarios,
        jobs: JOBS,
        rounds: 1,
        on_failure: &|| progress.fail(STEP),
        is_stopped: &|| progress.has_failed(),
        late_from: &late_from,
    }
    .run()?;
    if !results.left_out.is_empty() {
        progress.note(format!(
            "left out for lack of time, and not touched by the change: cargo xtask e2e {}",
            results.left_out.join(" ")
        ));
    }
    for line in &results.repeated {
        progress.note(format!("repeated: {line}"));
    }
    for line in &results.failed {
        progress.note(format!("failed: {line}"));
    }
    Ok(results.tally)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_machine_runs_out_of_time() {
        let is_late = |build: u64, now: u64| is_late(60 * build, 60 * now);
        assert!(!is_late(12, 32) && !is_late(17, 43) && !is_late(25, 38));
        assert!(is_late(25, 39));
    }
}
