//! [`Marker`]: the file in the data directory that says the node has been in a cluster.
//!
//! A pool whose file system is not mounted looks like a new one. The marker lies outside the pools
//! and so tells the two apart; `empty_pool.rs` decides what follows.
//!
//! Invariants: it is replaced atomically; a damaged one still means "has been in a cluster".
//! Does not: say who the node is. The superblocks do, and it is rewritten from them at each start.
//! Layout: `docs/format/membership.md`.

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
