//! `hedgerow-sim replay`: runs a tape again.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use hedgerow_sim::failure::Failure;
use hedgerow_sim::run::{Report, UNSTRUCK};
use hedgerow_sim::shrink::Outcome;
use hedgerow_sim::tape::{Tape, TapeError, Verdict, describe};

use crate::again::Again;
use crate::out::{self, say};
use crate::stopwatch::Stopwatch;
use crate::{chosen, console, finish, limit_cpu, plant, run_fast, signals};

/// `hedgerow-sim replay`
#[derive(Args, Debug)]
pub(crate) struct Replay {
    /// The tape; `-` reads it from standard input
    tape: PathBuf,
    /// Plant this bug instead of the tape's own; `none` plants none
    #[arg(long, value_parser = crate::parse_mutant_or_none)]
    mutant: Option<String>,
    /// Turn on the optimisations that production uses, whatever the tape recorded
    #[arg(long)]
    production_tuning: bool,
    /// Print every log line of every node
    #[arg(long)]
    verbose: bool,
    /// Print the tape in words instead of running it
    #[arg(long)]
    list: bool,
    /// Print what came of it as one line of JSON
    #[arg(long, conflicts_with = "html")]
    json: bool,
    /// Give up after so many seconds of processor time
    #[arg(long, value_name = "SECONDS")]
    cpu_limit: Option<u64>,
    #[command(flatten)]
    html: crate::html::Html,
}

impl Replay {
    pub(crate) fn run(&self) -> ExitCode {
        let tape = match self.load() {
            Ok(tape) => tape,
            Err(error) => {
                eprintln!("hedgerow-sim: {}: {error}", self.tape.display());
                return ExitCode::from(2);
            }
        };
        if self.list {
            out::write(format_args!("{}", describe(&tape)));
            return ExitCode::SUCCESS;
        }
        let mutant = chosen(self.mutant.as_deref(), tape.mutant.as_deref());
        if let Err(code) = plant(mutant).and_then(|()| self.html.check()) {
            return code;
        }
        let again = Again::Tape {
            path: &self.tape,
            mutant: self.mutant.as_deref(),
            production_tuning: self.production_tuning,
        };
        if let Some(seconds) = self.cpu_limit {
            // Whoever reads JSON sees the signal.
            if !self.json {
                let text = format!("no end in {seconds} s of processor time");
                let text = again.failed("liveness", "hang", &text);
                signals::tell_at_cpu_limit(text + "\n");
            }
            limit_cpu(seconds);
        }
        let watch = Stopwatch::start();
        let (report, unstruck) = self.run_tape(&tape);
        let taken = watch.taken();
        if self.json {
            let code = report.verdict.as_ref().err().map(|failure| failure.kind);
            let cpu_ns = u64::try_from(taken.cpu.as_nanos()).unwrap_or(u64::MAX);
            let outcome = Outcome::new(report, cpu_ns);
            let text = serde_json::to_string(&outcome).expect("an outcome has no odd keys");
            say!("{text}");
            return code.map_or(ExitCode::SUCCESS, |kind| ExitCode::from(kind.exit_code()));
        }
        let mut notes = Vec::new();
        if report.trace_hash != tape.trace && !self.production_tuning {
            notes.push(format!(
                "the trace differs from the recorded one ({:016x}, commit {}): other code, another \
                 mutant, or an edited tape",
                tape.trace, tape.commit
            ));
        }
        let story = (self.html).write(&tape.script, &report, &again, mutant, &mut notes);
        if let Some(name) = mutant {
            notes.push(format!("mutant: {name}; `--mutant none` runs without it"));
        }
        if let Some(recorded) = missed(&tape, report.verdict.as_ref().err()) {
            let (oracle, text) = (&recorded.oracle, console::cut(&recorded.text));
            notes.push(format!(
                "the recorded failure did not appear: {oracle}: {text}"
            ));
        }
        notes.extend(unstruck);
        finish(&again, &report, taken, notes, Some(&story))
    }

    /// Also returns a note on the faults that never struck, if the tape does not fail for them.
    fn run_tape(&self, tape: &Tape) -> (Report, Option<String>) {
        let mut script = tape.script.clone();
        let may_miss = !std::mem::replace(&mut script.plan.must_strike, true);
        let mut report = run_fast(&script, self.verbose);
        let note = match &report.verdict {
            Err(failure) if may_miss && failure.oracle == UNSTRUCK => console::cut(&format!(
                "with `plan.must_strike` this run would fail: {}",
                failure.text.lines().next().unwrap_or_default()
            )),
            _ => return (report, None),
        };
        report.verdict = Ok(());
        (report, Some(note))
    }

    /// Reads the tape, and applies `--production-tuning` to its plan.
    fn load(&self) -> Result<Tape, TapeError> {
        let mut tape = read(&self.tape)?;
        if self.production_tuning {
            tape.script.plan.use_production_tuning();
        }
        Ok(tape)
    }
}

/// The failure that a tape tells of, if this is none like it.
fn missed<'a>(tape: &'a Tape, failure: Option<&Failure>) -> Option<&'a Verdict> {
    let appeared = failure.map(Verdict::from);
    let is_like = |recorded: &&Verdict| appeared.as_ref().is_some_and(|one| one.is_like(recorded));
    tape.failure.as_ref().filter(|recorded| !is_like(recorded))
}

/// Reads a tape from a file, or from standard input for `-`.
pub(crate) fn read(path: &Path) -> Result<Tape, TapeError> {
    if path != Path::new("-") {
        return Tape::read(path);
    }
    let mut text = String::new();
    std::io::stdin().read_to_string(&mut text)?;
    Tape::parse(&text)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use hedgerow_env::Tuning;
    use hedgerow_sim::plan::{Plan, Script};

    use super::*;
    use crate::{Command, CommandLine};

    #[test]
    fn the_printed_command_replays_with_the_same_tuning() {
        let regressions = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions");
        let path = regressions.join("acknowledge-before-sync.json");
        let tuning = |production_tuning| {
            let again = Again::Tape {
                path: &path,
                mutant: None,
                production_tuning,
            };
            let words = [vec!["hedgerow-sim".to_owned()], again.arguments()].concat();
            let Command::Replay(replay) = CommandLine::parse_from(words).command else {
                panic!("a tape is replayed");
            };
            replay.load().unwrap().script.plan.tuning
        };
        assert_eq!(tuning(false), Tape::read(&path).unwrap().script.plan.tuning);
        let is_on = |tuning: Tuning| tuning.batch_writes && tuning.parallel_commits;
        assert!(tuning(true).is_some_and(is_on));
    }

    #[test]
    fn a_recorded_failure_is_missed_where_none_like_it_appears() {
        let recorded = Failure::correctness("copies", "lost");
        let mut tape = Tape {
            commit: String::new(),
            mutant: None,
            failure: Some(Verdict::from(&recorded)),
            trace: 0,
            script: Script::from(Plan::plain()),
        };
        let same = Failure::correctness("copies", "lost elsewhere");
        assert_eq!(missed(&tape, Some(&same)), None);
        let other = Failure::correctness("answers", "lost");
        for failure in [None, Some(&other)] {
            let missed = missed(&tape, failure).expect("it was copies");
            assert_eq!(missed.text, "lost");
        }
        tape.failure = None;
        assert_eq!(missed(&tape, None), None);
    }
}
