//! Stops a node that an operator has removed from the cluster, and removes the ids that a node had
//! before a takeover.
//!
//! Does not: keep the cluster safe from it. The root refuses its joins, attaches and renewals.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Backoff, Env, HaltReason, NodeId, event};
use hedgerow_net::Directory;
use hedgerow_protocol::RootRefusal;

use crate::admin::Nodes;
use crate::marker::MARKER_FILE;
use crate::stores::Stores;

/// The directory is refreshed this often.
const PERIOD: Duration = Duration::from_secs(1);
/// Between two attempts to remove a former id. Each asks every shard.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);

/// Why the node called `name` stops after its removal.
pub(crate) fn removed(name: &str) -> HaltReason {
    HaltReason::Removed(format!(
        "an operator removed {name:?} with `hedgerow cluster remove` or `hedgerow recover`, and its \
         data is no longer used. To add this machine again, empty its pools, keep its \
         {MARKER_FILE}, and start it: it joins as a new node"
    ))
}

/// Why the node must stop, if the root's refusal of its join is final.
pub(crate) fn halt_reason(refusal: &RootRefusal, stores: &Stores) -> Option<HaltReason> {
    match refusal {
        RootRefusal::NodeRemoved { name } => Some(removed(name)),
        RootRefusal::StoreRemoved { store, name } => {
            let pool = stores.all().into_iter().find(|own| own.id() == *store)?;
            Some(HaltReason::Removed(format!(
                "pool {} holds a store of {name:?}, which an operator removed. Empty that pool and \
                 start the node again",
                pool.directory()
            )))
        }
        _ => None,
    }
}

/// If the root refused the join because a data pool was removed with its former node: takes that
/// pool out of service, and returns true.
pub(crate) fn leave_out_removed_pool(env: &Env, refusal: &RootRefusal, stores: &Stores) -> bool {
    let RootRefusal::StoreRemoved { store, name } = refusal else {
        return false;
    };
    let mut pools = stores.pools().into_iter().skip(1);
    let Some(pool) = pools.find(|pool| pool.store().is_some_and(|own| own.id() == *store)) else {
        return false;
    };
    let directory = pool.listed.directory();
    let reason = format!(
        "it holds a store of {name:?}, which was removed: empty it, and run `hedgerow pool add`"
    );
    event!(env, Error, "node", "pool {directory}: {reason}");
    if let Some(store) = stores.take_store(directory) {
        store.journal().stop(&reason);
    }
    stores.forget_store(directory);
    stores.set_failed(&pool.listed, reason);
    true
}

/// Removes the `former` ids of this node, which revokes their certificates. The usual checks of a
/// removal apply, so an id stays while its first pool has the last copy of some data.
pub(crate) async fn remove_former_ids(env: Env, nodes: Arc<Nodes>, former: Vec<NodeId>) {
    for node in former {
        let mut backoff = Backoff::new(PERIOD, RETRY_PAUSE_MAX);
        let mut logged = String::new();
        while let Err(error) = nodes.remove_if_replaced(node).await {
            if logged != error.text() {
                logged = error.text().to_owned();
                event!(
                    env,
                    Info,
                    "node",
                    "the former id {node} stays for now: {logged}"
                );
            }
            env.sleep(backoff.next_pause()).await;
        }
    }
}

/// Halts the node once it learns of its own tombstone.
pub(crate) async fn halt_when_removed(env: Env, directory: Arc<Directory>, own: NodeId) {
    loop {
        env.sleep(PERIOD).await;
        if let Some(tombstone) = directory.view().state.removed_node(own) {
            return env.halt(removed(&tombstone.name));
        }
    }
}
