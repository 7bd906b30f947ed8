//! The last known pools, drives and time of contact of each node, in the root's records.
//! They describe a node that is down to whoever repairs it.
//!
//! Invariants: an inventory is written only when it has changed. A recorded drive is never shown
//! as healthy. A record that cannot be read fails no report.
//! Does not: decide when to record. The process of the root's leader asks once a minute.

use std::collections::BTreeMap;

use futures_util::future::join;
use hedgerow_admin::PoolDirectories;
use hedgerow_env::{NodeId, WallTime};
use hedgerow_protocol::{
    ClusterReport, DriveReport, Envelope, Extensions, NodeDrives, NodeRecord, NodeReply,
    NodeRequest, PoolReport, RECORD_VALUE_BYTES_MAX, RecordTable, SmartReport, SmartVerdict,
    encode,
};
use serde::{Deserialize, Serialize};

use super::Nodes;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::{AdminError, Pending};

pub(super) const TABLE: RecordTable = RecordTable(20);
const INVENTORY: &[u8] = b"i";
const CONTACTS: &[u8] = b"c";
/// A contact takes at most 18 bytes, so this many fit into a record.
const CONTACTS_PER_RECORD: usize = 512;

/// The pools and drives that one node last reported.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Inventory {
    directories: PoolDirectories,
    drives: Vec<DriveReport>,
    extensions: Extensions,
}

impl Envelope for Inventory {
    const KIND: u16 = 491;
    const VERSION: u16 = 1;
}

/// When each of some nodes last answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Contacts(Vec<(NodeId, WallTime)>);

impl Envelope for Contacts {
    const KIND: u16 = 492;
    const VERSION: u16 = 1;
}

impl Inventory {
    /// This inventory after a node's answers. A node that has just started has not surveyed its
    /// drives yet, and keeps the recorded ones.
    fn updated(mut self, pools: &[PoolReport], report: Option<&NodeDrives>) -> Self {
        let named = |pool: &PoolReport| Some((pool.store?, pool.directory.clone()));
        self.directories.pools = pools.iter().filter_map(named).collect();
        if let Some(report) = report.filter(|it| it.problem.is_none() || !it.drives.is_empty()) {
            self.drives = report.drives.iter().map(without_readings).collect();
        }
        // The drives of pools come first, so they are the last to be cut.
        while encode(&self).len() > RECORD_VALUE_BYTES_MAX {
            if self.drives.pop().is_none() {
                self.directories.pools.pop();
            }
        }
        self
    }
}

/// `drive` without the SMART figures, which change all the time. A predicted failure stays.
fn without_readings(drive: &DriveReport) -> DriveReport {
    let mut kept = drive.clone();
    kept.smart = SmartReport::default();
    if drive.smart.verdict == SmartVerdict::Failing {
        kept.smart.verdict = SmartVerdict::Failing;
        kept.smart.findings.clone_from(&drive.smart.findings);
    }
    kept
}

fn inventory_key(node: NodeId) -> Vec<u8> {
    [INVENTORY, &node.0.to_be_bytes()].concat()
}

impl Nodes {
    /// Records what the nodes that answer report at `now`, and forgets removed nodes.
    #[inline(never)]
    pub(in crate::admin) fn record_last_known(&self, now: WallTime) -> Pending<'_, ()> {
        Box::pin(async move {
            let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
            let nodes = &view.topology.nodes;
            let pools = self.cluster.ask_unless_down(nodes, &NodeRequest::Pools);
            let drives = self.cluster.ask_unless_down(nodes, &NodeRequest::Drives);
            let (pools, drives) = join(pools, drives).await;
            let mut stored = BTreeMap::from_iter(self.cluster.records(TABLE, INVENTORY).await?);
            let mut contacts = self.contacts().await?;
            contacts.retain(|node, _| view.record(*node).is_some());
            for ((node, pools), drives) in nodes.iter().zip(pools).zip(drives) {
                let key = inventory_key(node.node);
                let before: Inventory = stored.remove(&key).unwrap_or_default();
                let Some(NodeReply::Pools(pools)) = pools else {
                    continue;
                };
                contacts.insert(node.node, now);
                let drives = match &drives {
                    Some(NodeReply::Drives(report)) => Some(&**report),
                    _ => None,
                };
                let after = before.clone().updated(&pools, drives);
                if after != before {
                    self.set_inventory(&key, Some(after)).await?;
                }
            }
            for key in stored.into_keys() {
                self.set_inventory(&key, None).await?;
            }
            self.set_contacts(contacts).await
        })
    }

    async fn set_inventory(&self, key: &[u8], row: Option<Inventory>) -> Result<(), AdminError> {
        self.cluster
            .update_record(TABLE, key, |_| Ok(row.clone()))
            .await?;
        Ok(())
    }

    async fn set_contacts(&self, contacts: BTreeMap<NodeId, WallTime>) -> Result<(), AdminError> {
        let contacts = Vec::from_iter(contacts);
        for (number, part) in (0..=u8::MAX).zip(contacts.chunks(CONTACTS_PER_RECORD)) {
            let key = [CONTACTS, &[number]].concat();
            self.cluster
                .update_record(TABLE, &key, |_| Ok(Some(Contacts(part.to_vec()))))
                .await?;
        }
        Ok(())
    }

    async fn contacts(&self) -> Result<BTreeMap<NodeId, WallTime>, AdminError> {
        let rows = self.cluster.records::<Contacts>(TABLE, CONTACTS).await?;
        // A cluster that has shrunk leaves its last record behind, so earlier records win.
        Ok(rows.into_iter().rev().flat_map(|(_, row)| row.0).collect())
    }

    async fn inventory(&self, node: NodeId) -> Inventory {
        let read = self.cluster.record(TABLE, &inventory_key(node)).await;
        read.ok().and_then(|(row, _)| row).unwrap_or_default()
    }

    /// When `node` last answered, to within the minute between two recordings.
    pub(super) async fn last_contact(&self, node: NodeId) -> Option<WallTime> {
        self.contacts().await.ok()?.remove(&node)
    }

    /// The drives that `node` last reported. Their health is unknown, unless they were failing.
    pub(super) async fn last_known_drives(&self, node: NodeId) -> Vec<DriveReport> {
        self.inventory(node).await.drives
    }

    /// Adds the last known directories of the pools that `report` lacks.
    pub(in crate::admin) async fn add_last_known_pools(&self, report: &mut ClusterReport) {
        let is_silent = |node: &&NodeRecord| report.pools.iter().all(|(id, _)| *id != node.node);
        let silent = report.status.view.nodes.iter().filter(is_silent);
        let silent = Vec::from_iter(silent.map(|node| inventory_key(node.node)));
        if silent.is_empty() {
            return;
        }
        let rows = self.cluster.records::<Inventory>(TABLE, INVENTORY).await;
        let mut directories = PoolDirectories::default();
        for (key, row) in rows.unwrap_or_default() {
            if silent.contains(&key) {
                directories.pools.extend(row.directories.pools);
            }
        }
        directories.attach_to(report);
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::StoreId;

    use super::*;

    fn report(count: usize, celsius: u64) -> NodeDrives {
        let mut drive = DriveReport::default();
        drive.model = Some("m".repeat(100));
        drive.smart.temperature_celsius = Some(celsius);
        let mut report = NodeDrives::default();
        report.drives = vec![drive; count];
        report
    }

    #[test]
    fn an_inventory_fits_a_record_and_changes_only_with_the_drives() {
        let full = Inventory::default().updated(&[], Some(&report(256, 30)));
        assert!(encode(&full).len() <= RECORD_VALUE_BYTES_MAX && full.drives.len() > 128);
        assert_eq!(full.clone().updated(&[], Some(&report(256, 31))), full);
        let mut starting = report(0, 0);
        assert_eq!(full.clone().updated(&[], Some(&starting)).drives, []);
        starting.problem = Some("not surveyed yet".into());
        assert_eq!(full.clone().updated(&[], Some(&starting)), full);
    }

    #[test]
    fn the_records_have_their_golden_bytes() {
        let mut inventory = Inventory::default();
        inventory.directories.pools.push((StoreId(5), "p".into()));
        assert_eq!(
            encode(&inventory.directories),
            [234, 1, 1, 0, 1, 5, 1, b'p'][..]
        );
        assert_eq!(encode(&inventory), [235, 1, 1, 0, 1, 5, 1, b'p', 0, 0][..]);
        let contacts = Contacts(vec![(NodeId(2), WallTime(9))]);
        assert_eq!(encode(&contacts), [236, 1, 1, 0, 1, 2, 9][..]);
    }
}
