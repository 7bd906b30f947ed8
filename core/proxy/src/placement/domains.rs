//! The failure domains of a write's targets, of which its quorum must span two.
//!
//! Invariant: a removed node adds no domain. It stays a member while no node can take its place, and
//! a quorum that needed it could never be met.

use hedgerow_env::{NodeId, PlacementEpoch};
use hedgerow_protocol::{
    ClusterView, Liveness, Placement, PlacementRule, Quorum, RangeMember, WriteTarget, range_quorum,
};

use super::Placer;

/// A number for each of `nodes`, equal for those in one domain of `rule`.
pub(crate) fn domains_of(view: &ClusterView, rule: PlacementRule, nodes: &[NodeId]) -> Vec<u16> {
    let mut seen: Vec<(&str, &str)> = Vec::new();
    let domain = |node: &NodeId| {
        if view.state.removed_node(*node).is_some() {
            // The domain of the first node that is not removed.
            return 0;
        }
        let location = view.record(*node).map(|record| &record.location);
        let key = location.map_or(("", ""), |at| match rule {
            PlacementRule::Agnostic => ("", ""),
            PlacementRule::RackAware => (&at.data_centre, &at.rack),
            PlacementRule::DataCentreAware => (&at.data_centre, ""),
        });
        let index = seen.iter().position(|known| *known == key);
        let index = index.unwrap_or_else(|| {
            seen.push(key);
            seen.len() - 1
        });
        u16::try_from(index).expect("a placement has few members")
    };
    nodes.iter().map(domain).collect()
}

impl Placer {
    /// The members of a new range, if there can be one. Those that are down are left out, so that a
    /// recovery does not need them.
    pub(crate) fn range_members(
        &self,
        placement: &Placement,
    ) -> Option<(PlacementEpoch, Vec<RangeMember>, Quorum)> {
        let view = self.groups.directory().view();
        if placement.write_quorum < 2 {
            return None;
        }
        let (stores, nodes): (Vec<_>, Vec<_>) = placement
            .writable()
            .map(|one| (one.store, one.node))
            .unzip();
        let domains = domains_of(&view, self.lease.policy().placement, &nodes);
        let is_up = |store| view.store_liveness(store) == Liveness::Up;
        // Else the range would have a weaker rule than the writes, and need more seals.
        let whole = Quorum::new(&stores, &domains, placement.write_quorum).ok()?;
        if !whole.is_met(is_up) {
            return None;
        }
        let members: Vec<_> = (stores.into_iter().zip(domains))
            .filter(|(store, _)| is_up(*store))
            .map(|(store, domain)| RangeMember { store, domain })
            .collect();
        let quorum = range_quorum(&members, placement.write_quorum).ok()?;
        Some((placement.epoch, members, quorum))
    }

    /// The domain of each target under the disk's placement rule.
    pub(crate) fn target_domains(&self, targets: &[WriteTarget]) -> Vec<u16> {
        let nodes: Vec<_> = targets.iter().map(|target| target.member.node).collect();
        let view = self.groups.directory().view();
        domains_of(&view, self.lease.policy().placement, &nodes)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hedgerow_protocol::{
        ClusterState, Location, NodeRecord, NodeState, RemovedNode, Roles, Topology,
    };

    use super::*;

    #[test]
    fn a_removed_member_is_no_domain_of_its_own() {
        let node = |(id, rack): (u64, &str)| NodeRecord {
            node: NodeId(id),
            name: String::new(),
            address: String::new(),
            roles: Roles::ALL,
            location: Location {
                data_centre: "ams".into(),
                rack: rack.into(),
            },
            stores: Vec::new(),
            state: NodeState::Up,
            reason: String::new(),
        };
        let nodes = [(1, "r1"), (2, "r1"), (3, "r2")].map(node).to_vec();
        let removed = vec![RemovedNode {
            node: NodeId(9),
            ..RemovedNode::default()
        }];
        let view = ClusterView {
            topology: Arc::new(Topology { index: 1, nodes }),
            state: Arc::new(ClusterState {
                removed,
                ..ClusterState::default()
            }),
        };
        let of = |rule, nodes: [u64; 3]| domains_of(&view, rule, &nodes.map(NodeId));
        assert_eq!(of(PlacementRule::RackAware, [1, 2, 3]), [0, 0, 1]);
        assert_eq!(of(PlacementRule::DataCentreAware, [1, 2, 3]), [0, 0, 0]);
        assert_eq!(of(PlacementRule::RackAware, [9, 1, 2]), [0, 0, 0]);
        assert_eq!(of(PlacementRule::RackAware, [9, 1, 3]), [0, 0, 1]);
    }
}
