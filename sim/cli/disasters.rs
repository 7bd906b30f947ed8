//! `hedgerow-sim disasters`: runs seeds of [`hedgerow_sim::workloads::disaster`], one line for each.

use std::process::ExitCode;

use clap::Args;
use hedgerow_sim::plan::Class;
use hedgerow_sim::run::draw_with;
use hedgerow_sim::workloads::disaster;

use crate::out::say;
use crate::sweep::parse_range;

/// `hedgerow-sim disasters`
#[derive(Args, Debug)]
pub(crate) struct Disasters {
    /// The seeds, as FIRST..END
    #[arg(long, value_parser = parse_range)]
    seeds: (u64, u64),
    /// Plant this bug first (see `mutants`)
    #[arg(long, value_parser = crate::parse_mutant)]
    mutant: Option<String>,
    /// Print every log line of every node
    #[arg(long)]
    verbose: bool,
}

impl Disasters {
    pub(crate) fn run(&self) -> ExitCode {
        if let Err(code) = crate::plant(self.mutant.as_deref()) {
            return code;
        }
        let mut first_failure = None;
        for seed in self.seeds.0..self.seeds.1 {
            match disaster::run(draw_with(seed, &[Class::Recover]), self.verbose) {
                Ok(summary) => say!("seed {seed}: pass: {summary}"),
                Err(failure) => {
                    let (kind, oracle) = (failure.kind.word(), failure.oracle);
                    say!("seed {seed}: FAIL {kind} oracle={oracle}: {}", failure.text);
                    first_failure.get_or_insert(failure.kind.exit_code());
                }
            }
        }
        ExitCode::from(first_failure.unwrap_or(0))
    }
}
