//! Lets Pages use sorted runs once the cluster has their feature level.
//!
//! Invariant: the first pool's superblock keeps older builds out before any state has that format. Such a
//! build would not find the state, and would give its replica up.

use std::sync::{Arc, Weak};
use std::time::Duration;

use hedgerow_disk::Store;
use hedgerow_env::Env;
use hedgerow_net::Directory;
use hedgerow_pages::host::PagesHost;
use hedgerow_protocol::LEVEL_SORTED_RUNS;

/// Pause between two looks at the cluster's level.
const LOOK_PAUSE: Duration = Duration::from_secs(1);

pub(crate) async fn allow_sorted_runs(
    env: Env,
    directory: Arc<Directory>,
    system: Store,
    pages: Weak<PagesHost>,
) {
    if system.superblock().content().feature_level < LEVEL_SORTED_RUNS.into() {
        while directory.view().state.feature_level < LEVEL_SORTED_RUNS {
            env.sleep(LOOK_PAUSE).await;
        }
        // A failure stops the pool, and the node with it.
        if system.raise_level(LEVEL_SORTED_RUNS).await.is_err() {
            return;
        }
    }
    if let Some(pages) = pages.upgrade() {
        pages.allow_sorted_runs();
    }
}
