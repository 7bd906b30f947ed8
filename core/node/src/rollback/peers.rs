//! Roll-back detection: what this node knows, durably, of its peers' stores, and
//! the judgement of its own stores by what peers know of them.
//!
//! Invariants: what is shown to a peer as known is durable here; a store that a peer knows better
//! than itself is marked *rolled back* before the node halts.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use hedgerow_disk::Store;
use hedgerow_disk::superblock::PeerKnowledge;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Env, HaltReason, NodeId, StoreId, event};
use hedgerow_net::{Directory, PeerObserver, StoreStamp};
use tokio::sync::Notify;

use crate::error;
use crate::removal;
use crate::rollback::judge::{History, judge};
use crate::stores::Stores;

/// What fits into a superblock beside its other content.
const KNOWN_MAX: usize = 4000;

/// Every node of a large cluster remembers other stores: those nearest to its own id.
fn forget_excess(known: &mut BTreeMap<StoreId, PeerKnowledge>, own: NodeId) {
    let mut distances = Vec::from_iter(known.keys().map(|store| store.0 ^ own.0));
    if distances.len() > KNOWN_MAX {
        let (_, first_beyond, _) = distances.select_nth_unstable(KNOWN_MAX);
        known.retain(|store, _| store.0 ^ own.0 < *first_beyond);
    }
}

/// The node's memory of stores.
pub(crate) struct Peers {
    env: Env,
    /// This node's name.
    name: String,
    stores: Arc<Stores>,
    directory: Arc<Directory>,
    pending: Mutex<BTreeMap<StoreId, PeerKnowledge>>,
    wake: Notify,
    /// The node may be about to enter the cluster that supersedes its own.
    is_in_recovery_mode: bool,
}

impl Peers {
    pub(crate) fn start(
        env: Env,
        name: String,
        stores: Arc<Stores>,
        directory: Arc<Directory>,
        is_in_recovery_mode: bool,
    ) -> Arc<Self> {
        let peers = Arc::new(Self {
            env: env.clone(),
            name,
            stores,
            directory,
            pending: Mutex::default(),
            wake: Notify::new(),
            is_in_recovery_mode,
        });
        let keeping = Arc::clone(&peers);
        env.spawn("peer-knowledge", async move { keeping.keep().await });
        peers
    }

    /// Makes what was learned durable; many handshakes may share one update.
    async fn keep(&self) {
        loop {
            self.wake.notified().await;
            let learned =
                std::mem::take(&mut *self.pending.lock().expect("no panic under this lock"));
            if learned.is_empty() {
                continue;
            }
            let superblock = self.stores.system().superblock();
            let update = superblock.update(move |content| {
                for (store, knowledge) in learned {
                    content.peers.entry(store).or_default().learn(knowledge);
                }
                forget_excess(&mut content.peers, content.node);
            });
            if let Err(error) = update.await {
                self.env.halt(error::of_superblock(&error));
                return;
            }
        }
    }
}

impl PeerObserver for Peers {
    fn met(&self, node: NodeId, address: &str) {
        self.directory.told(node, address);
    }

    /// Its peers refuse it, so it cannot read its tombstone from them.
    fn removed(&self, _by: NodeId) {
        self.env.halt(removal::removed(&self.name));
    }

    fn superseded(&self, by: NodeId) {
        if !self.is_in_recovery_mode {
            let (env, system) = (self.env.clone(), self.stores.system().clone());
            let halting = crate::recovery::record::halt_superseded(env, system, by);
            self.env.spawn("superseded", halting);
        }
    }

    fn knowledge(&self, store: StoreId) -> Option<StoreStamp> {
        let content = self.stores.system().superblock().content();
        content.peers.get(&store).map(|known| StoreStamp {
            store,
            start_count: known.start_count,
            start_nonce: known.start_nonce,
            reported_durable: known.position,
        })
    }

    fn learned(&self, _node: NodeId, stamps: &[StoreStamp]) {
        let content = self.stores.system().superblock().content();
        let mut pending = self.pending.lock().expect("no panic under this lock");
        let mut news = false;
        for stamp in stamps {
            let known = content.peers.get(&stamp.store).copied().unwrap_or_default();
            if stamp.start_count > known.start_count || stamp.reported_durable > known.position {
                pending
                    .entry(stamp.store)
                    .or_default()
                    .learn(PeerKnowledge {
                        start_count: stamp.start_count,
                        start_nonce: stamp.start_nonce,
                        position: stamp.reported_durable,
                    });
                news = true;
            }
        }
        if news {
            self.wake.notify_one();
        }
    }

    fn judged(&self, by: NodeId, known: &[StoreStamp]) {
        let stores = self.stores.all();
        let mut found = Vec::new();
        for stamp in known {
            let own = stores.iter().find(|store| store.id() == stamp.store);
            let Some(store) = own else { continue };
            let began_at = store.began_at().0;
            let content = store.superblock().content();
            let own = History {
                session: store.session(),
                began_at,
                starts: &content.starts,
            };
            let Some(proof) = judge(own, stamp) else {
                continue;
            };
            if active(Mutant::RollBackUnjudged) {
                continue;
            }
            let text = format!(
                "store {}: {by} knows start {} ({:016x}) and position {}, this is start {} from \
                 position {began_at}: {proof}, so an old image was restored. Remove the pool's \
                 folder and let the node join with a blank store",
                stamp.store,
                stamp.start_count,
                stamp.start_nonce,
                stamp.reported_durable,
                store.session()
            );
            event!(self.env, Error, "node", "{text}");
            if self.stores.refuse_arrival(store, &text) {
                continue;
            }
            found.push((store.clone(), text));
        }
        if !found.is_empty() {
            let marking = mark_and_halt(self.env.clone(), found);
            self.env.spawn("rolled-back", marking);
        }
    }
}

/// Marks every store before the halt. One without its mark would run at a start that reaches no peer.
async fn mark_and_halt(env: Env, stores: Vec<(Store, String)>) {
    let mut reason = None;
    for (store, text) in stores {
        let superblock = store.superblock();
        let text = match superblock.update(|it| it.rolled_back = true).await {
            Ok(()) => text,
            Err(error) => format!("{text} (not marked: {error})"),
        };
        reason.get_or_insert(text);
    }
    env.halt(HaltReason::RolledBack(reason.unwrap_or_default()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_of_a_large_cluster_remember_different_stores_and_no_more_than_fit() {
        let remembered = |node| {
            let all = (0..8192).map(|store| (StoreId(store), PeerKnowledge::default()));
            let mut known = BTreeMap::from_iter(all);
            forget_excess(&mut known, NodeId(node));
            known
        };
        let (one, other) = (remembered(0), remembered(4096));
        assert_eq!((one.len(), other.len()), (KNOWN_MAX, KNOWN_MAX));
        assert!(one.keys().all(|store| !other.contains_key(store)));
    }
}
