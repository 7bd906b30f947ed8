//! `hedgerow-sim sweep`: many seeds, one after the other in worker processes, on as many cores as asked for.

mod outcome;
mod pace;
mod results;
mod seeds;
mod steering;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::Args;
use hedgerow_sim::plan::Class;

use self::outcome::Outcome;
use self::pace::Pace;
use self::results::{Ended, Results, failed, sum};
pub(crate) use self::seeds::parse_range;
use self::seeds::{Seeds, parse_seeds};
use self::steering::Steering;
use crate::again::Again;
use crate::out::say;
use crate::result_file::ResultFile;
use crate::scenario_argument::ScenarioArgument;
use crate::stopwatch::Stopwatch;
use crate::worker::Worker;
use crate::{html, jobs, signals};

/// Results are saved after so much time at the earliest: a night that is cut off has lost no more.
const SAVE_PAUSE: Duration = Duration::from_secs(60);
/// Saving takes one part in so many of the time at most: there may be a hundred thousand seeds.
const SAVE_SHARE: u32 = 100;
/// The process of second runs is a new one for one seed of so many: what earlier seeds left behind is not the same in both.
const SECOND_RUNS: u64 = 7;

/// `hedgerow-sim sweep`
#[derive(Args, Debug)]
pub(crate) struct Sweep {
    /// The seeds: FIRST..END (END is not run), or several such and single ones, as 3,7,20..40
    #[arg(long, value_name = "A..B", value_parser = parse_seeds)]
    seeds: Seeds,
    /// Take the cluster, workload and faults from this TOML file (docs/simulation/scenarios.md)
    #[arg(long, value_name = "FILE", value_parser = ScenarioArgument::parse)]
    #[arg(conflicts_with_all = ["with", "steer", "twice"])]
    scenario: Option<ScenarioArgument>,
    /// Processes at once [default: the machine's cores]
    #[arg(long, value_parser = crate::jobs::parse)]
    jobs: Option<usize>,
    /// Write the results here, every minute what is known so far
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the results here as JUnit's XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Write the tape of each failure into this directory
    #[arg(long, value_name = "DIRECTORY")]
    tapes: Option<PathBuf>,
    /// Write the timelines of so many failures beside their tapes, or into this directory [default: of each]. One takes
    /// two more runs of its seed, and up to 5 MB
    #[arg(long, value_name = "N")]
    pages: Option<u64>,
    /// Write no timelines
    #[arg(long)]
    no_html: bool,
    /// Begin no seed once so much time has passed, such as 90s, 30m or 8h
    #[arg(long, value_parser = hedgerow_env::duration::parse)]
    budget: Option<Duration>,
    /// Stop after this many failures
    #[arg(long, default_value_t = u64::MAX, hide_default_value = true, value_parser = clap::value_parser!(u64).range(1..))]
    stop_after: u64,
    /// Plant this bug first (see `mutants`)
    #[arg(long, value_parser = crate::parse_mutant)]
    mutant: Option<String>,
    /// Give every seed this class of faults for certain (see `classes`)
    #[arg(long, value_name = "CLASS", value_parser = crate::parse_class)]
    with: Vec<Class>,
    /// Print which faults struck during what, and write it here as JSON
    #[arg(long, value_name = "FILE")]
    coverage: Option<PathBuf>,
    /// Of every 16 seeds run one alone: by turns the first, and the one that aims at what was struck least so far
    #[arg(long)]
    steer: bool,
    /// Run each seed twice and compare the traces
    #[arg(long)]
    twice: bool,
    /// Write into the results which mutants' places each seed came to: with any other it goes the same way
    #[arg(long, requires = "json")]
    reached: bool,
    /// Write into the results which requests, commands and operations each seed sent
    #[arg(long, requires = "json")]
    sent: bool,
}

/// What the threads of a sweep share.
struct Progress {
    watch: Stopwatch,
    /// How many seeds were begun.
    begun: AtomicU64,
    steering: Steering,
    failures: AtomicU64,
    pages: AtomicU64,
    /// In the order of their seeds.
    outcomes: Mutex<Vec<Outcome>>,
    results: Results,
    /// When results are saved next.
    save_due: Mutex<Duration>,
}

impl Sweep {
    pub(crate) fn run(&self) -> ExitCode {
        let results = match self.open_results() {
            Ok(results) => results,
            Err(code) => return code,
        };
        signals::note_interrupts();
        let jobs = jobs::count(self.jobs);
        let progress = Progress {
            watch: Stopwatch::start(),
            begun: AtomicU64::new(0),
            steering: Steering::default(),
            failures: AtomicU64::new(0),
            pages: AtomicU64::new(0),
            outcomes: Mutex::default(),
            results,
            save_due: Mutex::new(SAVE_PAUSE),
        };
        std::thread::scope(|scope| {
            for _ in 0..jobs {
                scope.spawn(|| self.work(&progress));
            }
        });
        let failures = progress.failures.into_inner();
        let outcomes = progress.outcomes.into_inner().expect("workers have ended");
        let ended = if self.left(&outcomes) == 0 {
            Ended::Seeds
        } else if signals::interrupted() {
            Ended::Interrupt
        } else if failures >= self.stop_after {
            Ended::Failures
        } else {
            Ended::Budget
        };
        self.tell_of_others(&outcomes);
        self.report(&outcomes, ended);
        progress.results.tell_coverage(&outcomes);
        let left = self.left(&outcomes);
        let written = progress.results.write(&outcomes, left, Some(ended));
        let codes = outcomes.iter().map(|outcome| outcome.code);
        match (codes.filter(|code| *code != 0).min(), written) {
            (Some(smallest), _) => ExitCode::from(u8::try_from(smallest).unwrap_or(12)),
            (None, Err(code)) => code,
            (None, Ok(())) if ended == Ended::Interrupt => {
                ExitCode::from(signals::EXIT_INTERRUPTED)
            }
            (None, Ok(())) if outcomes.is_empty() => {
                eprintln!("hedgerow-sim: no seed was run: a check of nothing is none");
                ExitCode::from(2)
            }
            (None, Ok(())) => ExitCode::SUCCESS,
        }
    }

    /// Sees to it, before anything runs, that what is asked for can be written.
    fn open_results(&self) -> Result<Results, ExitCode> {
        let tape = self.tapes.as_ref().map(|tapes| tapes.join("seed.json"));
        ResultFile::open(tape.as_deref())?;
        let (json, junit) = (self.json.as_deref(), self.junit.as_deref());
        Results::open(json, junit, self.coverage.as_deref())
    }

    fn is_over(&self, progress: &Progress) -> bool {
        let late = self
            .budget
            .is_some_and(|budget| progress.watch.taken().wall >= budget);
        late || signals::interrupted()
            || progress.failures.load(Ordering::Relaxed) >= self.stop_after
    }

    fn work(&self, progress: &Progress) {
        let (mut worker, mut other): (Option<Worker>, Option<Worker>) = (None, None);
        loop {
            let over = self.is_over(progress);
            let Some(seed) = self.next(progress).filter(|_| !over) else {
                worker.into_iter().chain(other).for_each(Worker::end);
                return;
            };
            let mut outcome = self.run_seed(seed, &mut worker);
            progress.steering.learn(outcome.coverage());
            if self.twice && outcome.code == 0 {
                self.run_again(&mut outcome, &mut other);
            }
            if outcome.code != 0 {
                progress.failures.fetch_add(1, Ordering::Relaxed);
                let with_story = self.show(&mut outcome, &progress.pages);
                say!("{}", outcome.for_console(with_story.as_deref()));
            }
            let mut all = progress.outcomes.lock().expect("no panic under this lock");
            let at = all.partition_point(|other| other.seed < outcome.seed);
            all.insert(at, outcome);
            if all.len().is_multiple_of(25) {
                eprintln!("{}", self.pace(progress, &all));
            }
            drop(all);
            self.save(progress);
        }
    }

    /// Of so many seeds one is run.
    fn stride(&self) -> u64 {
        if self.steer { steering::CHOICE } else { 1 }
    }

    /// The next seed to be run, if there is one.
    fn next(&self, progress: &Progress) -> Option<u64> {
        let begun = progress.begun.fetch_add(1, Ordering::Relaxed);
        let first = begun * self.stride();
        // Seeds that aim at nothing have their turn, too: scenarios are among them.
        if !self.steer || begun.is_multiple_of(2) {
            return self.seeds.at(first);
        }
        let seeds = (first..first + self.stride()).map_while(|place| self.seeds.at(place));
        let plans = seeds.map(|seed| (seed, hedgerow_sim::run::draw_with(seed, &self.with)));
        progress.steering.choose(plans)
    }

    /// Keeps what is known so far, if that is due and no other thread is at it.
    fn save(&self, progress: &Progress) {
        let now = || progress.watch.taken().wall;
        let due = progress.save_due.try_lock();
        let (Ok(mut due), true) = (due, progress.results.can_be_saved()) else {
            return;
        };
        let began = now();
        if began < *due {
            return;
        }
        let outcomes = progress.outcomes.lock().expect("no panic under this lock");
        // Whoever cannot write has said so, and there may be room later on.
        let left = self.left(&outcomes);
        let _said = progress.results.write(&outcomes, left, None);
        drop(outcomes);
        let ended = now();
        *due = ended + SAVE_PAUSE.max((ended - began) * SAVE_SHARE);
    }

    /// Runs a seed that passed once more, in the `other` process with another address layout: the trace has to be the same.
    fn run_again(&self, outcome: &mut Outcome, other: &mut Option<Worker>) {
        if outcome.seed % SECOND_RUNS == SECOND_RUNS / 2 {
            other.take().into_iter().for_each(Worker::end);
        }
        let again = self.run_seed(outcome.seed, other);
        if again.field("trace") == outcome.field("trace") {
            return;
        }
        let twice = Again::Twice {
            seed: outcome.seed,
            with: &self.with,
            mutant: self.mutant.as_deref(),
        };
        let text = format!("the same seed gave another trace: {}", again.last_line());
        outcome.code = 10;
        let told = twice.failed("correctness", "determinism", &text);
        outcome.output.push_str(&told);
    }

    /// What repeats a seed by itself.
    fn again(&self, seed: u64) -> Again<'_> {
        if let Some(scenario) = &self.scenario {
            return scenario.again(seed, self.mutant.as_deref());
        }
        Again::Seed {
            seed,
            with: &self.with,
            mutant: self.mutant.as_deref(),
        }
    }

    fn run_seed(&self, seed: u64, worker: &mut Option<Worker>) -> Outcome {
        let again = self.again(seed);
        let tape = self.tapes.as_ref();
        let tape = tape.map(|directory| directory.join(format!("{}.json", again.file_name())));
        let running = match worker.take() {
            Some(running) => Ok(running),
            None => Worker::start(&self.options()),
        };
        let answered = running.and_then(|running| running.run(seed, tape.as_deref(), &again));
        let (code, output) = match answered {
            Ok((answer, next)) => {
                *worker = next;
                answer
            }
            Err(error) => (12, again.failed("crash", "process", &error.to_string())),
        };
        Outcome {
            seed,
            code,
            output,
            is_shown: false,
            story: Vec::new(),
            page: None,
        }
    }

    /// Has the timeline of a failure written, unless there are enough `pages`. Returns what that run printed.
    fn show(&self, outcome: &mut Outcome, pages: &AtomicU64) -> Option<String> {
        if self.no_html || !outcome.can_be_shown() {
            return None;
        }
        let before = pages.fetch_add(1, Ordering::Relaxed);
        if self.pages.is_some_and(|pages| before >= pages) {
            return None;
        }
        outcome.is_shown = true;
        let (page, output) = html::run_apart(&self.again(outcome.seed), self.tapes.as_deref())?;
        outcome.page = Some(page);
        outcome.story = crate::console::story_in(&output);
        Some(output)
    }

    /// How to get the timelines that were too many.
    fn tell_of_others(&self, outcomes: &[Outcome]) {
        let others = outcomes
            .iter()
            .filter(|one| one.can_be_shown() && !one.is_shown);
        let seeds: Vec<u64> = others.map(|one| one.seed).collect();
        if let (false, Some(seed)) = (self.no_html, seeds.first()) {
            let command = self.again(*seed).command();
            say!(
                "{} failures have no timeline; this writes one: {command}",
                seeds.len()
            );
        }
    }

    /// What makes the runs of all seeds what they are.
    fn kind(&self) -> Vec<String> {
        let mut options = Vec::new();
        if let Some(mutant) = &self.mutant {
            options.extend(["--mutant".to_owned(), mutant.clone()]);
        }
        if let Some(scenario) = &self.scenario {
            options.extend(["--scenario".to_owned(), scenario.path.display().to_string()]);
        }
        for class in &self.with {
            options.extend(["--with".to_owned(), class.name().to_owned()]);
        }
        options
    }

    /// What all seeds share.
    fn options(&self) -> Vec<String> {
        let mut options = self.kind();
        if self.coverage.is_some() || self.steer {
            options.push("--coverage".to_owned());
        }
        if self.sent {
            options.push("--sent".to_owned());
        }
        if self.reached {
            options.push("--reached".to_owned());
        }
        options
    }

    /// Seeds whose turn did not come.
    fn left(&self, outcomes: &[Outcome]) -> u64 {
        let run = u64::try_from(outcomes.len()).expect("usize fits 64 bits");
        self.seeds.count().saturating_sub(run * self.stride())
    }

    fn pace(&self, progress: &Progress, outcomes: &[Outcome]) -> Pace {
        Pace {
            done: u64::try_from(outcomes.len()).expect("usize fits 64 bits"),
            failed: progress.failures.load(Ordering::Relaxed),
            left: self.left(outcomes).div_ceil(self.stride()),
            taken: progress.watch.taken().wall,
            budget: self.budget,
        }
    }

    /// The speed by the number of nodes, on which it hangs most.
    fn by_nodes(&self, outcomes: &[Outcome]) -> String {
        let mut totals: BTreeMap<u16, (u64, f64, f64)> = BTreeMap::new();
        for outcome in outcomes {
            let figures = (outcome.figure("virtual_s"), outcome.figure("cpu_s"));
            if let (Some(virtual_s), Some(cpu_s)) = figures {
                let nodes = match &self.scenario {
                    Some(scenario) => scenario.plan(outcome.seed).nodes,
                    None => hedgerow_sim::run::draw_with(outcome.seed, &self.with).nodes,
                };
                let total = totals.entry(nodes).or_default();
                *total = (total.0 + 1, total.1 + virtual_s, total.2 + cpu_s);
            }
        }
        let parts = totals.iter().map(|(nodes, (seeds, virtual_s, cpu_s))| {
            let speed = virtual_s / cpu_s.max(1e-9);
            format!("{nodes} nodes ({seeds} seeds) {speed:.1}")
        });
        parts.collect::<Vec<_>>().join(", ")
    }

    /// What came of it, in words.
    fn report(&self, outcomes: &[Outcome], ended: Ended) {
        let (virtual_s, cpu_s) = (sum(outcomes, "virtual_s"), sum(outcomes, "cpu_s"));
        let by_nodes = self.by_nodes(outcomes);
        if !by_nodes.is_empty() {
            say!("virtual s/s by nodes: {by_nodes}");
        }
        if let Some(warning) = self.scenario.as_ref().and_then(|it| it.file.warning()) {
            say!("{warning}");
        }
        let excused = outcomes.iter().filter(|one| one.field("excused").is_some());
        let excused = excused.count();
        if excused > 0 {
            say!("{excused} of them were excused, since their faults were not survivable");
        }
        let mut counts = format!(
            "{} seeds, {} failed, {virtual_s:.0} virtual s in {cpu_s:.1} CPU s",
            outcomes.len(),
            failed(outcomes)
        );
        // What ended a process tells no figures.
        if cpu_s > 0.0 {
            let per_minute = outcomes.len() as f64 * 60.0 / cpu_s;
            let speed = virtual_s / cpu_s;
            counts.push_str(&format!(
                ": {speed:.1} virtual s/s, {per_minute:.1} seeds per core-minute"
            ));
        }
        say!("{counts}");
        let why = match ended {
            Ended::Budget => "the time was up",
            Ended::Interrupt => "interrupted",
            Ended::Seeds | Ended::Failures => return,
        };
        say!("{why}: {} seeds were not begun", self.left(outcomes));
    }
}
