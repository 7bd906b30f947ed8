//! `hedgerow jepsen`: the checkers, for histories of this cluster and of others, and the tests.

mod pages;
mod run;

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand, ValueEnum};
use hedgerow_jepsen::check::{Checker, CheckerError, Consistency, Objects};
use hedgerow_jepsen::command::{self, Report};
use hedgerow_jepsen::history::History;

use crate::out::{self, say};
use crate::production::Logging;

/// Exit code for input that cannot be used.
const EXIT_UNUSABLE: u8 = 2;

/// `hedgerow jepsen ...`
#[derive(Subcommand, Debug)]
pub(crate) enum JepsenCommand {
    /// Check a history: exit 0 valid, 1 invalid, 2 unusable input, 3 unknown
    Check(Check),
    /// Convert a history to another format, on standard output
    Convert(Convert),
    /// Render a history or a run as one self-contained HTML file
    Page(pages::Page),
    /// Browse a store of runs
    Serve(pages::Serve),
    /// Test a cluster, a block device or a bucket: exit 0 valid, 1 invalid, 2 not run, 3 unknown
    Run(Box<hedgerow_jepsen_harness::Options>),
}

/// `hedgerow jepsen check`
#[derive(Args, Debug)]
pub(crate) struct Check {
    /// The model to check the history against, such as cas-register or list-append
    #[arg(long)]
    model: String,
    #[command(flatten)]
    criteria: Criteria,
    /// With fewer successful operations than this, the verdict is unknown
    #[arg(long, default_value_t = 0, value_name = "COUNT")]
    at_least: usize,
    /// Print the verdict as JSON
    #[arg(long)]
    json: bool,
    /// The history: EDN, JSON, Jepsen's log lines or our binary form, plain or in gzip; `-` for
    /// standard input
    file: PathBuf,
}

/// The options of a model.
#[derive(Args, Debug)]
struct Criteria {
    /// The initial value
    #[arg(long, allow_hyphen_values = true)]
    initial: Option<String>,
    /// Treat the history as one object, even if every value looks like [key value]
    #[arg(long)]
    one_object: bool,
    /// For transactions: strict-serializable, serializable, snapshot-isolation or read-committed
    /// [default: strict-serializable]
    #[arg(long, alias = "consistency-models", value_name = "NAME", value_parser = consistency)]
    consistency_model: Option<Consistency>,
    /// For the model bank: balances may be negative
    #[arg(long)]
    negative_balances: bool,
}

fn consistency(name: &str) -> Result<Consistency, String> {
    let all = || Consistency::ALL.iter().copied();
    let names = || Vec::from_iter(all().map(Consistency::name)).join(", ");
    (all().find(|level| level.name() == name)).ok_or_else(|| format!("there are {}", names()))
}

impl Criteria {
    fn checker(&self, model: &str) -> Result<Checker, CheckerError> {
        let mut checker = Checker::named(model)?;
        if self.one_object {
            checker = checker.of(Objects::One);
        }
        if self.negative_balances {
            checker = checker.with_negative_balances()?;
        }
        (self.consistency_model).map_or(Ok(checker), |level| checker.under(level))
    }

    /// Judges `text`, which was read from `file`, and warns if there is nothing to judge.
    fn judge(&self, model: &str, file: &Path, text: &[u8]) -> Result<Report, String> {
        let checker = self.checker(model).map_err(|error| error.to_string())?;
        let report = Report::new(checker, self.initial.as_deref(), text)?;
        if report.is_empty() {
            eprintln!(
                "hedgerow: warning: {}: the history is empty, so nothing was checked",
                shown(file)
            );
        }
        Ok(report)
    }
}

fn is_standard_input(file: &Path) -> bool {
    file == Path::new("-")
}

fn shown(file: &Path) -> String {
    match is_standard_input(file) {
        true => "standard input".to_owned(),
        false => file.display().to_string(),
    }
}

/// `hedgerow jepsen convert`
#[derive(Args, Debug)]
pub(crate) struct Convert {
    /// The output format: EDN with one map a line, jepsen.log lines without times, or binary
    #[arg(long, value_enum)]
    to: Form,
    /// The history, in any supported format; `-` for standard input
    file: PathBuf,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum Form {
    Edn,
    Log,
    Binary,
}

/// Runs the command, with the `logging` that the user chose.
pub(crate) fn run(command: JepsenCommand, logging: Option<Logging>) -> ExitCode {
    match command {
        JepsenCommand::Check(check) => self::check(&check),
        JepsenCommand::Convert(convert) => self::convert(&convert),
        JepsenCommand::Run(options) => run::run(*options, logging),
        JepsenCommand::Page(page) => pages::page(&page),
        JepsenCommand::Serve(serve) => pages::serve(&serve),
    }
}

/// Reads a history, from a pipe as well; if that cannot be, why, and what to name instead.
#[expect(
    clippy::disallowed_methods,
    reason = "a tool without a node reads its input"
)]
pub(crate) fn read(file: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = match is_standard_input(file) {
        true => std::io::stdin().read_to_end(&mut bytes).map(|_| bytes),
        false => std::fs::read(file),
    };
    read.map_err(|error| unreadable(file, &error))
}

fn unreadable(file: &Path, error: &std::io::Error) -> String {
    let remedy = match error.kind() {
        std::io::ErrorKind::IsADirectory => "; name the history in it, such as history.bin",
        std::io::ErrorKind::NotFound => "; name the file of a history",
        _ => "",
    };
    format!("{}: {error}{remedy}", shown(file))
}

fn convert(convert: &Convert) -> ExitCode {
    let text = match read(&convert.file) {
        Ok(text) => text,
        Err(why) => return unusable(&why),
    };
    let history = match History::parse(&text) {
        Ok(history) => history,
        Err(error) => return unusable(&format!("{}: {error}", shown(&convert.file))),
    };
    let written = match convert.to {
        Form::Edn => history.to_edn().into_bytes(),
        Form::Log => history.to_log().into_bytes(),
        Form::Binary => history.to_binary(),
    };
    out::write_bytes(&written);
    ExitCode::SUCCESS
}

fn unusable(why: &str) -> ExitCode {
    eprintln!("hedgerow: {why}");
    ExitCode::from(EXIT_UNUSABLE)
}

fn check(check: &Check) -> ExitCode {
    let text = match read(&check.file) {
        Ok(text) => text,
        Err(why) if check.json => {
            say!("{}", command::unusable_json(&why).trim_end());
            return ExitCode::from(EXIT_UNUSABLE);
        }
        Err(why) => return unusable(&why),
    };
    let (code, output) = match check.criteria.judge(&check.model, &check.file, &text) {
        Ok(report) => report.at_least(check.at_least).print(check.json),
        Err(why) if check.json => (command::EXIT_UNUSABLE, command::unusable_json(&why)),
        Err(why) => return unusable(&format!("{}: unusable: {why}", shown(&check.file))),
    };
    say!("{}", output.trim_end());
    ExitCode::from(u8::try_from(code).unwrap_or(EXIT_UNUSABLE))
}

#[cfg(test)]
mod http_tests;
#[cfg(test)]
mod tests;
