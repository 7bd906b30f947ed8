//! Keeps the removal of a node from taking away the only login of a disk.

use hedgerow_protocol::{DiskEntry, DiskState, NodeRecord, RefusalKind};
use hedgerow_proxy::PathClient;

use super::Nodes;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::AdminError;

/// Of the disks that a refusal names.
const NAMES_MAX: usize = 10;

impl Nodes {
    /// Refuses if some disk relies on the CHAP of this node, and of no other. A disk in the trash
    /// counts, since it would be undeleted without any login.
    pub(super) async fn check_chap_remains(&self, node: &NodeRecord) -> Result<(), AdminError> {
        let (live, trashed): (Vec<_>, Vec<_>) = (self.relying_on_chap(node).await?.into_iter())
            .partition(|entry| entry.record.state == DiskState::Ready);
        let (entries, kind, cure) = match (live.is_empty(), trashed.is_empty()) {
            (true, true) => return Ok(()),
            (true, false) => (
                trashed,
                RefusalKind::BLOCKED_BY_TRASH,
                "destroy these disks now (CLI: --purge) (REST: ?purge=true)",
            ),
            (false, _) => (
                live,
                RefusalKind::IN_USE,
                "give these disks logins of their own",
            ),
        };
        let names = Vec::from_iter(entries.iter().take(NAMES_MAX).map(|it| it.record.label()));
        let text = format!(
            "only {} demands CHAP for {} disks ({}): give another portal the same account, or \
             {cure}",
            node.name,
            entries.len(),
            names.join(", ")
        );
        Err(AdminError::Refused(kind, text))
    }

    /// The disks, also those in the trash, for which only `node` demands CHAP.
    pub(in crate::admin) async fn relying_on_chap(
        &self,
        node: &NodeRecord,
    ) -> Result<Vec<DiskEntry>, AdminError> {
        let mut entries = self.lookup.entries_with_trash().await?;
        entries.retain(|entry| entry.chap_node() == Some(node.node));
        if entries.is_empty() {
            return Ok(entries);
        }
        let client = PathClient::new(self.env.clone(), self.groups.clone());
        let mut others = client.portals(GROUP_TIMEOUT).await?.with_chap().records;
        others.retain(|record| record.node != node.node);
        let is_covered = |entry: &DiskEntry| {
            let mut portals = others.iter().filter_map(|record| record.portal.as_ref());
            portals.any(|portal| portal.exports_disk(&entry.record.name))
        };
        entries.retain(|entry| !is_covered(entry));
        Ok(entries)
    }
}
