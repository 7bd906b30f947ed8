//! Looks at the pools before they are opened, and records them in the [`Marker`] afterwards.
//!
//! Invariant: looking writes nothing. Does not: decide; `empty_pool.rs` does.

use hedgerow_disk::{StoreError, Superblock, descriptors};
use hedgerow_env::{DiskError, Env, event};

use super::empty_pool::{EmptyPool, Place, Verdict};
use super::{Marker, PoolMark};
use crate::config::NodeConfig;
use crate::error::NodeError;

const SIBLING_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);

/// Succeeds if the pool in `directory` holds a store, or may be given one.
pub(crate) async fn check(
    env: &Env,
    config: &NodeConfig,
    (directory, is_first): (&str, bool),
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
        has_other_seeds: !contacts(config, marker).is_empty(),
        used_sibling,
    };
    match pool.judge(marker) {
        Verdict::Create => {}
        Verdict::Replace(warning) => event!(env, Warn, "node", "{warning}"),
        Verdict::Refuse(reason) => return Err(NodeError::PoolMissing(reason)),
    }
    Ok(())
}

/// The addresses of the other nodes that this data directory knows.
pub(crate) fn contacts(config: &NodeConfig, marker: Option<&Marker>) -> Vec<String> {
    let remembered = marker.iter().flat_map(|marker| &marker.contacts);
    let mut addresses = Vec::new();
    for address in remembered.chain(&config.seeds) {
        if *address != config.advertise && !addresses.contains(address) {
            addresses.push(address.clone());
        }
    }
    addresses
}

/// Records in `marker` where the `open` pools are mounted. The entries of other pools stay: they may
/// be absent for this start only.
pub(crate) async fn record_mounts(env: &Env, marker: &mut Marker, open: Vec<String>) {
    for directory in open {
        let found = env.timeout(SIBLING_TIMEOUT, mount_point(env, &directory));
        let found = found.await.ok().and_then(Result::ok).flatten();
        let mark: &mut PoolMark = marker.pools.entry(directory).or_default();
        mark.mount_point = found.or(mark.mount_point.take());
    }
}

async fn mount_point(env: &Env, directory: &str) -> Result<Option<String>, DiskError> {
    descriptors::retry(env, || env.disk().mount_point(directory), || {}).await
}

#[cfg(test)]
#[path = "pools_tests.rs"]
mod tests;
