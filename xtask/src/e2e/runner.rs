//! Runs scenarios side by side, since they mostly wait.
//!
//! Each has a network namespace of its own: a port that one has found free stays free. Without
//! the right to create namespaces, scenarios run one at a time.

use std::num::NonZeroUsize;
use std::time::Instant;

use anyhow::{Context as _, anyhow};

use super::{Scenario, empty_folder};
use crate::ci::Tally;
use crate::{namespace, parallel};

/// Scenarios at a time. More would starve each other's leases on two cores.
pub(super) const JOBS: NonZeroUsize = NonZeroUsize::new(2).expect("2 is not zero");

/// Runs all of `scenarios`, even after a failure.
pub(super) fn run(scenarios: Vec<&Scenario>, jobs: NonZeroUsize) -> Tally {
    let isolate = namespace::isolated(|| Ok(())).is_ok();
    let total = scenarios.len();
    let jobs = if isolate { jobs.get().min(total) } else { 1 };
    let run = |scenario: &Scenario| Some((scenario.name, failure_of(scenario, isolate)?));
    let results = parallel::map(scenarios.into_iter(), jobs, run);
    let failed = Vec::from_iter(results.into_iter().flatten());
    if !failed.is_empty() {
        // Again, since a log of CI may keep only its end.
        let (names, reports): (Vec<_>, Vec<_>) = failed.iter().cloned().unzip();
        eprintln!("{}", reports.join("\n"));
        eprintln!("-- to repeat: cargo xtask e2e {}", names.join(" "));
    }
    Tally {
        passed: total - failed.len(),
        failed: failed.len(),
    }
}

/// Runs `scenario`, and returns the report of its failure.
fn failure_of(scenario: &Scenario, isolate: bool) -> Option<String> {
    let (name, began) = (scenario.name, Instant::now());
    eprintln!("-- {name}: {}", scenario.claim);
    // `step` prints the thread's name.
    let thread = std::thread::Builder::new().name(name.to_owned());
    let result = std::thread::scope(|scope| {
        let thread = thread.spawn_scoped(scope, || run_in_folder(scenario, isolate))?;
        thread.join().map_err(|_| anyhow!("it panicked"))?
    });
    let seconds = began.elapsed().as_secs_f64();
    let report = match &result {
        Ok(figures) => format!("-- {name}: pass in {seconds:.1} s: {figures}"),
        Err(error) => format!("-- {name}: FAIL after {seconds:.1} s: {error:#}"),
    };
    eprintln!("{report}");
    result.is_err().then_some(report)
}

fn run_in_folder(scenario: &Scenario, isolate: bool) -> anyhow::Result<String> {
    let folder = empty_folder(&format!("e2e/{}", scenario.name))?;
    let result = match isolate {
        true => namespace::isolated(|| (scenario.tell)(&folder)),
        false => (scenario.tell)(&folder),
    };
    let kept = |error| anyhow!("{error:#}\n   its folder is kept: {}", folder.display());
    let figures = result.map_err(kept)?;
    std::fs::remove_dir_all(&folder).context("the scenario's folder")?;
    Ok(figures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_and_a_panic_are_counted_and_stop_no_other_scenario() {
        let scenario = |name, tell| Scenario {
            name,
            claim: "",
            tell,
        };
        let scenarios = [
            scenario("runner-error", |_| Err(anyhow!("no"))),
            scenario("runner-panic", |_| panic!("no")),
            scenario("runner-pass", |_| Ok(String::new())),
        ];
        let tally = run(scenarios.iter().collect(), JOBS);
        assert_eq!((tally.passed, tally.failed), (1, 2));
        let was_kept = |one: Scenario| {
            std::fs::remove_dir(crate::repository::target().join("e2e").join(one.name)).is_ok()
        };
        assert_eq!(scenarios.map(was_kept), [true, true, false]);
    }
}
