//! What an operator's commands on nodes and settings carry, and their limits.
//!
//! Invariant: the root applies [`Settings::check`] and [`check_maintenance`], so their limits are
//! part of feature level 3. Changing one needs a new level, or replicas diverge.

use std::ops::RangeInclusive;

use hedgerow_env::{MapEpoch, NodeId};
use serde::{Deserialize, Serialize};

use crate::{ClusterView, Extensions, NodeRecord, NodeStatus, Settings};

const DAY_MS: u64 = 86_400_000;

/// Nodes are probed once a second, and a month without a rebuild is as good as none.
pub const REBUILD_AFTER_MS: RangeInclusive<u64> = 1_000..=30 * DAY_MS;
/// One blob of the largest size a second; with less, a rebuild would seem to hang.
pub const BACKGROUND_BYTES_PER_SECOND_MIN: u64 = 1 << 20;
/// Low enough for tests. With less, a few writes would split a shard to the limit.
pub const SPLIT_AFTER_BLOBS_MIN: u64 = 8;
/// A maintenance that was forgotten must not hold rebuilds off for ever.
pub const MAINTENANCE_MS: RangeInclusive<u64> = 1_000..=7 * DAY_MS;

/// How the reason of a drained node begins. Scripts look for these words.
pub const DRAINED_REASON: &str = "drained: holds no data";

impl Settings {
    /// Checks that every setting is within its limits.
    ///
    /// # Errors
    /// A sentence that names the setting and its limits.
    pub fn check(&self) -> Result<(), String> {
        let is_below = |value: Option<u64>, least| value.is_some_and(|value| value < least);
        if !REBUILD_AFTER_MS.contains(&self.rebuild_after_ms) {
            return Err("rebuild-after must be between 1 second and 30 days".into());
        }
        if is_below(
            self.background_bytes_per_second,
            BACKGROUND_BYTES_PER_SECOND_MIN,
        ) {
            return Err("background-rate must be at least 1 MiB/s, or `unlimited`".into());
        }
        if is_below(self.split_after_blobs, SPLIT_AFTER_BLOBS_MIN) {
            return Err(format!(
                "split-after must be at least {SPLIT_AFTER_BLOBS_MIN} blobs, or `never`"
            ));
        }
        let checked = self.extensions.check(&[crate::TAG_NO_LOCK_OVERRIDE]);
        checked.map_err(|error| format!("settings: {error}"))
    }
}

/// Checks the duration of a maintenance.
///
/// # Errors
/// A sentence that names the limits.
pub fn check_maintenance(duration_ms: u64) -> Result<(), String> {
    if !MAINTENANCE_MS.contains(&duration_ms) {
        return Err("a maintenance must last between 1 second and 7 days".into());
    }
    Ok(())
}

/// Names the [`ClusterView`] on which a command is conditional.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewIndex {
    /// The index of the topology.
    pub topology: u64,
    /// The index of the cluster state.
    pub state: u64,
}

impl ViewIndex {
    /// The indices of `view`.
    #[must_use]
    pub fn of(view: &ClusterView) -> Self {
        Self {
            topology: view.topology.index,
            state: view.state.index,
        }
    }
}

/// What the root's leader found of the draining nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainReport {
    /// The index of the topology, read before the shards were asked.
    pub topology_index: u64,
    /// The epoch of the table whose shards were asked.
    pub epoch: MapEpoch,
    /// The nodes whose progress has changed.
    pub nodes: Vec<DrainProgress>,
}

/// How far one node has drained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainProgress {
    /// The node.
    pub node: NodeId,
    /// No placement and no group names it.
    pub drained: bool,
    /// What is left, for people.
    pub reason: String,
}

/// One node, for operators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// Its name.
    pub name: String,
    /// Its record; `None` once it is removed.
    pub record: Option<NodeRecord>,
    /// Its id and status.
    pub status: NodeStatus,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}
