//! The CHAP of a node's portal, as a demand on every gateway of the disks that the portal exports.
//!
//! Invariant: the root stores only that a portal has a secret. The secret stays in the node's file.
//! Does not: enforce the demand. The gateways do, from feature level 25 on.

use hedgerow_env::NodeId;

use crate::{AccessRules, DiskEntry, DiskReport, Extensions, Portal, PortalTable};

/// The field of a [`Portal`], without a value, whose node has `iscsi.chap_secret`.
const TAG_PORTAL_CHAP: u16 = 340;
/// The field of a [`DiskEntry`] that holds the id of a node whose CHAP the disk relies on.
const TAG_CHAP_NODE: u16 = 341;
/// The field of a [`DiskReport`] that holds the name of that node, in UTF-8.
const TAG_CHAP_NODE_NAME: u16 = 342;

impl Portal {
    /// Whether it demands CHAP for the disks that have no login of their own.
    #[must_use]
    pub fn has_chap(&self) -> bool {
        self.extensions.get(TAG_PORTAL_CHAP).is_some()
    }

    /// Sets [`Portal::has_chap`].
    pub fn set_has_chap(&mut self) {
        self.extensions.set(TAG_PORTAL_CHAP, Vec::new());
    }
}

impl PortalTable {
    /// This table without the portals that have no CHAP.
    #[must_use]
    pub fn with_chap(&self) -> Self {
        let mut table = self.clone();
        (table.records).retain(|record| record.portal.as_ref().is_some_and(Portal::has_chap));
        table
    }
}

impl AccessRules {
    /// Whether the disk has a login of its own for any protocol, which replaces a node's CHAP.
    #[must_use]
    pub fn has_own_login(&self) -> bool {
        self.chap.is_some() || self.has_logins()
    }
}

impl DiskEntry {
    /// A node whose portal exports the disk with CHAP, if the disk has no login of its own. The
    /// root says so at every feature level.
    #[must_use]
    pub fn chap_node(&self) -> Option<NodeId> {
        self.extensions.number(TAG_CHAP_NODE).map(NodeId)
    }

    /// Sets [`DiskEntry::chap_node`].
    pub fn set_chap_node(&mut self, node: NodeId) {
        self.extensions.set_number(TAG_CHAP_NODE, node.0);
    }
}

impl DiskReport {
    /// The name of [`DiskEntry::chap_node`], once the gateways enforce its demand.
    #[must_use]
    pub fn chap_node(&self) -> Option<String> {
        let name = self.extensions.get(TAG_CHAP_NODE_NAME)?;
        Some(String::from_utf8_lossy(name).into_owned())
    }
}

impl Extensions {
    /// Sets [`DiskReport::chap_node`] in the fields of a report.
    pub fn report_chap_node(&mut self, name: &str) {
        self.set(TAG_CHAP_NODE_NAME, name.into());
    }
}
