//! `hedgerow-sim features`: which features the seeds of a range draw.

use std::process::ExitCode;

use clap::Args;
use hedgerow_sim::plan::FeatureCounts;

use crate::out::say;
use crate::sweep::parse_range;

/// Drawing so many plans takes about a minute.
const SEEDS_MAX: u64 = 100_000;

/// `hedgerow-sim features`
#[derive(Args, Debug)]
pub(crate) struct Features {
    /// The seeds, as FIRST..END
    #[arg(long, value_parser = parse_range)]
    seeds: (u64, u64),
}

impl Features {
    pub(crate) fn run(&self) -> ExitCode {
        let (first, end) = self.seeds;
        if end - first > SEEDS_MAX {
            eprintln!("hedgerow-sim: --seeds: at most {SEEDS_MAX} seeds are counted");
            return ExitCode::from(2);
        }
        let counts = FeatureCounts::of((first..end).map(hedgerow_sim::run::draw));
        for (name, count) in &counts.each {
            say!("{name:<16} {count:>6}");
        }
        let (combined, all) = (counts.combined, end - first);
        say!("{combined} of {all} seeds have two features or more");
        let missing = counts.each.iter().filter(|(_, count)| *count == 0);
        let missing = Vec::from_iter(missing.map(|(name, _)| *name));
        if missing.is_empty() {
            return ExitCode::SUCCESS;
        }
        eprintln!("hedgerow-sim: no seed has {}", missing.join(", "));
        ExitCode::FAILURE
    }
}
