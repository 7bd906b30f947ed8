//! Runs the steps of CI in three phases, so that the processors work while a step waits.
//!
//! Packages are installed beside the compiler. Unit tests run alone. Then the simulator runs on
//! the processor time that tests of real processes leave; its limits are on processor time, so
//! that delays it safely.

use std::process::Command;
use std::sync::{Mutex, MutexGuard};
use std::time::Instant;

use anyhow::Context as _;

use super::summary::{self, Timing};
use super::{Check, Step, Tally};
use crate::run::expected;

/// When a step runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// First.
    Compile,
    /// Beside `Compile`.
    Install,
    /// After both.
    Alone,
    /// Last.
    Processes,
    /// Beside `Processes`, at idle priority.
    Idle,
}

/// What the steps have counted, and which have failed.
pub(super) struct Progress {
    began: Instant,
    results: Mutex<(Tally, Vec<String>)>,
    timings: Mutex<Vec<Timing>>,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            results: Mutex::default(),
            timings: Mutex::default(),
        }
    }

    pub(super) fn seconds(&self) -> u64 {
        self.began.elapsed().as_secs()
    }

    pub(super) fn results(&self) -> (Tally, Vec<String>) {
        self.lock().clone()
    }

    /// The table of the steps that have ended.
    pub(super) fn times(&self) -> String {
        let timings = self.timings.lock().expect("no panic under this lock");
        summary::times(timings.clone(), self.began.elapsed())
    }

    fn lock(&self) -> MutexGuard<'_, (Tally, Vec<String>)> {
        self.results.lock().expect("no panic under this lock")
    }

    fn record(&self, name: &'static str, result: anyhow::Result<Tally>, began: Instant) {
        let mut timings = self.timings.lock().expect("no panic under this lock");
        timings.push(Timing {
            name,
            start: began - self.began,
            length: began.elapsed(),
        });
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
    std::thread::scope(|scope| {
        scope.spawn(|| run_lane(Lane::Install));
        run_lane(Lane::Compile);
    });
    run_lane(Lane::Alone);
    let shares = |step: &Step| step.lane == Lane::Processes && check(step).is_some();
    if !steps.iter().any(shares) {
        return run_lane(Lane::Idle);
    }
    std::thread::scope(|scope| {
        let (lowered, is_lowered) = std::sync::mpsc::channel();
        let idle = scope.spawn(move || {
            lowered.send(use_idle_time()).ok();
            run_lane(Lane::Idle);
        });
        if let Ok(Err(error)) = is_lowered.recv() {
            eprintln!("the lanes run one after the other: {error:#}");
            idle.join().expect("a step does not panic");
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
        let all = [
            Lane::Compile,
            Lane::Install,
            Lane::Alone,
            Lane::Idle,
            Lane::Processes,
        ];
        assert_eq!(results(&all.map(passes)), (Tally::passed(10), Vec::new()));
        for lane in all {
            let (total, failures) = results(&[fails(lane), passes(lane), passes(Lane::Processes)]);
            assert_eq!((total.failed, failures), (1, vec!["bad: no".to_owned()]));
            assert!(total.passed <= if lane == Lane::Idle { 2 } else { 0 });
        }
    }
}
