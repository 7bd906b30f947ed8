//! Where the copies of a disk are, summed from the shards.
//!
//! Invariant: a shard that did not report is named in a warning.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{GroupId, NodeId, StoreId};
use hedgerow_net::GroupError;
use hedgerow_protocol::{
    CopiesReport, DiskRecord, Extensions, NodeHolding, NodeState, ShardReply, ShardRequest,
    Topology,
};

use super::Surveyor;

/// For all pages of one shard together; well below the client's time-out of 20 s.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(4);

/// The placed containers, and for each node its containers and bytes.
type ShardHoldings = (u64, Vec<(NodeId, u64, u64)>);

impl Surveyor {
    pub(in crate::admin) async fn locate(&self, disk: &DiskRecord) -> CopiesReport {
        let topology = self.cluster.known_topology().await;
        let shards = self.groups.directory().shards();
        let parts = join_all(shards.iter().map(|group| self.holdings(*group, disk))).await;
        let mut report = CopiesReport::default();
        let mut nodes = BTreeMap::new();
        for (group, part) in shards.iter().zip(parts) {
            let (containers, held) = part.unwrap_or_else(|error| {
                let warning = format!("the copies in shard {} are unknown: {error}", group.0);
                report.warnings.push(warning);
                ShardHoldings::default()
            });
            report.containers += containers;
            for (node, containers, stored_bytes) in held {
                let sum = nodes.entry(node).or_insert_with(|| empty(&topology, node));
                sum.containers += containers;
                sum.stored_bytes += stored_bytes;
            }
        }
        report.nodes = nodes.into_values().collect();
        (report.nodes).sort_by(|a, b| (&a.location, &a.name).cmp(&(&b.location, &b.name)));
        report
    }

    /// The stored bytes of a disk in each store. Needs feature level 25.
    pub(in crate::admin) async fn bytes_by_store(
        &self,
        disk: &DiskRecord,
    ) -> Result<BTreeMap<StoreId, u64>, GroupError> {
        let mut sums = BTreeMap::new();
        for group in self.groups.directory().shards() {
            let mut after = None;
            loop {
                let request = ShardRequest::StoreCopies(disk.family, disk.disk, after);
                let reply = self.groups.shard(group, request, LOCATE_TIMEOUT).await?;
                let ShardReply::StoreCopies(held, next) = reply else {
                    return Err(GroupError::Unexpected { group });
                };
                for (store, bytes) in held {
                    *sums.entry(store).or_default() += bytes;
                }
                after = next;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(sums)
    }

    async fn holdings(
        &self,
        group: GroupId,
        disk: &DiskRecord,
    ) -> Result<ShardHoldings, GroupError> {
        let deadline = self.env.now() + LOCATE_TIMEOUT;
        let (mut sum, mut after) = (ShardHoldings::default(), None);
        loop {
            let request = ShardRequest::Copies {
                family: disk.family,
                disk: disk.disk,
                after,
            };
            let left = deadline.since(self.env.now());
            let ShardReply::Copies {
                containers,
                held,
                next,
            } = self.groups.shard(group, request, left).await?
            else {
                return Err(GroupError::Unexpected { group });
            };
            sum.0 += containers;
            sum.1.extend(held);
            after = next;
            if after.is_none() {
                return Ok(sum);
            }
        }
    }
}

/// A node that holds nothing yet. One that was removed goes by its id.
fn empty(topology: &Topology, node: NodeId) -> NodeHolding {
    let record = topology.nodes.iter().find(|record| record.node == node);
    NodeHolding {
        node,
        name: record.map_or_else(|| format!("{:016x}", node.0), |one| one.name.clone()),
        location: record.map(|one| one.location.clone()).unwrap_or_default(),
        state: record.map_or(NodeState::Down, |one| one.state),
        containers: 0,
        stored_bytes: 0,
        extensions: Extensions::default(),
    }
}
