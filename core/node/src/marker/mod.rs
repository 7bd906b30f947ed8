//! [`Marker`]: the file in the data directory that says the node has been in a cluster.
//!
//! A pool whose file system is not mounted looks like a new one. The marker lies outside the pools
//! and so tells the two apart; `empty_pool.rs` decides what follows.
//!
//! Invariants: it is replaced atomically; a damaged one still means "has been in a cluster".
//! Does not: say who the node is. The superblocks do, and it is rewritten from them at each start.
//! Layout: `docs/format/membership.md`.

pub(crate) mod empty_pool;
pub(crate) mod pools;

use std::collections::BTreeMap;

use hedgerow_disk::descriptors;
use hedgerow_env::{DiskError, Env, NodeId, OpenMode};
use hedgerow_protocol::{PoolChanges, PoolSettings, Residence};
use serde::{Deserialize, Serialize};

/// Its name in the data directory. Not hidden, so that `rm -r DIRECTORY/*` starts over.
pub const MARKER_FILE: &str = "membership.json";
/// The marker of a node that was admitted to a cluster, and has not started since.
pub const MARKER_OF_JOINED: &str = "{ \"cluster\": \"\", \"pools\": {} }\n";
/// Holds the longest paths of all pools many times over.
const MARKER_BYTES_MAX: usize = 256 << 10;
/// Former ids are removed from the cluster within seconds, so few are ever needed.
const NODES_MAX: usize = 8;

/// What the data directory remembers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marker {
    /// The cluster's id as `status` prints it; empty until the first start after a join, and when
    /// the file is damaged.
    pub(crate) cluster: String,
    /// The pools that have held a store, by directory.
    pub(crate) pools: BTreeMap<String, PoolMark>,
    /// The node id in the superblocks of the data pools, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pool_owner: Option<String>,
    /// The ids that the node has had with these data pools, in hexadecimal; the present one last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    nodes: Vec<String>,
    /// RPC addresses of other nodes, through which a new first pool finds the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) contacts: Vec<String>,
    /// The directory of the first pool, if a takeover has put it inside a data pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) first_pool: Option<String>,
    /// An operator has removed the drive of the first pool, so the next start takes over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) first_drive_removed: bool,
    /// This and the next two repeat the first pool's [`PoolChanges`], for the pool that replaces it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    added: Vec<AddedPool>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    draining: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    removed: Vec<String>,
}

/// A pool that the configuration does not list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct AddedPool {
    directory: String,
    capacity_bytes: Option<u64>,
    residence: Option<Residence>,
    journal_directory: Option<String>,
}

/// Where a pool was.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PoolMark {
    /// The mount point of its file system, if that was known.
    pub(crate) mount_point: Option<String>,
}

impl Marker {
    /// The marker of this data directory, if it has one.
    pub(crate) async fn read(env: &Env) -> Result<Option<Self>, DiskError> {
        let file = match descriptors::open(env, MARKER_FILE, OpenMode::Existing).await {
            Err(DiskError::NotFound { .. }) => return Ok(None),
            opened => opened?,
        };
        let bytes = file.read_at(0, MARKER_BYTES_MAX).await.unwrap_or_default();
        Ok(Some(serde_json::from_slice(&bytes).unwrap_or_default()))
    }

    /// Replaces the file, durably.
    pub(crate) async fn write(&self, env: &Env) -> Result<(), DiskError> {
        let mut bytes = serde_json::to_vec_pretty(self).expect("maps with string keys encode");
        bytes.push(b'\n');
        let new = format!("{MARKER_FILE}.new");
        let file = descriptors::open(env, &new, OpenMode::Create).await?;
        file.resize(0).await?;
        file.write_at(0, vec![bytes.into()]).await?;
        file.sync().await?;
        drop(file);
        env.disk().rename(&new, MARKER_FILE).await?;
        descriptors::sync_directory(env, "").await
    }

    pub(crate) fn pool_owner(&self) -> Option<NodeId> {
        let digits = self.pool_owner.as_deref()?;
        u64::from_str_radix(digits, 16).ok().map(NodeId)
    }

    /// The ids that the node has had; the present one last.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        let ids = (self.nodes.iter()).filter_map(|digits| u64::from_str_radix(digits, 16).ok());
        match self.nodes.is_empty() {
            true => Vec::from_iter(self.pool_owner()),
            false => ids.map(NodeId).collect(),
        }
    }

    /// The node runs as `node`, with the data pools of `pool_owner`. Pools of another owner came
    /// from another server, so the ids that this directory had before are not theirs.
    pub(crate) fn set_node(&mut self, node: NodeId, pool_owner: NodeId) {
        let is_same_owner = self.pool_owner() == Some(pool_owner);
        let mut nodes = self.nodes();
        nodes.retain(|former| is_same_owner && *former != node);
        nodes.push(node);
        nodes.drain(..nodes.len().saturating_sub(NODES_MAX));
        let digits = |node: &NodeId| format!("{:016x}", node.0);
        self.nodes = nodes.iter().map(digits).collect();
        self.pool_owner = Some(digits(&pool_owner));
    }

    /// Takes the pool in `directory` off the list that a new first pool inherits.
    pub(crate) fn remove_pool(&mut self, directory: &str) {
        self.added.retain(|pool| pool.directory != directory);
        self.draining.retain(|pool| pool != directory);
        self.removed.push(directory.to_owned());
    }

    pub(crate) fn changes(&self) -> PoolChanges {
        let added = self.added.iter().map(|pool| {
            let mut settings = PoolSettings::default();
            (settings.capacity_bytes, settings.residence) = (pool.capacity_bytes, pool.residence);
            settings.journal_directory = pool.journal_directory.clone();
            (pool.directory.clone(), settings)
        });
        let mut changes = PoolChanges::default();
        changes.added = added.collect();
        (changes.draining, changes.removed) = (self.draining.clone(), self.removed.clone());
        changes
    }

    pub(crate) fn set_changes(&mut self, changes: &PoolChanges) {
        let added = changes.added.iter().map(|(directory, settings)| AddedPool {
            directory: directory.clone(),
            capacity_bytes: settings.capacity_bytes,
            residence: settings.residence,
            journal_directory: settings.journal_directory.clone(),
        });
        self.added = added.collect();
        (self.draining, self.removed) = (changes.draining.clone(), changes.removed.clone());
    }

    /// The cluster, for messages.
    pub(crate) fn cluster_name(&self) -> String {
        match self.cluster.as_str() {
            "" => "a cluster".to_owned(),
            id => format!("cluster {}", id.escape_debug()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documented_form_is_read_and_unknown_keys_are_ignored() {
        let text = r#"{"cluster": "c07", "later": 1,
            "pools": {"pool-0": {"mount_point": "/mnt/a"}, "pool-1": {"mount_point": null}}}"#;
        let marker: Marker = serde_json::from_str(text).unwrap();
        assert_eq!(marker.cluster_name(), "cluster c07");
        assert_eq!(
            marker.pools["pool-0"].mount_point.as_deref(),
            Some("/mnt/a")
        );
        assert_eq!(marker.pools["pool-1"].mount_point, None);
    }
}
