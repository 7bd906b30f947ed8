//! The two nodes that form an active/passive pair, if the plan has one.

use std::net::Ipv4Addr;

use hedgerow_env::VirtualAddress;
use hedgerow_node::PairConfig;

use crate::plan::Plan;
use crate::world::NodeIndex;

pub(crate) const PAIR: &str = "pair";

/// Not the first node, whose portal the other initiators need after the faults.
pub(crate) const MEMBERS: [NodeIndex; 2] = [NodeIndex(1), NodeIndex(2)];

/// The pair of which the node is a member.
pub(crate) fn pair_of(plan: &Plan, index: NodeIndex) -> Option<PairConfig> {
    let address = VirtualAddress {
        interface: "eth0".into(),
        ip: Ipv4Addr::new(192, 0, 2, 1).into(),
        prefix_length: 24,
    };
    (plan.pair && MEMBERS.contains(&index)).then(|| PairConfig::new(PAIR, address))
}
