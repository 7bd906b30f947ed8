//! [`Outage`]: the nodes that stay away when the faults end, and in what way.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::world::NodeIndex;

/// How nodes are away.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Absence {
    /// Their processes are killed.
    Killed,
    /// They lose power.
    Unpowered,
    /// They are paused.
    Paused,
    /// They reach one another, and nobody else.
    CutOff,
    /// Their disks answer no call.
    DisksHang,
}

/// Nodes that stay away when the faults end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Outage {
    /// Which.
    pub nodes: Vec<NodeIndex>,
    /// How.
    pub absence: Absence,
}

/// Nodes in words.
pub(crate) fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeIndex>) -> String {
    let nodes: Vec<String> = nodes.into_iter().map(NodeIndex::to_string).collect();
    match nodes.is_empty() {
        true => "none".into(),
        false => nodes.join(", "),
    }
}

impl Outage {
    /// Who is away.
    pub(crate) fn away(&self) -> BTreeSet<NodeIndex> {
        self.nodes.iter().copied().collect()
    }

    /// In words, for whoever reads a tape.
    #[must_use]
    pub fn text(&self) -> String {
        let nodes = names(&self.nodes);
        match self.absence {
            Absence::Killed => format!("{nodes} killed and left alone"),
            Absence::Unpowered => format!("{nodes} without power"),
            Absence::Paused => format!("{nodes} paused"),
            Absence::CutOff => format!("{nodes} cut off"),
            Absence::DisksHang => format!("{nodes} with disks that hang"),
        }
    }
}
