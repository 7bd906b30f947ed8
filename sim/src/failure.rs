//! How a run can fail.

use serde::{Deserialize, Serialize};

use crate::words::plain;

/// What kind of failure a run ended with; each has its exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// Wrong data, lost data, a policy not kept: exit 10.
    Correctness,
    /// No convergence or no service within the bound: exit 11.
    Liveness,
    /// A panic, or a node that stopped itself over a broken invariant: exit 12.
    Crash,
}

impl FailureKind {
    /// The process's exit code.
    #[must_use]
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Correctness => 10,
            Self::Liveness => 11,
            Self::Crash => 12,
        }
    }

    /// The word in the last line.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Correctness => "correctness",
            Self::Liveness => "liveness",
            Self::Crash => "crash",
        }
    }
}

/// A failed run. Its constructors put any `Debug` output in the text into words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The kind.
    pub kind: FailureKind,
    /// The oracle that fired.
    pub oracle: &'static str,
    /// What it saw.
    pub text: String,
}

impl Failure {
    /// A violation of correctness.
    #[must_use]
    pub fn correctness(oracle: &'static str, text: impl Into<String>) -> Self {
        Self {
            kind: FailureKind::Correctness,
            oracle,
            text: plain(&text.into()),
        }
    }

    /// A bound that passed.
    #[must_use]
    pub fn liveness(oracle: &'static str, text: impl Into<String>) -> Self {
        Self {
            kind: FailureKind::Liveness,
            oracle,
            text: plain(&text.into()),
        }
    }

    /// A node that stopped itself, or a panic.
    #[must_use]
    pub fn crash(oracle: &'static str, text: impl Into<String>) -> Self {
        Self {
            kind: FailureKind::Crash,
            oracle,
            text: plain(&text.into()),
        }
    }
}

pub(crate) fn demand(holds: bool, otherwise: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| otherwise.to_owned())
}
