//! Drives the conversion of a replica's state from redb to sorted runs (`store/btree/conversion.rs`).
//!
//! Invariant: files are created and removed only while no replica starts or retires.

use std::sync::{Arc, Weak};

use hedgerow_disk::sorted::SortedFile;
use hedgerow_env::{ByteCount, Env, GroupId, event};

use crate::log::machine::StateHandle;
use crate::raft::host::HostState;
use crate::raft::host_config::HostError;
use crate::raft::state_files::{remove_btree, remove_file, runs_path};
use crate::state::StateError;
use crate::store::btree::conversion::Progress;
use crate::store::runs::sorted_config;
use crate::store::state_store::StateStore;

/// Creates the file of the copy. Returns the path of the old state, or `None` if it cannot begin now.
async fn begin(
    host: &HostState,
    group: GroupId,
    state: &StateHandle,
    has_warned: &mut bool,
) -> Result<Option<String>, HostError> {
    let _changing = host.changing.lock().await;
    let replica = host.running(group);
    let Some(replica) = replica.filter(|it| Arc::ptr_eq(&it.state.store, &state.store)) else {
        return Ok(None);
    };
    let path = host.state_path(group, replica.me.member.replica);
    drop(replica);
    // The copy is smaller than the old file, which may still have to grow.
    let needed = state.store.size().1;
    if host.env.disk().free_bytes(&host.directory).await? < needed {
        if !std::mem::replace(has_warned, true) {
            let text = format!("its drive has less than {} free", ByteCount(needed));
            event!(
                host.env,
                Warn,
                "raft",
                "{group}: its state is not converted while {text}"
            );
        }
        return Ok(None);
    }
    let granted = state.store.grant().map(|it| it.page_cache_bytes(0));
    let config = sorted_config(host.cache_bytes(granted.unwrap_or(0)));
    let file = SortedFile::create(&host.env, &runs_path(&path), config).await?;
    state.blocking(|store| store.begin_conversion(file)).await;
    Ok(Some(path))
}

/// Copies in steps, and rests after each for as long as it took.
async fn copy(env: &Env, state: &StateHandle) -> Result<Progress, StateError> {
    loop {
        let began = env.now();
        match state.blocking(StateStore::conversion_step).await? {
            Progress::Copying => env.sleep(env.now().since(began)).await,
            ended => return Ok(ended),
        }
    }
}

/// Makes one attempt to convert `state`. It warns of a lack of space unless it `has_warned`.
pub(crate) async fn convert(
    host: &Weak<HostState>,
    group: GroupId,
    state: &StateHandle,
    has_warned: &mut bool,
) -> Result<(), HostError> {
    let (env, before) = (&state.env, ByteCount(state.store.size().1));
    let Some(shared) = host.upgrade() else {
        return Ok(());
    };
    let Some(path) = begin(&shared, group, state, has_warned).await? else {
        return Ok(());
    };
    let (reserve, staging) = (shared.reserve.clone(), Arc::clone(&state.staging));
    drop(shared);
    let mut progress = copy(env, state).await?;
    if progress == Progress::Complete {
        let switch = move |store: &StateStore| staging.switch_to_runs(store, reserve);
        // After a failure here either file may count, so both stay for the next open to judge.
        progress = state.blocking(switch).await?;
    }
    let Some(shared) = host.upgrade() else {
        return Ok(());
    };
    let _changing = shared.changing.lock().await;
    if let Progress::Discarded(reason) = progress {
        let text = format!("the conversion of its state will begin again: {reason}");
        event!(env, Info, "raft", "{group}: {text}");
        // A repair may have put a new state there since the replica stopped. The next open removes a copy.
        if !state.store.is_closed() {
            remove_file(env, &runs_path(&path)).await?;
        }
        return Ok(());
    }
    remove_btree(env, &path).await?;
    let after = ByteCount(state.store.size().1);
    let text = format!("state converted to sorted runs, from {before} to {after}");
    event!(env, Info, "raft", "{group}: {text}");
    Ok(())
}
