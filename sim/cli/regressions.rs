//! `hedgerow-sim regressions`: replays the tapes that are kept of failures found.
//!
//! Each must pass on the code as it stands. A tape of a mutant must also still fail in its
//! way with the bug planted. What a tape leaves open comes from its seed, and other code makes
//! something else of that: a few other seeds, always the same, are tried before the tape has lost
//! its power and is to be shrunk anew.
//!
//! A tape runs with the optimisations that it recorded, or with production's under
//! `--production-tuning`. Mutants are planted only in the first case, because each tape was shrunk
//! to show its mutant under the recorded optimisations.

use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use clap::Args;
use hedgerow_sim::shrink::Outcome;
use hedgerow_sim::tape::{OTHER_SEEDS, Tape, Verdict, other_seed};
use serde_json::{Value, json};

use crate::again::{AGAIN, Again, COMMIT};
use crate::out::say;
use crate::result_file::ResultFile;
use crate::worker::own_program;
use crate::{html, jobs, junit, parse_mutant};

/// The exit code when a tape no longer shows its mutant.
const POWERLESS: u8 = 1;

/// Seconds of processor time after which a replay is given up; most take one at the most.
const CPU_LIMIT_S: &str = "60";

/// The exit code when a tape cannot be read.
const UNREADABLE: u8 = 2;

/// What was not as it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Wrong {
    code: u8,
    oracle: String,
    text: String,
    /// What repeats it.
    again: String,
}

/// `hedgerow-sim regressions`
#[derive(Args, Debug)]
pub(crate) struct Regressions {
    /// Tapes, and directories of tapes
    #[arg(default_value = "sim/regressions")]
    tapes: Vec<PathBuf>,
    /// Processes at once [default: the machine's cores]
    #[arg(long, value_parser = crate::jobs::parse)]
    jobs: Option<usize>,
    /// Write the results here
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the results here as JUnit's XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Write no timelines; else each tape that fails without its mutant has one, in this directory
    #[arg(long)]
    no_html: bool,
    /// Only check that each tape passes without its mutant
    #[arg(long)]
    no_mutants: bool,
    /// Other seeds to try when a tape's own seed no longer shows its mutant
    #[arg(long, value_name = "N", default_value_t = OTHER_SEEDS, conflicts_with = "no_mutants")]
    other_seeds: u64,
    /// Turn on the optimisations that production uses in every tape; implies --no-mutants
    #[arg(long, conflicts_with = "other_seeds")]
    production_tuning: bool,
}

/// What replaying one tape came to.
struct Result {
    tape: PathBuf,
    /// What had to pass last: the tape, or the same under another seed.
    sound: PathBuf,
    seconds: f64,
    /// The seed that shows the mutant, if it is not the tape's own.
    seed: Option<u64>,
    wrong: Option<Wrong>,
    /// Where the timeline of what is wrong is, if it has one.
    page: Option<PathBuf>,
}

impl Regressions {
    pub(crate) fn run(&self) -> ExitCode {
        let tapes = match self.list() {
            Ok(tapes) => tapes,
            Err(text) => {
                eprintln!("hedgerow-sim: {text}");
                return ExitCode::from(2);
            }
        };
        let files = ResultFile::open(self.json.as_deref()).and_then(|json| {
            let junit = ResultFile::open(self.junit.as_deref())?;
            Ok((json, junit))
        });
        let (json, junit) = match files {
            Ok(files) => files,
            Err(code) => return code,
        };
        let next = AtomicUsize::new(0);
        let results: Mutex<Vec<Result>> = Mutex::default();
        std::thread::scope(|scope| {
            for _ in 0..jobs::count(self.jobs) {
                scope.spawn(|| {
                    while let Some(tape) = tapes.get(next.fetch_add(1, Ordering::Relaxed)) {
                        let mut result = check(tape, self);
                        say!("{}", result.line());
                        if !self.no_html && result.can_be_shown() {
                            result.page = html::write_apart(&self.sound(&result.sound), None);
                        }
                        results
                            .lock()
                            .expect("no panic under this lock")
                            .push(result);
                    }
                });
            }
        });
        let mut results = results.into_inner().expect("the workers have ended");
        results.sort_by(|one, other| one.tape.cmp(&other.tape));
        let code = report(&results);
        let saved = json.map_or(Ok(()), |file| {
            file.replace(&format!("{:#}\n", document(&results)))
        });
        let told = junit.map_or(Ok(()), |file| {
            let cases: Vec<junit::Case> = results.iter().map(Result::case).collect();
            file.replace(&junit::document("hedgerow-sim regressions", &cases))
        });
        saved.and(told).err().unwrap_or(code)
    }

    /// The replay of a tape without its mutant.
    fn sound<'a>(&self, path: &'a Path) -> Again<'a> {
        Again::Tape {
            path,
            mutant: Some("none"),
            production_tuning: self.production_tuning,
        }
    }

    fn list(&self) -> std::result::Result<Vec<PathBuf>, String> {
        let mut tapes = Vec::new();
        for path in &self.tapes {
            let failed = |error: std::io::Error| format!("{}: {error}", path.display());
            if !path.is_dir() {
                tapes.push(path.clone());
                continue;
            }
            for entry in std::fs::read_dir(path).map_err(failed)? {
                let file = entry.map_err(failed)?.path();
                if file
                    .extension()
                    .is_some_and(|extension| extension == "json")
                {
                    tapes.push(file);
                }
            }
        }
        tapes.sort();
        if tapes.is_empty() {
            return Err(format!(
                "no tapes in {:?}: a check of nothing is none",
                self.tapes
            ));
        }
        Ok(tapes)
    }
}

/// What came of all tapes, in words and as the exit code.
fn report(results: &[Result]) -> ExitCode {
    let wrong = results.iter().filter_map(|result| result.wrong.as_ref());
    let wrong: Vec<u8> = wrong.map(|wrong| wrong.code).collect();
    let (all, count) = (results.len(), wrong.len());
    say!("{all} tapes, {count} not as they should be");
    // A failure of the code as it stands says more than a tape that lost its power.
    let failures = wrong.iter().filter(|code| **code != POWERLESS).min();
    let code = failures.or(wrong.first()).copied().unwrap_or(0);
    ExitCode::from(code)
}

/// The same for programs.
fn document(results: &[Result]) -> Value {
    let wrong = results.iter().filter(|result| result.wrong.is_some());
    json!({
        "schema_version": 1,
        "commit": env!("HEDGEROW_COMMIT"),
        "tapes": results.len(),
        "wrong": wrong.count(),
        "results": results.iter().map(Result::row).collect::<Vec<_>>(),
    })
}

impl Wrong {
    fn new(code: u8, oracle: &str, text: String, again: &Again<'_>) -> Self {
        Self {
            code,
            oracle: oracle.to_owned(),
            text,
            again: again.command(),
        }
    }

    /// All that is said of it.
    fn words(&self) -> String {
        let (oracle, text) = (&self.oracle, &self.text);
        let what = match self.code {
            POWERLESS => format!("POWERLESS: {text}"),
            UNREADABLE => return text.clone(),
            _ => format!("FAIL {oracle}: {text}"),
        };
        let commit = env!("HEDGEROW_COMMIT");
        format!("{what}\n{COMMIT}{commit}\n{AGAIN}{}", self.again)
    }
}

impl Result {
    fn line(&self) -> String {
        let name = self.tape.display();
        match (&self.wrong, self.seed) {
            (None, None) => format!("{name}: ok ({:.1} CPU s)", self.seconds),
            (None, Some(seed)) => format!(
                "{name}: ok ({:.1} CPU s); its own seed no longer shows the bug, {seed} does",
                self.seconds
            ),
            (Some(wrong), _) => format!("{name}: {}", wrong.words()),
        }
    }

    /// Whether the code as it stands fails, in a way that a timeline can show.
    fn can_be_shown(&self) -> bool {
        let wrong = self.wrong.as_ref();
        wrong.is_some_and(|wrong| {
            wrong.code >= 10 && !["hang", "process"].contains(&wrong.oracle.as_str())
        })
    }

    fn case(&self) -> junit::Case {
        let failure = self.wrong.as_ref().map(|wrong| {
            let page = self.page.as_deref();
            junit::Failed::new(
                wrong.code.into(),
                &wrong.oracle,
                &wrong.text,
                wrong.words(),
                page,
            )
        });
        junit::Case {
            name: self.tape.display().to_string(),
            seconds: self.seconds,
            failure,
        }
    }

    /// Its row in the results.
    fn row(&self) -> Value {
        let mut row = json!({
            "tape": self.tape.display().to_string(),
            "exit_code": 0,
            "cpu_s": self.seconds,
            "other_seed": self.seed,
        });
        if let Some(wrong) = &self.wrong {
            let page = self.page.as_ref().map(|page| page.display().to_string());
            row["exit_code"] = json!(wrong.code);
            row["oracle"] = json!(wrong.oracle);
            row["text"] = json!(wrong.text);
            row["again"] = json!(wrong.again);
            row["page"] = json!(page);
        }
        row
    }
}

/// A tape with this bug planted.
fn planted<'a>(path: &'a Path, mutant: &'a str) -> Again<'a> {
    Again::Tape {
        path,
        mutant: Some(mutant),
        production_tuning: false,
    }
}

fn check(path: &Path, options: &Regressions) -> Result {
    let mut result = Result {
        tape: path.to_owned(),
        sound: path.to_owned(),
        seconds: 0.0,
        seed: None,
        wrong: None,
        page: None,
    };
    result.wrong = match Tape::read(path) {
        Ok(tape) => judge(&tape, options, &mut result).err(),
        Err(error) => Some(unreadable(path, error.to_string())),
    };
    result
}

fn unreadable(path: &Path, text: String) -> Wrong {
    let again = Again::Tape {
        path,
        mutant: None,
        production_tuning: false,
    };
    Wrong::new(UNREADABLE, "tape", text, &again)
}

fn judge(
    tape: &Tape,
    options: &Regressions,
    result: &mut Result,
) -> std::result::Result<(), Wrong> {
    must_pass(options, result)?;
    let Some(mutant) = &tape.mutant else {
        return Ok(());
    };
    parse_mutant(mutant)
        .map_err(|error| unreadable(&result.tape, format!("mutant: {mutant:?}: {error}")))?;
    if options.no_mutants || options.production_tuning {
        return Ok(());
    }
    let others = options.other_seeds;
    let shown = replay(&planted(&result.tape, mutant), &mut result.seconds)?;
    if is_expected(tape, shown.as_ref()) || shows_under_another_seed(tape, mutant, options, result)?
    {
        return Ok(());
    }
    let now = shown.map_or_else(
        || "it passes".to_owned(),
        |failure| format!("it fails by {}", failure.oracle),
    );
    let expected = tape.failure.as_ref();
    let text = format!(
        "with {mutant} planted {now}, and the tape says {}, which {others} other \
         seeds do not show either; shrink a failing seed of it again",
        expected.map_or("nothing", |expected| &expected.oracle)
    );
    let again = planted(&result.tape, mutant);
    Err(Wrong::new(POWERLESS, "power", text, &again))
}

fn is_expected(tape: &Tape, shown: Option<&Verdict>) -> bool {
    let both = shown.zip(tape.failure.as_ref());
    both.is_some_and(|(shown, expected)| shown.is_like(expected))
}

/// The code as it stands has to pass.
fn must_pass(options: &Regressions, result: &mut Result) -> std::result::Result<(), Wrong> {
    let again = options.sound(&result.sound);
    let Some(failure) = replay(&again, &mut result.seconds)? else {
        return Ok(());
    };
    let code = failure.kind.exit_code();
    Err(Wrong::new(code, &failure.oracle, failure.text, &again))
}

/// Looks for another seed under which the tape shows its mutant; without the bug it has to
/// pass under that one, too.
fn shows_under_another_seed(
    tape: &Tape,
    mutant: &str,
    options: &Regressions,
    result: &mut Result,
) -> std::result::Result<bool, Wrong> {
    let name = result.tape.file_stem().unwrap_or_default().to_owned();
    let folder = tempfile::TempDir::with_prefix("hedgerow-sim-");
    let mut folder = folder.map_err(|error| unreadable(&result.tape, error.to_string()))?;
    for number in 1..=options.other_seeds {
        let seed = other_seed(tape.script.plan.seed, number);
        let file = folder
            .path()
            .join(format!("{}-{seed}.json", name.display()));
        let written = ResultFile::write(&file, &tape.with_seed(seed).text());
        written.map_err(|error| unreadable(&file, error.to_string()))?;
        // What breaks off before it can tell shows nothing.
        let shown = replay(&planted(&file, mutant), &mut result.seconds).unwrap_or_default();
        if is_expected(tape, shown.as_ref()) {
            result.seed = Some(seed);
            result.sound.clone_from(&file);
            // If it fails the file stays: whoever looks for the cause needs it.
            must_pass(options, result).inspect_err(|_| folder.disable_cleanup(true))?;
            return Ok(true);
        }
    }
    Ok(false)
}

/// Replays a tape in a process of its own, with the arguments that a failure prints.
fn replay(again: &Again<'_>, seconds: &mut f64) -> std::result::Result<Option<Verdict>, Wrong> {
    let process = |text: String| {
        let text = text.trim_end().to_owned();
        Wrong::new(12, "process", text, again)
    };
    let own = own_program().map_err(|error| process(error.to_string()))?;
    let output = Command::new(own)
        .args(again.arguments())
        .args(["--json", "--cpu-limit", CPU_LIMIT_S])
        .stdin(Stdio::null())
        .output()
        .map_err(|error| process(error.to_string()))?;
    if output.status.signal() == Some(libc::SIGXCPU) {
        let text = format!("no end in {CPU_LIMIT_S} s of processor time");
        return Err(Wrong::new(11, "hang", text, again));
    }
    let outcome: Outcome = serde_json::from_slice(&output.stdout).map_err(|_| {
        let errors = String::from_utf8_lossy(&output.stderr);
        process(format!("{}\n{errors}", output.status))
    })?;
    *seconds += std::time::Duration::from_nanos(outcome.cpu_ns).as_secs_f64();
    Ok(outcome.failure)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn options(flags: &[&str]) -> Regressions {
        let words = ["hedgerow-sim", "regressions"].iter().chain(flags);
        match crate::CommandLine::parse_from(words).command {
            crate::Command::Regressions(options) => options,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn production_tuning_is_passed_to_each_replay() {
        let options = options(&["--no-mutants", "--production-tuning"]);
        let arguments = options.sound(Path::new("a.json")).arguments().join(" ");
        assert_eq!(arguments, "replay a.json --mutant none --production-tuning");
    }

    #[test]
    fn what_is_wrong_says_how_to_repeat_it() {
        let tape = Path::new("a.json");
        let mut result = Result {
            tape: tape.to_owned(),
            sound: tape.to_owned(),
            seconds: 1.5,
            seed: None,
            wrong: None,
            page: None,
        };
        assert_eq!(result.line(), "a.json: ok (1.5 CPU s)");
        assert_eq!(result.row()["exit_code"], 0);
        let wrong = Wrong::new(10, "copies", "lost".into(), &options(&[]).sound(tape));
        result.wrong = Some(wrong);
        let line = result.line();
        assert!(
            line.starts_with("a.json: FAIL copies: lost\ncommit "),
            "{line}"
        );
        assert!(line.ends_with(
            "\nagain: cargo run --release -p hedgerow-sim -- replay a.json --mutant none"
        ));
        let document = document(&[result]);
        assert_eq!(document["wrong"], 1);
        let row = &document["results"][0];
        assert_eq!(
            (&row["oracle"], &row["text"]),
            (&json!("copies"), &json!("lost"))
        );
        assert!(
            row["again"]
                .as_str()
                .is_some_and(|again| line.ends_with(again))
        );
    }
}
