//! Which nodes, disks and stores are lost for good or removed, for oracles and operators to ask.

use std::collections::BTreeSet;

use hedgerow_disk::Store;
use hedgerow_env::{NodeId, StoreId};
use hedgerow_node::Node;

use super::ReadOnlyCluster;
use crate::plan::layout::pool_directory;
use crate::world::{DiskIndex, NodeIndex};

/// What is gone as of now.
#[derive(Debug, Default)]
pub(crate) struct Gone {
    /// Until an empty node takes the place.
    pub(crate) nodes: BTreeSet<NodeIndex>,
    /// Data disks, until an empty one takes the place.
    pub(crate) disks: BTreeSet<(NodeIndex, DiskIndex)>,
    /// The stores that were on any of these.
    pub(crate) stores: BTreeSet<StoreId>,
    /// Nodes whose removal an operator has asked for.
    pub(crate) removed: BTreeSet<NodeIndex>,
    /// Nodes that are drained in order to be removed.
    pub(crate) leaving: BTreeSet<NodeId>,
    /// How many of the plan's permanent losses have struck.
    pub(crate) losses: usize,
}

impl ReadOnlyCluster {
    /// Whether the node is lost for good, or removed. It may still run until it learns of that.
    pub(crate) fn is_gone(&self, index: NodeIndex) -> bool {
        self.gone().nodes.contains(&index)
    }

    /// The nodes that are lost for good, or removed.
    pub(crate) fn gone_nodes(&self) -> BTreeSet<NodeIndex> {
        self.gone().nodes.clone()
    }

    /// Whether the data disk is dead and not replaced.
    pub(crate) fn is_dead_disk(&self, index: NodeIndex, disk: DiskIndex) -> bool {
        self.gone().disks.contains(&(index, disk))
    }

    /// Whether the node may halt because it was removed.
    pub(crate) fn may_be_removed(&self, index: NodeIndex) -> bool {
        self.gone().removed.contains(&index)
    }

    /// The stores that permanent losses have taken.
    pub(crate) fn lost_stores(&self) -> BTreeSet<StoreId> {
        self.gone().stores.clone()
    }

    /// The stores of the node at `index`, except those on dead disks.
    pub(crate) fn stores_of(&self, index: NodeIndex, node: &Node) -> Vec<Store> {
        let mut stores = node.stores();
        for (_, disk) in self.gone().disks.iter().filter(|(of, _)| *of == index) {
            stores.retain(|store| store.directory() != pool_directory(*disk));
        }
        stores
    }
}
