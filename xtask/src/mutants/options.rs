//! The command line of `cargo xtask mutants`.

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::record::Others;
use crate::repository;

/// Which seeds the samples of a mutant use. They take turns: with five samples the first one has the first
/// seed, the sixth, the eleventh.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Samples {
    /// The first seed of the first sample.
    pub(super) from: u64,
    /// Seeds of one sample.
    pub(super) seeds: u64,
    /// How many samples; the median of them is told.
    pub(super) count: u64,
}

impl Samples {
    /// The end of all their seeds.
    pub(super) fn end(&self) -> u64 {
        self.from + self.seeds * self.count
    }

    /// Whose turn a seed is.
    pub(super) fn sample(&self, seed: u64) -> u64 {
        (seed - self.from) % self.count
    }

    /// Which one it is of its sample, counted from 1.
    pub(super) fn number(&self, seed: u64) -> u64 {
        (seed - self.from) / self.count + 1
    }

    /// With so many samples killed the median is known: the others take more seeds.
    pub(super) fn enough(&self) -> usize {
        usize::try_from(self.count / 2 + 1).expect("few samples")
    }
}

/// Seeds of one sample after which a mutant counts as surviving.
const SEEDS: u64 = 1000;
/// The same for those whose explanations are tested: nearly all of them survive.
const SEEDS_OF_EXPLAINED: u64 = 40;

/// `cargo xtask mutants`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Where results are kept and added to [default: target/mutants/campaign.json]
    #[arg(long, value_name = "FILE")]
    resume: Option<PathBuf>,
    /// Discard results that come from other sources
    #[arg(long, overrides_with = "carry")]
    anew: bool,
    /// Keep results from other sources where traces and kills still repeat
    #[arg(long, overrides_with = "anew")]
    carry: bool,
    /// Only this mutant, explained or not; may be repeated
    #[arg(long = "mutant", value_name = "NAME")]
    pub(super) mutants: Vec<String>,
    /// Try the mutants that sim/mutants.toml says no seed can kill, instead of the others
    #[arg(long)]
    pub(super) explained: bool,
    /// The first seed
    #[arg(long, value_name = "A", default_value_t = 0)]
    seeds_from: u64,
    /// Seeds of one sample, after which a mutant survives [default: 1000; 40 with --explained]
    #[arg(long, value_name = "N")]
    max_seeds: Option<NonZeroU64>,
    /// Samples for each mutant, which take the seeds in turn
    #[arg(long, value_name = "K", default_value = "5")]
    median_of: NonZeroU64,
    /// Run at least N seeds without any mutant, and count those that fail
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(super) clean: u64,
    /// Run N of those twice, and compare the traces
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(super) twice: u64,
    /// Processes at once
    #[arg(long, value_name = "J", default_value_t = crate::cores())]
    pub(super) jobs: NonZeroUsize,
    /// Write the table to this file
    #[arg(long, value_name = "FILE")]
    pub(super) markdown: Option<PathBuf>,
    /// Run nothing; print the saved results
    #[arg(long)]
    pub(super) report: bool,
    /// Use the simulator as it was last built
    #[arg(long)]
    pub(super) no_build: bool,
    /// Use this simulator, built from the same sources, such as target/trained/hedgerow-sim
    #[arg(long, value_name = "FILE")]
    pub(super) simulator: Option<PathBuf>,
}

impl Options {
    /// The file that holds the results.
    pub(super) fn results(&self) -> PathBuf {
        let default = || repository::target().join("mutants/campaign.json");
        self.resume.clone().unwrap_or_else(default)
    }

    /// How far this run goes; the saved results may cover more seeds.
    pub(super) fn samples(&self) -> Samples {
        let default = match self.explained {
            true => SEEDS_OF_EXPLAINED,
            false => SEEDS,
        };
        Samples {
            from: self.seeds_from,
            seeds: self.max_seeds.map_or(default, NonZeroU64::get),
            count: self.median_of.get(),
        }
    }

    /// What happens to results from other sources.
    pub(super) fn others(&self) -> Others {
        match (self.anew, self.carry) {
            (true, _) => Others::GivenUp,
            (_, true) => Others::Taken,
            _ => Others::Refused,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_take_turns_and_odd_options_are_named() {
        let options =
            crate::parse::<Options>(&["--seeds-from", "100", "--max-seeds", "40"]).unwrap();
        let samples = options.samples();
        assert_eq!((samples.sample(100), samples.number(100)), (0, 1));
        assert_eq!((samples.sample(107), samples.number(107)), (2, 2));
        assert_eq!((samples.end(), samples.enough()), (300, 3));
        let seeds =
            |arguments: &[&str]| crate::parse::<Options>(arguments).unwrap().samples().seeds;
        assert_eq!((seeds(&[]), seeds(&["--explained"])), (1000, 40));
        assert_eq!(seeds(&["--max-seeds", "7", "--explained"]), 7);
        for wrong in [&["--max-seeds", "0"][..], &["--jobs"], &["--seed", "1"]] {
            let error = crate::parse::<Options>(wrong).unwrap_err().to_string();
            assert!(error.contains(wrong[0]), "{error}");
        }
    }
}
