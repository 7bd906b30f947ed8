//! Waits until every node runs with its stores, and no member lacks a blob.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::HaltReason;
use hedgerow_net::GroupClient;
use hedgerow_protocol::{ShardReply, ShardRequest, ShardStatistics};

use super::Cluster;
use super::attendance::{Attendance, disks_without_store};
use crate::failure::Failure;
use crate::oracles::{self, disks};
use crate::plan::nanoseconds;
use crate::view::asking::{ASK_TIMEOUT, LOOK_PAUSE, on_node};
use crate::world::{NodeIndex, World};

/// Once the cluster serves again, every member has its blobs within this time.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until no copy is missing but on disks that are lost.
pub(crate) async fn converge(world: &World, cluster: &Cluster) -> Result<(), Failure> {
    let give_up = world.now_ns() + nanoseconds(CONVERGE_TIMEOUT);
    let mut last = String::from("no shard has answered");
    let mut attendance = Attendance::default();
    let mut halts = BTreeMap::<NodeIndex, HaltReason>::new();
    while world.now_ns() < give_up {
        world.sleep(LOOK_PAUSE * 2).await;
        for index in cluster.indexes() {
            halts.extend(world.halted(index).map(|reason| (index, reason)));
            cluster.start_again(index);
        }
        attendance.look(world, cluster, false);
        if let Some(absentee) = absentee(cluster) {
            last = format!("{absentee}; the last reasons for which nodes halted: {halts:?}");
            continue;
        }
        let Some((_, node)) = cluster.nodes().into_iter().next() else {
            continue;
        };
        let groups = node.groups().clone();
        match on_node(world, &node, async move { statistics(&groups).await })
            .await
            .flatten()
        {
            Some(statistics) if statistics.incomplete == 0 => match outsider(cluster) {
                None => return Ok(()),
                Some((index, other)) => last = format!("node {index} is not known to node {other}"),
            },
            Some(statistics) => {
                last = format!(
                    "{} copies of blobs are still missing",
                    statistics.incomplete
                );
                if cluster.lost_disks() > 0
                    && outsider(cluster).is_none()
                    && lacks_only_what_is_lost(world, cluster).await
                {
                    return Ok(());
                }
            }
            None => "a shard does not answer".clone_into(&mut last),
        }
    }
    Err(Failure::liveness(
        "convergence",
        format!("the cluster has not healed {CONVERGE_TIMEOUT:?} after the faults: {last}"),
    ))
}

/// The first node that is down or runs without a store, unless that is lost for good.
pub(crate) fn absentee(cluster: &Cluster) -> Option<String> {
    let mut indexes = cluster.indexes().into_iter();
    indexes.find_map(|index| {
        let Some(node) = cluster.node(index) else {
            return (!cluster.is_gone(index)).then(|| format!("node {index} is down"));
        };
        let mut disks = disks_without_store(cluster, &node).into_iter();
        let lacks = disks.any(|disk| !cluster.is_dead_disk(index, disk));
        lacks.then(|| format!("node {index} runs without one of its stores"))
    })
}

/// A node that runs and another that does not know of it.
fn outsider(cluster: &Cluster) -> Option<(NodeIndex, NodeIndex)> {
    let nodes = cluster.nodes();
    let known_to = |other: &hedgerow_node::Node, node: &hedgerow_node::Node| {
        let topology = other.groups().directory().topology();
        topology.nodes.iter().any(|record| record.node == node.id())
    };
    nodes.iter().find_map(|(index, node)| {
        let ignorant = nodes.iter().find(|(_, other)| !known_to(other, node));
        ignorant.map(|(other, _)| (*index, *other))
    })
}

async fn lacks_only_what_is_lost(world: &World, cluster: &Cluster) -> bool {
    let Ok(disks) = disks::disks(world, cluster).await else {
        return false;
    };
    let lacking = oracles::copies::lacking_elsewhere(cluster, &disks, cluster.lost_disks());
    lacking.await.is_ok()
}

async fn statistics(groups: &GroupClient) -> Option<ShardStatistics> {
    let mut sum = ShardStatistics::default();
    for group in groups.directory().shards() {
        match groups
            .shard(group, ShardRequest::Statistics, ASK_TIMEOUT)
            .await
        {
            Ok(ShardReply::Statistics(one)) => {
                sum.containers += one.containers;
                sum.blobs += one.blobs;
                sum.incomplete += one.incomplete;
                sum.under_replicated_bytes += one.under_replicated_bytes;
            }
            _ => return None,
        }
    }
    Some(sum)
}
