//! Which disks are meant to go on without any one node, and which nodes their writes wait for.

use std::collections::BTreeSet;

use hedgerow_env::NodeId;
use hedgerow_protocol::{PlacementRule, Policy};

use super::{Fitness, Rules, Store, Stores};

/// The fewest copies that keep a write quorum without one of them.
pub(crate) const REDUNDANT_COPIES: u8 = 3;

/// Whether the writes of a disk with `policy` must reach two failure domains, and are meant to go
/// on without any one node.
#[must_use]
pub fn is_spread(policy: &Policy) -> bool {
    policy.placement != PlacementRule::Agnostic && is_redundant(policy)
}

/// Whether a disk with `policy` has enough copies to do without any one node.
#[must_use]
pub fn is_redundant(policy: &Policy) -> bool {
    policy.replication_factor >= REDUNDANT_COPIES
}

/// The stores that a new container with `rules` may be placed on.
pub(crate) fn usable_stores<'a>(stores: &'a Stores, rules: &Rules) -> Vec<&'a Store> {
    Vec::from_iter(stores.iter().filter(|store| {
        rules.allows(store) && !store.is_draining && store.fitness() != Fitness::Failed
    }))
}

/// Whether writes under `rules` wait for `node`: the other nodes that are present share one failure
/// domain, and are too few to hold all copies. A member outside that domain then has no substitute.
pub(crate) fn needs_for_spread(
    stores: &Stores,
    rules: &Rules,
    node: NodeId,
    is_present: impl Fn(&Store) -> bool,
) -> bool {
    let usable = usable_stores(stores, rules);
    let domains = |stores: &[&Store]| {
        BTreeSet::from_iter(stores.iter().map(|store| rules.domain(&store.location))).len()
    };
    let mut others = usable.clone();
    others.retain(|store| store.node != node && is_present(store));
    let other_nodes = BTreeSet::from_iter(others.iter().map(|store| store.node)).len();
    usable.iter().any(|store| store.node == node)
        && domains(&usable) > 1
        && domains(&others) < 2
        && other_nodes < rules.policy.replication_factor.into()
}
