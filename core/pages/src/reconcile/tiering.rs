//! [`Tiering`]: which containers of tiered disks move between flash and HDD in one walk, and where
//! each disk's data is (docs/protocol/tiers.md).
//!
//! Invariants: only a healthy container begins a move; a move replaces its members in one PLACE,
//! and the old ones rest until the new ones hold everything; it spreads the copies over failure
//! domains no worse; a flash pool sheds only well above the level at which it accepts.
//! Does not: finish a move. To `plan` it is a change of residence like any other.

use std::collections::BTreeMap;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, Instant, StoreId, VirtualDiskId};
use hedgerow_protocol::{ActivityKind, Residence, ShardCommand, TierSettings, TierUsage};

use super::draft::Draft;
use super::heat::{Heat, Temperature};
use super::room::WHOLE_POOL_PERCENT;
use super::{Cluster, Container, Member, Step};
use crate::placement::{Fitness, Rules, Store, Stores};

/// Containers that one shard moves at a time.
const MOVES_MAX: usize = 4;
/// The most urgent moves of a walk that are kept, since some may find no room in the end.
const CANDIDATES_MAX: usize = 4 * MOVES_MAX;
/// A flash pool sheds what is not hot at this many points above the limit: more than the step in
/// which fill levels are reported.
const SHED_ABOVE_LIMIT: u64 = 5;
/// A flash pool this full is about to refuse writes, and sheds hot containers too.
const SHED_ALL_PERCENT: u64 = 95;

/// Why a container should move; the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    /// One of its flash pools is at this level or above. The least used container goes first.
    Pressure {
        requests: u64,
        from_percent: u64,
    },
    /// The most used container goes first.
    Hot(std::cmp::Reverse<u64>),
    Cold,
}

#[derive(Debug)]
struct Candidate {
    step: Step,
    command: ShardCommand,
    /// The members that it leaves, with what they hold.
    sources: Vec<(StoreId, u64)>,
}

#[derive(Debug, Default)]
pub(crate) struct Tiering {
    heat: Heat,
    now: Instant,
    settings: TierSettings,
    has_both_tiers: bool,
    usage: BTreeMap<VirtualDiskId, TierUsage>,
    /// Whether time alone can lead to a move.
    pub(crate) is_watching: bool,
    /// Moves that are under way and can advance.
    moves: usize,
    /// Bytes that members have yet to copy, and that resting members will free.
    incoming: BTreeMap<StoreId, u64>,
    outgoing: BTreeMap<StoreId, u64>,
    candidates: BTreeMap<(Reason, ContainerId), Candidate>,
}

fn ids<'a>(members: impl Iterator<Item = &'a Member>) -> impl Iterator<Item = StoreId> {
    members.map(|member| member.store)
}

fn bytes_of(sums: &BTreeMap<StoreId, u64>, store: StoreId) -> u64 {
    sums.get(&store).copied().unwrap_or(0)
}

impl Tiering {
    pub(super) fn new(stores: &Stores) -> Self {
        Self {
            has_both_tiers: stores.has_both_tiers(),
            ..Self::default()
        }
    }

    /// Without this, no container is hot or cold.
    pub(crate) fn go_by(&mut self, heat: Heat, now: Instant, settings: TierSettings) {
        (self.heat, self.now, self.settings) = (heat, now, settings);
    }

    /// Counts where `container` is, and what it copies.
    pub(super) fn count(&mut self, stores: &Stores, is_tiered: bool, container: &Container) {
        if !is_tiered && !self.has_both_tiers {
            return;
        }
        self.is_watching |= is_tiered && self.has_both_tiers;
        for member in &container.members {
            let (sums, bytes) = match member.is_writable() {
                true => (&mut self.incoming, member.missing_bytes),
                false => (&mut self.outgoing, container.held_bytes(member)),
            };
            *sums.entry(member.store).or_default() += bytes;
        }
        let writable = container.writable();
        let tier = stores.tier_of(ids(writable.clone()));
        let filling = writable.clone().filter(|one| one.is_filling()).count();
        let former = stores.tier_of(ids(container.resting()));
        let former = former.filter(|former| {
            tier.is_some_and(|tier| tier != *former) && 2 * filling > writable.clone().count()
        });
        let (usage, bytes) = (
            self.usage.entry(container.id.disk.home()).or_default(),
            container.stored_bytes * u64::from(container.id.read_quorum()),
        );
        let (held, moving) = match former.or(tier) {
            Some(Residence::Flash) => (&mut usage.flash_bytes, &mut usage.moving_to_hdd_bytes),
            _ => (&mut usage.hdd_bytes, &mut usage.moving_to_flash_bytes),
        };
        *held += bytes;
        if former.is_some() {
            *moving += bytes;
            usage.moving_containers += 1;
            let can_advance = ids(writable).all(|store| stores.is_up(store));
            self.moves += usize::from(is_tiered && can_advance);
        }
    }

    /// Why `container`, of a tiered disk, should move, unless enough more urgent ones are known.
    pub(super) fn reason(&self, cluster: &Cluster, container: &Container) -> Option<Reason> {
        if !self.has_both_tiers || !cluster.has_current_rules {
            return None;
        }
        let stores = &cluster.stores;
        let (temperature, requests) = self.heat.of(container.id, self.now, &self.settings);
        let reason = match (stores.tier_of(ids(container.writable()))?, temperature) {
            (Residence::Flash, _) => self.demotion(stores, container, temperature, requests)?,
            (_, Temperature::Hot) => Reason::Hot(std::cmp::Reverse(requests)),
            _ => return None,
        };
        let last = self.candidates.keys().nth(CANDIDATES_MAX - 1);
        last.is_none_or(|(last, _)| reason < *last)
            .then_some(reason)
    }

    fn demotion(
        &self,
        stores: &Stores,
        container: &Container,
        temperature: Temperature,
        requests: u64,
    ) -> Option<Reason> {
        let from_percent = match temperature {
            Temperature::Cold if !active(Mutant::ColdStaysOnFlash) => return Some(Reason::Cold),
            Temperature::Cold | Temperature::Warm => {
                u64::from(self.settings.flash_limit_percent) + SHED_ABOVE_LIMIT
            }
            Temperature::Unknown | Temperature::Hot => SHED_ALL_PERCENT,
        };
        let is_pressed = ids(container.writable()).any(|id| self.sheds(stores, id, from_percent));
        (is_pressed && container.stored_bytes > 0).then_some(Reason::Pressure {
            requests,
            from_percent,
        })
    }

    /// Whether `store` is flash, and stays at `percent` or above when what is leaving has left.
    fn sheds(&self, stores: &Stores, store: StoreId, percent: u64) -> bool {
        stores.get(store).is_some_and(|store| {
            let leaving = bytes_of(&self.outgoing, store.id).saturating_mul(100);
            let level = u64::from(store.used_percent);
            store.residence == Residence::Flash
                && level.saturating_sub(leaving / store.capacity_bytes.max(1)) >= percent
        })
    }

    fn accepts(&self, store: &Store, reason: Reason, bytes: u64) -> bool {
        let bytes = bytes + bytes_of(&self.incoming, store.id);
        match reason {
            Reason::Hot(_) => store.has_flash_room(bytes, self.settings.flash_limit_percent),
            Reason::Cold | Reason::Pressure { .. } => {
                store.residence == Residence::Hdd
                    && store.fitness() == Fitness::Good
                    && !store.may_stop()
            }
        }
    }

    /// The PLACE that moves `container`, if the other tier has a store for every copy.
    pub(super) fn step(
        &self,
        cluster: &Cluster,
        rules: &Rules,
        container: &Container,
        reason: Reason,
    ) -> Option<Step> {
        let rules = rules.on_tier(match reason {
            Reason::Hot(_) => Residence::Flash,
            Reason::Cold | Reason::Pressure { .. } => Residence::Hdd,
        });
        let mut draft = Draft::new(cluster, &rules, container);
        if !draft.is_healthy() {
            return None;
        }
        let mut leaving = draft.writable();
        leaving.retain(|one| {
            draft
                .store(one)
                .is_some_and(|own| !rules.has_residence(own))
        });
        for member in &leaving {
            draft.rest(member.store);
        }
        let limit_percent = match reason {
            Reason::Hot(_) if active(Mutant::FlashLimitIgnored) => WHOLE_POOL_PERCENT,
            Reason::Hot(_) => self.settings.flash_limit_percent,
            Reason::Cold => cluster.fill_limit_percent,
            // It frees a pool that is about to refuse writes.
            Reason::Pressure { .. } => WHOLE_POOL_PERCENT,
        };
        for _ in &leaving {
            let accepts = |store: &Store| {
                self.accepts(store, reason, container.stored_bytes)
                    && draft.may_fit(store, limit_percent)
            };
            let store = draft.newcomer(None, accepts)?;
            draft.add(store);
            draft.limits.insert(store.id, limit_percent);
        }
        let before = rules.spread(&cluster.stores, ids(container.writable()));
        let after = rules.spread(&cluster.stores, ids(draft.writable().iter()));
        (draft.is_changed() && after >= before)
            .then(|| draft.step(Vec::new(), Some((ActivityKind::Policy, 0))))
    }

    /// Keeps a move until the walk has seen which are under way.
    pub(crate) fn offer(
        &mut self,
        reason: Reason,
        container: &Container,
        step: Step,
        command: ShardCommand,
    ) {
        let sources = container.writable();
        let sources = sources.map(|member| (member.store, container.held_bytes(member)));
        let candidate = Candidate {
            step,
            command,
            sources: sources.collect(),
        };
        self.candidates.insert((reason, container.id), candidate);
        if self.candidates.len() > CANDIDATES_MAX {
            self.candidates.pop_last();
        }
    }

    /// The moves to begin, once every container was counted.
    pub(super) fn admit(&mut self, stores: &Stores) -> Vec<(Step, ShardCommand)> {
        let mut admitted = Vec::new();
        for ((reason, _), one) in std::mem::take(&mut self.candidates) {
            let is_due = match reason {
                Reason::Pressure { from_percent, .. } => {
                    let mut sources = one.sources.iter();
                    sources.any(|(store, _)| self.sheds(stores, *store, from_percent))
                }
                Reason::Hot(_) | Reason::Cold => true,
            };
            let fits = one.step.targets.iter().all(|target| {
                let store = stores.get(target.store);
                store.is_some_and(|store| self.accepts(store, reason, target.bytes))
            });
            if !is_due || !fits || self.moves >= MOVES_MAX {
                continue;
            }
            self.moves += 1;
            for target in &one.step.targets {
                *self.incoming.entry(target.store).or_default() += target.bytes;
            }
            for (store, bytes) in one.sources {
                *self.outgoing.entry(store).or_default() += bytes;
            }
            admitted.push((one.step, one.command));
        }
        admitted
    }

    pub(super) fn take_usage(&mut self) -> BTreeMap<VirtualDiskId, TierUsage> {
        std::mem::take(&mut self.usage)
    }
}
