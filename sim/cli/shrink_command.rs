//! `hedgerow-sim shrink`: the smallest tape found that fails in the same way.
//!
//! The search is a pure core in the library; here its candidates run, each in a process of its own,
//! as many at once as asked for. Where its result goes an earlier one may stand: if that is smaller and still fails, the
//! search begins there.

use std::fmt;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use clap::Args;
use hedgerow_sim::plan::Script;
use hedgerow_sim::run::UNSTRUCK;
use hedgerow_sim::shrink::{Attempts, Outcome, Search, Size};
use hedgerow_sim::tape::{Tape, describe};
use serde_json::{Value, json};

use crate::again::Again;
use crate::out::say;
use crate::replay::read;
use crate::result_file::ResultFile;
use crate::signals::{self, keep_apart};
use crate::stopwatch::Stopwatch;
use crate::worker::own_program;

/// A candidate is given up once it has taken so many times the processor time of the first run,
/// but not before [`LEAST_LIMIT_S`]: a smaller script may take longer to fail to converge.
const LIMIT_TIMES: u64 = 4;
/// See [`LIMIT_TIMES`].
const LEAST_LIMIT_S: u64 = 20;

/// `hedgerow-sim shrink`
#[derive(Args, Debug)]
pub(crate) struct Shrink {
    /// The tape of a failed run; `-` reads it from standard input
    tape: PathBuf,
    /// Plant this bug instead of the tape's own; `none` plants none
    #[arg(long, value_parser = crate::parse_mutant_or_none)]
    mutant: Option<String>,
    /// Processor time to spend, such as 90s, 5m or 1h
    #[arg(long, default_value = "5m", value_parser = hedgerow_env::duration::parse)]
    budget: Duration,
    /// Processes at once [default: the machine's cores]
    #[arg(long, value_parser = crate::jobs::parse)]
    jobs: Option<usize>,
    /// Write the smallest tape here [default: beside TAPE, with `.min.json` at its end]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// The failure's text must contain this
    #[arg(long, value_name = "TEXT")]
    containing: Option<String>,
    /// Write what came of it here: the tape's size before and after, and what that took
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// What came of the search, and what it took.
struct Figures {
    before: Size,
    after: Size,
    runs: u64,
    rounds: u64,
    cpu_s: f64,
}

impl fmt::Display for Figures {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (after, runs, rounds) = (self.after, self.runs, self.rounds);
        write!(
            formatter,
            "{after} runs={runs} rounds={rounds} cpu_s={:.1}",
            self.cpu_s
        )
    }
}

impl Figures {
    /// The same for programs.
    fn document(&self, tape: &Path, shrunk: &Tape, again: &Again<'_>) -> Value {
        let failure = shrunk.failure.as_ref();
        json!({
            "schema_version": 1,
            "commit": shrunk.commit,
            "mutant": shrunk.mutant,
            "oracle": failure.map(|failure| &failure.oracle),
            "text": failure.map(|failure| &failure.text),
            "tape": tape.display().to_string(),
            "again": again.command(),
            "before": self.before,
            "after": self.after,
            "runs": self.runs,
            "rounds": self.rounds,
            "cpu_s": self.cpu_s,
        })
    }
}

/// Processes that replay scripts, and what they took.
struct Runner<'a> {
    tape: &'a Tape,
    jobs: usize,
    cpu_limit_s: u64,
    cpu: Duration,
    runs: u64,
}

impl Shrink {
    pub(crate) fn run(&self) -> ExitCode {
        let mut tape = match read(&self.tape) {
            Ok(tape) => tape,
            Err(error) => {
                eprintln!("hedgerow-sim: {}: {error}", self.tape.display());
                return ExitCode::from(2);
            }
        };
        match self.mutant.as_deref() {
            None => {}
            Some("none") => tape.mutant = None,
            Some(name) => tape.mutant = Some(name.to_owned()),
        }
        // Smaller tapes end sooner, and the fix of their bug may keep an event from coming.
        tape.script.plan.must_strike = false;
        if let Err(code) = crate::known(tape.mutant.as_deref()) {
            return code;
        }
        let path = self.out();
        let files = ResultFile::open(Some(&path)).and_then(|out| {
            let results = ResultFile::open(self.json.as_deref())?;
            Ok((out.expect("it was asked for"), results))
        });
        let (out, results) = match files {
            Ok(files) => files,
            Err(code) => return code,
        };
        let mut runner = Runner {
            tape: &tape,
            jobs: crate::jobs::count(self.jobs),
            cpu_limit_s: self.budget.as_secs().max(1),
            cpu: Duration::ZERO,
            runs: 0,
        };
        let first = match runner.first(self.containing.as_deref()) {
            Ok(outcome) => outcome,
            Err(text) => {
                eprintln!("hedgerow-sim: {}: {text}", self.tape.display());
                return ExitCode::from(1);
            }
        };
        let limit_s = first.cpu_ns / 1_000_000_000 * LIMIT_TIMES;
        runner.cpu_limit_s = limit_s.max(LEAST_LIMIT_S);
        signals::note_interrupts();
        let before = Size::of_run(&tape.script, &first);
        let mut attempts = self.begin(&mut runner, first, &out);
        if let Err(code) = self.search(&mut runner, &mut attempts, &out) {
            return code;
        }
        let shrunk = runner.found(attempts.best());
        let figures = Figures {
            before,
            after: attempts.best().size(),
            runs: runner.runs,
            rounds: attempts.round(),
            cpu_s: runner.cpu.as_secs_f64(),
        };
        match self.finish(&shrunk, &figures, results.as_ref()) {
            Ok(()) if signals::interrupted() => ExitCode::from(signals::EXIT_INTERRUPTED),
            Ok(()) => ExitCode::SUCCESS,
            Err(code) => code,
        }
    }

    /// Where the smallest tape goes.
    fn out(&self) -> PathBuf {
        self.out.clone().unwrap_or_else(|| beside(&self.tape))
    }

    /// Begins with the tape, or with what an earlier search made of it.
    fn begin(&self, runner: &mut Runner<'_>, first: Outcome, out: &ResultFile) -> Attempts {
        let begin = |script, outcome| Search::new(script, outcome, self.containing.clone());
        let search = begin(runner.tape.script.clone(), first);
        runner.progress(&search, "as it is");
        // What is no plain file has nothing to read.
        let earlier = out.is_replaceable().then(|| Tape::read(&self.out()));
        let earlier = earlier.and_then(Result::ok);
        let earlier = earlier.filter(|earlier| goes_on(runner.tape, earlier));
        let earlier = earlier.and_then(|earlier| {
            let outcome = runner.replay(&earlier.script)?;
            search
                .is_wanted(&outcome)
                .then(|| begin(earlier.script, outcome))
        });
        let earlier = earlier.filter(|earlier| earlier.size().weight() < search.size().weight());
        if let Some(earlier) = &earlier {
            runner.progress(earlier, "an earlier result");
        }
        Attempts::new(search, earlier)
    }

    /// Searches while the budget lasts. Each tape that is smaller than those before is kept in `out` at once:
    /// whatever ends this process, it is there.
    fn search(
        &self,
        runner: &mut Runner<'_>,
        attempts: &mut Attempts,
        out: &ResultFile,
    ) -> Result<(), ExitCode> {
        out.replace(&runner.found(attempts.best()).text())?;
        while runner.cpu < self.budget && !signals::interrupted() {
            let begun = attempts.begun();
            let scripts = attempts.offer(runner.jobs);
            if attempts.begun() > begun {
                runner.progress(attempts.best(), "kept; another search begins anew");
            }
            if scripts.is_empty() {
                runner.progress(attempts.best(), "nothing more to leave out");
                break;
            }
            let outcomes = runner.run_all(&scripts, attempts.best());
            if attempts.judge(outcomes) {
                runner.progress(attempts.best(), "");
                out.replace(&runner.found(attempts.best()).text())?;
            }
        }
        Ok(())
    }

    fn finish(
        &self,
        shrunk: &Tape,
        figures: &Figures,
        results: Option<&ResultFile>,
    ) -> Result<(), ExitCode> {
        let path = self.out();
        crate::out::write(format_args!("{}", describe(shrunk)));
        let again = Again::Tape {
            path: &path,
            mutant: None,
            production_tuning: false,
        };
        say!("again: {}", again.command());
        say!("shrunk: {figures}");
        let Some(results) = results else {
            return Ok(());
        };
        let document = figures.document(&self.tape, shrunk, &again);
        results.replace(&format!("{document:#}\n"))
    }
}

/// Whether an earlier result tells of the tape's failure in another way.
fn goes_on(tape: &Tape, earlier: &Tape) -> bool {
    let both = tape.failure.as_ref().zip(earlier.failure.as_ref());
    earlier.mutant == tape.mutant
        && both.is_none_or(|(one, other)| one.is_like(other))
        && earlier.script != tape.script
}

fn beside(tape: &Path) -> PathBuf {
    if tape == Path::new("-") {
        return PathBuf::from("tape.min.json");
    }
    tape.with_extension("min.json")
}

impl Runner<'_> {
    /// The smallest tape so far.
    fn found(&self, search: &Search) -> Tape {
        let (script, outcome) = search.best();
        Tape {
            commit: env!("HEDGEROW_COMMIT").to_owned(),
            mutant: self.tape.mutant.clone(),
            failure: outcome.failure.clone(),
            trace: outcome.trace,
            script: script.clone(),
        }
    }

    /// Runs one script by itself; none when that came to no end.
    fn replay(&mut self, script: &Script) -> Option<Outcome> {
        let outcome = self.run_one(script)?;
        self.cpu += Duration::from_nanos(outcome.cpu_ns);
        self.runs += 1;
        Some(outcome)
    }

    /// The run of the tape as it is; what it lacks of the failure that is wanted, if it does.
    fn first(&mut self, containing: Option<&str>) -> Result<Outcome, String> {
        let outcome = self.replay(&self.tape.script);
        let outcome = outcome.ok_or("it could not be replayed within the budget")?;
        let Some(failure) = &outcome.failure else {
            return Err(match &self.tape.failure {
                Some(recorded) if recorded.oracle == UNSTRUCK => {
                    "a fault never struck, and nothing else failed: there is no bug to shrink"
                }
                _ => "it passes: there is no failure to shrink",
            }
            .to_owned());
        };
        match &self.tape.failure {
            Some(recorded) if !recorded.is_like(failure) => Err(format!(
                "it fails otherwise than recorded: {} by {}, not {} by {}",
                failure.kind.word(),
                failure.oracle,
                recorded.kind.word(),
                recorded.oracle
            )),
            _ if !failure.text.contains(containing.unwrap_or_default()) => Err(format!(
                "its failure does not contain the text that is wanted: {}: {}",
                failure.oracle, failure.text
            )),
            _ => Ok(outcome),
        }
    }

    /// Runs candidates at the same time, until one fails as wanted and all before it have ended.
    fn run_all(&mut self, scripts: &[Script], search: &Search) -> Vec<Option<Outcome>> {
        let next = AtomicUsize::new(0);
        let enough = AtomicUsize::new(scripts.len());
        let outcomes: Mutex<Vec<Option<Outcome>>> = Mutex::new(vec![None; scripts.len()]);
        let spent = Mutex::new(Duration::ZERO);
        let runner: &Self = self;
        std::thread::scope(|scope| {
            for _ in 0..runner.jobs.min(scripts.len()) {
                scope.spawn(|| {
                    loop {
                        let at = next.fetch_add(1, Ordering::Relaxed);
                        if at >= enough.load(Ordering::Relaxed) {
                            return;
                        }
                        let watch = Stopwatch::start();
                        let outcome = runner.run_one(&scripts[at]);
                        // Some are given up, and some break off at once.
                        let limit = Duration::from_secs(runner.cpu_limit_s);
                        let taken = outcome.as_ref().map_or_else(
                            || watch.taken().wall.min(limit),
                            |outcome| Duration::from_nanos(outcome.cpu_ns),
                        );
                        *spent.lock().expect("no panic under this lock") += taken;
                        if outcome.as_ref().is_some_and(|one| search.is_wanted(one)) {
                            enough.fetch_min(at, Ordering::Relaxed);
                        }
                        outcomes.lock().expect("no panic under this lock")[at] = outcome;
                    }
                });
            }
        });
        self.cpu += spent.into_inner().expect("the workers have ended");
        let outcomes = outcomes.into_inner().expect("the workers have ended");
        self.runs += u64::try_from(next.into_inner().min(scripts.len())).unwrap_or_default();
        outcomes
    }

    /// Replays a script in a process of its own; none when that came to no end.
    fn run_one(&self, script: &Script) -> Option<Outcome> {
        let own = own_program().expect("a running program has a path");
        let tape = Tape {
            script: script.clone(),
            ..self.tape.clone()
        };
        let mut child = keep_apart(&mut Command::new(own))
            .args(["replay", "-", "--json", "--cpu-limit"])
            .arg(self.cpu_limit_s.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .ok()?;
        let mut input = child.stdin.take().expect("it was asked for");
        // A child that refuses its input says why by its exit.
        drop(input.write_all(tape.text().as_bytes()));
        drop(input);
        let output = child.wait_with_output().ok()?;
        serde_json::from_slice(&output.stdout).ok()
    }

    fn progress(&self, search: &Search, remark: &str) {
        let (_, outcome) = search.best();
        eprintln!(
            "{:>4} runs {:>6.1} CPU s  {}  {:.1} virtual s a run  {remark}",
            self.runs,
            self.cpu.as_secs_f64(),
            search.size(),
            Duration::from_nanos(outcome.virtual_ns).as_secs_f64()
        );
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_sim::failure::Failure;
    use hedgerow_sim::plan::Plan;
    use hedgerow_sim::tape::Verdict;

    use super::*;

    #[test]
    fn a_search_begins_where_an_earlier_one_of_the_same_failure_got_further() {
        let tape = |nodes, oracle| Tape {
            commit: String::new(),
            mutant: Some("sense-lost".into()),
            failure: Some(Verdict::from(&Failure::correctness(oracle, "lost"))),
            trace: 0,
            script: Script::from(Plan {
                nodes,
                ..Plan::plain()
            }),
        };
        let whole = tape(5, "copies");
        assert!(goes_on(&whole, &tape(3, "copies")));
        assert!(!goes_on(&whole, &tape(5, "copies")), "nothing was left out");
        assert!(!goes_on(&whole, &tape(3, "answers")), "another failure");
        let sound = Tape {
            mutant: None,
            ..tape(3, "copies")
        };
        assert!(!goes_on(&whole, &sound), "of no mutant");
    }
}
