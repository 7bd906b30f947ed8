//! For tests: checks that a workload performs every kind of step.
//!
//! A workload draws its steps, so one run may miss a rare kind. The check then continues with the
//! next seed, and fails only if no run performs that kind.

use crate::plan::Plan;
use crate::run::run_plan;
use crate::world::Recording;

/// One run nearly always has every step. A step that this many runs lack is not being performed.
const SEEDS_MAX: u64 = 8;

/// Runs `plan` under its seed and the following ones until the summaries of `workload` have named
/// all `steps`, which are separated by spaces. Every run must pass.
pub(crate) fn check(mut plan: Plan, workload: &str, steps: &str) {
    let mut missing = Vec::from_iter(steps.split(' '));
    for _ in 0..SEEDS_MAX {
        let report = run_plan(&plan, Recording::Logs, false);
        assert_eq!(report.verdict, Ok(()), "seed {}", plan.seed);
        let mut lines = report.recorded.iter().map(|event| &event.text);
        let counts = lines.find(|text| text.contains(workload)).unwrap();
        missing.retain(|step| !counts.contains(&format!("{step:?}")));
        if missing.is_empty() {
            return;
        }
        plan.seed += 1;
    }
    panic!("{SEEDS_MAX} runs of the {workload} had none of {missing:?}");
}
