//! When the faults end some nodes stay away: one, those of a rack, or those of a data centre. The others have to serve
//! all the same, unless that may be impossible ([`availability`](super::availability)); then all come back.
//!
//! Invariant: some node is always there.

use std::collections::BTreeSet;

use hedgerow_env::Random;
use serde::{Deserialize, Serialize};

use crate::world::{Crash, DiskFaults, FaultAction, NodeIndex, NodeStatus, World};

use super::classes::Class;
use super::nemesis::Ground;

/// Of so many seeds one has an outage.
const ONE_OUT_OF: u64 = 2;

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

/// Draws one for some seeds.
pub(super) fn draw(random: &mut Random, ground: Ground, wanted: &[Class]) -> Option<Outage> {
    if !Class::Outage.is_due(random, ONE_OUT_OF, wanted) {
        return None;
    }
    let any = u16::try_from(random.below(u64::from(ground.nodes))).expect("few nodes");
    let any = NodeIndex(any);
    let all = (0..ground.nodes).map(NodeIndex);
    let nodes: Vec<NodeIndex> = match random.below(4) {
        0 => all
            .filter(|node| ground.rack(*node) == ground.rack(any))
            .collect(),
        1 => all
            .filter(|node| ground.data_centre(*node) == ground.data_centre(any))
            .collect(),
        _ => vec![any],
    };
    let absence = [
        Absence::Killed,
        Absence::Unpowered,
        Absence::Paused,
        Absence::CutOff,
        Absence::DisksHang,
        Absence::DisksHang,
    ][random.index(6)];
    let is_all = nodes.len() == usize::from(ground.nodes);
    let nodes = if is_all { vec![any] } else { nodes };
    (ground.nodes > 1).then_some(Outage { nodes, absence })
}

/// Nodes in words.
pub(super) fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeIndex>) -> String {
    let nodes: Vec<String> = nodes.into_iter().map(NodeIndex::to_string).collect();
    match nodes.is_empty() {
        true => "none".into(),
        false => nodes.join(", "),
    }
}

impl Outage {
    /// Who is away.
    pub(super) fn away(&self) -> BTreeSet<NodeIndex> {
        self.nodes.iter().copied().collect()
    }

    /// Begins it.
    pub(super) fn begin(&self, world: &World) {
        let hang = DiskFaults {
            stuck: true,
            ..DiskFaults::default()
        };
        match self.absence {
            Absence::Killed | Absence::Unpowered | Absence::Paused => self.last(world),
            Absence::DisksHang => {
                for node in &self.nodes {
                    world.apply(&FaultAction::Disk(*node, hang));
                }
            }
            Absence::CutOff => {
                let all = world.node_indexes().into_iter();
                let others = all.filter(|index| !self.nodes.contains(index)).collect();
                world.apply(&FaultAction::Partition(vec![self.nodes.clone(), others]));
            }
        }
    }

    /// Whoever was started again meanwhile, by an operator or by the end of an earlier fault, is away again.
    pub(super) fn last(&self, world: &World) {
        for node in &self.nodes {
            let op = match self.absence {
                Absence::Killed => FaultAction::Crash(*node, Crash::KILL),
                Absence::Unpowered => FaultAction::Crash(*node, Crash::POWER),
                Absence::Paused => FaultAction::Pause(*node),
                Absence::CutOff | Absence::DisksHang => continue,
            };
            if world.status(*node) == NodeStatus::Up {
                world.apply(&op);
            }
        }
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn somebody_is_always_there() {
        for seed in 0..500 {
            let random = &mut Random::from_seed(seed);
            let ground = Ground {
                nodes: 1 + u16::try_from(seed % 7).expect("small"),
                racks: 1 + u16::try_from(seed % 3).expect("small"),
                data_centres: 1 + u16::try_from(seed % 2).expect("small"),
                safety: Duration::from_secs(30),
            };
            let Some(outage) = draw(random, ground, &[Class::Outage]) else {
                assert_eq!(ground.nodes, 1);
                continue;
            };
            assert!(!outage.nodes.is_empty());
            assert!(outage.nodes.len() < usize::from(ground.nodes));
        }
    }
}
