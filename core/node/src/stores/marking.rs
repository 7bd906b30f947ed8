//! Keeps the data directory's [`Marker`] up to date while the node runs.
//!
//! Invariant: one update at a time reads, changes and replaces the file.

use hedgerow_env::{ClusterId, DiskError, NodeId, event};

use super::{Stores, list, succession};
use crate::marker::{Marker, empty_pool, pools};

impl Stores {
    /// Marks the data directory of a node that has entered `cluster` since it started.
    pub(crate) async fn record_membership(&self, cluster: ClusterId) {
        if !self.was_member {
            self.write_marker(cluster).await;
        }
    }

    pub(crate) async fn refresh_marker(&self) {
        if let Some(cluster) = self.cluster() {
            self.write_marker(cluster).await;
        }
    }

    async fn write_marker(&self, cluster: ClusterId) {
        let changing = self.change_marker(async |marker| {
            let pools = self.pools();
            let open = pools.iter().filter(|pool| pool.failure().is_none());
            let open = open.map(|pool| pool.listed.directory().to_owned());
            pools::record_mounts(&self.env, marker, open.collect()).await;
            marker.cluster = cluster.to_string();
            marker.set_node(self.node, succession::pool_owner(&self.system));
            marker.set_changes(&list::changes(&self.configured, &self.listed()));
            let first = Some(&self.configured[0]).filter(|first| first.is_nested());
            marker.first_pool = first.map(|first| first.directory().to_owned());
            marker.first_drive_removed = self.is_leaving_first_drive();
        });
        // The marker only guards later starts, so a node that cannot write it serves all the same.
        if let Err(error) = changing.await {
            let text = "until a later start writes it, a missing mount may go unnoticed";
            event!(self.env, Warn, "node", "{error}: {text}");
        }
    }

    /// Remembers the `addresses` of the other nodes, unless none is known yet.
    pub(crate) async fn note_contacts(&self, addresses: Vec<String>) {
        if addresses.is_empty() {
            return;
        }
        let changing = self.change_marker(async |marker| marker.contacts = addresses);
        if let Err(error) = changing.await {
            event!(self.env, Warn, "node", "{error}");
        }
    }

    pub(super) async fn change_marker(
        &self,
        change: impl AsyncFnOnce(&mut Marker),
    ) -> Result<(), DiskError> {
        let _turn = self.marking.lock().await;
        let before = Marker::read(&self.env).await?;
        let mut marker = before.clone().unwrap_or_default();
        change(&mut marker).await;
        match before.as_ref() == Some(&marker) {
            true => Ok(()),
            false => marker.write(&self.env).await,
        }
    }

    /// Why this node must not take part in founding a cluster: it is blank, and its data directory
    /// has been in one.
    pub(crate) fn why_not_founding(&self) -> Option<String> {
        let marker = self.marker.as_ref().filter(|_| self.cluster().is_none())?;
        Some(empty_pool::waits_for_member(marker))
    }

    /// The ids that this node had with earlier first pools.
    pub(crate) fn former_ids(&self) -> Vec<NodeId> {
        let mut marker = self.marker.clone().unwrap_or_default();
        marker.set_node(self.node, succession::pool_owner(&self.system));
        let ids = marker.nodes().into_iter();
        ids.filter(|id| *id != self.node).collect()
    }

    /// The addresses of the other nodes that were known at the start.
    pub(crate) fn contacts(&self) -> Vec<String> {
        pools::contacts(&self.config, self.marker.as_ref())
    }
}
