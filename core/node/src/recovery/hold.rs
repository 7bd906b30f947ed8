//! Ends the hold of a node's stores once the operator has finished a recovery.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Env, event};
use hedgerow_hblock::{DiskStore, HBlock};
use hedgerow_net::{Directory, GroupClient};
use hedgerow_pages::repair::remove_former_states;

use super::record::RECORD_KEY;
use crate::stores::Stores;

/// As often as the directory is refreshed.
const PERIOD: Duration = Duration::from_secs(1);

/// Waits for the finish in the background, if some store of the node is held.
pub(crate) fn start(env: &Env, stores: &Arc<Stores>, groups: &GroupClient, hblock: Option<HBlock>) {
    if (stores.all().iter()).any(|store| store.superblock().has_value(DiskStore::HELD_KEY)) {
        let (stores, directory) = (Arc::clone(stores), Arc::clone(groups.directory()));
        env.spawn(
            "hold",
            release_at_finish(env.clone(), stores, directory, hblock),
        );
    }
}

/// Waits for the finish, and frees what the hold has kept.
async fn release_at_finish(
    env: Env,
    stores: Arc<Stores>,
    directory: Arc<Directory>,
    hblock: Option<HBlock>,
) {
    loop {
        env.sleep(PERIOD).await;
        let state = directory.view().state;
        if state.index == 0 || state.settings.settings.is_held() {
            continue;
        }
        if let Err(error) = remove_former_states(&stores.state_files()).await {
            event!(env, Warn, "node", "removing the former metadata: {error}");
            continue;
        }
        // A pool whose update fails has stopped, and is released at its next start.
        for store in stores.all().iter().rev() {
            let released = store.superblock().update(|content| {
                content.values.remove(DiskStore::HELD_KEY);
                content.values.remove(RECORD_KEY);
            });
            drop(released.await);
        }
        event!(env, Info, "node", "the recovery is finished");
        if let Some(hblock) = hblock {
            hblock.free_kept().await;
        }
        return;
    }
}
