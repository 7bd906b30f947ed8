//! `hedgerow jepsen run`: gives the harness the production seams, and prints its verdict.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;

use hedgerow_env::{BoxFuture, Env, Level, Random, Seeds as _, WallTime};
use hedgerow_jepsen::history::{History, Value};
use hedgerow_jepsen::report;
use hedgerow_jepsen::run::{FaultRecord, NEMESES, Results, VerdictName};
use hedgerow_jepsen_harness::{Host, Options};

use crate::out::say;
use crate::production::{Logging, Performance, SystemSeeds, production_env, wall};

const EXIT_INVALID: u8 = 1;
const EXIT_NOT_RUN: u8 = 2;
const EXIT_UNKNOWN: u8 = 3;

/// Runs the command. It logs its progress unless the user chose another level.
pub(super) fn run(options: Options, logging: Option<Logging>) -> ExitCode {
    if options.nemesis == "help" {
        for (_, name, text) in NEMESES {
            say!("{name:<10} {text}");
        }
        return ExitCode::SUCCESS;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .expect("a runtime needs threads, and the machine refused them");
    let host = ThisProgram(logging.unwrap_or(Logging { level: Level::Info }));
    let outcome = runtime.block_on(hedgerow_jepsen_harness::run(&host, &options));
    runtime.shutdown_background();
    match outcome {
        Ok((results, folder)) => {
            tell(&options, &results, &folder);
            match results.verdict {
                VerdictName::Valid => ExitCode::SUCCESS,
                VerdictName::Invalid => ExitCode::from(EXIT_INVALID),
                VerdictName::Unknown if results.interrupted => ExitCode::from(EXIT_NOT_RUN),
                VerdictName::Unknown => ExitCode::from(EXIT_UNKNOWN),
            }
        }
        Err(error) => {
            eprintln!("hedgerow: not run: {error:#}");
            ExitCode::from(EXIT_NOT_RUN)
        }
    }
}

struct ThisProgram(Logging);

impl Host for ThisProgram {
    fn env(&self, folder: &Path) -> anyhow::Result<Env> {
        production_env("jepsen", folder, self.0, Performance::for_command())
    }

    fn wall(&self) -> WallTime {
        wall()
    }

    fn random(&self) -> Random {
        SystemSeeds.stream("seed")
    }

    fn interrupted(&self) -> BoxFuture<'static, ()> {
        // A dropped ssh session must not leave faults behind.
        crate::process::stop_at_hangup();
        Box::pin(crate::node_command::stop_signal())
    }

    fn has_test_seams(&self) -> bool {
        cfg!(feature = "testing")
    }
}

fn tell(options: &Options, results: &Results, folder: &Path) {
    if options.json {
        let text = serde_json::to_string_pretty(results).expect("results have a JSON form");
        say!("{text}");
        return;
    }
    let verdict = match results.verdict {
        VerdictName::Valid => "valid",
        VerdictName::Invalid => "invalid",
        VerdictName::Unknown => "unknown",
    };
    say!("{verdict}: {}", results.reason);
    for operation in &results.witness {
        let key = operation.key.as_ref().map(|key| format!(" key {key}"));
        say!(
            "  operation {}: process {},{} :{} {} -> {} {}",
            operation.operation,
            operation.process,
            key.unwrap_or_default(),
            operation.function,
            operation.argument,
            operation.ending,
            operation.answer,
        );
    }
    let counts = results.operations;
    say!(
        "operations  {} ok, {} failed, {} unknown; {} ok under faults",
        counts.ok,
        counts.fail,
        counts.info,
        results.coverage.succeeded_under_faults
    );
    for line in commonest_errors(&report::files::read_history_of(folder).unwrap_or_default()) {
        say!("errors      {line}");
    }
    // A simulated run that was cut short has no records of its faults.
    let faults = report::read_faults(folder).unwrap_or_default();
    for (name, tally) in &results.coverage.faults {
        say!(
            "faults      {name}: {} of {} struck{}{}",
            tally.struck,
            tally.asked,
            victims(&faults, name),
            undecided(&faults, name)
        );
    }
    for incident in &results.incidents {
        say!("incident    {incident}");
    }
    for warning in &results.warnings {
        say!("warning     {warning}");
    }
    say!("seed        {}, {:.0} s", results.seed, results.duration_s);
    say!("folder      {}", folder.display());
}

/// The nodes that the nemesis `kind` struck, such as `: node-1 (3 times), node-4`.
fn victims(faults: &[FaultRecord], kind: &str) -> String {
    let struck = (faults.iter()).filter(|fault| fault.struck && fault.kind == kind);
    let mut counts = BTreeMap::<_, u64>::new();
    for node in struck.flat_map(|fault| &fault.nodes) {
        // By length first, so that node-10 follows node-9.
        *counts.entry((node.len(), node)).or_default() += 1;
    }
    let names = Vec::from_iter(counts.into_iter().map(|((_, node), count)| match count {
        1 => node.clone(),
        _ => format!("{node} ({count} times)"),
    }));
    match names.is_empty() {
        true => String::new(),
        false => format!(": {}", names.join(", ")),
    }
}

/// The faults of `kind` that had no chance to strike or to show it, such as `; 2 never began`.
fn undecided(faults: &[FaultRecord], kind: &str) -> String {
    let own = || faults.iter().filter(|fault| fault.kind == kind);
    let unverified = own().filter(|fault| fault.unverified);
    let unbegun = own().filter(|fault| fault.until_ns.is_none());
    let counts = [
        (
            unverified.count(),
            "in force at the interrupt, and not verified",
        ),
        (unbegun.count(), "never began"),
    ];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    counts
        .map(|(count, what)| format!("; {count} {what}"))
        .collect()
}

/// For each function that failed, such as `write, 96 of 98: error 1`.
fn commonest_errors(history: &History) -> Vec<String> {
    let mut functions = BTreeMap::<&str, BTreeMap<&str, u64>>::new();
    for event in &history.events {
        if let Some(Value::String(error)) = &event.error {
            let errors = functions.entry(&event.function).or_default();
            *errors.entry(error).or_default() += 1;
        }
    }
    let line = |(function, errors): (&str, BTreeMap<&str, u64>)| {
        let all: u64 = errors.values().sum();
        let (error, count) = errors.into_iter().max_by_key(|(_, count)| *count)?;
        let error = error.replace(char::is_control, " ");
        Some(format!("{function}, {count} of {all}: {error}"))
    };
    functions.into_iter().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_names_the_commonest_error_of_each_function() {
        let failed = |error: &str| {
            format!(
                "{{:process 0 :type :invoke :f :write :value 1}}\n\
                 {{:process 0 :type :fail :f :write :value 1 :error \"{error}\"}}\n"
            )
        };
        let text = ["EPERM", "reset", "EPERM"].map(failed).concat();
        let history = History::parse(text.as_bytes()).unwrap();
        assert_eq!(commonest_errors(&history), ["write, 2 of 3: EPERM"]);
    }

    #[test]
    fn a_fault_that_an_interrupt_cut_short_is_told_from_one_that_missed() {
        let record = |(until_ns, unverified)| FaultRecord {
            at_ns: 0,
            until_ns,
            kind: "ring".to_owned(),
            nodes: Vec::new(),
            text: String::new(),
            struck: false,
            unverified,
        };
        let faults = [(Some(1), false), (Some(2), true), (None, false)].map(record);
        let said = "; 1 in force at the interrupt, and not verified; 1 never began";
        assert_eq!(undecided(&faults, "ring"), said);
    }

    #[test]
    fn a_level_after_the_subcommand_counts_as_chosen() {
        let line = "hedgerow jepsen run --log warn".split(' ').map(Into::into);
        assert!(crate::command_tree::parse(line).unwrap().is_log_chosen);
    }
}
