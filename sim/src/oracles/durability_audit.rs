//! Replicas and stores keep their word: no incarnation of a Raft member begins without the vote, or the entries, that
//! an earlier incarnation of it had called durable, no incarnation of a store without the epochs and generations under which
//! an earlier one had answered, and no incarnation of a pool without the blobs that an earlier one held for good, or with
//! any that it had deleted for good, or with a superblock from before it.
//!
//! Others were answered accordingly, and a majority that forgets may lose what was acknowledged; yet it takes
//! rare luck for a client to see it. Here it is seen at the next start, whoever was harmed.
//!
//! Some damaged disks may have lost the very last that was written to them, of which nothing tells any more, or be
//! old images: there a vote is asked for only where the entries are all there, one of its term among them, and of
//! stores nothing. What else is lost a replica finds out by itself, and does not run; where no more has rotted than
//! what had settled in a journal ([`RotSettled`](crate::world::FaultAction::RotSettled)), everything lost is of that kind.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use hedgerow_disk::Incarnation;
use hedgerow_env::{GroupId, StoreId};
use hedgerow_hblock::StorePromises;
use hedgerow_pages::log::{Promises, ReplicaLife};
use hedgerow_protocol::MemberId;

use super::damage;
use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::world::{Left, NodeIndex};

const ORACLE: &str = "promises";

/// The newest incarnation seen of each member and of each store.
#[derive(Debug, Default)]
pub struct Incarnations {
    replicas: Mutex<BTreeMap<(GroupId, MemberId), Arc<Promises>>>,
    stores: Mutex<BTreeMap<StoreId, Arc<StorePromises>>>,
    pools: Mutex<BTreeMap<StoreId, (NodeIndex, Arc<Incarnation>)>>,
}

impl Incarnations {
    /// Looks at every replica and every store that runs, and at every pool that was opened, by what nodes have `left`
    /// since the last look.
    ///
    /// # Errors
    /// One has begun without what an earlier incarnation of it had promised.
    pub fn look(&self, left: &[Left], cluster: &ReadOnlyCluster) -> Result<(), Failure> {
        self.look_at_replicas(left, cluster)?;
        self.look_at_stores(cluster)?;
        self.look_at_pools(left, cluster)
    }

    /// Every incarnation of a pool is left as it begins, so none is overlooked, however short.
    fn look_at_pools(&self, left: &[Left], cluster: &ReadOnlyCluster) -> Result<(), Failure> {
        let mut incarnations = self.pools.lock().expect("no panic under this lock");
        for (index, left) in left {
            let (index, left) = (*index, Arc::clone(left));
            let Ok(present) = left.downcast::<Incarnation>() else {
                continue;
            };
            let store = present.store();
            let before = incarnations.insert(store, (index, Arc::clone(&present)));
            if let Some((node, before)) = &before {
                damage::check_incarnation(cluster, *node, before)?;
            }
            let Some((_, before)) = before else { continue };
            let forgotten = match cluster.may_be_misnamed(index) {
                true => None,
                false => before.forgotten_by(&present),
            };
            let broken = match cluster.is_damaged(index) {
                true => None,
                false => before.broken_by(&present, |blob| cluster.is_rotten(blob, store)),
            };
            if let Some(why) = forgotten.or(broken) {
                let text = format!(
                    "after a restart, store {store} on node {index} has lost state that it had \
                     reported as durable: {why}"
                );
                return Err(Failure::correctness(ORACLE, text));
            }
        }
        incarnations.values().try_for_each(|(node, incarnation)| {
            damage::check_incarnation(cluster, *node, incarnation)
        })
    }

    fn look_at_stores(&self, cluster: &ReadOnlyCluster) -> Result<(), Failure> {
        let mut incarnations = self.stores.lock().expect("no panic under this lock");
        for (index, node) in cluster.nodes() {
            for (store, present) in node.promises() {
                let before = incarnations.insert(store, Arc::clone(&present));
                // A record that is known to be lost comes back from the feed, which is read from its beginning.
                let before = before.filter(|_| !cluster.is_deeply_damaged(index));
                let before = before.filter(|before| !Arc::ptr_eq(before, &present));
                if let Some(why) = before.and_then(|before| before.broken_by(&present)) {
                    let text = format!(
                        "after a restart, store {store} on node {index} has lost state that it \
                         had reported as durable: {why}"
                    );
                    return Err(Failure::correctness(ORACLE, text));
                }
            }
        }
        Ok(())
    }

    /// As those of pools.
    fn look_at_replicas(&self, left: &[Left], cluster: &ReadOnlyCluster) -> Result<(), Failure> {
        let mut incarnations = self.replicas.lock().expect("no panic under this lock");
        for (index, left) in left {
            let Ok(incarnation) = Arc::clone(left).downcast::<ReplicaLife>() else {
                continue;
            };
            let (group, member, present) =
                (incarnation.group, incarnation.member, &incarnation.promises);
            let before = incarnations.insert((group, member), Arc::clone(present));
            // It rested, and runs again.
            let before = before.filter(|before| !Arc::ptr_eq(before, present));
            let may_lose = cluster.is_forgetful(*index);
            let broken = before.and_then(|before| before.broken_by(present, may_lose));
            if let Some(why) = broken {
                let text = format!(
                    "after a restart, replica {member} of Raft group {group} on node {index} has \
                     lost state that it had reported as durable: {why}"
                );
                return Err(Failure::correctness(ORACLE, text));
            }
        }
        Ok(())
    }
}
