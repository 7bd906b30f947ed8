//! `cargo xtask`: the tools of this repository. What runs in CI is `cargo xtask ci`.
//!
//! Plain programs around cargo and the machine's commands: nothing here is part of the product, and
//! nothing here decides what is correct; it runs those who do and reports what they said.

mod bench;
mod ci;
mod e2e;
mod jepsen;
mod mutants;
mod repository;
mod run;
mod shrinking;
mod tidy;
mod trained;
mod usage;

use std::process::ExitCode;

const USAGE: &str = "\
usage: cargo xtask COMMAND

  ci [--skip STEP]...          everything that has to pass before a change lands (the README's test)
  tidy                         the rules of the house that no compiler checks
  e2e [--no-build] [NAME]...   end-to-end tests with real processes: dev, nodes, unsynced, suites
  jepsen [--quick | --mutants] [--no-build]
                               tests of real processes under faults: 15 minutes, or 5; or how
                               many of 20 mutants they show in ten minutes each
  bench [--quick] [--json FILE]
                               speed through iSCSI beside the raw disk of the same run
  mutants [OPTION]...          the power of the simulator, measured with mutants
    --resume FILE              where results are kept and added to [sim/campaign.json]
    --anew                     begin again there if what it has is of other sources
    --carry                    keep what still stands with the present sources: the same traces and kills
    --mutant NAME              only this one, explained or not; may be repeated
    --seeds-from A             the first seed [0]
    --explained                instead of the others those whose rows say why no seed can kill them
    --max-seeds N              seeds of one sample, after which a mutant counts as surviving [1000; 40 with
                               --explained]
    --median-of K              samples for each mutant, which take the seeds in turn [5]
    --clean N                  run N seeds without any mutant at least, and count false alarms [0]
    --twice N                  run N of them twice, and compare the traces [0]
    --jobs J                   processes at once [the machine's cores]
    --markdown FILE            write the table there
    --report                   run nothing: only show what FILE holds
    --no-build                 take the simulator as it was built last
    --simulator FILE           take this one, such as target/trained/hedgerow-sim; of the same sources
  shrinking [OPTION]...        how small tapes of mutants become: the table of docs/simulation.md
    --mutants A,B,...          these mutants [20 of them, always the same]
    --budget TIME              processor time for each, such as 90s or 5m [5m]
    --jobs N                   so many at once, each on a core of its own [the machine's cores]
    --markdown FILE            write the table there
    --no-build                 take the simulator as it was built last
    --simulator FILE           take this one, such as target/trained/hedgerow-sim
  trained                      build target/trained/hedgerow-sim, for long sweeps: optimised by counts of
                               its own runs; a third faster, and two builds of minutes
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let result = match words.as_slice() {
        ["ci", rest @ ..] => ci::command(rest),
        ["tidy"] => tidy::command(),
        ["e2e", rest @ ..] => e2e::command(rest),
        ["jepsen", rest @ ..] => jepsen::command(rest),
        ["mutants", rest @ ..] => mutants::command(rest),
        ["shrinking", rest @ ..] => shrinking::command(rest),
        ["bench", rest @ ..] => bench::command(rest),
        ["trained", rest @ ..] => trained::command(rest),
        ["help" | "--help" | "-h"] => {
            print!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        _ => {
            eprint!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}
