//! `cargo xtask ci`: everything that has to pass before a change lands.
//!
//! Steps run in [`lanes`], and the first failure ends the run. The closing lines give each step's
//! time, and name whatever was repeated or left out.

mod conda;
mod lanes;
mod lints;
pub(crate) mod packages;
mod processes;
mod scripts;
pub(crate) mod seeds;
mod sent;
mod summary;
mod tapes;
mod unit_tests;

use std::process::Command;

use anyhow::bail;
use clap::builder::PossibleValuesParser;

pub(crate) use self::conda::{Tool, conda_forge};
use self::lanes::Lane::{Compile, Idle, Install, Processes, Simulator, Units};
use self::lanes::{Lane, Progress};
pub(crate) use self::unit_tests::UnitTests;
use crate::e2e::Scenario;
use crate::run::{Finished, SetUpFailed, is_root, shown, teed};
use crate::{dist, mutants, process_tree, repository, tidy};

/// The one profile of tests, end-to-end runs and seeds.
pub(crate) const PROFILE: &str = "ci";

/// What the programs under test can do beyond those that ship: bugs can be planted in them, and a
/// node's configuration may have its clock and its disk lie. One set for all steps, so that each
/// crate is compiled once.
pub(crate) const FEATURES: &str = "hedgerow/mutants,hedgerow/testing";

/// How many checks a step ran.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) passed: usize,
    pub(crate) failed: usize,
}

impl Tally {
    pub(crate) fn passed(passed: usize) -> Tally {
        Tally { passed, failed: 0 }
    }

    pub(crate) fn count(&mut self, has_passed: bool) {
        self.passed += usize::from(has_passed);
        self.failed += usize::from(!has_passed);
    }
}

impl std::ops::AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
    }
}

/// Returns what was counted; an error ends the run and counts as one failure.
type Check = fn(&Run) -> anyhow::Result<Tally>;

struct Step {
    name: &'static str,
    lane: Lane,
    check: Check,
    /// Whether `--quick` runs it too.
    is_quick: bool,
}

impl Step {
    const fn always(name: &'static str, lane: Lane, check: Check) -> Step {
        Step {
            name,
            lane,
            check,
            is_quick: true,
        }
    }

    const fn unless_quick(name: &'static str, lane: Lane, check: Check) -> Step {
        Step {
            is_quick: false,
            ..Step::always(name, lane, check)
        }
    }
}

const STEPS: &[Step] = &[
    Step::always("packages", Install, install),
    Step::unless_quick("scripts", Install, scripts::check),
    Step::always("format", Compile, |_| format()),
    Step::always("tidy", Compile, |_| tidy::check().map(Tally::passed)),
    Step::always("programs", Compile, |run| {
        build_for(&run.scenarios).map(|()| Tally::default())
    }),
    Step::always(processes::STEP, Processes, processes::check),
    Step::always("build", Idle, |_| build_all()),
    Step::always("clippy", Idle, |_| lints::workspace()),
    Step::always("ships", Idle, |_| lints::shipped()),
    Step::always("seeds", Simulator, |run| match run.is_long {
        true => seeds::sweep_long(),
        false => seeds::sweep(),
    }),
    Step::unless_quick("repeat", Simulator, |_| seeds::repeat()),
    Step::always("regressions", Simulator, |run| match run.is_long {
        true => tapes::replay_long(),
        false => tapes::replay(),
    }),
    Step::always("tests", Units, |_| tests()),
    Step::unless_quick("mutants", Units, |run| match run.is_long {
        true => mutants::kill_sample(),
        false => mutants::kill_by_tests(),
    }),
];

/// `cargo xtask ci`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Only lints, unit tests, 20 seeds, the tapes and, as root, the process tests that the change
    /// touches
    #[arg(long)]
    quick: bool,
    /// Also seeds 20 to 99, the long end-to-end tests, and the mutants that seeds and tapes kill
    #[arg(long, conflicts_with = "quick")]
    long: bool,
    /// The commit from which the change counts [default: the upstream branch, or three hours of commits back]
    #[arg(long, value_name = "COMMIT")]
    since: Option<String>,
    /// Leave this step out; may be repeated. `jepsen` is the fault tests among the process tests
    #[arg(long, value_name = "STEP")]
    #[arg(value_parser = PossibleValuesParser::new(skippable()))]
    skip: Vec<String>,
}

fn skippable() -> impl Iterator<Item = &'static str> {
    let steps = STEPS.iter().map(|step| step.name);
    steps.chain([processes::FAULT_TESTS])
}

impl Options {
    fn skips(&self, name: &str) -> bool {
        self.skip.iter().any(|skipped| skipped == name)
    }

    /// What `--quick` and `--skip` leave out.
    fn skipped(&self) -> Vec<&'static str> {
        let is_slow = |name| STEPS.iter().any(|step| step.name == name && !step.is_quick);
        let is_skipped = |name: &&'static str| self.skips(name) || (self.quick && is_slow(*name));
        skippable().filter(is_skipped).collect()
    }

    fn runs(&self, step: &Step, run: &Run) -> bool {
        let needs_processes = step.lane == Processes || (self.quick && step.lane == Install);
        match step.name {
            _ if needs_processes && run.scenarios.is_empty() => false,
            // Its scenarios are chosen already.
            processes::STEP => true,
            name => !self.skipped().contains(&name),
        }
    }
}

/// One run of CI, as its steps see it.
struct Run {
    is_long: bool,
    /// Whether a missing program fails the run, instead of leaving its tests out.
    is_strict: bool,
    /// The process tests, in their order.
    scenarios: Vec<&'static Scenario>,
    /// The files of the change.
    changed: Vec<String>,
    /// Whether process tests that cover none of those are left out when the run would take over an hour.
    has_time_limit: bool,
    progress: Progress,
}

impl Run {
    /// Whether `test`, which needs `tool`, is to run. If not, the summary names it.
    fn can_use(&self, tool: Tool, test: &str) -> bool {
        let can_use = self.is_strict || tool.is_available();
        if !can_use {
            self.progress
                .note(format!("left out: {test}: {}", tool.advice()));
        }
        can_use
    }
}

pub(crate) fn command(options: &Options) -> anyhow::Result<()> {
    let (skipped, is_root) = (options.skipped(), is_root()?);
    if !options.quick {
        packages::check_user(is_root, &skipped)?;
    }
    let mut run = Run {
        is_long: options.long,
        is_strict: std::env::var("CI").is_ok_and(|value| !["", "0", "false"].contains(&&*value)),
        scenarios: Vec::new(),
        changed: crate::changes::files(options.since.as_deref())?,
        has_time_limit: !options.long && !options.quick,
        progress: Progress::new(),
    };
    match is_root || !options.quick {
        true => run.scenarios = processes::choose(options, &run.changed),
        false => run
            .progress
            .note("left out: the process tests, which need root".into()),
    }
    let steps = Vec::from_iter(STEPS.iter().filter(|step| options.runs(step, &run)));
    let (progress, check) = (&run.progress, |step: &Step| (step.check)(&run));
    lanes::run(progress, &steps, check, interrupt);
    println!("\n{}\n{}", progress.times(), summary::code_sizes());
    if !options.long {
        println!("--long adds seeds, end-to-end tests, and the mutants that seeds and tapes kill");
    }
    for name in &skipped {
        println!("skipped as asked for: {name}");
    }
    let state = progress.state();
    state.notes.iter().for_each(|note| println!("{note}"));
    println!(
        "{} passed, {} failed",
        state.total.passed, state.total.failed
    );
    if progress.has_failed() {
        bail!("ci failed after {} s", progress.seconds());
    }
    Ok(())
}

/// Ends builds and simulations. Installations and process tests are left to finish: a killed dpkg
/// leaves a broken package database, and a killed test may leave a loop device.
fn interrupt() {
    process_tree::kill_children(|name| name.starts_with("cargo") || name == "hedgerow-sim");
}

/// A download may fail once.
fn install(run: &Run) -> anyhow::Result<Tally> {
    let install = || packages::install(run.is_strict);
    install().or_else(|error| {
        if !error.is::<SetUpFailed>() {
            return Err(error);
        }
        let text = format!("{error:#}");
        eprintln!("{text}");
        let cause = text.lines().next().unwrap_or_default();
        run.progress.note(format!("repeated: packages: {cause}"));
        install()
    })
}

fn format() -> anyhow::Result<Tally> {
    shown(repository::cargo().args(["fmt", "--all", "--check"]))?;
    Ok(Tally::passed(1))
}

/// Unit, integration and property tests; by nextest where it is installed.
fn tests() -> anyhow::Result<Tally> {
    let all = ["--workspace", "--features", FEATURES];
    let nextest = repository::cargo().args(["nextest", "--version"]).output();
    if nextest.is_ok_and(|output| output.status.success()) {
        let finished = teed(
            repository::cargo()
                .args(["nextest", "run", "--cargo-profile", PROFILE])
                .args(all),
        )?;
        return counted(&finished, nextest_tally(&finished.text));
    }
    eprintln!("cargo-nextest is not installed: using cargo test");
    let finished = teed(
        repository::cargo()
            .args(["test", "--profile", PROFILE])
            .args(all),
    )?;
    counted(&finished, libtest_tally(&finished.text))
}

/// A tally holds only together with the exit code: a build that fails runs no test.
fn counted(finished: &Finished, tally: Tally) -> anyhow::Result<Tally> {
    match (finished.status.success(), tally) {
        (
            true,
            Tally {
                passed: 1..,
                failed: 0,
            },
        ) => Ok(tally),
        (false, Tally { failed: 1.., .. }) => Ok(tally),
        (success, tally) => bail!("tests: success is {success}, and yet {tally:?}"),
    }
}

/// `     Summary [   1.2s] 30 tests run: 29 passed (1 slow), 1 failed, 2 skipped`.
fn nextest_tally(text: &str) -> Tally {
    let line = text
        .lines()
        .rev()
        .find(|line| line.trim_start().starts_with("Summary ["));
    let counts = line
        .and_then(|line| line.split("tests run:").nth(1))
        .unwrap_or_default();
    let bad = ["failed", "timed", "exec"]
        .iter()
        .map(|word| number_before(counts, word))
        .sum();
    Tally {
        passed: number_before(counts, "passed"),
        failed: bad,
    }
}

/// `test result: FAILED. 3 passed; 1 failed; 0 ignored; ...`, once for each test program.
fn libtest_tally(text: &str) -> Tally {
    let results = text.lines().filter(|line| line.starts_with("test result:"));
    results.fold(Tally::default(), |tally, line| Tally {
        passed: tally.passed + number_before(line, "passed"),
        failed: tally.failed + number_before(line, "failed"),
    })
}

/// The number in front of `word`; 0 when the word is not there.
fn number_before(text: &str, word: &str) -> usize {
    let words: Vec<&str> = text.split(|c: char| !c.is_alphanumeric()).collect();
    let words: Vec<&str> = words.into_iter().filter(|word| !word.is_empty()).collect();
    let pair = words.windows(2).find(|pair| pair[1] == word);
    pair.and_then(|pair| pair[0].parse().ok()).unwrap_or(0)
}

/// Builds every program, test, example and benchmark.
fn build_all() -> anyhow::Result<Tally> {
    shown(build_command().args(["--all-targets", "--timings"]))?;
    Ok(Tally::default())
}

/// Builds the programs that ship, as tests run them.
pub(crate) fn build() -> anyhow::Result<()> {
    build_programs(&dist::PROGRAMS)
}

/// Builds the programs that these process tests start.
pub(crate) fn build_for(scenarios: &[&Scenario]) -> anyhow::Result<()> {
    // Only `install` runs the simulator, which takes as long to build as the node.
    match scenarios.iter().any(|scenario| scenario.name == "install") {
        true => build(),
        false => build_programs(&["hedgerow", "hedgerow-csi", "hedgerow-docker"]),
    }
}

/// Builds these programs, and one small test. That makes cargo apply the features of
/// dev-dependencies, so the libraries are those that the tests use and are compiled only once.
pub(crate) fn build_programs(names: &[&str]) -> anyhow::Result<()> {
    let programs = names.iter().flat_map(|name| ["--bin", name]);
    shown(
        build_command()
            .args(programs)
            .args(["--test", "output", "--timings"]),
    )
}

pub(crate) fn build_command() -> Command {
    let mut command = repository::cargo();
    command.args(["build", "--profile", PROFILE]);
    command.args(["--workspace", "--features", FEATURES]);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nextest_counts_every_kind_of_failure() {
        let text = "x\n     Summary [   1.234s] 30 tests run: 27 passed (1 slow), 1 failed, \
                    2 timed out, 4 skipped\n        FAIL a\n";
        assert_eq!(
            nextest_tally(text),
            Tally {
                passed: 27,
                failed: 3
            }
        );
        let text = "     Summary [   0.1s] 1 test run: 1 passed, 0 skipped";
        assert_eq!(
            nextest_tally(text),
            Tally {
                passed: 0,
                failed: 0
            }
        );
    }

    #[test]
    fn libtest_counts_are_summed() {
        let text = "test result: ok. 3 passed; 0 failed; 0 ignored\nx\n\
                    test result: FAILED. 2 passed; 1 failed; 0 ignored\n";
        assert_eq!(
            libtest_tally(text),
            Tally {
                passed: 5,
                failed: 1
            }
        );
    }

    #[test]
    fn only_known_steps_are_skipped() {
        let skipped =
            |arguments: &[&str]| crate::parse(arguments).map(|one: Options| one.skipped());
        assert!(skipped(&[]).unwrap().is_empty());
        assert_eq!(skipped(&["--skip", "e2e"]).unwrap(), ["e2e"]);
        assert_eq!(
            skipped(&["--quick", "--skip", "tidy"]).unwrap(),
            ["scripts", "tidy", "repeat", "mutants"]
        );
        assert!(packages::check_user(false, &["e2e"]).is_ok());
        assert!(packages::check_user(true, &[]).is_ok());
        let refused = packages::check_user(false, &["seeds"]).unwrap_err();
        assert!(refused.to_string().contains("--skip e2e"), "{refused}");
        let error = skipped(&["--skip", "everything"]).unwrap_err().to_string();
        assert!(
            error.contains("everything") && error.contains("clippy"),
            "{error}"
        );
    }
}
