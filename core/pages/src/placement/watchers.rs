//! Who watches whom: a pure function of the cluster view.
//!
//! Nodes stand on a ring on which data centres and racks alternate. A node's watchers are the
//! nearest nodes on either side that are up.
//!
//! Invariants: a node has [`WATCHERS`] watchers, or all other nodes that are up; two nodes that are
//! up watch each other or neither does, so both ends of a broken link report it; marking a node
//! down takes no other watcher from anyone.

use std::collections::BTreeMap;

use hedgerow_env::NodeId;
use hedgerow_protocol::{ClusterView, Liveness};

/// Watchers of one node: enough for a majority after the loss of a site, at eight heartbeats a
/// second for each node.
pub const WATCHERS: usize = 8;

/// The ring of one cluster view.
#[derive(Debug, Clone, Default)]
pub struct WatchRing {
    /// The nodes that are up, in ring order.
    up: Vec<NodeId>,
    /// For each node, how many nodes that are up stand before it.
    ranks: BTreeMap<NodeId, usize>,
}

impl WatchRing {
    /// The ring of `view`. It takes O(n log n) time, so keep it until the view changes.
    #[must_use]
    pub fn new(view: &ClusterView) -> Self {
        let mut sites = BTreeMap::<&str, BTreeMap<&str, Vec<_>>>::new();
        for record in &view.topology.nodes {
            let racks = sites.entry(&record.location.data_centre).or_default();
            racks.entry(&record.location.rack).or_default().push(record);
        }
        let sites = sites.into_values();
        let mut ring = Self::default();
        for record in interleave(sites.map(|racks| interleave(racks.into_values()))) {
            ring.ranks.insert(record.node, ring.up.len());
            if view.liveness_of(record) == Liveness::Up {
                ring.up.push(record.node);
            }
        }
        ring
    }

    /// The watchers of `node`; none if it is not in the topology.
    #[must_use]
    pub fn watchers(&self, node: NodeId) -> Vec<NodeId> {
        let Some(&rank) = self.ranks.get(&node) else {
            return Vec::new();
        };
        let count = self.up.len();
        let is_up = self.up.get(rank) == Some(&node);
        let others = count - usize::from(is_up);
        if others <= WATCHERS {
            return self.up.iter().copied().filter(|one| *one != node).collect();
        }
        let next = rank + usize::from(is_up);
        let pairs = (0..WATCHERS / 2).flat_map(|step| [next + step, rank + count - 1 - step]);
        pairs.map(|position| self.up[position % count]).collect()
    }

    /// The nodes that `watcher` watches: its own watchers, and the nodes between them that are down.
    #[must_use]
    pub fn watched_by(&self, watcher: NodeId) -> Vec<NodeId> {
        let nodes = self.ranks.keys().copied();
        nodes
            .filter(|node| self.watchers(*node).contains(&watcher))
            .collect()
    }
}

/// Merges `lists` so that each is spread evenly over the result, whatever its length.
fn interleave<T>(lists: impl Iterator<Item = Vec<T>>) -> Vec<T> {
    let mut placed = Vec::new();
    for list in lists {
        // Item i of n belongs at the fraction (2i + 1) / 2n.
        let length = list.len();
        let items = list.into_iter().enumerate();
        placed.extend(items.map(|(position, item)| (2 * position + 1, length, item)));
    }
    placed.sort_by(|a, b| (a.0 * b.1).cmp(&(b.0 * a.1)));
    placed.into_iter().map(|(_, _, item)| item).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use hedgerow_env::StoreId;
    use hedgerow_protocol::{
        Location, NodeRecord, NodeState, Residence, Roles, StoreRecord, Topology,
    };

    use super::*;

    /// Node `id` has the store `10 * id`. Sites are blocks of 100 ids, and racks blocks of 10.
    pub(crate) fn record(id: u64) -> NodeRecord {
        NodeRecord {
            node: NodeId(id),
            name: format!("node{id}"),
            address: format!("node{id}:1"),
            roles: Roles::ALL,
            location: Location {
                data_centre: format!("site{}", id / 100),
                rack: format!("rack{}", id / 10),
            },
            stores: vec![StoreRecord {
                store: StoreId(id * 10),
                capacity_bytes: 1 << 40,
                residence: Residence::Hdd,
                system: true,
            }],
            state: NodeState::Up,
            reason: String::new(),
        }
    }

    fn ring(count: u64, is_down: impl Fn(u64) -> bool) -> WatchRing {
        let mut nodes: Vec<_> = (0..count).map(record).collect();
        for node in nodes.iter_mut().filter(|node| is_down(node.node.0)) {
            node.state = NodeState::Down;
        }
        WatchRing::new(&ClusterView {
            topology: Arc::new(Topology { index: 1, nodes }),
            state: Arc::default(),
        })
    }

    #[test]
    fn watching_is_mutual_and_bounded_at_every_size() {
        for count in [1, 2, 3, 9, 10, 11, 47] {
            let ring = ring(count, |_| false);
            for node in (0..count).map(NodeId) {
                let watchers: BTreeSet<_> = ring.watchers(node).into_iter().collect();
                assert_eq!(watchers.len() as u64, (count - 1).min(8));
                assert!(!watchers.contains(&node));
                assert_eq!(ring.watched_by(node), Vec::from_iter(watchers));
            }
        }
    }

    #[test]
    fn watchers_are_spread_over_sites_and_racks() {
        let ring = ring(300, |_| false);
        for node in (0..300).map(NodeId) {
            let watchers = ring.watchers(node);
            let racks: BTreeSet<_> = watchers.iter().map(|one| one.0 / 10).collect();
            assert_eq!(racks.len(), 8);
            for site in 0..3 {
                let there = watchers.iter().filter(|one| one.0 / 100 == site).count();
                assert!((2..=3).contains(&there), "{node}: {watchers:?}");
            }
        }
    }

    #[test]
    fn a_node_that_is_down_is_watched_but_does_not_watch() {
        let (before, after) = (ring(300, |_| false), ring(300, |id| id < 100));
        for node in (0..300).map(NodeId) {
            let watchers = after.watchers(node);
            assert_eq!(watchers.len(), 8);
            assert!(watchers.iter().all(|one| one.0 >= 100));
            let mut staying = before.watchers(node);
            staying.retain(|one| one.0 >= 100);
            assert!(staying.iter().all(|one| watchers.contains(one)));
        }
        assert_eq!(after.watched_by(NodeId(5)), []);
        assert_eq!(after.watched_by(NodeId(150)).len(), 12);
        assert_eq!(ring(3, |_| true).watchers(NodeId(1)), []);
    }
}
