//! Which nodes have ever had a say in each Raft group.
//!
//! Where one of them may have forgotten the last that it said ([`ReadOnlyCluster::is_forgetful`]) it may vote twice in a term, or have
//! others count on what it lacks. No majority of three survives that, and what Raft promises is not asked of the group.
//!
//! Invariant: a node that was seen in a group counts for good.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use hedgerow_env::GroupId;
use hedgerow_pages::log::Steps;

use super::ReadOnlyCluster;
use crate::world::{Left, NodeIndex};

/// The nodes of each group.
#[derive(Debug, Default)]
pub(crate) struct Electorates(Mutex<BTreeMap<GroupId, BTreeSet<NodeIndex>>>);

impl Electorates {
    /// Notes who has a replica, and who has had one since the last look: it has left what it appended.
    pub(crate) fn look(&self, left: &[Left], cluster: &ReadOnlyCluster) {
        for (node, left) in left {
            if let Some(steps) = left.downcast_ref::<Steps>() {
                self.note(steps.group, *node);
            }
        }
        for (index, node) in cluster.nodes() {
            for replica in node.replicas() {
                self.note(replica.group(), index);
            }
        }
    }

    fn note(&self, group: GroupId, node: NodeIndex) {
        let mut groups = self.0.lock().expect("no panic under this lock");
        groups.entry(group).or_default().insert(node);
    }

    /// Whether none of the group's nodes can have forgotten what it said.
    pub(crate) fn remember(
        &self,
        group: GroupId,
        is_forgetful: impl Fn(NodeIndex) -> bool,
    ) -> bool {
        let groups = self.0.lock().expect("no panic under this lock");
        let nodes = groups.get(&group).into_iter().flatten();
        !nodes.copied().any(is_forgetful)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgetful_node_concerns_the_groups_that_it_was_in() {
        let electorates = Electorates::default();
        for (group, node) in [(1, 0), (1, 1), (2, 1)] {
            electorates.note(GroupId(group), NodeIndex(node));
        }
        let remember = |group| electorates.remember(GroupId(group), |node| node == NodeIndex(0));
        assert!(!remember(1));
        assert!(remember(2));
    }
}
