//! Tells the world when the rebuild of a node begins, for the faults that wait for that.
//!
//! A node is being rebuilt while a container has replaced it, it is down or the root counts it so, and a new member still
//! lacks blobs. That also covers an empty node under the old name, which has a new id.
//! Invariant: a plan in which no fault waits for a rebuild starts no task here, and so keeps its trace.

use std::collections::BTreeMap;

use hedgerow_env::NodeId;
use hedgerow_pages::shard::inspect::{self, Placed};
use hedgerow_protocol::{Liveness, MemberState, ROOT_GROUP};

use crate::cluster::Cluster;
use crate::oracles::census::read_replica;
use crate::plan::survival::with_nested;
use crate::world::{FaultAction, NodeStatus, REBUILD, TimedFault};

/// Watches the shards' leaders, if some fault waits for a rebuild.
pub(crate) fn watch(cluster: &Cluster) {
    let waits = |fault: &TimedFault| match fault.action.innermost() {
        FaultAction::AtPhase(_, event, _) => event == REBUILD,
        _ => false,
    };
    if with_nested(&cluster.plan().faults).into_iter().any(waits) {
        let watched = cluster.clone();
        cluster.spawn("rebuild-watch", async move { announce(&watched).await });
    }
}

/// Looks whenever a store has learnt what it lacks: copying a few blobs takes less than any pause between looks.
async fn announce(cluster: &Cluster) {
    let world = cluster.world();
    let running = || {
        let nodes = cluster.nodes().into_iter();
        BTreeMap::from_iter(nodes.map(|(index, node)| (node.id(), index)))
    };
    let mut indexes = running();
    loop {
        world.await_catch_up().await;
        let running = running();
        indexes.extend(&running);
        let mut nodes = cluster.nodes();
        nodes.retain(|(index, _)| world.status(*index) == NodeStatus::Up);
        for (_, node) in nodes {
            for replica in node.replicas() {
                if replica.group() == ROOT_GROUP || !replica.leadership().is_leader {
                    continue;
                }
                let placed = read_replica(cluster, &*replica, |it| inspect::placements(it).ok());
                let placed = placed.await.unwrap_or_default();
                let view = node.groups().directory().view();
                let is_lost = |id: &NodeId| {
                    let liveness = view.record(*id).map(|record| view.liveness_of(record));
                    !running.contains_key(id) || liveness != Some(Liveness::Up)
                };
                let lost = placed.iter().flat_map(replaced).filter(is_lost);
                for index in lost.filter_map(|id| indexes.get(&id)) {
                    world.event_began(*index, REBUILD);
                }
            }
        }
    }
}

/// The nodes whose copies of the container are being made again.
fn replaced(placed: &Placed) -> impl Iterator<Item = NodeId> {
    let members = placed.placement.members.iter();
    let is_copying = (members.clone())
        .any(|one| one.state == MemberState::Filling && placed.lacking.contains(&one.store));
    let resting = members.filter(move |one| is_copying && one.state == MemberState::Resting);
    resting.map(|one| one.node)
}

#[cfg(test)]
mod tests {
    use hedgerow_env::StoreId;

    use super::*;
    use crate::oracles::census::fixtures::placed;

    #[test]
    fn a_resting_member_is_rebuilt_only_while_its_substitute_lacks_blobs() {
        let mut container = placed(&[1, 2, 3, 4]);
        container.placement.members[0].state = MemberState::Resting;
        container.placement.members[3].state = MemberState::Filling;
        container.lacking = vec![StoreId(1)];
        assert_eq!(replaced(&container).count(), 0);
        container.lacking.push(StoreId(4));
        assert_eq!(Vec::from_iter(replaced(&container)), [NodeId(1)]);
    }
}
