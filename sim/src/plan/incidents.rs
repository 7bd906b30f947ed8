//! [`Incidents`]: what befalls one node's drives and links at the end of a run.

use serde::{Deserialize, Serialize};

use super::Plan;
use crate::world::{DiskIndex, NodeIndex};

/// The payloads of a jumbo frame and of an Ethernet frame.
pub(crate) const SEGMENT_BYTES: u32 = 8948;

/// One incident. A disk stands for the drive of its pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Incident {
    /// The node's links pass Ethernet frames, while the cluster uses jumbo frames.
    WrongMtu,
    /// The drive dies, and is replaced.
    DriveDies(DiskIndex),
    /// The drive is swapped for an empty one without a word.
    DriveEmptied(DiskIndex),
    /// The drive is swapped for that of another node, and later for an empty one.
    ForeignDrive(DiskIndex),
    /// The drive is drained and removed, and never returns.
    DriveRetired(DiskIndex),
}

/// The incidents of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Incidents {
    /// Where they strike.
    pub node: NodeIndex,
    /// In their order.
    pub list: Vec<Incident>,
    /// The node that is killed whenever health has become `ok`.
    pub stopped: NodeIndex,
}

impl Incident {
    pub(crate) fn disk(self) -> Option<DiskIndex> {
        match self {
            Self::WrongMtu => None,
            Self::DriveDies(disk)
            | Self::DriveEmptied(disk)
            | Self::ForeignDrive(disk)
            | Self::DriveRetired(disk) => Some(disk),
        }
    }

    pub(crate) fn text(self, node: NodeIndex) -> String {
        match self {
            Self::WrongMtu => format!("the links of node {node} drop large packets"),
            Self::DriveDies(disk) => format!("{disk} of node {node} dies and is replaced"),
            Self::DriveEmptied(disk) => {
                format!("{disk} of node {node} is swapped for an empty one")
            }
            Self::ForeignDrive(disk) => {
                format!("{disk} of node {node} is swapped for another node's")
            }
            Self::DriveRetired(disk) => format!("{disk} of node {node} is drained and taken out"),
        }
    }
}

impl Incidents {
    /// The disks that are struck.
    pub fn disks(&self) -> impl Iterator<Item = DiskIndex> {
        self.list.iter().filter_map(|incident| incident.disk())
    }

    /// Each in words, for whoever reads a tape.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let line = |incident: &Incident| {
            let (what, stopped) = (incident.text(self.node), self.stopped);
            format!("in the end {what}; once health is ok, node {stopped} is killed")
        };
        self.list.iter().map(line)
    }

    /// Why a tape cannot have them with `plan`.
    pub(crate) fn problem(&self, plan: &Plan) -> Option<String> {
        if self.node == self.stopped || self.node.0.max(self.stopped.0) >= plan.nodes {
            let ([node, stopped], nodes) = ([self.node.0, self.stopped.0], plan.nodes);
            return Some(format!(
                "`node` ({node}) and `stopped` ({stopped}) must differ, and be below {nodes}"
            ));
        }
        let missing = self
            .disks()
            .find(|disk| disk.0 >= plan.pools || plan.pools < 2);
        missing.map(|disk| format!("a node has no {disk} and another one"))
    }

    /// The packets of the cluster's network, if their size matters.
    pub(crate) fn segment_bytes(&self) -> Option<u32> {
        self.list
            .contains(&Incident::WrongMtu)
            .then_some(SEGMENT_BYTES)
    }
}
