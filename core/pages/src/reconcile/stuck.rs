//! [`StuckFills`]: the fills that have stopped advancing, such as at a blob that is corrupt in every copy.
//!
//! They stay in their placements, and their stores keep trying. They only stop counting against the limits
//! of [`super::Queue`], where they would keep other containers from moving for ever.
//!
//! Invariant: a fill that waits behind others of its store is not stuck while one of those advances.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hedgerow_env::{ContainerId, Instant, StoreId};

/// A store that has confirmed no blob of its fills for this long is not busy with them.
const PATIENCE: Duration = Duration::from_secs(60);

/// A member that is filling.
pub(crate) type Fill = (StoreId, ContainerId);

#[derive(Debug, Default)]
pub(crate) struct StuckFills {
    /// The fewest blobs that each fill has lacked. Clients' writes raise the count for a moment.
    least_missing: BTreeMap<Fill, u64>,
    /// When a fill of each store last began or advanced.
    advanced_at: BTreeMap<StoreId, Instant>,
    stuck: BTreeSet<Fill>,
}

impl StuckFills {
    /// Takes in all fills that a walk has found, each with the blobs that it lacks.
    pub(crate) fn observe(&mut self, now: Instant, fills: &BTreeMap<Fill, u64>) {
        self.least_missing.retain(|it, _| fills.contains_key(it));
        self.stuck.retain(|it| fills.contains_key(it));
        let stores = BTreeSet::from_iter(fills.keys().map(|(store, _)| *store));
        self.advanced_at.retain(|store, _| stores.contains(store));
        for (fill, missing) in fills {
            if self
                .least_missing
                .get(fill)
                .is_none_or(|least| missing < least)
            {
                self.least_missing.insert(*fill, *missing);
                self.advanced_at.insert(fill.0, now);
                self.stuck.remove(fill);
            }
        }
    }

    /// The fills that are stuck at `now`.
    pub(crate) fn at(&mut self, now: Instant) -> BTreeSet<Fill> {
        let is_idle = |fill: &&Fill| now.since(self.advanced_at[&fill.0]) >= PATIENCE;
        self.stuck.extend(self.least_missing.keys().filter(is_idle));
        self.stuck.clone()
    }
}
