//! Runs process tests side by side, since they mostly wait, and reports each one's end.
//!
//! After a failure no further test starts, unless the caller asks to keep going. Tests that are
//! running then still finish, so that they unmount what they have mounted.

mod queue;
pub(super) mod worker;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::time::Instant;

use anyhow::Context as _;

use self::queue::{Job, Queue};
use self::worker::{Failure, Outcome, Verdict};
use super::Scenario;
use crate::ci::Tally;
use crate::{cluster, dist, namespace, repository};

/// Tests at a time. More would starve each other's leases on two cores.
pub(crate) const JOBS: NonZeroUsize = NonZeroUsize::new(3).expect("3 is not zero");

/// What to run, and how.
pub(crate) struct Runner<'a> {
    pub(crate) scenarios: Vec<&'static Scenario>,
    pub(crate) jobs: NonZeroUsize,
    /// How many times each scenario runs.
    pub(crate) rounds: usize,
    /// Called when a test fails.
    pub(crate) on_failure: &'a dyn Fn(),
    /// Whether to start no further test.
    pub(crate) is_stopped: &'a dyn Fn() -> bool,
    /// The place in `scenarios` from which tests no longer start, once time is short.
    pub(crate) late_from: &'a dyn Fn() -> Option<usize>,
}

/// What a run found.
#[derive(Default)]
pub(crate) struct Results {
    pub(crate) tally: Tally,
    /// A line for each test that was repeated, for the summary.
    pub(crate) repeated: Vec<String>,
    /// The name of each test that failed, with the first line of its cause.
    pub(crate) failed: Vec<String>,
    /// The tests for which there was no time.
    pub(crate) left_out: Vec<&'static str>,
    /// The whole report of each failure.
    reports: Vec<String>,
}

impl Runner<'_> {
    pub(crate) fn run(&self) -> anyhow::Result<Results> {
        // Before any test starts: the runbooks' servers overlay this machine's root, and their dpkg
        // fails if it sees an installation that is under way.
        let wanted = self
            .scenarios
            .iter()
            .flat_map(|one| one.packages.split_whitespace());
        let wanted = Vec::from_iter(wanted);
        if !wanted.is_empty() {
            crate::ci::packages::install_packages(&wanted)?;
        }
        let programs = Programs::link()?;
        let rounds =
            (1..=self.rounds).flat_map(|round| self.scenarios.iter().map(move |one| (*one, round)));
        let tests = Vec::from_iter(rounds);
        // Without namespaces, two tests could take the same free port.
        let slots = if namespace::is_allowed() {
            self.jobs.get()
        } else {
            1
        };
        let mut queue = Queue::new(slots, tests.iter().map(|(one, _)| one.is_heavy));
        let mut results = Results::default();
        let (sender, ended) = channel();
        std::thread::scope(|scope| {
            loop {
                if (self.is_stopped)() {
                    queue.close();
                }
                if let Some(first) = (self.late_from)() {
                    let places = queue.leave_out_from(first).into_iter();
                    results.left_out.extend(places.map(|at| tests[at].0.name));
                }
                while let Some(job) = queue.start() {
                    let (scenario, round) = tests[job.index];
                    let (label, sender) = (label(scenario, round, job), sender.clone());
                    eprintln!("-- {label}: {}", scenario.claim);
                    let programs = &programs.0;
                    scope.spawn(move || {
                        let began = Instant::now();
                        let outcome = worker::run(scenario.name, &label, programs);
                        drop(sender.send((job, label, began.elapsed().as_secs_f64(), outcome)));
                    });
                }
                if !queue.is_running() {
                    break;
                }
                let (job, label, seconds, outcome) = ended.recv().expect("a sender is kept");
                queue.finish(job);
                if results.record(&label, seconds, outcome, || queue.repeat(job)) {
                    (self.on_failure)();
                }
            }
        });
        // Again, since a log of CI may keep only its end.
        results
            .reports
            .iter()
            .for_each(|report| eprintln!("{report}"));
        Ok(results)
    }
}

/// Names a run of a scenario, in the output and as its folder.
fn label(scenario: &Scenario, round: usize, job: Job) -> String {
    let round = if round > 1 {
        format!(".{round}")
    } else {
        String::new()
    };
    let again = if job.is_repeat { ".again" } else { "" };
    format!("{}{round}{again}", scenario.name)
}

impl Results {
    /// Prints and counts the end of a test. Returns whether it has failed for good.
    fn record(
        &mut self,
        label: &str,
        seconds: f64,
        outcome: Outcome,
        repeat: impl FnOnce() -> bool,
    ) -> bool {
        let times = format!("{seconds:.1} s ({:.1} s of CPU)", outcome.cpu_seconds);
        let (Failure { cause, details }, is_repeated) = match outcome.verdict {
            Verdict::Passed(figures) => {
                eprintln!("-- {label}: pass in {times}: {figures}");
                self.tally.count(true);
                return false;
            }
            Verdict::SetUpFailed(failure) => (failure, repeat()),
            Verdict::Failed(failure) => (failure, false),
        };
        let line = format!("{label}: {}", cause.lines().next().unwrap_or_default());
        if is_repeated {
            eprintln!("-- {label}: will be repeated, after {times}: {cause}{details}");
            self.repeated.push(line);
        } else {
            let report = format!("-- {label}: FAIL after {times}: {cause}{details}");
            eprintln!("{report}");
            self.tally.count(false);
            self.failed.push(line);
            self.reports.push(report);
        }
        !is_repeated
    }
}

/// Hard links to the programs under test, so that a build during the run does not change them.
struct Programs(PathBuf);

impl Programs {
    fn link() -> anyhow::Result<Self> {
        Self::remove_abandoned();
        let programs = Self(super::empty_folder(&format!(
            "e2e/programs-{}",
            std::process::id()
        ))?);
        let hedgerow = cluster::program();
        let shown = hedgerow
            .strip_prefix(repository::root())
            .unwrap_or(&hedgerow);
        anyhow::ensure!(hedgerow.is_file(), "{} is not built", shown.display());
        for name in dist::PROGRAMS {
            let built = hedgerow.with_file_name(name);
            if built.is_file() {
                let link = programs.0.join(name);
                std::fs::hard_link(&built, &link)
                    .or_else(|_| std::fs::copy(&built, &link).map(drop))
                    .with_context(|| built.display().to_string())?;
            }
        }
        Ok(programs)
    }

    /// Removes the links of runs that were killed, which would keep old builds on the drive.
    fn remove_abandoned() {
        let entries = std::fs::read_dir(repository::target().join("e2e"));
        for entry in entries.into_iter().flatten().flatten() {
            let name = entry.file_name();
            let pid = name
                .to_str()
                .and_then(|name| name.strip_prefix("programs-"));
            if pid.is_some_and(|pid| !Path::new("/proc").join(pid).exists()) {
                drop(std::fs::remove_dir_all(entry.path()));
            }
        }
    }
}

impl Drop for Programs {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}
