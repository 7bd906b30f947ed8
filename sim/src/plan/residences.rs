//! What the storage pools of a cluster are on: in some seeds part of them are flash, and disks ask for one kind or the
//! other. Drawn from a stream of its own when all else is drawn.
//!
//! Invariants: a seed without flash has the plan that it would have without this; the first pool of an added node is on a
//! rotating disk, which is what [`members`](crate::oracles::members) asks for.

use hedgerow_env::Random;
use hedgerow_protocol::{Policy, Residence};
use serde::{Deserialize, Serialize};

use super::Plan;
use super::actions::OperatorOp;
use crate::world::{DiskIndex, NodeIndex};

/// Of so many seeds one has flash.
const ONE_HAS_FLASH_OF: u64 = 4;

/// Which pools are flash; the others are on rotating disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Flash {
    /// None.
    #[default]
    Nowhere,
    /// All of every other node that is there from the beginning.
    OddNodes,
    /// All but the first of each node.
    DataDisks,
    /// All.
    Everywhere,
}

impl Flash {
    /// In words, for whoever reads a tape.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::Nowhere => "",
            Self::OddNodes => "nodes with odd numbers have flash\n",
            Self::DataDisks => "all disks but the first of each node are flash\n",
            Self::Everywhere => "all disks are flash\n",
        }
    }
}

impl Plan {
    /// What a node's pool on one of its disks is on.
    #[must_use]
    pub fn residence(&self, node: NodeIndex, disk: DiskIndex) -> Residence {
        let is_flash = match self.flash {
            Flash::Nowhere => false,
            Flash::OddNodes => node.0 % 2 == 1 && self.is_founder(node),
            Flash::DataDisks => disk != DiskIndex(0),
            Flash::Everywhere => true,
        };
        match is_flash {
            true => Residence::Flash,
            false => Residence::Hdd,
        }
    }

    /// The policies of the disks that clients use.
    pub(crate) fn policies_mut(&mut self) -> impl Iterator<Item = &mut Policy> {
        let ops = self.operators.iter_mut().map(|action| &mut action.deed);
        let others = ops.filter_map(|op| match op {
            OperatorOp::Create { policy, .. } => Some(policy),
            _ => None,
        });
        others.chain([&mut self.policy])
    }
}

/// Gives some plans flash, and half of their disks the wish for it. Where there is too little of it the other
/// kind has to do.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan) {
    if !random.chance(1, ONE_HAS_FLASH_OF) {
        return;
    }
    plan.flash = match plan.pools {
        1 => Flash::OddNodes,
        _ => [Flash::OddNodes, Flash::DataDisks][random.index(2)],
    };
    for policy in plan.policies_mut() {
        policy.residence = [Residence::Hdd, Residence::Flash][random.index(2)];
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::events::Addition;

    #[test]
    fn an_added_node_has_a_pool_on_a_rotating_disk() {
        let mut plan = Plan::plain();
        (plan.nodes, plan.pools) = (4, 2);
        let node = NodeIndex(3);
        plan.additions = vec![Addition { at_ns: 0, node }];
        let mut flash = |flash| {
            plan.flash = flash;
            let nodes = (0..4).map(NodeIndex);
            let pools = nodes.flat_map(|node| [(node, DiskIndex(0)), (node, DiskIndex(1))]);
            let is_flash = |(node, disk)| plan.residence(node, disk) == Residence::Flash;
            pools
                .map(|pool| u8::from(is_flash(pool)))
                .collect::<Vec<u8>>()
        };
        assert_eq!(flash(Flash::Nowhere), [0; 8]);
        assert_eq!(flash(Flash::OddNodes), [0, 0, 1, 1, 0, 0, 0, 0]);
        assert_eq!(flash(Flash::DataDisks), [0, 1, 0, 1, 0, 1, 0, 1]);
    }
}
