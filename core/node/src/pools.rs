//! The space of this node's pools, for `status` and for the log.
//!
//! Invariant: a disk that hangs delays a report by [`SIZE_TIMEOUT`] at most.

use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_disk::Store;
use hedgerow_env::{ByteCount, Env, event};
use hedgerow_protocol::{Extensions, PoolReport};

use crate::config::PoolConfig;
use crate::stores::{Pool, Stores};

/// For the size of a file system; well below the time for which `status` waits for a node.
const SIZE_TIMEOUT: Duration = Duration::from_millis(200);

/// Reports every pool, also those that are not open.
pub(crate) async fn report(env: &Env, stores: &Stores) -> Vec<PoolReport> {
    let pools = stores.pools();
    join_all(pools.iter().map(|pool| report_one(env, pool, stores))).await
}

async fn report_one(env: &Env, pool: &Pool, stores: &Stores) -> PoolReport {
    let (store, failure, pool) = (pool.store(), pool.failure(), &pool.listed.config);
    let working = store.filter(|_| failure.is_none());
    let size = env.timeout(SIZE_TIMEOUT, env.disk().total_bytes(&pool.directory));
    let file_system_bytes = size.await.ok().and_then(Result::ok).flatten();
    let space = working.map(Store::space);
    let mut report = PoolReport {
        store: store.map(Store::id),
        directory: pool.directory.clone(),
        residence: pool.residence,
        capacity_bytes: pool.capacity_bytes,
        used_bytes: space.map(|space| space.used_bytes()),
        // A first pool inside another takes no blobs, and that one keeps room for its metadata.
        available_bytes: (space.map(|space| space.available_bytes))
            .filter(|_| pool.capacity_bytes > 0),
        file_system_bytes,
        failure,
        extensions: Extensions::default(),
    };
    if let Some(space) = &space {
        report.set_space(space);
    }
    if let Some(store) = working {
        report.set_scrub(&store.scrub_progress());
    }
    if let Some(flash) = store.and_then(|store| stores.flash_report(store)) {
        report.set_flash(&flash);
    }
    report
}

/// Logs a warning for each pool whose capacity its file system cannot hold.
pub(crate) async fn warn_if_oversized(env: Env, pools: Vec<PoolConfig>) {
    for pool in pools {
        if let Ok(Some(size)) = env.disk().total_bytes(&pool.directory).await
            && pool.capacity_bytes > size
        {
            event!(
                env,
                Warn,
                "node",
                "pool {} has a capacity of {}, but its file system holds only {}: lower \
                 `capacity` in the configuration",
                pool.directory,
                ByteCount(pool.capacity_bytes),
                ByteCount(size)
            );
        }
    }
}
