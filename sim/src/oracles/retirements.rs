//! A live member never leaves a placement while that lowers the live copies of a blob below the
//! policy's number, or takes the last fragment of its position along.
//!
//! Judged between two looks at the shards. Nobody can act on a death that they
//! have not heard of, so a store counts as live only if every node takes it for up at both looks,
//! and as dead only if it is gone for good and no node takes it for up at either.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{BlobName, StoreId};
use hedgerow_pages::shard::inspect::{Companion, Held};
use hedgerow_protocol::{ClusterView, Liveness};

use super::openings::held;
use super::place::holders;
use super::stripes;
use crate::failure::Failure;
use crate::view::ReadOnlyCluster;

const ORACLE: &str = "retirements";

/// The stores whose state is beyond doubt.
#[derive(Debug, Default)]
struct Stores {
    live: BTreeSet<StoreId>,
    dead: BTreeSet<StoreId>,
}

impl Stores {
    fn of(cluster: &ReadOnlyCluster, views: &[ClusterView]) -> Self {
        let is_up = |view: &ClusterView, store| view.store_liveness(store) == Liveness::Up;
        let mut live = BTreeSet::new();
        for (index, node) in cluster.nodes() {
            // A damaged store may tell its shard that it lacks a blob after all.
            if !cluster.may_look_damaged(index) && !cluster.is_gone(index) {
                let stores = cluster.stores_of(index, &node).into_iter();
                live.extend(stores.map(|store| store.id()));
            }
        }
        live.retain(|store| views.iter().all(|view| is_up(view, *store)));
        let mut dead = cluster.lost_stores();
        dead.retain(|store| !views.iter().any(|view| is_up(view, *store)));
        Self { live, dead }
    }

    fn and(&self, other: &Self) -> Self {
        Self {
            live: &self.live & &other.live,
            dead: &self.dead & &other.dead,
        }
    }
}

/// What the last look saw.
#[derive(Debug, Default)]
pub(crate) struct Retirements {
    blobs: BTreeMap<BlobName, Held>,
    companions: Vec<Companion>,
    stores: Stores,
}

impl Retirements {
    /// Compares the shards with the last look.
    pub(crate) async fn look(&mut self, cluster: &ReadOnlyCluster) -> Result<(), Failure> {
        let nodes = cluster.nodes().into_iter();
        let views: Vec<ClusterView> = nodes
            .map(|(_, node)| node.groups().directory().view())
            .collect();
        let before = std::mem::take(self);
        // A node that has just started has no view of the stores yet.
        if views.is_empty() || !views.iter().all(|view| view.state.is_migrated()) {
            return Ok(());
        }
        self.stores = Stores::of(cluster, &views);
        let stores = self.stores.and(&before.stores);
        let is_shared = cluster.plan().policy.deduplication;
        let fewest =
            |blob: &Held| cluster.fewest_asked_copies(blob.name.container.family, is_shared);
        let tables = cluster.nodes().into_iter();
        let tables = tables.map(|(_, node)| node.groups().directory().table());
        let table = tables.max_by_key(|table| table.epoch).unwrap_or_default();
        for (group, now) in held(cluster.world(), cluster).await {
            // During a split, the other shard has a copy of the row that may be out of date.
            let container = now.name.container;
            let owner = table.shard_of(container.family, container.index);
            if owner.is_some_and(|owner| owner.group != group) {
                continue;
            }
            let earlier = before.blobs.get(&now.name);
            if let Some(earlier) = earlier
                && now.name.container.scheme().is_none()
                && let Some(left) = left_early(earlier, &now, &stores, fewest(&now))
            {
                let dead = &stores.dead;
                let text = format!(
                    "store {left} gave up blob {} before enough live members had a copy\n  \
                         before: {}\n  after: {}\n  dead stores: {dead:?}",
                    now.name,
                    holders(earlier),
                    holders(&now)
                );
                return Err(Failure::correctness(ORACLE, text));
            }
            // A replica that lags says nothing new.
            if earlier.is_none_or(|earlier| earlier.epoch <= now.epoch) {
                self.blobs.insert(now.name, now);
            }
        }
        self.companions = stripes::of_leaders(cluster).await;
        self.companions.iter().try_for_each(|now| {
            let earlier = (before.companions.iter()).find(|it| it.container == now.container);
            earlier.map_or(Ok(()), |earlier| check_fragments(earlier, now, &stores))
        })
    }
}

/// Each position that a live member held is still held by one that is not dead.
fn check_fragments(before: &Companion, now: &Companion, stores: &Stores) -> Result<(), Failure> {
    for (name, holders) in &now.blobs {
        let earlier = before.blobs.get(name).into_iter().flatten();
        let had = stripes::positions(
            &before.placement,
            earlier.filter(|it| stores.live.contains(it)),
        );
        let remaining = holders.iter().filter(|store| !stores.dead.contains(store));
        if let Some(position) = had
            .difference(&stripes::positions(&now.placement, remaining))
            .next()
        {
            let text = format!(
                "a live store gave up fragment {position} of blob {name} before another had it\n  \
                 before: {}\n  after: {}\n  held by: {holders:?}",
                super::place::placement(&before.placement),
                super::place::placement(&now.placement)
            );
            return Err(Failure::correctness(ORACLE, text));
        }
    }
    Ok(())
}

/// The live holder whose leaving cost the blob a copy that its policy asks for. If that policy may
/// have changed, it has never asked for fewer than `fewest`.
fn left_early(before: &Held, now: &Held, stores: &Stores, fewest: Option<u8>) -> Option<StoreId> {
    let seen = before.writable.len().min(now.writable.len());
    let copies = match (now.epoch.0.checked_sub(before.epoch.0)?, fewest) {
        (0, _) => return None,
        // A placement in between may have had another policy.
        (2.., Some(fewest)) => seen.min(fewest.into()),
        _ => seen,
    };
    let live = || (before.holders.iter()).filter(|store| stores.live.contains(store));
    let left = live().find(|store| !now.holders.contains(store))?;
    let remaining = (now.holders.iter()).filter(|store| !stores.dead.contains(store));
    (remaining.count() < copies.min(live().count())).then_some(*left)
}

#[cfg(test)]
mod tests {
    use hedgerow_env::PlacementEpoch;

    use super::*;

    /// Store 4 takes the place of store 3; store 9 is dead.
    fn is_early(before: &[u64], after: &[u64]) -> bool {
        let ids = |stores: &[u64]| stores.iter().copied().map(StoreId).collect::<Vec<_>>();
        let held = |epoch, holders| Held {
            name: BlobName::default(),
            epoch: PlacementEpoch(epoch),
            write_quorum: 2,
            writable: ids(&[1, 2, 4]),
            holders: ids(holders),
            is_marked: true,
            is_elsewhere: false,
        };
        let stores = Stores {
            live: ids(&[1, 2, 3, 4]).into_iter().collect(),
            dead: [StoreId(9)].into(),
        };
        left_early(&held(2, before), &held(4, after), &stores, Some(3)).is_some()
    }

    #[test]
    fn a_member_leaves_only_when_its_copy_is_made_again() {
        assert!(!is_early(&[1, 2, 3], &[1, 2, 4]));
        assert!(is_early(&[1, 2, 3], &[1, 2]));
    }

    #[test]
    fn a_dead_holder_is_no_copy() {
        assert!(is_early(&[1, 9, 3], &[1, 9]));
        assert!(!is_early(&[1, 9, 3], &[1, 9, 4]));
        assert!(!is_early(&[1, 2, 9], &[1, 2]));
    }
}
