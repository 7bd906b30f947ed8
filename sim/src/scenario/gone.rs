//! Which nodes, disks and stores are lost for good or removed, for oracles and operators to ask.

use std::collections::BTreeSet;

use hedgerow_disk::Store;
use hedgerow_env::{NodeId, StoreId};
use hedgerow_node::Node;

use crate::world::{DiskIndex, NodeIndex};

use super::cluster::{Cluster, pool_directory};

/// What is gone as of now.
#[derive(Debug, Default)]
pub(super) struct Gone {
    /// Until an empty node takes the place.
    pub(super) nodes: BTreeSet<NodeIndex>,
    /// Data disks, until an empty one takes the place.
    pub(super) disks: BTreeSet<(NodeIndex, DiskIndex)>,
    /// The stores that were on any of these.
    pub(super) stores: BTreeSet<StoreId>,
    /// Nodes whose removal an operator has asked for.
    pub(super) removed: BTreeSet<NodeIndex>,
    /// Nodes that are drained in order to be removed.
    pub(super) leaving: BTreeSet<NodeId>,
    /// How many of the plan's permanent losses have struck.
    pub(super) losses: usize,
}

impl Cluster {
    /// Whether the node is lost for good, or removed. It may still run until it learns of that.
    pub(crate) fn is_gone(&self, index: NodeIndex) -> bool {
        self.gone().nodes.contains(&index)
    }

    /// Whether the data disk is dead and not replaced.
    pub(super) fn is_dead_disk(&self, index: NodeIndex, disk: DiskIndex) -> bool {
        self.gone().disks.contains(&(index, disk))
    }

    /// Whether the node may halt because it was removed.
    pub(super) fn may_be_removed(&self, index: NodeIndex) -> bool {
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
