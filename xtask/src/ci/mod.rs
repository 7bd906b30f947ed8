//! `cargo xtask ci`: everything that has to pass before a change lands.
//!
//! Steps run in [`lanes`], and the first failure ends the run. The closing lines give each step's
//! time, and name whatever `--quick` or `--skip` left out.

mod lanes;
pub(crate) mod packages;
mod scripts;
pub(crate) mod seeds;
mod summary;
mod tapes;
mod unit_tests;

use std::process::Command;

use anyhow::bail;
use clap::builder::PossibleValuesParser;

use self::lanes::{Lane, Progress};
pub(crate) use self::packages::seaweedfs;
pub(crate) use self::unit_tests::UnitTests;
use crate::run::{Finished, is_root, shown, teed};
use crate::{dist, e2e, jepsen, mutants, repository, tidy};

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

/// Returns what was counted; an error ends the run and counts as one failure.
type Check = fn() -> anyhow::Result<Tally>;

struct Step {
    name: &'static str,
    full: Check,
    /// What `--quick` runs instead, if anything.
    quick: Option<Check>,
    /// What `--long` runs instead.
    long: Check,
    lane: Lane,
}

impl Step {
    const fn new(name: &'static str, full: Check, quick: Option<Check>) -> Step {
        Step {
            name,
            full,
            quick,
            long: full,
            lane: Lane::Alone,
        }
    }

    const fn on(self, lane: Lane) -> Step {
        Step { lane, ..self }
    }

    const fn or_long(self, long: Check) -> Step {
        Step { long, ..self }
    }

    const fn always(name: &'static str, check: Check) -> Step {
        Step::new(name, check, Some(check))
    }
}

const STEPS: &[Step] = &[
    Step::new("packages", packages::install, None).on(Lane::Install),
    Step::always("format", format).on(Lane::Compile),
    Step::always("tidy", || tidy::check().map(Tally::passed)).on(Lane::Compile),
    Step::new("scripts", scripts::check, None).on(Lane::Install),
    Step::always("clippy", clippy).on(Lane::Compile),
    Step::always("build", build_all).on(Lane::Compile),
    Step::always("tests", tests),
    Step::new("mutants", mutants::kill_by_tests, None).or_long(mutants::kill_sample),
    Step::always("seeds", seeds::sweep)
        .or_long(seeds::sweep_long)
        .on(Lane::Idle),
    Step::new("repeat", seeds::repeat, None).on(Lane::Idle),
    Step::always("regressions", tapes::replay_clean)
        .or_long(tapes::replay)
        .on(Lane::Idle),
    Step::always("ships", ships).on(Lane::Idle),
    Step::new("e2e", e2e::usual, None)
        .or_long(e2e::all)
        .on(Lane::Processes),
    Step::new("jepsen", jepsen::quick_part, None).on(Lane::Processes),
];

/// `cargo xtask ci`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// About 15 minutes on two cores and a warm build: lints, tests, 20 seeds and the tapes
    #[arg(long)]
    quick: bool,
    /// Also seeds 20 to 99, the long end-to-end tests, and the mutants that seeds and tapes kill
    #[arg(long, conflicts_with = "quick")]
    long: bool,
    /// Leave this step out; may be repeated
    #[arg(long, value_name = "STEP")]
    #[arg(value_parser = PossibleValuesParser::new(STEPS.iter().map(|step| step.name)))]
    skip: Vec<String>,
}

impl Options {
    /// What to run for `step`; none if it is left out.
    fn check(&self, step: &Step) -> Option<Check> {
        match self.quick {
            _ if self.skip.iter().any(|name| name == step.name) => None,
            true => step.quick,
            false if self.long => Some(step.long),
            false => Some(step.full),
        }
    }

    fn skipped(&self) -> Vec<&'static str> {
        let skipped = STEPS.iter().filter(|step| self.check(step).is_none());
        skipped.map(|step| step.name).collect()
    }
}

pub(crate) fn command(options: &Options) -> anyhow::Result<()> {
    let skipped = options.skipped();
    packages::check_user(is_root()?, &skipped)?;
    let progress = Progress::new();
    lanes::run(&progress, STEPS, |step| options.check(step));
    let (total, failures) = progress.results();
    println!("\n{}\n{}", progress.times(), summary::code_sizes());
    if !options.long {
        println!("--long adds seeds, end-to-end tests, and the mutants that seeds and tapes kill");
    }
    for name in &skipped {
        println!("skipped as asked for: {name}");
    }
    for failure in &failures {
        println!("failed: {failure}");
    }
    println!("{} passed, {} failed", total.passed, total.failed);
    if !failures.is_empty() {
        bail!("ci failed after {} s", progress.seconds());
    }
    Ok(())
}

fn format() -> anyhow::Result<Tally> {
    shown(repository::cargo().args(["fmt", "--all", "--check"]))?;
    Ok(Tally::passed(1))
}

fn clippy() -> anyhow::Result<Tally> {
    clippy_of(&["--workspace", "--all-targets", "--features", FEATURES])
}

/// The program as it ships, without the features of tests: nothing else here compiles that.
fn ships() -> anyhow::Result<Tally> {
    clippy_of(&["--package", "hedgerow"])
}

fn clippy_of(what: &[&str]) -> anyhow::Result<Tally> {
    let mut command = repository::cargo();
    command.args(["clippy", "--profile", PROFILE]).args(what);
    shown(command.args(["--", "-D", "warnings"]))?;
    Ok(Tally::passed(1))
}

/// Unit, integration and property tests; by nextest where it is installed.
fn tests() -> anyhow::Result<Tally> {
    let all = ["--workspace", "--features", FEATURES];
    let nextest = repository::cargo().args(["nextest", "--version"]).output();
    if nextest.is_ok_and(|output| output.status.success()) {
        let finished = teed(
            repository::cargo()
                .args([
                    "nextest",
                    "run",
                    "--no-fail-fast",
                    "--cargo-profile",
                    PROFILE,
                ])
                .args(all),
        )?;
        return counted(&finished, nextest_tally(&finished.text));
    }
    eprintln!("cargo-nextest is not installed: using cargo test");
    let finished = teed(
        repository::cargo()
            .args(["test", "--no-fail-fast", "--profile", PROFILE])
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

/// Builds every program and every test.
fn build_all() -> anyhow::Result<Tally> {
    shown(build_command().args(["--bins", "--tests", "--timings"]))?;
    Ok(Tally::default())
}

/// Builds the programs that ship, as tests run them.
pub(crate) fn build() -> anyhow::Result<()> {
    build_programs(&dist::PROGRAMS)
}

/// Builds these programs, and one small test. That makes cargo apply the features of
/// dev-dependencies, so the libraries are those that the tests use and are compiled only once.
pub(crate) fn build_programs(names: &[&str]) -> anyhow::Result<()> {
    let programs = names.iter().flat_map(|name| ["--bin", name]);
    shown(build_command().args(programs).args(["--test", "output"]))
}

fn build_command() -> Command {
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
            [
                "packages", "tidy", "scripts", "mutants", "repeat", "e2e", "jepsen"
            ]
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
