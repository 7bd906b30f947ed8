//! The cluster's iSCSI portals as SCSI target ports, and the state of each for a disk.
//!
//! Invariant: nodes that advertise one address, such as a virtual IP, are one port.

use std::collections::BTreeMap;

use hedgerow_env::{NodeId, VirtualDiskId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{ClusterView, DedicatedProxies, DiskEntry, DiskRecord, Extensions, Liveness};

/// The portal group tag of every portal below feature level 10.
const FORMER_GROUP_TAG: u16 = 1;

/// The field of a [`Portal`] that holds the address of its node's NVMe/TCP gateway, in UTF-8.
const TAG_NVME_ADDRESS: u16 = 219;

/// A node's iSCSI portal. A node that serves only NBD has one that exports no disk, so that changes
/// of reservations wait for that node too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Portal {
    /// Where initiators reach it: `host:port`.
    pub address: String,
    /// The names of the disks that it exports, sorted; `None` for all.
    pub exports: Option<Vec<String>>,
    /// Later fields: [`Portal::nvme_address`], [`Portal::has_chap`].
    pub extensions: Extensions,
}

impl Portal {
    /// Whether its configuration lets it export the disk of this name.
    #[must_use]
    pub fn exports_disk(&self, name: &str) -> bool {
        let names = self.exports.as_ref();
        names.is_none_or(|names| names.binary_search_by(|it| it.as_str().cmp(name)).is_ok())
    }

    /// Where NVMe/TCP hosts reach the same disks: `host:port`. `None` if the node has no such gateway.
    #[must_use]
    pub fn nvme_address(&self) -> Option<&str> {
        std::str::from_utf8(self.extensions.get(TAG_NVME_ADDRESS)?).ok()
    }

    /// Sets [`Portal::nvme_address`].
    pub fn set_nvme_address(&mut self, address: &str) {
        self.extensions.set(TAG_NVME_ADDRESS, address.into());
    }
}

/// What the root knows of a node's portal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortalRecord {
    /// The node.
    pub node: NodeId,
    /// Its relative target port identifier, from 1 on.
    pub port: u16,
    /// `None` while the node has no portal. It keeps its port.
    pub portal: Option<Portal>,
}

/// All portals.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortalTable {
    /// Rises with each change.
    pub revision: u64,
    /// The id of the newest disk that was created below feature level 10, or 0.
    pub newest_former_disk: u64,
    /// By node.
    pub records: Vec<PortalRecord>,
}

/// The asymmetric access state of a port for one disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PortState {
    /// It serves the disk, or takes it at the first request.
    Active,
    /// The disk is in use through another port.
    Standby,
    /// Its nodes are down.
    Unavailable,
}

/// One port through which a disk is exported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskPort {
    /// Its relative target port identifier.
    pub port: u16,
    /// Its target portal group tag for this disk.
    pub group_tag: u16,
    /// `host:port`.
    pub address: String,
    /// The nodes that advertise the address.
    pub nodes: Vec<NodeId>,
    /// Its state.
    pub state: PortState,
}

impl PortalTable {
    /// The record of `node`, if it has a portal.
    #[must_use]
    pub fn of(&self, node: NodeId) -> Option<(u16, &Portal)> {
        let record = self.records.iter().find(|record| record.node == node)?;
        Some((record.port, record.portal.as_ref()?))
    }

    /// open-iscsi refuses a login whose tag is not the one that it has stored, so the disks of an
    /// upgraded cluster keep theirs.
    fn group_tag(&self, disk: VirtualDiskId, port: u16) -> u16 {
        match disk.0 <= self.newest_former_disk {
            true => FORMER_GROUP_TAG,
            false => port,
        }
    }

    /// The ports that export `disk`, in order, while it is in use at the node `user`.
    #[must_use]
    pub fn ports_of(
        &self,
        disk: &DiskRecord,
        user: Option<NodeId>,
        dedicated: &DedicatedProxies,
        cluster: &ClusterView,
    ) -> Vec<DiskPort> {
        let mut ports = BTreeMap::new();
        for record in &self.records {
            let Some(portal) = &record.portal else {
                continue;
            };
            if !portal.exports_disk(&disk.name) || !dedicated.serves(record.node, disk.tenant) {
                continue;
            }
            let port = ports.entry(record.port).or_insert_with(|| DiskPort {
                port: record.port,
                group_tag: self.group_tag(disk.disk, record.port),
                address: portal.address.clone(),
                nodes: Vec::new(),
                state: PortState::Active,
            });
            port.nodes.push(record.node);
        }
        for port in ports.values_mut() {
            if port.nodes.iter().all(|node| cluster.is_node_down(*node)) {
                port.state = PortState::Unavailable;
            } else if user.is_some_and(|user| !port.nodes.contains(&user)) {
                port.state = PortState::Standby;
            }
        }
        ports.into_values().collect()
    }
}

impl ClusterView {
    /// Whether the node is down or has failed.
    #[must_use]
    pub fn is_node_down(&self, node: NodeId) -> bool {
        matches!(self.node_liveness(node), Liveness::Down | Liveness::Failed)
    }
}

impl DiskEntry {
    /// The node that holds the disk alone, and has reported clients of it.
    #[must_use]
    pub fn holder_with_clients(&self) -> Option<NodeId> {
        let holder = self.record.attachments.first()?.session.node;
        let has_clients = self.clients.iter().any(|(node, _)| *node == holder);
        (has_clients && !self.record.policy.clustered).then_some(holder)
    }

    /// That node, unless it is down.
    #[must_use]
    pub fn user(&self, cluster: &ClusterView) -> Option<NodeId> {
        self.holder_with_clients()
            .filter(|holder| !cluster.is_node_down(*holder))
    }
}

envelope! { PortalRecord = 252 v 1 }
