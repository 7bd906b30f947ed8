//! What happens once in a run, at a time or in a step that the plan names.

use serde::{Deserialize, Serialize};

use crate::world::{DiskIndex, NodeIndex};

/// A node that is not there from the beginning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Addition {
    /// When it starts for the first time, from the beginning of the safety phase.
    pub at_ns: u64,
    /// Which.
    pub node: NodeIndex,
}

/// Which disk of which nodes is exchanged, once the faults have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MixUp {
    /// The nodes.
    pub nodes: [NodeIndex; 2],
    /// The disk of each; not the first.
    pub disk: DiskIndex,
}

/// The disk moves to another proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Move {
    /// When, from the beginning of the safety phase.
    pub at_ns: u64,
    /// Where to.
    pub to: NodeIndex,
    /// The former holder goes on for so long, as if it knew nothing of it; zero: it releases.
    pub former_goes_on_ns: u64,
    /// A holder that comes in where the former one goes on reads for so long before its first
    /// write; a length of its own is drawn where none is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_ns: Option<u64>,
}

impl Move {
    /// A move of a disk that its holder releases.
    #[must_use]
    pub fn of_released(at_ns: u64, to: NodeIndex) -> Self {
        Self {
            at_ns,
            to,
            former_goes_on_ns: 0,
            recovery_ns: None,
        }
    }
}

/// Once the faults have ended, a node takes the disk, is killed in the midst of writes, and no proxy
/// takes the disk after it until what it left behind is to be gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Abandonment {
    /// Which node.
    pub node: NodeIndex,
    /// How many writes are under way at once, one after the other.
    pub writes: u32,
    /// It is killed so long after they began.
    pub after_ns: u64,
}

/// An image of a node's disk is taken while faults strike, and restored when all has been judged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Restoration {
    /// Which node.
    pub node: NodeIndex,
    /// When the image is taken, from the beginning of the safety phase.
    pub image_at_ns: u64,
}

/// A shard is split.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Split {
    /// When, from the beginning of the safety phase.
    pub at_ns: u64,
    /// Which shard of the table as it is then; counted round.
    pub which: u32,
}
