//! `hedgerow-sim`: runs seeds and tapes.

mod again;
mod console;
mod cost;
mod determinism;
mod disasters;
mod features;
mod html;
mod jobs;
mod junit;
mod measure;
mod out;
mod panics;
mod regressions;
mod replay;
mod result_file;
mod scenario_argument;
mod shrink_command;
mod signals;
mod steady;
mod stopwatch;
mod sweep;
mod test;
mod worker;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::{Args, Parser, Subcommand};
use hedgerow_env::mutants;
use hedgerow_sim::coverage;
use hedgerow_sim::from_test::plan_of;
use hedgerow_sim::plan::{Class, Plan, Script};
use hedgerow_sim::run::{Report, run_script};
use hedgerow_sim::story::Story;
use hedgerow_sim::tape::Tape;
use hedgerow_sim::world::{CountingAllocator, Recording};

use crate::again::Again;
use crate::out::say;
use crate::result_file::ResultFile;
use crate::scenario_argument::ScenarioArgument;
use crate::stopwatch::{Stopwatch, Taken, cpu_time};

/// A run allocates with nearly every event; with the C library's allocator that took a sixth of
/// its time.
#[global_allocator]
static ALLOCATOR: CountingAllocator<mimalloc::MiMalloc> = CountingAllocator(mimalloc::MiMalloc);

/// What `--version` prints: with the commit, and with a hash of the sources where whoever built this told it. By these
/// `cargo xtask mutants` knows whether a program stands for its checkout.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let sources = option_env!("HEDGEROW_SOURCES");
    let sources = sources.map_or_else(String::new, |hash| format!(", sources {hash}"));
    let (version, commit) = (env!("CARGO_PKG_VERSION"), env!("HEDGEROW_COMMIT"));
    format!("{version} (commit {commit}{sources})")
});

/// Runs Hedgerow's production code in a simulated world.
#[derive(Parser, Debug)]
#[command(name = "hedgerow-sim", version = VERSION.as_str())]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run one seed, or a scenario file: exit 0 pass, 10 correctness, 11 liveness, 12 crash
    Run(Run),
    /// Run a test of `hedgerow jepsen run` in its folder: exit 0 valid, 1 invalid, 2 not run,
    /// 3 unknown
    Test(test::Test),
    /// Run many seeds, on all cores
    Sweep(sweep::Sweep),
    /// Run a tape again; exit codes as of `run`
    Replay(replay::Replay),
    /// Find the smallest tape that fails in the same way
    Shrink(shrink_command::Shrink),
    /// Replay the tapes that are kept of bugs found: those of mutants must still show them
    Regressions(regressions::Regressions),
    /// Run the same in two processes, and show the first event in which they differ
    Determinism(determinism::Determinism),
    /// Print the trace's hash, its checkpoints and chosen events as JSON
    #[command(hide = true)]
    Trace(determinism::Trace),
    /// Measure rebuilds, idle traffic, latency across sites and failover, in virtual time
    Measure(measure::Measure),
    /// Destroy nodes for good, recover the cluster, and judge its report; exit codes as of `run`
    Disasters(disasters::Disasters),
    /// List the mutants
    Mutants,
    /// List the classes of faults that `--with` takes
    Classes,
    /// Count the features that seeds draw: exit 1 if none of them has some feature
    Features(features::Features),
}

/// `hedgerow-sim run`
#[derive(Args, Debug)]
struct Run {
    /// The seed [default with --scenario: 0]
    #[arg(long, required_unless_present_any = ["test", "serve", "scenario"])]
    seed: Option<u64>,
    /// Take the cluster, workload and faults from this TOML file (docs/simulation/scenarios.md)
    #[arg(long, value_name = "FILE", value_parser = ScenarioArgument::parse)]
    #[arg(conflicts_with_all = ["test", "with"])]
    scenario: Option<ScenarioArgument>,
    /// Run the seeds that standard input names, for the sweep
    #[arg(long, hide = true, conflicts_with_all = ["seed", "test", "tape", "plan"])]
    serve: bool,
    /// Instead of a seed: the plan.json of a test of real processes, as far as it goes
    #[arg(long, value_name = "FILE", conflicts_with = "seed")]
    test: Option<PathBuf>,
    /// Plant this bug first (see `mutants`)
    #[arg(long, value_parser = parse_mutant)]
    mutant: Option<String>,
    /// Give the seed this class of faults for certain (see `classes`)
    #[arg(long, value_name = "CLASS", value_parser = parse_class, conflicts_with = "test")]
    with: Vec<Class>,
    /// Print every log line of every node
    #[arg(long)]
    verbose: bool,
    /// Print the plan instead of running it
    #[arg(long)]
    plan: bool,
    /// Write the run's tape here if it fails
    #[arg(long, value_name = "FILE")]
    tape: Option<PathBuf>,
    /// Write the tape even if the run passes
    #[arg(long, requires = "tape")]
    tape_always: bool,
    /// Print which faults struck during what, for the sweep to add up
    #[arg(long, hide = true)]
    coverage: bool,
    /// Print which mutants' places the run came to, for the sweep: with any other it goes the same way
    #[arg(long, hide = true)]
    reached: bool,
    /// Print which requests, commands and operations the run sent, for the sweep
    #[arg(long, hide = true)]
    sent: bool,
    #[command(flatten)]
    html: html::Html,
}

fn main() -> ExitCode {
    panics::note();
    match CommandLine::parse().command {
        Command::Run(run) => run.run(),
        Command::Test(test) => test.run(),
        Command::Sweep(sweep) => sweep.run(),
        Command::Replay(replay) => replay.run(),
        Command::Shrink(shrink) => shrink.run(),
        Command::Regressions(regressions) => regressions.run(),
        Command::Determinism(determinism) => determinism.run(),
        Command::Trace(trace) => trace.run(),
        Command::Measure(measure) => measure.run(),
        Command::Disasters(disasters) => disasters.run(),
        Command::Features(features) => features.run(),
        Command::Classes => {
            for class in Class::ALL {
                say!("{:<17} {}", class.name(), class.description());
            }
            ExitCode::SUCCESS
        }
        Command::Mutants => {
            for mutant in mutants::Mutant::ALL {
                say!("{:<31} {}", mutant.name(), mutant.description());
            }
            ExitCode::SUCCESS
        }
    }
}

/// Reads a class of faults.
fn parse_class(name: &str) -> Result<Class, String> {
    Class::find(name).ok_or_else(|| "`hedgerow-sim classes` lists them".into())
}

/// Reads the name of a mutant.
fn parse_mutant(name: &str) -> Result<String, String> {
    let known = mutants::find(name).map(|_| name.to_owned());
    known.ok_or_else(|| "no such bug can be planted; `hedgerow-sim mutants` lists them".into())
}

/// Reads the name of a mutant, or `none`.
fn parse_mutant_or_none(name: &str) -> Result<String, String> {
    match name {
        "none" => Ok(name.to_owned()),
        _ => parse_mutant(name),
    }
}

/// Runs a script for its verdict, recording only the trace's hash.
fn run_fast(script: &Script, verbose: bool) -> Report {
    panics::located(|| run_script(script, Recording::HashOnly, verbose))
}

/// A seed takes seconds of a core; one that takes this many hangs. Counted on the processor, so that a
/// busy machine makes no run a failure.
const SEED_CPU_SECONDS: u64 = 300;

/// What the line that names a run's tape begins with.
const TAPE: &str = "tape: ";
/// What the line with a run's coverage begins with.
const COVERAGE: &str = "coverage: ";
/// What the line with the mutants whose places a run came to begins with.
const REACHED: &str = "reached: ";
/// What the line with the requests that a run sent begins with.
const SENT: &str = "sent: ";

/// A mutant by its name; a tape may have one that this program does not know.
fn known(mutant: Option<&str>) -> Result<Option<mutants::Mutant>, ExitCode> {
    let Some(name) = mutant else { return Ok(None) };
    let found = mutants::find(name).map(Some);
    found.ok_or_else(|| {
        eprintln!("hedgerow-sim: no mutant {name:?}; `hedgerow-sim mutants` lists them");
        ExitCode::from(2)
    })
}

/// The bug to be planted: the one that was asked for, which may be `none`, or else a tape's own.
fn chosen<'a>(asked: Option<&'a str>, own: Option<&'a str>) -> Option<&'a str> {
    asked.or(own).filter(|name| *name != "none")
}

/// Plants a bug, before anything runs.
fn plant(mutant: Option<&str>) -> Result<(), ExitCode> {
    if let Some(mutant) = known(mutant)? {
        mutants::choose(Some(mutant));
    }
    Ok(())
}

impl Run {
    fn run(&self) -> ExitCode {
        let mutant = self.mutant.as_deref();
        if let Err(code) = plant(mutant) {
            return code;
        }
        if self.serve {
            return worker::serve(self);
        }
        let plan = match self.planned() {
            Ok(plan) => plan,
            Err(error) => {
                eprintln!("hedgerow-sim: {error:#}");
                return ExitCode::from(2);
            }
        };
        if self.plan {
            match &self.scenario {
                Some(scenario) => say!("{}", scenario.file.describe()),
                None => say!("{plan:#?}"),
            }
            return ExitCode::SUCCESS;
        }
        let tape = ResultFile::open(self.tape.as_deref());
        if let Err(code) = tape.and_then(|_| self.html.check()) {
            return code;
        }
        if self.test.is_none() {
            let text = format!("no end in {SEED_CPU_SECONDS} s of processor time");
            let text = self.again(plan.seed).failed("liveness", "hang", &text);
            signals::tell_at_cpu_limit(text + "\n");
            limit_cpu(SEED_CPU_SECONDS);
        }
        self.run_plan(plan, self.tape.as_deref())
    }

    /// What repeats this run.
    fn again(&self, seed: u64) -> Again<'_> {
        let mutant = self.mutant.as_deref();
        match (&self.test, &self.scenario) {
            (Some(path), _) => Again::Test { path, mutant },
            (None, Some(scenario)) => scenario.again(seed, mutant),
            (None, None) => Again::Seed {
                seed,
                with: &self.with,
                mutant,
            },
        }
    }

    /// Runs a seed as if it had been asked for by itself.
    fn run_seed(&self, seed: u64, tape: Option<&Path>) -> ExitCode {
        self.run_plan(self.plan_of_seed(seed), tape)
    }

    fn plan_of_seed(&self, seed: u64) -> Plan {
        match &self.scenario {
            Some(scenario) => scenario.plan(seed),
            None => hedgerow_sim::run::draw_with(seed, &self.with),
        }
    }

    fn run_plan(&self, plan: Plan, tape: Option<&Path>) -> ExitCode {
        let mutant = self.mutant.as_deref();
        let script = Script::from(plan);
        let _before = mutants::take_reached();
        if self.sent {
            hedgerow_sim::sent::watch();
        }
        let watch = Stopwatch::start();
        let mut report = run_fast(&script, self.verbose);
        let taken = watch.taken();
        if let (Some(scenario), Err(failure)) = (&self.scenario, &mut report.verdict) {
            scenario.file.explain(failure);
        }
        let reached = mutants::take_reached();
        let mut notes = Vec::from_iter(self.scenario.iter().flat_map(|it| it.notes(&report)));
        if let Some(path) = tape
            && (self.tape_always || report.verdict.is_err())
        {
            let tape = Tape::of_run(&script, &report, env!("HEDGEROW_COMMIT"), mutant);
            // What came of the run is to be said all the same.
            notes.push(match ResultFile::write(path, &tape.text()) {
                Ok(()) => format!("{TAPE}{}", path.display()),
                Err(error) => format!("no tape: {}: {error}", path.display()),
            });
        }
        let again = self.again(script.plan.seed);
        let story = self
            .html
            .write(&script, &report, &again, mutant, &mut notes);
        if self.coverage {
            notes.push(format!("{COVERAGE}{}", coverage::line(&report.coverage)));
        }
        if self.sent {
            say!("{SENT}{}", hedgerow_sim::sent::take().join(" "));
        }
        if self.reached {
            let names: Vec<_> = reached.iter().map(|mutant| mutant.name()).collect();
            notes.push(format!("{REACHED}{}", names.join(" ")));
        }
        // A sweep puts the whole text into its results, and cuts it for its own console.
        let story = (!self.serve).then_some(&story);
        finish(&again, &report, taken, notes, story)
    }

    /// The plan of the seed, or of the test.
    fn planned(&self) -> anyhow::Result<Plan> {
        let Some(path) = &self.test else {
            return Ok(self.plan_of_seed(self.seed.unwrap_or_default()));
        };
        let (plan, left_out) = plan_of(&test::read(path)?);
        for what in left_out {
            eprintln!("hedgerow-sim: not carried over: {what}");
        }
        Ok(plan)
    }
}

/// Prints `notes` and the verdict. With a `story`, even an empty one, a failure is cut to fit the screen.
fn finish(
    again: &Again<'_>,
    report: &Report,
    taken: Taken,
    mut notes: Vec<String>,
    story: Option<&Story>,
) -> ExitCode {
    let (counts, closing) = told(&again.name(), report, taken);
    notes.push(counts);
    notes.extend(html::remarks(report).iter().map(|text| console::cut(text)));
    say!("{}", notes.join("\n"));
    let Err(failure) = &report.verdict else {
        say!("{closing}");
        return ExitCode::SUCCESS;
    };
    let text = format!("{}: {}", failure.oracle, failure.text);
    let ending = format!("{}\n{closing}", again.how());
    let others = notes.len() + ending.lines().count();
    let cut = story.map(|story| console::failure_lines(&text, story, others).join("\n"));
    say!("{}\n{ending}", cut.unwrap_or(text));
    ExitCode::from(failure.kind.exit_code())
}

/// What the line with the counts of a run begins with.
const COUNTS: &str = "operations=";

/// The line with the counts of a run, and the last line, whose shape scripts rely on.
fn told(name: &str, report: &Report, taken: Taken) -> (String, String) {
    let (all, succeeded) = report.operations;
    let mut counts = format!(
        "{COUNTS}{all} succeeded={succeeded} events={} cpu_s={:.3}",
        report.events,
        taken.cpu.as_secs_f64()
    );
    if let Some(excused) = &report.excused {
        counts.push_str(&format!(" excused={}", excused.oracle));
    }
    if report.unserved.is_some() {
        counts.push_str(" unserved=outage");
    }
    counts.push_str(&hedgerow_sim::workloads::mirror::counts(&report.stages));
    let verdict = match &report.verdict {
        Ok(()) => String::from("pass"),
        Err(failure) => format!("FAIL {} oracle={}", failure.kind.word(), failure.oracle),
    };
    let closing = format!(
        "{name}: {verdict} trace={:016x} virtual_s={:.3} wall_s={:.3}",
        report.trace_hash,
        report.virtual_time.as_secs_f64(),
        taken.wall.as_secs_f64()
    );
    (counts, closing)
}

/// Ends this process once it has taken so much more processor time. It may be set again.
#[expect(unsafe_code, reason = "std sets no limits")]
fn limit_cpu(seconds: u64) {
    let seconds = cpu_time().as_secs() + seconds.max(1);
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: `limit` is a valid rlimit for the call to fill.
    let known = unsafe { libc::getrlimit(libc::RLIMIT_CPU, &raw mut limit) };
    limit.rlim_cur = seconds.min(limit.rlim_max);
    // SAFETY: `limit` is a valid rlimit for the call to read.
    let set = unsafe { libc::setrlimit(libc::RLIMIT_CPU, &raw const limit) };
    if known != 0 || set != 0 {
        eprintln!("hedgerow-sim: the limit of processor time could not be set");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_says_what_it_can_compare() {
        let error = CommandLine::try_parse_from(["hedgerow-sim", "determinism"]);
        let error = error.expect_err("nothing to compare").to_string();
        for option in ["--seeds", "--tape"] {
            assert!(error.contains(option), "{error}");
        }
    }

    #[test]
    fn every_command_refuses_a_bug_that_nobody_can_plant() {
        let refused = |arguments: &[&str], mutant: &str| {
            let line = ["hedgerow-sim"].iter().chain(arguments);
            let parsed = CommandLine::try_parse_from(line.chain(&["--mutant", mutant]));
            parsed.err().map(|error| error.to_string())
        };
        let either = [
            &["replay", "a.json"][..],
            &["shrink", "a.json"],
            &["determinism", "--seeds", "0..9"],
            &["trace", "--seed", "1"],
        ];
        let named = [
            &["run", "--seed", "1"][..],
            &["test", "folder"],
            &["sweep", "--seeds", "0..9"],
        ];
        for arguments in either.iter().chain(&named) {
            let error = refused(arguments, "nosuch").expect("there is none");
            assert!(
                error.contains("`hedgerow-sim mutants` lists them"),
                "{error}"
            );
            assert_eq!(refused(arguments, "sense-lost"), None, "{arguments:?}");
        }
        assert!(
            either
                .iter()
                .all(|arguments| refused(arguments, "none").is_none())
        );
        assert!(
            named
                .iter()
                .all(|arguments| refused(arguments, "none").is_some())
        );
    }
}
