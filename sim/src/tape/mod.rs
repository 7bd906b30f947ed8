//! A tape: everything that a run depends on, written down.
//!
//! It holds the plan (cluster, disk, faults by their times), the clients' operations by their
//! identities and times, and the struck messages and disk calls by theirs. None of it is a position
//! in a stream of random numbers, so that a tape still says the same after an unrelated change of
//! the code; what it leaves open (latencies, the order of ready tasks) comes from its seed, and may
//! come from [another one](other_seed).
//!
//! Does not: run anything (`scenario` does), or choose what to leave out (`shrink` does).

mod check;
mod format;
mod layout;
mod listing;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::failure::{Failure, FailureKind};
use crate::plan::Script;
use crate::run::Report;

pub use check::{BLOCKS_MAX, CLIENTS_MAX, NODES_MAX, OPERATIONS_MAX, PIECE_BYTES_MAX};
pub(crate) use check::{POOLS_MAX, SAFETY_S_MAX, check};
pub use format::TapeError;
pub use listing::{describe, describe_struck};

/// So many other seeds are tried where a tape no longer fails under its own. Of the twelve tapes of
/// mutants that were kept when this was chosen, eleven fail under one of these, too, and nine
/// under one of the first dozen.
pub const OTHER_SEEDS: u64 = 24;

/// The seed with this number, from one, that may take the place of a script's own; always the same.
#[must_use]
pub fn other_seed(own: u64, number: u64) -> u64 {
    xxh3_64(&[own.to_le_bytes(), number.to_le_bytes()].concat())
}

/// How a failed run ended. Shrinking keeps kind and oracle; the text may change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Verdict {
    /// The kind.
    pub kind: FailureKind,
    /// The oracle that fired.
    pub oracle: String,
    /// What it saw.
    pub text: String,
}

impl Verdict {
    /// Whether both are failures of the same class.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        (self.kind, &self.oracle) == (other.kind, &other.oracle)
    }
}

impl From<&Failure> for Verdict {
    fn from(failure: &Failure) -> Self {
        Self {
            kind: failure.kind,
            oracle: failure.oracle.to_owned(),
            text: failure.text.clone(),
        }
    }
}

/// A run, written down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tape {
    /// The commit of the simulator that ran it.
    pub commit: String,
    /// The mutant that it shows, if it is not one of the code as it stands.
    pub mutant: Option<String>,
    /// How the run failed, if it did.
    pub failure: Option<Verdict>,
    /// The hash of its trace.
    pub trace: u64,
    /// What it follows.
    pub script: Script,
}

impl Tape {
    /// The tape of a run of `script`: with the operations that its clients drew as a list.
    #[must_use]
    pub fn of_run(script: &Script, report: &Report, commit: &str, mutant: Option<&str>) -> Self {
        Self {
            commit: commit.to_owned(),
            mutant: mutant.map(str::to_owned),
            failure: report.verdict.as_ref().err().map(Verdict::from),
            trace: report.trace_hash,
            script: Script {
                operations: Some(report.drawn.clone()),
                ..script.clone()
            },
        }
    }

    /// The same under another seed. Faults, operations and strikes stay as they are written down.
    #[must_use]
    pub fn with_seed(&self, seed: u64) -> Self {
        let mut other = self.clone();
        other.script.plan.seed = seed;
        other
    }
}
