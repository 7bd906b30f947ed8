//! Nodes that have not every role: in some seeds a node or two keep no metadata, or no blobs. Everybody is a proxy.
//!
//! Drawn when all else is, from a stream of its own. Invariants: the first nodes, which found the cluster, have every role;
//! as many keep blobs as the disk with the most copies needs, and one more.

use std::collections::BTreeSet;

use hedgerow_env::Random;
use hedgerow_protocol::Roles;
use serde::{Deserialize, Serialize};

use super::Plan;
use super::classes::Class;
use crate::world::NodeIndex;

/// Of so many seeds that tell no scenario one has such nodes, where there are enough.
const ONE_OF: u64 = 4;
/// They found the cluster.
const FOUNDERS: u16 = 3;

/// What a node does not do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Lack {
    /// It has no replica of metadata.
    Pages,
    /// It keeps no blobs.
    Hblock,
}

/// A node that lacks a role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Specialist {
    /// Which.
    pub node: NodeIndex,
    /// What it does not do.
    pub lacks: Lack,
}

impl Specialist {
    /// In words, for whoever reads a tape.
    #[must_use]
    pub fn text(&self) -> String {
        let what = match self.lacks {
            Lack::Pages => "metadata",
            Lack::Hblock => "blobs",
        };
        format!("{} keeps no {what}\n", self.node)
    }
}

impl Plan {
    /// What a node does.
    #[must_use]
    pub fn roles(&self, node: NodeIndex) -> Roles {
        let mut special = self.specialists.iter().filter(|one| one.node == node);
        match special.next().map(|one| one.lacks) {
            None => Roles::ALL,
            Some(Lack::Pages) => Roles::HBLOCK.with(Roles::PROXY),
            Some(Lack::Hblock) => Roles::PAGES.with(Roles::PROXY),
        }
    }
}

/// Gives some plans such nodes.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    if !Class::Specialists.is_due(random, ONE_OF, wanted) {
        return;
    }
    let copies = plan.policies_mut().map(|policy| policy.replication_factor);
    let copies = u16::from(copies.max().unwrap_or_default());
    let spare = plan.founders().saturating_sub(copies.max(FOUNDERS) + 1);
    let mut chosen = BTreeSet::new();
    for _ in 0..spare.min(2) {
        let number = random.below(u64::from(plan.founders() - FOUNDERS));
        chosen.insert(FOUNDERS + u16::try_from(number).expect("few nodes"));
    }
    for number in chosen {
        plan.specialists.push(Specialist {
            node: NodeIndex(number),
            lacks: [Lack::Pages, Lack::Hblock][random.index(2)],
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enough_nodes_have_every_role() {
        let mut special = 0;
        for seed in 0..300 {
            let mut plan = crate::run::draw(seed);
            let most = plan.policies_mut().map(|policy| policy.replication_factor);
            let most = usize::from(most.max().expect("a disk"));
            let has = |role| {
                let nodes = (0..plan.founders()).map(NodeIndex);
                nodes
                    .filter(|node| plan.roles(*node).contains(role))
                    .count()
            };
            special += usize::from(!plan.specialists.is_empty());
            if !plan.specialists.is_empty() {
                assert!(has(Roles::HBLOCK) > most, "seed {seed}");
                assert!(has(Roles::PAGES) >= 3, "seed {seed}");
            }
        }
        assert!(special > 10, "{special} of 300");
    }
}
