//! What faults have done to disks so far. Oracles expect less of a damaged node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::MutexGuard;

use hedgerow_env::{BlobName, StoreId};

use super::ReadOnlyCluster;
use crate::plan::Plan;
use crate::plan::survival::{self, Survival};
use crate::world::{DiskIndex, NodeIndex};

/// What was done to disks until now, and which were lost.
#[derive(Debug)]
pub(crate) struct Damage {
    pub(crate) survival: Survival,
    /// How many of the world's actions that has in it.
    known: usize,
    /// One that is lost again is named again: it takes another store along.
    pub(crate) lost: Vec<(NodeIndex, DiskIndex)>,
    /// Blobs of which this store's copy has rotten, while another was whole.
    pub(crate) rotten: BTreeMap<BlobName, StoreId>,
}

impl Damage {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            survival: Survival::new(plan),
            known: 0,
            lost: Vec::new(),
            rotten: BTreeMap::new(),
        }
    }
}

impl ReadOnlyCluster {
    /// As of now.
    pub(super) fn damage(&self) -> MutexGuard<'_, Damage> {
        let mut damage = self.0.damage.lock().expect("no panic under this lock");
        for op in self.0.world.done_to_disks(damage.known) {
            damage.survival.strikes(&op);
            damage.known += 1;
        }
        damage
    }

    /// What all that was done to disks until now comes to.
    pub(crate) fn survival(&self) -> Survival {
        self.damage().survival.clone()
    }

    /// Whether the node's disk may be damaged.
    pub(crate) fn is_damaged(&self, index: NodeIndex) -> bool {
        self.damage().survival.damaged().contains(&index)
    }

    /// Whether the node may have lost more than blobs: what its stores and metadata replicas know.
    pub(crate) fn is_deeply_damaged(&self, index: NodeIndex) -> bool {
        self.damage().survival.deeply_damaged().contains(&index)
    }

    /// Whether the node's disk may be damaged, or look so when it is read.
    pub(crate) fn may_look_damaged(&self, index: NodeIndex) -> bool {
        let damage = self.damage();
        damage.survival.damaged().contains(&index) || damage.survival.misread().contains(&index)
    }

    /// Whether one copy of the blob has rotten so.
    pub(crate) fn has_rotten(&self, name: BlobName) -> bool {
        self.damage().rotten.contains_key(&name)
    }

    /// Whether that is the copy of this store, perhaps repaired since.
    pub(crate) fn is_rotten(&self, name: BlobName, store: StoreId) -> bool {
        self.damage().rotten.get(&name) == Some(&store)
    }

    /// Whether the node's disk may be damaged so that nothing tells what it lost.
    pub(crate) fn is_forgetful(&self, index: NodeIndex) -> bool {
        self.damage().survival.forgetful().contains(&index)
    }

    /// Whether the node's superblock may be lost, or say what it said before.
    pub(crate) fn may_be_misnamed(&self, index: NodeIndex) -> bool {
        self.damage().survival.misnamed().contains(&index)
    }

    /// Whether nothing may have damaged any copy.
    pub(crate) fn is_unharmed(&self) -> bool {
        let damage = self.damage();
        damage.survival.damaged().is_empty() && damage.lost.is_empty()
    }

    /// Whether scattered rot has struck any copy.
    pub(crate) fn has_rot(&self) -> bool {
        !self.damage().rotten.is_empty()
    }

    /// How many times a disk was lost with all that it held.
    pub(crate) fn lost_disks(&self) -> usize {
        self.damage().lost.len()
    }

    /// Whether a disk of the node was lost with all that it held.
    pub(crate) fn has_lost_disks(&self, index: NodeIndex) -> bool {
        self.damage().lost.iter().any(|(node, _)| *node == index)
    }

    /// Whether everything goes on without this node's stores as well, even if nothing took the place of those
    /// that other nodes have lost.
    pub(crate) fn can_do_without(&self, index: NodeIndex) -> bool {
        let damage = self.damage();
        let lost = damage.lost.iter().map(|(node, _)| *node);
        let lost: BTreeSet<NodeIndex> = lost.chain([index]).collect();
        let plan = &self.0.plan;
        // An operator may have lowered the first disk's copies.
        (plan.first_policies().iter())
            .all(|policy| lost.len() <= survival::budget(policy.replication_factor, plan.nodes))
    }
}
