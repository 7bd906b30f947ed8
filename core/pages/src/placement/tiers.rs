//! The tier of a container whose disk has the residence `auto`.
//!
//! Invariant: the tier is read off the placement, so no row records it and every leader agrees on it.
//! All other rules see such a container as one of a disk with that residence.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, StoreId};
use hedgerow_protocol::Residence;

use super::{Decision, Fitness, Rules, Store, Stores, Unplaceable, place_among};

impl Stores {
    /// The kind of pool that most of `members` are on, HDD in a tie; `None` if none is listed.
    pub(crate) fn tier_of(&self, members: impl Iterator<Item = StoreId>) -> Option<Residence> {
        let (mut flash, mut hdd) = (0, 0);
        for store in members.filter_map(|store| self.get(store)) {
            match store.residence {
                Residence::Flash => flash += 1,
                Residence::Hdd | Residence::Auto => hdd += 1,
            }
        }
        match flash > hdd {
            true => Some(Residence::Flash),
            false => (hdd > 0).then_some(Residence::Hdd),
        }
    }

    pub(crate) fn has_both_tiers(&self) -> bool {
        let has = |kind| self.iter().any(|store| store.residence == kind);
        has(Residence::Flash) && has(Residence::Hdd)
    }
}

impl Store {
    /// Its fill level with `bytes` more.
    pub(crate) fn percent_with(&self, bytes: u64) -> u64 {
        let added = bytes.saturating_mul(100) / self.capacity_bytes.max(1);
        added.saturating_add(self.used_percent.into())
    }

    /// Whether it stays below the flash limit with `bytes` more.
    pub(crate) fn has_flash_room(&self, bytes: u64, limit_percent: u8) -> bool {
        self.residence == Residence::Flash
            && self.fitness() == Fitness::Good
            && !self.may_stop()
            && (self.percent_with(bytes) < limit_percent.into()
                || active(Mutant::FlashLimitIgnored))
    }
}

impl Rules {
    pub(crate) fn is_tiered(&self) -> bool {
        self.policy.residence == Residence::Auto
    }

    pub(crate) fn on_tier(&self, tier: Residence) -> Self {
        let mut rules = self.clone();
        rules.policy.residence = tier;
        rules
    }

    /// The rules for a container of a tiered disk that has these `writable` members.
    pub(crate) fn on_tier_of(
        &self,
        stores: &Stores,
        writable: impl Iterator<Item = StoreId>,
    ) -> Self {
        self.on_tier(stores.tier_of(writable).unwrap_or(Residence::Hdd))
    }

    /// The failure domains of `members`, and the most copies in one. More is better.
    pub(crate) fn spread(
        &self,
        stores: &Stores,
        members: impl Iterator<Item = StoreId>,
    ) -> (usize, Reverse<usize>) {
        let mut copies = BTreeMap::<_, usize>::new();
        for store in members.filter_map(|store| stores.get(store)) {
            *copies.entry(self.domain(&store.location)).or_default() += 1;
        }
        let most = copies.values().copied().max().unwrap_or(0);
        (copies.len(), Reverse(most))
    }
}

/// [`place_among`] for a tiered disk: on flash if it has room for every copy, and spreads them as
/// well as HDD does.
pub(crate) fn place_tiered(
    container: ContainerId,
    stores: &Stores,
    rules: &Rules,
    fewest: u8,
    limit_percent: u8,
) -> Result<Decision, Unplaceable> {
    let on_hdd = place_among(container, stores, &rules.on_tier(Residence::Hdd), fewest)?;
    let roomy = stores.only(|store| store.has_flash_room(0, limit_percent));
    let copies = rules.policy.replication_factor;
    let on_flash = place_among(container, &roomy, &rules.on_tier(Residence::Flash), copies);
    let spread = |one: &Decision| rules.spread(stores, one.members.iter().map(|one| one.store));
    Ok(match on_flash {
        Ok(on_flash) if spread(&on_flash) >= spread(&on_hdd) => on_flash,
        _ => on_hdd,
    })
}
