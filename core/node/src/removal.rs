//! Stops a node that an operator has removed from the cluster.
//!
//! Does not: keep the cluster safe from it. The root refuses its joins, attaches and renewals.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Env, HaltReason, NodeId};
use hedgerow_net::Directory;
use hedgerow_protocol::RootRefusal;

use crate::bootstrap::marker::MARKER_FILE;
use crate::stores::Stores;

/// The directory is refreshed this often.
const PERIOD: Duration = Duration::from_secs(1);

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

/// Halts the node once it learns of its own tombstone.
pub(crate) async fn halt_when_removed(env: Env, directory: Arc<Directory>, own: NodeId) {
    loop {
        env.sleep(PERIOD).await;
        if let Some(tombstone) = directory.view().state.removed_node(own) {
            return env.halt(removed(&tombstone.name));
        }
    }
}
