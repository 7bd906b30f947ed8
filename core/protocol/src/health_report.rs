//! What nodes report of the cluster's healing.
//!
//! Invariant: a sum that lacks some shard names it.

use hedgerow_env::{GroupId, NodeId, VirtualDiskId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    BucketStatus, ClusterReport, ClusterState, DiskReplication, DiskReport, Extensions,
    ReplicationReport, TAG_SHARED_COPIES, decode, encode,
};

/// The field of a [`DiskReport`] or a [`BucketStatus`] that holds its encoded [`DiskReplication`].
pub const TAG_DISK_REPLICATION: u16 = 16;
/// The field of a [`HealthReport`] that says why some node cannot stop.
const TAG_STOP_WARNING: u16 = 127;
/// A longer reason is cut off there, so that the field fits into [`Extensions`].
const REASON_CHARS_MAX: usize = 256;

/// The state of the cluster, with the state of its copies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// Nodes, shards, pools and totals.
    pub cluster: ClusterReport,
    /// The settings, and the status of nodes and stores.
    pub state: ClusterState,
    /// The nodes that have a replica of the root.
    pub root_members: Vec<NodeId>,
    /// Every disk with its name.
    pub disks: Vec<(VirtualDiskId, String)>,
    /// The sum of the shards' reports.
    pub replication: ReplicationReport,
    /// Shards that the sum lacks: they have no leader, or one of an older release.
    pub unreported: Vec<GroupId>,
    /// Later fields: [`TAG_CLUSTER_CONDITIONS`](crate::TAG_CLUSTER_CONDITIONS).
    pub extensions: Extensions,
}

impl HealthReport {
    /// Why some node cannot stop now, and whether that degrades the health. `None` if every node
    /// can stop, or if an older release made the report.
    #[must_use]
    pub fn stop_warning(&self) -> Option<(String, bool)> {
        let (degrades, text) = self.extensions.get(TAG_STOP_WARNING)?.split_first()?;
        Some((String::from_utf8_lossy(text).into_owned(), *degrades != 0))
    }

    /// Sets [`HealthReport::stop_warning`].
    pub fn set_stop_warning(&mut self, text: &str, degrades: bool) {
        let mut field = vec![u8::from(degrades)];
        field.extend_from_slice(text.as_bytes());
        self.extensions.set(TAG_STOP_WARNING, field);
    }
}

impl ReplicationReport {
    /// Adds the report of another shard.
    pub fn add(&mut self, other: Self) {
        self.add_work_periods(other.work_periods());
        merge(
            &mut self.disks,
            other.disks,
            |one| one.disk,
            |sum, part| {
                sum.containers += part.containers;
                sum.stored_bytes += part.stored_bytes;
                sum.under_replicated_bytes += part.under_replicated_bytes;
                sum.in_flight_bytes += part.in_flight_bytes;
                sum.misplaced_bytes += part.misplaced_bytes;
                sum.unavailable_bytes += part.unavailable_bytes;
                sum.stalled_containers += part.stalled_containers;
                sum.blocked_containers += part.blocked_containers;
                if let Some(tiers) = part.tiers() {
                    sum.add_tiers(tiers);
                }
                if let Some(domain) = part.lent_to() {
                    sum.set_lent_to(domain);
                }
                if let Some(coded) = part.coded() {
                    sum.add_coded(coded);
                }
                sum.add_leftover_bytes(part.leftover_bytes());
                sum.add_shared(part.shared());
                sum.add_lost_bytes(part.lost_bytes());
                sum.add_waiting_for_room(part.waiting_for_room_bytes());
                sum.blocked_reason = sum.blocked_reason.take().or(part.blocked_reason);
            },
        );
        merge(
            &mut self.stores,
            other.stores,
            |one| one.store,
            |sum, part| {
                sum.containers += part.containers;
                sum.stored_bytes += part.stored_bytes;
                sum.last_copy_containers += part.last_copy_containers;
                sum.quorum_containers += part.quorum_containers;
                sum.blocked_containers += part.blocked_containers;
            },
        );
        merge(
            &mut self.activities,
            other.activities,
            |one| one.kind,
            |sum, part| {
                sum.containers += part.containers;
                sum.left_bytes += part.left_bytes;
                sum.done_bytes += part.done_bytes;
                sum.bytes_per_second += part.bytes_per_second;
            },
        );
    }

    /// The copies of `disk`; all zero if it has no container.
    #[must_use]
    pub fn disk(&self, disk: VirtualDiskId) -> DiskReplication {
        match self.disks.binary_search_by_key(&disk, |one| one.disk) {
            Ok(position) => self.disks[position].clone(),
            Err(_) => DiskReplication {
                disk,
                ..DiskReplication::default()
            },
        }
    }
}

/// Adds `parts` to `sums`, which is sorted by `key` and stays so.
fn merge<T, K: Ord>(
    sums: &mut Vec<T>,
    parts: Vec<T>,
    key: impl Fn(&T) -> K,
    add: impl Fn(&mut T, T),
) {
    for part in parts {
        match sums.binary_search_by_key(&key(&part), &key) {
            Ok(position) => add(&mut sums[position], part),
            Err(position) => sums.insert(position, part),
        }
    }
}

impl DiskReport {
    /// The state of the disk's copies, if every shard reported it.
    #[must_use]
    pub fn replication(&self) -> Option<DiskReplication> {
        decode(self.extensions.get(TAG_DISK_REPLICATION)?).ok()
    }

    /// Sets [`DiskReport::replication`].
    pub fn set_replication(&mut self, copies: DiskReplication) {
        attach(copies, &mut self.extensions);
    }
}

impl BucketStatus {
    /// The state of the bucket's copies, if every shard reported it.
    #[must_use]
    pub fn replication(&self) -> Option<DiskReplication> {
        decode(self.extensions.get(TAG_DISK_REPLICATION)?).ok()
    }

    /// Sets [`BucketStatus::replication`].
    pub fn set_replication(&mut self, copies: DiskReplication) {
        attach(copies, &mut self.extensions);
    }
}

fn attach(mut copies: DiskReplication, extensions: &mut Extensions) {
    let cut = |reason: String| reason.chars().take(REASON_CHARS_MAX).collect();
    copies.blocked_reason = copies.blocked_reason.map(cut);
    // It may name another tenant's clone, and clients do not read it.
    copies.extensions.remove(TAG_SHARED_COPIES);
    extensions.set(TAG_DISK_REPLICATION, encode(&copies).to_vec());
}

envelope! { DiskReplication = 74 v 1 }

#[cfg(test)]
mod tests {
    use super::*;

    fn shard(disks: &[(u64, u64)]) -> ReplicationReport {
        let disk = |&(disk, under_replicated_bytes): &(u64, u64)| DiskReplication {
            disk: VirtualDiskId(disk),
            under_replicated_bytes,
            ..DiskReplication::default()
        };
        ReplicationReport {
            disks: disks.iter().map(disk).collect(),
            ..ReplicationReport::default()
        }
    }

    #[test]
    fn the_reports_of_shards_add_up_by_disk() {
        let mut sum = ReplicationReport::default();
        sum.add(shard(&[(2, 10), (5, 1)]));
        sum.add(shard(&[(1, 7), (2, 20)]));
        assert_eq!(sum, shard(&[(1, 7), (2, 30), (5, 1)]));
        let lacking = |disk| sum.disk(VirtualDiskId(disk)).under_replicated_bytes;
        assert_eq!((lacking(2), lacking(3)), (30, 0));
    }
}
