//! The drives of a node's machine, and their SMART health.
//!
//! Invariant: a drive is [`SmartVerdict::Passed`] only by a recent reading.
//! Does not: escape text. A drive chooses its own model and serial number.

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::Extensions;

/// Most drives in a node's report: 64 pools on mirrors, with two paths to each drive.
pub const DRIVES_MAX: usize = 256;

/// The drives of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeDrives {
    /// The node's name.
    pub node: String,
    /// Why the list is missing or out of date.
    pub problem: Option<String>,
    /// At most [`DRIVES_MAX`], beginning with the drives of pools.
    pub drives: Vec<DriveReport>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// A whole drive, as opposed to a partition or a logical volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DriveReport {
    /// Such as `/dev/sdb`. Another drive may have the name of a missing one by now.
    pub device: String,
    /// Its model.
    pub model: Option<String>,
    /// Its serial number.
    pub serial: Option<String>,
    /// Its size.
    pub size_bytes: u64,
    /// Whether the kernel takes it for an HDD.
    pub is_rotational: bool,
    /// What uses it.
    pub usage: DriveUsage,
    /// What pools keep on it.
    pub parts: Vec<PoolPart>,
    /// What a drive without pools holds, for people.
    pub contents: Option<String>,
    /// Its health.
    pub smart: SmartReport,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// What uses a drive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DriveUsage {
    /// A pool of this node.
    Pool,
    /// A pool was on it, and the kernel no longer lists it.
    Missing,
    /// Something else on the machine.
    #[default]
    Other,
    /// Nothing that the node can see, but it has partitions, a signature or unknown contents.
    Unmounted,
    /// Nothing, and it has no partition and no known signature.
    Unused,
}

/// Files of a pool that can have a drive of their own.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PoolPart {
    /// The pool's directory.
    pub pool: String,
    /// `data`, `journal` or `cache`. It is text, so that a later release can add kinds.
    pub kind: String,
}

impl PoolPart {
    /// The part `kind` of the pool in the directory `pool`.
    #[must_use]
    pub fn new(pool: &str, kind: &str) -> Self {
        let (pool, kind) = (pool.into(), kind.into());
        Self { pool, kind }
    }
}

/// What `smartctl` has read from a drive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SmartReport {
    /// The summary.
    pub verdict: SmartVerdict,
    /// The reasons for a warning or a predicted failure, for people.
    pub findings: Option<String>,
    /// Why there is no recent reading.
    pub problem: Option<String>,
    /// When it was read, by the node's clock.
    pub read_at: Option<WallTime>,
    /// Its temperature.
    pub temperature_celsius: Option<u64>,
    /// For how long it has had power.
    pub power_on_hours: Option<u64>,
    /// The share of its rated endurance that flash has used. It can exceed 100.
    pub wear_percent: Option<u64>,
}

impl SmartReport {
    /// The report of a drive that could not be read.
    #[must_use]
    pub fn unknown(problem: &str) -> Self {
        Self {
            problem: Some(problem.into()),
            ..Self::default()
        }
    }

    /// Marks it as out of date. Only a predicted failure stays valid.
    pub fn expire(&mut self, problem: &str) {
        self.problem = Some(problem.into());
        if self.verdict != SmartVerdict::Failing {
            self.verdict = SmartVerdict::Unknown;
        }
    }
}

/// The summary of a [`SmartReport`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SmartVerdict {
    /// There is no recent reading.
    #[default]
    Unknown,
    /// The drive passes its self-assessment.
    Passed,
    /// It predicts no failure, but has defects, is worn out or is too hot.
    Warning,
    /// It predicts its failure.
    Failing,
}
