//! Nodes that were added to the running cluster are members like the others: the root has them, up and
//! with their stores, and containers that are placed from now on name them.
//!
//! Asked last, for it makes a disk of its own: with as many containers as it has, each of which names
//! each store by a hash of both, a store that may be named at all is named.

use std::collections::BTreeSet;

use hedgerow_env::StoreId;
use hedgerow_protocol::{NodeState, Policy, RootAnswer, RootQuery, Topology};

use super::new_disk::{self, ASK_TIMEOUT, NewDisk, eventually};
use crate::failure::Failure;
use crate::plan::Addition;
use crate::view::ReadOnlyCluster;
use crate::view::asking::on_node;
use crate::world::World;

const ORACLE: &str = "members";
/// Of the disk of this question.
const CONTAINERS: u64 = 96;

/// Checks every node of `additions`.
///
/// # Errors
/// One of them is not known to be up, or no new container names its store.
pub async fn check(
    world: &World,
    cluster: &ReadOnlyCluster,
    additions: &[Addition],
) -> Result<(), Failure> {
    let mut additions = additions.to_vec();
    additions.retain(|addition| !cluster.is_gone(addition.node));
    let additions = &additions[..];
    if additions.is_empty() {
        return Ok(());
    }
    eventually(world, ORACLE, async || {
        known_to_be_up(world, cluster, additions).await
    })
    .await?;
    let policy = Policy {
        replication_factor: u8::try_from(cluster.nodes().len()).unwrap_or(3).min(3),
        ..Policy::default()
    };
    let new = NewDisk {
        oracle: ORACLE,
        containers: CONTAINERS,
        policy,
    };
    let disk = new.make(world, cluster).await?;
    let placements = new_disk::placements(cluster, &disk, ORACLE).await?;
    let members = placements
        .values()
        .flat_map(|placement| placement.writable());
    let named: BTreeSet<StoreId> = members.map(|member| member.store).collect();
    for addition in additions {
        let node = cluster.node(addition.node);
        let mut stores = node.iter().flat_map(|node| node.stores());
        if !stores.any(|store| named.contains(&store.id())) {
            let text = format!(
                "node {} was added to the cluster, but no new container was placed on it",
                addition.node
            );
            return Err(Failure::correctness(ORACLE, text));
        }
    }
    Ok(())
}

/// Whether the root, and every node's copy of its topology, has every added node,
/// as one that is up and has a store.
async fn known_to_be_up(
    world: &World,
    cluster: &ReadOnlyCluster,
    additions: &[Addition],
) -> Result<(), String> {
    let Some((_, asked)) = cluster.nodes().into_iter().next() else {
        return Err("no node runs".into());
    };
    let groups = asked.groups().clone();
    let asking = async move {
        groups
            .root_query(RootQuery::Topology, ASK_TIMEOUT)
            .await
            .ok()
    };
    let Some(RootAnswer::Topology(topology)) = on_node(world, &asked, asking).await.flatten()
    else {
        return Err("the root does not answer".into());
    };
    are_members(&topology, cluster, additions)?;
    // A shard's leader places by its own copy, which follows the root's within seconds.
    for (index, node) in cluster.nodes() {
        are_members(&node.groups().directory().topology(), cluster, additions)
            .map_err(|lack| format!("in the topology of node {index}, {lack}"))?;
    }
    Ok(())
}

fn are_members(
    topology: &Topology,
    cluster: &ReadOnlyCluster,
    additions: &[Addition],
) -> Result<(), String> {
    for addition in additions {
        let node = cluster.node(addition.node).map(|node| node.id());
        let record = topology
            .nodes
            .iter()
            .find(|record| Some(record.node) == node);
        let is_member =
            record.is_some_and(|record| record.state == NodeState::Up && !record.stores.is_empty());
        if !is_member {
            let text = format!(
                "the added node {} is not up with a store; its record is {record:?}",
                addition.node
            );
            return Err(text);
        }
    }
    Ok(())
}
