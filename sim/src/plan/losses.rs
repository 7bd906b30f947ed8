//! Permanent losses as data: what is lost, and how an operator repairs it.

use serde::{Deserialize, Serialize};

/// What is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// One data disk.
    Disk,
    /// One node.
    Node,
    /// Every node of a rack.
    Rack,
    /// Every node of a data centre.
    DataCentre,
}

/// What the operator does about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Repair {
    /// Shortens `rebuild-after`, so that the survivors and added nodes take the copies.
    Rebuild {
        /// The setting.
        rebuild_after_ms: u64,
    },
    /// Puts in an empty disk, or starts empty nodes under the same names and addresses.
    Replace {
        /// So long after the loss.
        after_ns: u64,
    },
    /// The loss is planned: the node is drained first, and then removed.
    Drain,
}

/// One permanent loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Loss {
    /// The earliest time: from the beginning of the safety phase for a plan's first loss, and from
    /// the end of the previous repair for the others.
    pub after_ns: u64,
    /// What is lost. One node is lost instead where a healed cluster could not survive that.
    pub scope: Scope,
    /// Chooses among the possible victims, and how they die.
    pub choice: u32,
    /// How it is repaired.
    pub repair: Repair,
    /// Whether the operator removes the dead nodes. Unless replaced, they then try to come back.
    pub removes: bool,
}

impl Loss {
    /// In words, for whoever reads a tape.
    #[must_use]
    pub fn text(&self) -> String {
        let what = match self.scope {
            Scope::Disk => "a data disk",
            Scope::Node => "a node",
            Scope::Rack => "a rack",
            Scope::DataCentre => "a data centre",
        };
        let then = if self.removes { ", and removed" } else { "" };
        match self.repair {
            Repair::Rebuild { rebuild_after_ms } => {
                format!("{what} is lost for good, rebuilt after {rebuild_after_ms} ms{then}")
            }
            Repair::Replace { after_ns } => {
                let after_ms = after_ns / 1_000_000;
                format!("{what} is lost for good, replaced after {after_ms} ms{then}")
            }
            Repair::Drain => "a node is drained and removed".into(),
        }
    }
}
