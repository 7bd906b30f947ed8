//! The report that `--junit` asks for: one test case, which passes only if the verdict is *valid*.
//!
//! Invariant: the file holds an error from the start until there is a verdict, so a tester that is
//! killed leaves a failing report. CI never finds the file missing, or left from an earlier run.

use std::path::Path;

use anyhow::Context as _;
use hedgerow_jepsen::report::files::PAGE_NAME;
use hedgerow_jepsen::report::junit::{Case, document};
use hedgerow_jepsen::run::{Results, VerdictName};

use crate::options::Options;

const SUITE: &str = "hedgerow jepsen run";
/// The case of a run without a verdict, which may have no plan to name it after.
const NO_TEST: &str = "run";

/// Reports that the test has not ended.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn begin(options: &Options) -> anyhow::Result<()> {
    let message = "the tester was killed before it had a verdict, or is still running";
    let case = Case::new(NO_TEST, 0.0).with_error("unfinished", message, "");
    write(options, case)
}

/// Reports the verdict and the run's folder, or why there is no verdict.
pub(crate) fn end(options: &Options, outcome: Result<(&Results, &Path), &anyhow::Error>) {
    let case = match outcome {
        Ok((results, folder)) => judged(results, folder),
        Err(error) => {
            let text = format!("not run: {error:#}");
            Case::new(NO_TEST, 0.0).with_error("not run", first_line(&text), &text)
        }
    };
    if let Err(error) = write(options, case) {
        eprintln!("hedgerow: {error:#}");
    }
}

fn judged(results: &Results, folder: &Path) -> Case {
    let name = format!("{} on {}", results.test, results.target);
    let warnings = results.warnings.iter();
    let warnings = Vec::from_iter(warnings.map(|text| format!("warning: {text}")));
    let case = Case::new(&name, results.duration_s).with_output(&warnings.join("\n"));
    let mut lines = vec![results.reason.clone()];
    lines.extend(results.witness.iter().map(|call| {
        let (number, function, argument) = (call.operation, &call.function, &call.argument);
        let (ending, answer) = (&call.ending, &call.answer);
        format!("operation {number}: :{function} {argument} -> {ending} {answer}")
    }));
    lines.extend((results.incidents.iter()).map(|incident| format!("incident: {incident}")));
    lines.push(format!("seed: {}", results.seed));
    lines.push(format!("page: {}", folder.join(PAGE_NAME).display()));
    let (message, details) = (first_line(&results.reason), lines.join("\n"));
    match results.verdict {
        VerdictName::Valid => case,
        VerdictName::Invalid => case.with_failure("invalid", message, &details),
        VerdictName::Unknown => case.with_error("unknown", message, &details),
    }
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

#[expect(clippy::disallowed_methods, reason = "a user's file, not a node's")]
fn write(options: &Options, case: Case) -> anyhow::Result<()> {
    let Some(path) = &options.junit else {
        return Ok(());
    };
    (path.parent().map_or(Ok(()), std::fs::create_dir_all))
        .and_then(|()| std::fs::write(path, document(SUITE, &[case])))
        .with_context(|| format!("--junit {}", path.display()))
}
