//! The step `e2e`: end-to-end tests and fault tests, from one queue.

use super::{Options, Run, Tally};
use crate::changes;
use crate::e2e::Scenario;
use crate::e2e::runner::{JOBS, Runner};

/// The name of the step. `--skip` of it leaves out the end-to-end tests.
pub(super) const STEP: &str = "e2e";
/// What `--skip` calls the fault tests.
pub(super) const FAULT_TESTS: &str = "jepsen";

/// The process tests of this run, in their order.
pub(super) fn choose(options: &Options) -> anyhow::Result<Vec<&'static Scenario>> {
    let changed = changes::files(options.since.as_deref())?;
    let mut scenarios = match options.quick {
        true => Scenario::touched_by(&changed),
        false => Scenario::ordered_for(&changed, options.long),
    };
    scenarios.retain(|one| {
        !options.skips(if one.is_fault_test() {
            FAULT_TESTS
        } else {
            STEP
        })
    });
    Ok(scenarios)
}

pub(super) fn check(run: &Run) -> anyhow::Result<Tally> {
    let can_run = |one: &&Scenario| one.tool.is_none_or(|tool| run.can_use(tool, one.name));
    let scenarios = Vec::from_iter(run.scenarios.iter().copied().filter(can_run));
    let names = Vec::from_iter(scenarios.iter().map(|one| one.name));
    eprintln!("{} process tests: {}", names.len(), names.join(" "));
    let progress = &run.progress;
    let results = Runner {
        scenarios,
        jobs: JOBS,
        rounds: 1,
        on_failure: &|| progress.fail(STEP),
        is_stopped: &|| progress.has_failed(),
    }
    .run()?;
    for line in &results.repeated {
        progress.note(format!("repeated: {line}"));
    }
    for line in &results.failed {
        progress.note(format!("failed: {line}"));
    }
    Ok(results.tally)
}
