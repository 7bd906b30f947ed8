//! Runs the steps of CI. Tests of real processes mostly wait, so the simulator runs beside them, on
//! the processor time that they leave. Its limits are on processor time, so that delays it safely.

use std::process::Command;
use std::sync::{Mutex, MutexGuard};
use std::time::Instant;

use anyhow::Context as _;

use super::{Check, Step, Tally};
use crate::run::expected;

/// When a step runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// Before the others, alone.
    First,
    /// At idle priority.
    Simulated,
    /// Beside those.
    Processes,
}

/// What the steps have counted, and which have failed.
pub(super) struct Progress {
    began: Instant,
    results: Mutex<(Tally, Vec<String>)>,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            results: Mutex::default(),
        }
    }

    pub(super) fn seconds(&self) -> u64 {
        self.began.elapsed().as_secs()
    }

    pub(super) fn results(&self) -> (Tally, Vec<String>) {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, (Tally, Vec<String>)> {
        self.results.lock().expect("no panic under this lock")
    }

    fn record(&self, name: &str, result: anyhow::Result<Tally>, began: Instant) {
        let (total, failures) = &mut *self.lock();
        match result {
            Ok(Tally { passed, failed: 0 }) => {
                total.passed += passed;
                let seconds = began.elapsed().as_secs_f64();
                eprintln!("== {name}: {passed} passed in {seconds:.1} s");
            }
            Ok(Tally { passed, failed }) => {
                total.passed += passed;
                total.failed += failed;
                failures.push(format!("{name}: {failed} failed"));
            }
            Err(error) => {
                total.failed += 1;
                failures.push(format!("{name}: {error:#}"));
            }
        }
    }
}

/// Runs what `check` chooses of each step. After a failure no lane begins another.
pub(super) fn run(
    progress: &Progress,
    steps: &[Step],
    check: impl Fn(&Step) -> Option<Check> + Sync,
) {
    let run_lane = |lane| {
        for (place, step) in (1..).zip(steps).filter(|(_, step)| step.lane == lane) {
            let has_failed = !progress.lock().1.is_empty();
            if let Some(check) = check(step).filter(|_| !has_failed) {
                let (name, all, at_s) = (step.name, steps.len(), progress.seconds());
                eprintln!("\n== {place}/{all} {name} (at {at_s} s)");
                let began = Instant::now();
                progress.record(name, check(), began);
            }
        }
    };
    run_lane(Lane::First);
    let shares = |step: &Step| step.lane == Lane::Processes && check(step).is_some();
    if !steps.iter().any(shares) {
        return run_lane(Lane::Simulated);
    }
    std::thread::scope(|scope| {
        let (lowered, is_lowered) = std::sync::mpsc::channel();
        let simulated = scope.spawn(move || {
            lowered.send(use_idle_time()).ok();
            run_lane(Lane::Simulated);
        });
        if let Ok(Err(error)) = is_lowered.recv() {
            eprintln!("the lanes run one after the other: {error:#}");
            simulated.join().expect("a step does not panic");
        }
        run_lane(Lane::Processes);
    });
}

/// Gives this thread, and whatever it starts, only the processor time that nobody else wants.
fn use_idle_time() -> anyhow::Result<()> {
    let path = std::fs::read_link("/proc/thread-self").context("/proc/thread-self")?;
    let thread = path.file_name().context("/proc/thread-self")?;
    expected(Command::new("chrt").args(["--idle", "-p", "0"]).arg(thread)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(steps: &[Step]) -> (Tally, Vec<String>) {
        let progress = Progress::new();
        run(&progress, steps, |step| Some(step.full));
        progress.results()
    }

    #[test]
    fn every_lane_is_counted_and_a_failure_ends_what_follows() {
        let passes = |lane| Step::always("good", || Ok(Tally::passed(2))).on(lane);
        let fails = |lane| Step::always("bad", || anyhow::bail!("no")).on(lane);
        let all = [Lane::First, Lane::Simulated, Lane::Processes];
        assert_eq!(results(&all.map(passes)), (Tally::passed(6), Vec::new()));
        for lane in all {
            let (total, failures) = results(&[fails(lane), passes(lane), passes(Lane::Processes)]);
            assert_eq!((total.failed, failures), (1, vec!["bad: no".to_owned()]));
            assert!(total.passed <= if lane == Lane::Simulated { 2 } else { 0 });
        }
    }
}
