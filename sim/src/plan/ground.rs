//! [`Ground`]: the nodes, the places and the time span in which faults strike.

use std::time::Duration;

use crate::world::{DiskArea, DiskFaults, FaultAction, NodeIndex, SyncMode, TimedFault};

/// A node whose writes get lost goes on for so long afterwards: its journal marks what is durable.
pub(crate) const QUIET_NS: u64 = 2_000_000_000;

/// Whether what these rules let get lost may be the last that a store has said.
pub(crate) fn loses_writes(rules: &DiskFaults) -> bool {
    rules.phantom_write_ppm + rules.misplaced_write_ppm > 0 || rules.sync != SyncMode::Honest
}

/// Whether writes of a node may get lost at some time: it is then not to be ended by anything but what was
/// drawn with that in mind.
pub(crate) fn may_lose_writes(faults: &[TimedFault], node: NodeIndex) -> bool {
    faults.iter().any(|fault| match fault.action.innermost() {
        // Lost blobs are found, and repaired, in any incarnation.
        FaultAction::Disk(of, rules) if rules.area == DiskArea::Extents => {
            *of == node && rules.sync != SyncMode::Honest
        }
        FaultAction::Disk(of, rules) => *of == node && loses_writes(rules),
        FaultAction::AtPhase(.., faults) => may_lose_writes(faults, node),
        _ => false,
    })
}

/// Where and how long faults strike.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ground {
    pub(crate) nodes: u16,
    pub(crate) racks: u16,
    pub(crate) data_centres: u16,
    pub(crate) safety: Duration,
}

impl Ground {
    /// The rack of a node, as [`Cluster`](crate::cluster::Cluster) has it.
    pub(crate) fn rack(self, node: NodeIndex) -> u16 {
        node.0 % self.racks
    }

    /// The data centre of a node.
    pub(crate) fn data_centre(self, node: NodeIndex) -> u16 {
        self.rack(node) % self.data_centres
    }
}
