//! The task that merges the sorted runs of one state.

use std::sync::Arc;

use hedgerow_disk::sorted::SortedFile;
use hedgerow_env::{AbortOnDrop, Env};

use super::state_store::StateStore;

/// Starts the task that merges the runs of `store` after its commits.
pub(crate) fn merge_runs(env: &Env, store: &Arc<StateStore>) -> AbortOnDrop {
    let (own, due, store) = (env.clone(), store.merge_due(), Arc::downgrade(store));
    let merging = async move {
        loop {
            due.notified().await;
            let step = || {
                let store = store.clone();
                // A failure stays in the store, where the next entry meets it.
                own.blocking("pages-merge", move || {
                    store.upgrade()?.maintain(SortedFile::merge_step).ok()
                })
            };
            while step().await == Some(true) {}
        }
    };
    env.spawn("pages-merge", merging).abort_on_drop()
}
