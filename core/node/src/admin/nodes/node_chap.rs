//! Keeps the removal of a node from taking away the only login of a disk.

use hedgerow_protocol::{DiskEntry, NodeRecord, RefusalKind};
use hedgerow_proxy::PathClient;

use super::Nodes;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::AdminError;

/// Of the disks that a refusal names.
const NAMES_MAX: usize = 10;

impl Nodes {
    /// Refuses if some disk relies on the CHAP of this node, and of no other.
    pub(super) async fn check_chap_remains(&self, node: &NodeRecord) -> Result<(), AdminError> {
        let mut entries = self.groups.disk_entries(None, GROUP_TIMEOUT).await?.entries;
        entries.retain(|entry| entry.chap_node() == Some(node.node));
        if entries.is_empty() {
            return Ok(());
        }
        let client = PathClient::new(self.env.clone(), self.groups.clone());
        let mut others = client.portals(GROUP_TIMEOUT).await?.with_chap().records;
        others.retain(|record| record.node != node.node);
        let is_covered = |entry: &DiskEntry| {
            let mut portals = others.iter().filter_map(|record| record.portal.as_ref());
            portals.any(|portal| portal.exports_disk(&entry.record.name))
        };
        entries.retain(|entry| !is_covered(entry));
        if entries.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(entries.iter().take(NAMES_MAX).map(|it| &*it.record.name));
        let text = format!(
            "only {} demands CHAP for {} disks ({}): give another portal the same account, or give \
             these disks logins of their own",
            node.name,
            entries.len(),
            names.join(", ")
        );
        Err(AdminError::Refused(RefusalKind::IN_USE, text))
    }
}
