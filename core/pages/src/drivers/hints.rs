//! A shard's leader tells stores when their feeds have new entries, so that idle stores can poll
//! rarely.
//!
//! Invariants: a store gets at most one hint from each shard for each round and each COLLECT; an
//! idle shard sends none; a lost hint only delays a store until its next poll.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::{join, join_all};
use hedgerow_env::{GroupId, StoreId};
use hedgerow_protocol::{ClusterView, Liveness};

use super::Drivers;
use crate::replica::GroupReplica;
use crate::service::read_local;
use crate::shard::{feeds, split};
use crate::state::View;

/// What a leader has yet to announce. A new leader does not know what its predecessor announced,
/// and starts from the beginning of the feeds.
#[derive(Default)]
struct Unannounced {
    /// The log index at which the feeds were last read.
    index: u64,
    /// The first feed position that was not read.
    position: u64,
    /// Stores with new entries that have not answered a hint.
    stores: BTreeSet<StoreId>,
}

impl Drivers {
    /// Sends the hints of one shard, as long as it is led here.
    pub(super) async fn hints(self, group: GroupId) {
        let (mut unannounced, freed) = (Unannounced::default(), self.service.freed(group));
        while let Some((replica, _)) = self.leading(group) {
            let round = (self.env).timeout(self.config.round, freed.collected.notified());
            let cluster = self.client.directory().view();
            if replica.applied_index() != unannounced.index {
                unannounced.read(&replica, &cluster).await;
            }
            let hints = self.send_hints(group, &cluster, &mut unannounced);
            let ((), _is_early) = join(hints, round).await;
        }
    }

    async fn send_hints(&self, group: GroupId, cluster: &ClusterView, to: &mut Unannounced) {
        // A store that is not up is restarting, or polls every second because its pulls fail.
        let stores = std::mem::take(&mut to.stores).into_iter();
        let stores = stores.filter(|store| cluster.store_liveness(*store) == Liveness::Up);
        let hint = |store| async move {
            let answered = self.client.hint(group, store, self.config.round).await;
            (!answered).then_some(store)
        };
        let unanswered = join_all(stores.map(hint)).await;
        to.stores = unanswered.into_iter().flatten().collect();
    }
}

impl Unannounced {
    async fn read(&mut self, replica: &Arc<dyn GroupReplica>, cluster: &ClusterView) {
        let records = cluster.topology.nodes.iter().flat_map(|node| &node.stores);
        let stores: Vec<StoreId> = records.map(|record| record.store).collect();
        let from = self.position;
        let ask = move |view: &dyn View, index| {
            let found = feeds::with_entries_from(view, &stores, from)?;
            Ok((found, index, split::position(view, index)?))
        };
        // The next round reads again what this one could not.
        if let Ok((found, index, position)) = read_local(replica, ask).await {
            self.stores.extend(found);
            (self.index, self.position) = (index, position + 1);
        }
    }
}
