//! [`State`]: what a fixture is meant to contain besides its data, and how to see that it does.
//!
//! A script only provokes these states. Whether they arise depends on background work.
//! Without these checks a fixture could lack one, and `old-store` would pass without testing it.

use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::dev_cluster::{DevCluster, holds};
use super::extents;
use crate::cluster::wait_for;

/// A state of a store that the running cluster, or its files, can show.
#[derive(Debug, Clone, Copy)]
pub(crate) enum State {
    /// On every node, the dead map of a segment marks grains of a live blob as dead.
    DeadGrains,
    /// Every node has rewritten a blob without its dead grains; its payload has this length.
    DroppedGrains(u32),
    /// Compression saves space on this disk.
    Compressed(&'static str),
    /// Deduplication saves space on this disk.
    Deduplicated(&'static str),
    /// This `disk` or `bucket` has erasure-coded data.
    Coded(&'static str, &'static str),
    /// Every node keeps metadata in a sorted file.
    SortedFiles,
    /// Every node keeps metadata in redb, and none in a sorted file.
    Redb,
    /// The limited key opens its part of this bucket, and not the rest.
    LimitedKey(&'static str),
    /// The cluster has this many shards, and no split is in progress.
    Shards(usize),
    /// The shard with this number has a container.
    ShardInUse(u64),
    /// The cluster has this many pools, and each holds a container.
    Pools(usize),
}

impl State {
    /// Waits until `cluster` shows this state.
    pub(crate) fn wait(self, cluster: &DevCluster) -> anyhow::Result<()> {
        let (cli, data) = (cluster.cli(), &cluster.dev.directory);
        let saves = |disk: &str, key: &str| {
            let is_saving = |shown: &Value| (shown["savings"][key].as_u64()? > 0).then_some(());
            wait_for(|| cli.ask(&["disk", "show", disk]), is_saving)
        };
        let result = match self {
            Self::DeadGrains | Self::DroppedGrains(_) | Self::SortedFiles | Self::Redb => {
                wait_for(|| self.check_files(data).map(|()| json!({})), |_| Some(()))
            }
            Self::Compressed(disk) => saves(disk, "compression_bytes"),
            Self::Deduplicated(disk) => saves(disk, "deduplication_bytes"),
            Self::Coded(kind, name) => wait_for(
                || cli.ask(&[kind, "show", name]),
                |shown| (shown[kind]["coding"]["coded_bytes"].as_u64()? > 0).then_some(()),
            ),
            Self::LimitedKey(bucket) => {
                let clients = &cluster.clients;
                clients.s3_as(&clients.limited_key(), &["check_limits", bucket])
            }
            Self::Shards(count) => wait_for(
                || cli.ask(&["shard", "list"]),
                |list| {
                    (list["shards"].as_array()?.len() == count && list["split"].is_null())
                        .then_some(())
                },
            ),
            Self::ShardInUse(number) => wait_for(
                || cli.ask(&["shard", "list"]),
                |list| {
                    let mut shards = list["shards"].as_array()?.iter();
                    let shard = shards.find(|shard| shard["shard"] == number)?;
                    (shard["containers"].as_u64()? > 0).then_some(())
                },
            ),
            Self::Pools(count) => wait_for(
                || cli.ask(&["pool", "list"]),
                |list| {
                    let pools = list["pools"].as_array()?.iter();
                    let used = pools.filter(|pool| pool["containers"].as_u64() > Some(0));
                    (used.count() == count).then_some(())
                },
            ),
        };
        result.with_context(|| format!("{self:?}"))
    }

    /// Whether the state shows in the files. Starting a cluster may change those, so such a state
    /// is checked with [`State::check_files`] before the start.
    pub(crate) fn is_in_files(self) -> bool {
        matches!(
            self,
            Self::DeadGrains | Self::DroppedGrains(_) | Self::SortedFiles | Self::Redb
        )
    }

    /// Fails unless the files of each node below `data` show this state.
    pub(crate) fn check_files(self, data: &Path) -> anyhow::Result<()> {
        for node in 1..=3 {
            if matches!(self, Self::SortedFiles) {
                let has_root = holds(&data.join(format!("node-{node}")), "HGSR")?;
                ensure!(has_root, "node-{node} has no sorted file");
                continue;
            }
            if matches!(self, Self::Redb) {
                let states = data.join(format!("node-{node}/pool-0/pages"));
                let is_in_redb = holds(&states, "redb")? && !holds(&states, "HGSR")?;
                ensure!(is_in_redb, "node-{node} has metadata that is not in redb");
                continue;
            }
            let segments = extents::read(&data.join(format!("node-{node}/pool-0/extents")))?;
            let is_shown = segments.iter().any(|segment| match self {
                Self::DeadGrains => segment.dead_grain_bytes > 0,
                Self::DroppedGrains(length) => segment.payload_lengths.contains(&length),
                _ => false,
            });
            ensure!(is_shown, "node-{node} lacks {self:?}: {segments:?}");
        }
        Ok(())
    }
}
