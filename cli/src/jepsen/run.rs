//! `hedgerow jepsen run`: gives the harness the production seams, and prints its verdict.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;

use hedgerow_env::{BoxFuture, Env, Level, Random, Seeds as _, WallTime};
use hedgerow_jepsen::report;
use hedgerow_jepsen::run::{FaultRecord, INTERRUPTED, NEMESES, Results, VerdictName};
use hedgerow_jepsen_harness::{Host, Options};

use crate::out::say;
use crate::production::{Logging, Performance, SystemSeeds, production_env, wall};

const EXIT_INVALID: u8 = 1;
const EXIT_NOT_RUN: u8 = 2;
const EXIT_UNKNOWN: u8 = 3;

/// Runs the command.
pub(super) fn run(options: Options) -> ExitCode {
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
    let outcome = runtime.block_on(hedgerow_jepsen_harness::run(&ThisProgram, &options));
    runtime.shutdown_background();
    match outcome {
        Ok((results, folder)) => {
            tell(&options, &results, &folder);
            match results.verdict {
                VerdictName::Valid => ExitCode::SUCCESS,
                VerdictName::Invalid => ExitCode::from(EXIT_INVALID),
                VerdictName::Unknown if results.reason.contains(INTERRUPTED) => {
                    ExitCode::from(EXIT_NOT_RUN)
                }
                VerdictName::Unknown => ExitCode::from(EXIT_UNKNOWN),
            }
        }
        Err(error) => {
            eprintln!("hedgerow: not run: {error:#}");
            ExitCode::from(EXIT_NOT_RUN)
        }
    }
}

struct ThisProgram;

impl Host for ThisProgram {
    fn env(&self, folder: &Path) -> anyhow::Result<Env> {
        production_env(
            "jepsen",
            folder,
            Logging { level: Level::Info },
            Performance::for_command(),
        )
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
    // A simulated run that was cut short has no records of its faults.
    let faults = report::read_faults(folder).unwrap_or_default();
    for (name, tally) in &results.coverage.faults {
        say!(
            "faults      {name}: {} of {} struck{}",
            tally.struck,
            tally.asked,
            victims(&faults, name)
        );
    }
    for incident in &results.incidents {
        say!("incident    {incident}");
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
