//! Which pools are too full, and which may take containers from others.
//!
//! Invariant: a fill level that flaps moves no container back and forth. The level at which a pool
//! sheds is well above the one at which it accepts, it sheds only after it was too full for a
//! while, and it accepts nothing for long afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hedgerow_env::{Instant, StoreId};
use hedgerow_protocol::Residence;

use crate::placement::{Fitness, Store, Stores};

/// A pool is too full at this many points above the mean of its kind.
const SHED_ABOVE_MEAN: u64 = 20;
/// A pool this full is too full whatever the others hold.
const SHED_PERCENT: u64 = 95;
/// A move may fill its target to this many points above the mean.
const ACCEPT_ABOVE_MEAN: u64 = 10;
/// No move fills its target beyond this.
const ACCEPT_PERCENT: u64 = 85;
/// Outlasts the peak between a burst of overwrites and their collection.
const SHED_AFTER: Duration = Duration::from_secs(30);
/// Long against the reports of fill levels, so that those after the shedding are known.
const COOL_DOWN: Duration = Duration::from_secs(600);

/// What the fill levels allow at present.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Balance {
    mean_percent: BTreeMap<Residence, u64>,
    shedding: BTreeSet<StoreId>,
    cooling: BTreeSet<StoreId>,
}

impl Balance {
    /// Whether containers are to move off `store`.
    pub(super) fn sheds(&self, store: StoreId) -> bool {
        self.shedding.contains(&store)
    }

    /// Whether `store` is too full, or was not long ago.
    pub(super) fn is_cooling(&self, store: StoreId) -> bool {
        self.cooling.contains(&store)
    }

    /// Whether rebalancing may move `bytes` to `store`.
    pub(super) fn accepts(&self, store: &Store, bytes: u64) -> bool {
        store.fitness() == Fitness::Good
            && !store.may_stop()
            && !self.is_cooling(store.id)
            && store.percent_with(bytes) <= self.limit_percent(store).into()
    }

    /// How far rebalancing may fill `store`.
    pub(super) fn limit_percent(&self, store: &Store) -> u8 {
        let limit = (self.mean_of(store) + ACCEPT_ABOVE_MEAN).min(ACCEPT_PERCENT);
        u8::try_from(limit).expect("at most 85")
    }

    fn mean_of(&self, store: &Store) -> u64 {
        self.mean_percent
            .get(&store.residence)
            .copied()
            .unwrap_or(0)
    }
}

/// When a pool was too full.
#[derive(Debug, Clone, Copy)]
enum Overfull {
    Since(Instant),
    Until(Instant),
}

/// The history of the fill levels, as one leader saw it.
#[derive(Debug, Default)]
pub(crate) struct FillLevels(BTreeMap<StoreId, Overfull>);

impl FillLevels {
    pub(crate) fn observe(&mut self, now: Instant, stores: &Stores) -> Balance {
        let mut balance = Balance {
            mean_percent: means(stores),
            ..Balance::default()
        };
        let before = std::mem::take(&mut self.0);
        for store in stores.iter() {
            let limit = (balance.mean_of(store) + SHED_ABOVE_MEAN).min(SHED_PERCENT);
            let state = match (
                u64::from(store.used_percent) >= limit,
                before.get(&store.id),
            ) {
                (true, Some(Overfull::Since(since))) => Overfull::Since(*since),
                (true, _) => Overfull::Since(now),
                (false, Some(Overfull::Since(_))) => Overfull::Until(now),
                (false, Some(Overfull::Until(until))) if now.since(*until) < COOL_DOWN => {
                    Overfull::Until(*until)
                }
                (false, _) => continue,
            };
            if matches!(state, Overfull::Since(since) if now.since(since) >= SHED_AFTER) {
                balance.shedding.insert(store.id);
            }
            balance.cooling.insert(store.id);
            self.0.insert(store.id, state);
        }
        balance
    }
}

/// The fill level of all pools of each kind together, without those that are leaving.
fn means(stores: &Stores) -> BTreeMap<Residence, u64> {
    let mut sums = BTreeMap::<Residence, (u128, u128)>::new();
    for store in stores.iter().filter(|store| store.stays()) {
        let (used, capacity) = sums.entry(store.residence).or_default();
        *used += u128::from(store.capacity_bytes) * u128::from(store.used_percent);
        *capacity += u128::from(store.capacity_bytes);
    }
    let mean = |(used, capacity): (u128, u128)| u64::try_from(used / capacity.max(1));
    let means = sums
        .into_iter()
        .map(|(kind, sum)| (kind, mean(sum).expect("a mean of bytes")));
    means.collect()
}
