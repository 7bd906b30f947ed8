//! Looks at the pools before they are opened, and records them in the [`Marker`] afterwards.
//!
//! Invariant: looking writes nothing. Does not: decide; `empty_pool.rs` does.

use hedgerow_disk::{StoreError, Superblock, descriptors};
use hedgerow_env::{ClusterId, DiskError, Env, NodeId, event};
use hedgerow_protocol::PoolChanges;

use super::empty_pool::{EmptyPool, Place, Verdict};
use super::marker::{Marker, PoolMark};
use crate::config::NodeConfig;
use crate::error::NodeError;

const SIBLING_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);

/// Succeeds if the pool in `directory` holds a store, or may be given one.
pub(crate) async fn check(
    env: &Env,
    config: &NodeConfig,
    directory: &str,
    marker: Option<&Marker>,
) -> Result<(), NodeError> {
    let exists = Superblock::exists(env, directory).await;
    if exists.map_err(StoreError::Disk)? {
        return Ok(());
    }
    let place = match mount_point(env, directory).await {
        Ok(mount_point) => Place::Mount(mount_point),
        Err(DiskError::NotFound { .. }) => Place::DanglingLink,
        Err(error) => return Err(StoreError::Disk(error).into()),
    };
    let is_first = directory == config.pools[0].directory;
    let mut used_sibling = None;
    for other in config.pools[1..]
        .iter()
        .filter(|_| is_first && marker.is_none())
    {
        // One whose disk fails or hangs is dealt with when its own turn comes.
        let exists = env.timeout(SIBLING_TIMEOUT, Superblock::exists(env, &other.directory));
        if matches!(exists.await, Ok(Ok(true))) {
            used_sibling = Some(other.directory.as_str());
            break;
        }
    }
    let pool = EmptyPool {
        directory,
        place,
        is_first,
        has_other_seeds: config.seeds.iter().any(|seed| *seed != config.advertise),
        used_sibling,
    };
    match pool.judge(marker) {
        Verdict::Create => {}
        Verdict::Replace(warning) => event!(env, Warn, "node", "{warning}"),
        Verdict::Refuse(reason) => return Err(NodeError::PoolMissing(reason)),
    }
    Ok(())
}

/// Brings the marker, which was `before`, up to date with the pools that are `open`, and with
/// `changes`. The entries of other pools stay: they may be absent for this start only.
pub(crate) async fn record(
    env: &Env,
    before: Option<&Marker>,
    (cluster, pool_owner): (ClusterId, NodeId),
    open: Vec<String>,
    changes: &PoolChanges,
) -> Result<(), DiskError> {
    let mut marker = before.cloned().unwrap_or_default();
    marker.cluster = cluster.to_string();
    for directory in open {
        let found = mount_point(env, &directory).await.ok().flatten();
        let mark: &mut PoolMark = marker.pools.entry(directory).or_default();
        mark.mount_point = found.or(mark.mount_point.take());
    }
    marker.pool_owner = Some(format!("{:016x}", pool_owner.0));
    marker.set_changes(changes);
    if before == Some(&marker) {
        return Ok(());
    }
    marker.write(env).await
}

async fn mount_point(env: &Env, directory: &str) -> Result<Option<String>, DiskError> {
    descriptors::retry(env, || env.disk().mount_point(directory), || {}).await
}

#[cfg(test)]
#[path = "pools_tests.rs"]
mod tests;
