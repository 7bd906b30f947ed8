//! Runs the steps of CI in three phases, so that process tests come early and no core is idle.
//!
//! Packages are installed while the programs are built. Process tests follow at once. Beside them
//! everything else is compiled, on the CPU time that they leave. Unit tests run last. The simulator
//! takes the CPU time that either kind of test leaves; its limits are on CPU time, so that is safe.
//!
//! Invariant: only the first step that fails is reported. It interrupts the other lanes, whose
//! errors then say nothing.

use std::process::Command;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::Context as _;

use super::summary::{self, Timing};
use super::{Step, Tally};
use crate::run::expected;

/// When a step runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// First.
    Compile,
    /// Beside `Compile`.
    Install,
    /// After both.
    Processes,
    /// Beside `Processes`, at idle priority.
    Idle,
    /// After `Idle`, at its priority. It runs no cargo, whose lock would hold `Units` up.
    Simulator,
    /// After `Processes` and `Idle`.
    Units,
}

/// How often the other lanes are interrupted after a failure, since a step may run several commands.
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(200);

/// What the steps have counted, and which has failed.
pub(super) struct Progress {
    began: Instant,
    state: Mutex<State>,
}

#[derive(Default, Clone)]
pub(super) struct State {
    pub(super) total: Tally,
    /// The step that failed first.
    failed_step: Option<&'static str>,
    /// Lines for the summary.
    pub(super) notes: Vec<String>,
    timings: Vec<Timing>,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            state: Mutex::default(),
        }
    }

    pub(super) fn seconds(&self) -> u64 {
        self.began.elapsed().as_secs()
    }

    pub(super) fn state(&self) -> State {
        self.lock().clone()
    }

    /// The table of the steps that have ended.
    pub(super) fn times(&self) -> String {
        summary::times(self.state().timings, self.began.elapsed())
    }

    /// Adds a line to the summary.
    pub(super) fn note(&self, line: String) {
        self.lock().notes.push(line);
    }

    /// Ends the run, before `step` itself has returned.
    pub(super) fn fail(&self, step: &'static str) {
        self.lock().failed_step.get_or_insert(step);
    }

    pub(super) fn has_failed(&self) -> bool {
        self.lock().failed_step.is_some()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    fn record(&self, name: &'static str, result: anyhow::Result<Tally>, began: Instant) {
        let state = &mut *self.lock();
        state.timings.push(Timing {
            name,
            start: began - self.began,
            length: began.elapsed(),
        });
        if state.failed_step.is_some_and(|first| first != name) {
            return eprintln!("== {name}: stopped");
        }
        let (tally, failure) = match result {
            Ok(tally) if tally.failed == 0 => (tally, None),
            Ok(tally) => (tally, Some(format!("{} failed", tally.failed))),
            Err(error) => (
                Tally {
                    passed: 0,
                    failed: 1,
                },
                Some(format!("{error:#}")),
            ),
        };
        state.total += tally;
        let seconds = began.elapsed().as_secs_f64();
        let Some(failure) = failure else {
            return eprintln!("== {name}: {} passed in {seconds:.1} s", tally.passed);
        };
        eprintln!("== {name}: FAIL after {seconds:.1} s: {failure}");
        state.failed_step = Some(name);
        state.notes.push(format!("failed: {name}: {failure}"));
    }
}

/// Runs `check` for each step. After a failure no lane begins another, and `interrupt` is called
/// until all lanes have ended.
pub(super) fn run(
    progress: &Progress,
    steps: &[&Step],
    check: impl Fn(&Step) -> anyhow::Result<Tally> + Sync,
    interrupt: impl Fn(),
) {
    let run_lane = |lane| {
        for (place, step) in (1..).zip(steps).filter(|(_, step)| step.lane == lane) {
            if !progress.has_failed() {
                let (name, all, at_s) = (step.name, steps.len(), progress.seconds());
                eprintln!("\n== {place}/{all} {name} (at {at_s} s)");
                let began = Instant::now();
                progress.record(name, check(step), began);
            }
        }
    };
    let has_processes = steps.iter().any(|step| step.lane == Lane::Processes);
    let run_phases = || {
        std::thread::scope(|scope| {
            scope.spawn(|| run_lane(Lane::Install));
            run_lane(Lane::Compile);
        });
        std::thread::scope(|scope| {
            let processes = scope.spawn(|| run_lane(Lane::Processes));
            let idle = scope.spawn(|| {
                let result = has_processes.then(use_idle_time)?;
                let report = |error| eprintln!("the lanes run one after the other: {error:#}");
                result.map_err(report).ok()?;
                run_lane(Lane::Idle);
                // A thread inherits the priority.
                Some(scope.spawn(|| run_lane(Lane::Simulator)))
            });
            processes.join().expect("a step does not panic");
            if idle.join().expect("a step does not panic").is_none() {
                run_lane(Lane::Idle);
                run_lane(Lane::Simulator);
            }
            run_lane(Lane::Units);
        });
    };
    std::thread::scope(|scope| {
        let phases = scope.spawn(run_phases);
        while !phases.is_finished() {
            if progress.has_failed() {
                interrupt();
            }
            std::thread::sleep(INTERRUPT_INTERVAL);
        }
    });
}

/// Gives this thread, and whatever it starts, only the CPU time and I/O that nobody else wants.
fn use_idle_time() -> anyhow::Result<()> {
    let path = std::fs::read_link("/proc/thread-self").context("/proc/thread-self")?;
    let thread = path.file_name().context("/proc/thread-self")?;
    expected(
        Command::new("ionice")
            .args(["-c", "idle", "-p"])
            .arg(thread),
    )?;
    expected(Command::new("chrt").args(["--idle", "-p", "0"]).arg(thread)).map(drop)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

    use super::*;

    /// Runs steps that behave as their names say. Returns the notes and the steps that began.
    fn check(steps: &[(&'static str, Lane)]) -> (Vec<String>, Vec<&'static str>) {
        let step = |(name, lane)| Step::always(name, lane, |_| Ok(Tally::passed(1)));
        let steps = Vec::from_iter(steps.iter().copied().map(step));
        let (progress, began) = (Progress::new(), Mutex::new(Vec::new()));
        let is_interrupted = AtomicBool::new(false);
        let behave = |step: &Step| {
            began.lock().unwrap().push(step.name);
            while step.name == "endless" && !is_interrupted.load(SeqCst) {
                std::thread::sleep(Duration::from_millis(1));
            }
            anyhow::ensure!(!["bad", "endless"].contains(&step.name), "no");
            Ok(Tally::passed(1))
        };
        let interrupt = || is_interrupted.store(true, SeqCst);
        run(&progress, &Vec::from_iter(&steps), behave, interrupt);
        (progress.state().notes, began.into_inner().unwrap())
    }

    #[test]
    fn process_tests_follow_the_build_and_precede_the_unit_tests() {
        let steps = [
            ("units", Lane::Units),
            ("e2e", Lane::Processes),
            ("build", Lane::Compile),
        ];
        assert_eq!(check(&steps), (vec![], vec!["build", "e2e", "units"]));
    }

    #[test]
    fn the_simulator_runs_once_after_its_build_with_or_without_process_tests() {
        for first in [Lane::Compile, Lane::Processes] {
            let steps = [
                ("seeds", Lane::Simulator),
                ("build", Lane::Idle),
                ("first", first),
            ];
            let (_, mut began) = check(&steps);
            began.retain(|name| *name != "first");
            assert_eq!(began, ["build", "seeds"]);
        }
    }

    #[test]
    fn the_first_failure_interrupts_the_other_lane_and_is_the_only_one_reported() {
        for (failing, other) in [
            (Lane::Install, Lane::Compile),
            (Lane::Processes, Lane::Idle),
        ] {
            let (notes, began) = check(&[
                ("endless", other),
                ("bad", failing),
                ("later", failing),
                ("later", other),
                ("later", Lane::Units),
            ]);
            assert_eq!(notes, ["failed: bad: no"]);
            assert!(!began.contains(&"later"), "{began:?}");
        }
    }
}
