//! When the faults end some nodes stay away: one, those of a rack, or those of a data centre. The others have to serve
//! all the same, unless that may be impossible ([`availability`](crate::oracles::availability)); then all come back.
//!
//! Invariant: some node is always there.

use hedgerow_env::Random;

use crate::plan::ground::Ground;
use crate::plan::{Absence, Class, Outage};
use crate::world::{Crash, DiskFaults, FaultAction, NodeIndex, NodeStatus, World};

/// Of so many seeds one has an outage.
const ONE_OUT_OF: u64 = 2;

/// Draws one for some seeds.
pub(crate) fn draw(random: &mut Random, ground: Ground, wanted: &[Class]) -> Option<Outage> {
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

/// Begins it.
pub(crate) fn begin(outage: &Outage, world: &World) {
    let hang = DiskFaults {
        stuck: true,
        ..DiskFaults::default()
    };
    match outage.absence {
        Absence::Killed | Absence::Unpowered | Absence::Paused => last(outage, world),
        Absence::DisksHang => {
            for node in &outage.nodes {
                world.apply(&FaultAction::Disk(*node, hang));
            }
        }
        Absence::CutOff => {
            let all = world.node_indexes().into_iter();
            let others = all.filter(|index| !outage.nodes.contains(index)).collect();
            world.apply(&FaultAction::Partition(vec![outage.nodes.clone(), others]));
        }
    }
}

/// Whoever was started again meanwhile, by an operator or by the end of an earlier fault, is away again.
pub(crate) fn last(outage: &Outage, world: &World) {
    for node in &outage.nodes {
        let op = match outage.absence {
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
