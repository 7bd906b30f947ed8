//! The next change of one container's placement, and what it waits for.
//!
//! In order: the number of copies and the members that cannot stay; the return of resting members;
//! their retirement; and, for a healthy container, the moves of `optimise`.
//!
//! Invariants: a member that is replaced rests, so no step deletes a copy and adds one; a member
//! that is only down keeps its place, unless a drain or a policy change waits for it, or a resting member
//! can restore the write quorum; no step makes the container need a node that is in maintenance.

use hedgerow_env::StoreId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{ActivityKind, Liveness, PlacementMember};

use super::draft::Draft;
use super::room::{Target, WHOLE_POOL_PERCENT};
use super::{Balance, Container, Member, Rooms};
use crate::placement::{Fitness, MEMBERS_MAX, Rules, Store, Stores};

/// What all containers of one walk are judged by.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Cluster {
    pub(crate) stores: Stores,
    pub(crate) balance: Balance,
    pub(crate) rooms: Rooms,
    /// How far a rebuild, a drain or a change of policy may fill a pool.
    pub(crate) fill_limit_percent: u8,
    /// Whether the rules are known to be the newest. Otherwise only failed and draining members
    /// are replaced: older rules could undo what the former leader did by newer ones.
    pub(crate) has_current_rules: bool,
    /// Whether copies move for balance.
    pub(crate) rebalances: bool,
    /// Whether the cluster is held after a recovery, so that no data is converted.
    pub(crate) is_held: bool,
}

/// One PLACE.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) members: Vec<PlacementMember>,
    /// One for each member.
    pub(crate) positions: Vec<u8>,
    pub(crate) copies: u8,
    pub(crate) write_quorum: u8,
    pub(crate) lost: Vec<StoreId>,
    pub(crate) targets: Vec<Target>,
    /// If a member leaves: the others that the view shows as up. Its copy is deleted for theirs.
    pub(super) relied_on: Vec<StoreId>,
    pub(super) kind: ActivityKind,
    pub(super) live_copies: usize,
}

/// The verdict on one container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) step: Option<Step>,
    /// The work that is under way or planned, and the bytes that it still has to copy.
    pub(super) work: Option<(ActivityKind, u64)>,
    /// What is lacking to bring the container to its policy.
    pub(super) blocked: Option<String>,
    /// Members that no other store can relieve.
    pub(super) irreplaceable: Vec<StoreId>,
    pub(super) misplaced_bytes: u64,
    /// Bytes of the copies that only lack room.
    pub(super) waiting_bytes: u64,
}

pub(super) fn plan(cluster: &Cluster, rules: &Rules, container: &Container) -> Plan {
    let mut draft = Draft::new(cluster, rules, container);
    if draft.is_useless_companion() {
        draft.members.clear();
        return Plan {
            step: Some(draft.step(Vec::new(), None)),
            ..Plan::default()
        };
    }
    draft.follow_moved_stores();
    draft.shrink();
    if draft.has_source() {
        draft.repair();
        draft.grow();
    }
    if !draft.is_changed() && cluster.has_current_rules {
        draft.take_back();
    }
    let mut lost = Vec::new();
    if !draft.is_changed() {
        draft.retire();
    }
    if !draft.is_changed() {
        lost = draft.evict();
    }
    if !draft.is_changed() && draft.may_move() && draft.is_healthy() {
        draft.spread();
        if !draft.is_changed() && cluster.rebalances {
            draft.rebalance();
        }
    }
    let work = draft.work();
    let crowded = draft.crowded();
    let blocked = draft
        .blocked()
        .or_else(|| crowded.as_ref().map(|(_, why)| why.clone()));
    let crowded_bytes = crowded.map_or(0, |(member, _)| container.held_bytes(&member));
    let has_step = draft.is_changed() || draft.write_quorum() != container.write_quorum;
    Plan {
        step: has_step.then(|| draft.step(lost, work)),
        work,
        irreplaceable: draft.irreplaceable(blocked.is_some()),
        blocked,
        misplaced_bytes: draft.misplaced_bytes() + crowded_bytes,
        waiting_bytes: draft.copies_without_room() * container.stored_bytes,
    }
}

/// Whether a decision on `container` depends on who holds which blob.
pub(super) fn needs_census(stores: &Stores, container: &Container) -> bool {
    let lags = container.writable().any(|member| member.missing > 0);
    container.members.len() >= MEMBERS_MAX
        || lags
            && container
                .resting()
                .any(|it| is_filled(stores, container, it))
}

/// Whether each heir of `resting` is up and has what is older than its joining.
fn is_filled(stores: &Stores, container: &Container, resting: &Member) -> bool {
    heirs(stores, container, resting)
        .all(|member| stores.is_up(member.store) && !member.is_filling())
}

/// The successors that must hold the blobs of `resting` before it leaves. One on the same node is
/// enough: that node keeps its copy, so a pool can be drained while other nodes are full or down.
fn heirs<'a>(
    stores: &Stores,
    container: &'a Container,
    resting: &Member,
) -> impl Iterator<Item = &'a Member> + Clone + use<'a> {
    let node = |member: &Member| stores.get(member.store).map(|store| store.node);
    let (home, successors) = (node(resting), container.successors(resting));
    let local = (successors.clone()).find(|member| home.is_some() && node(member) == home);
    successors.filter(move |member| local.is_none_or(|local| local == *member))
}

/// Why a member cannot stay; the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Failed,
    /// Its pool has refused writes for a while, and it lacks blobs.
    Full,
    Draining,
    OutsideDataCentres,
}

pub(super) fn has_room(store: &Store) -> bool {
    store.fitness() <= Fitness::Avoided
}

/// The changes.
impl<'a> Draft<'a> {
    pub(super) fn may_move(&self) -> bool {
        self.cluster.has_current_rules
    }

    /// Whether it is an empty companion that is not asked for, or that has a member to replace.
    fn is_useless_companion(&self) -> bool {
        let (container, scheme) = (self.container, self.rules.erasure.map(|it| it.scheme));
        let is_unwanted = self.may_move() && scheme != container.id.scheme();
        let is_unfit =
            |it: &Member| self.fault(it).is_some() || self.store(it).is_some_and(Store::may_stop);
        container.is_coded()
            && container.live_blobs == 0
            && (is_unwanted || container.writable().any(is_unfit))
    }

    pub(super) fn wanted(&self) -> usize {
        match self.may_move() && !active(Mutant::PolicyChangeIgnored) {
            true => usize::from(self.rules.policy.replication_factor),
            false => self.container.writable().count(),
        }
    }

    pub(super) fn fault(&self, member: &Member) -> Option<Fault> {
        if self.cluster.stores.liveness(member.store) == Liveness::Failed {
            return (!active(Mutant::RebuildSkipsFailed)).then_some(Fault::Failed);
        }
        let store = self.store(member)?;
        if self.has_moved(member) {
            // Its new node has a writable member already.
            Some(Fault::Failed)
        } else if store.is_draining {
            Some(Fault::Draining)
        } else if self.may_move() && !self.rules.allows(store) {
            Some(Fault::OutsideDataCentres)
        } else {
            let is_full = store.fitness() == Fitness::Full && self.cluster.balance.sheds(store.id);
            (is_full && member.missing > 0).then_some(Fault::Full)
        }
    }

    /// Whether a new member could copy anything. Else it would only fill its feed with blobs that
    /// nobody can send.
    pub(super) fn has_source(&self) -> bool {
        let blobs = self.container.live_blobs;
        let sources = self
            .members
            .iter()
            .filter(|it| self.is_up(it) && it.missing < blobs);
        blobs == 0 || self.container.is_readable(sources)
    }

    /// A store for the place of `leaving`: a resting member first, as it has less to copy.
    pub(super) fn successor(
        &self,
        leaving: Option<StoreId>,
        suitable: impl Fn(&Store) -> bool,
    ) -> Option<&'a Store> {
        let suitable = |store: &Store| {
            suitable(store)
                && self.is_within_limit(store, leaving)
                && !self.would_need(store, leaving)
        };
        self.returnee(leaving, suitable)
            .or_else(|| self.newcomer(leaving, suitable))
    }

    /// How far the successor of `leaving` may fill its pool.
    pub(super) fn limit_percent(&self, leaving: Option<&Member>) -> u8 {
        let frees_full_pool = leaving.is_some_and(|it| self.fault(it) == Some(Fault::Full));
        match frees_full_pool || self.container.is_log() || self.needs_member() {
            true => WHOLE_POOL_PERCENT,
            false => self.cluster.fill_limit_percent,
        }
    }

    /// Whether the members that are left cannot take a write, or would not survive one more loss.
    /// New members count, so only as many pass the fill limit as are needed.
    fn needs_member(&self) -> bool {
        let (container, members) = (self.container, self.members.iter());
        let left = members.filter(|it| it.is_writable() && self.is_up(it) && !self.has_moved(it));
        let needed = match container.is_coded() {
            true => container.id.read_quorum() + 1,
            false => container.write_quorum,
        };
        left.count() < needed.into() && !active(Mutant::LastCopyWaitsForRoom)
    }

    /// Whether `store` can take the place of `leaving`, as far as its room goes.
    pub(super) fn has_room_for(&self, leaving: Option<&Member>) -> impl Fn(&Store) -> bool + Copy {
        let limit_percent = self.limit_percent(leaving);
        move |store| has_room(store) && self.may_fit(store, limit_percent)
    }

    /// Puts `store` in the place of `leaving`, within that member's limit.
    fn relieve(&mut self, leaving: &Member, store: &Store) {
        self.replace_within(leaving.store, store, self.limit_percent(Some(leaving)));
    }

    /// Rests the members that are worth least, down to the replication factor.
    fn shrink(&mut self) {
        while self.writable().len() > self.wanted() {
            let worst = self.writable().into_iter().max_by_key(|member| {
                let store = self.store(member);
                (
                    self.fault(member) == Some(Fault::Failed),
                    !self.is_up(member),
                    store.is_some_and(Store::may_stop),
                    store.is_some_and(|store| store.is_suspect),
                    self.fault(member).is_some(),
                    store.map(|store| self.misfit(store, member.store)),
                    member.is_filling(),
                    self.deviation(member.store, member.store),
                    !self.is_ideal(member.store),
                )
            });
            self.rest(worst.expect("more than the one copy of any policy").store);
        }
    }

    /// Adds members up to the replication factor, as long as the larger write quorum is up.
    fn grow(&mut self) {
        while self.writable().len() < self.wanted() {
            let writable = self.writable();
            let up = writable.iter().filter(|member| self.is_up(member)).count();
            let keeps_quorum = up + 1 > writable.len().div_ceil(2);
            let successor = self.successor(None, self.has_room_for(None));
            let Some(store) = successor.filter(|_| keeps_quorum) else {
                return;
            };
            self.limits.insert(store.id, self.limit_percent(None));
            self.add(store);
        }
    }

    /// Replaces the members that cannot stay, as far as there are stores for them.
    fn repair(&mut self) {
        let writable = self.writable().into_iter();
        let faulty = writable.filter_map(|member| Some((self.fault(&member)?, member)));
        let mut faulty = Vec::from_iter(faulty);
        faulty.sort_by_key(|(fault, member)| (*fault, member.store));
        for (fault, member) in faulty {
            let (leaving, has_room) = (Some(member.store), self.has_room_for(Some(&member)));
            // With no other store, a copy on a draining node is better than one that is lost. So is a
            // fragment in a failure domain that has its share.
            let last_resort = || {
                let leaving = leaving.filter(|_| fault == Fault::Failed).map(Some)?;
                self.returnee(leaving, |_| true)
                    .or_else(|| self.newcomer(leaving, has_room))
            };
            if let Some(store) = self.successor(leaving, has_room).or_else(last_resort) {
                self.relieve(&member, store);
            }
        }
        for member in self.writable() {
            let is_wanted = |store: &Store| {
                store.fitness() == Fitness::Good
                    && self.rules.has_residence(store)
                    && self.may_fit(store, self.cluster.fill_limit_percent)
            };
            if self.has_wrong_residence(&member)
                && let Some(store) = self.successor(Some(member.store), is_wanted)
            {
                self.replace(member.store, store);
            }
        }
        let awaited = self.awaited_positions();
        for member in self.writable() {
            let is_down = |store: &Store| store.liveness == Liveness::Down && !store.in_maintenance;
            if !self.store(&member).is_some_and(is_down) {
                continue;
            }
            let up = self.writable().iter().filter(|it| self.is_up(it)).count();
            let substitute = match awaited.contains(&member.position) {
                true => self.successor(Some(member.store), self.has_room_for(Some(&member))),
                false if up < self.write_quorum().into() => {
                    self.returnee(Some(member.store), has_room)
                }
                false => None,
            };
            if let Some(store) = substitute {
                self.relieve(&member, store);
            }
        }
    }

    fn has_wrong_residence(&self, member: &Member) -> bool {
        self.may_move()
            && self
                .store(member)
                .is_some_and(|store| !self.rules.has_residence(store))
    }

    /// Whether a member rests because of the policy's data centres or residence.
    pub(super) fn rests_by_policy(&self, member: &Member) -> bool {
        let has_better = || {
            self.writable()
                .iter()
                .any(|one| !self.has_wrong_residence(one))
        };
        match self.fault(member) {
            Some(fault) => fault == Fault::OutsideDataCentres,
            None => self.has_wrong_residence(member) && has_better(),
        }
    }

    /// The positions at which a drain or a policy change waits for a resting member to leave.
    pub(super) fn awaited_positions(&self) -> Vec<u8> {
        let leaving = self.resting().into_iter().filter(|member| {
            self.fault(member) == Some(Fault::Draining) || self.rests_by_policy(member)
        });
        leaving.map(|member| member.position).collect()
    }

    /// The store in maintenance that the data would need if the resting members left.
    pub(super) fn awaited_maintenance(&self) -> Option<&'a Store> {
        let stands_in = |it: &Member| self.store(it).is_some_and(Store::is_dependable);
        self.needed_in_maintenance()
            .filter(|_| self.resting().iter().any(stands_in))
    }

    /// Removes the resting members whose blobs all their heirs hold.
    fn retire(&mut self) {
        let (container, stores) = (self.container, &self.cluster.stores);
        let is_hasty = active(Mutant::RetireBeforeFilled);
        if container.resting().next().is_some()
            && (container.is_coded() || container.is_on_quorum())
            && self.awaited_maintenance().is_none()
        {
            let leaves = |it: &Member| {
                let is_covered = || container.is_covered(it, &heirs(stores, container, it));
                is_hasty || is_filled(stores, container, it) && is_covered()
            };
            self.members
                .retain(|member| member.is_writable() || !leaves(member));
        }
    }

    /// Makes room in a full placement that needs a substitute: removes one resting member whose
    /// blobs all have a live copy elsewhere. Returns it if PLACE has to be told that it is lost.
    fn evict(&mut self) -> Vec<StoreId> {
        let container = self.container;
        let is_stuck = container.members.len() >= MEMBERS_MAX
            && container.census.is_some()
            && container
                .writable()
                .any(|one| !self.is_up(one) || self.fault(one).is_some());
        if !is_stuck {
            return Vec::new();
        }
        let is_on_quorum = container.is_on_quorum();
        let spare = container.resting().filter(|member| {
            (is_on_quorum || self.fault(member) == Some(Fault::Failed))
                && !container.has_last_copy(member, |other| self.is_up(other))
        });
        let Some(evicted) = spare.max_by_key(|member| (!self.is_up(member), member.missing)) else {
            return Vec::new();
        };
        self.members.retain(|member| member != evicted);
        Vec::from_iter((!is_on_quorum).then_some(evicted.store))
    }

    fn copies(&self) -> u8 {
        u8::try_from(self.writable().len()).expect("at most the replication factor")
    }

    /// A majority of the copies. A container that began with too few members has the larger quorum
    /// of its policy, until they or the policy change.
    fn write_quorum(&self) -> u8 {
        let (current, majority) = (self.container.write_quorum, self.copies() / 2 + 1);
        if self.container.is_coded() {
            current
        } else if usize::from(self.copies()) != self.container.writable().count() {
            majority
        } else if self.may_move() {
            current.min(self.rules.policy.write_quorum().max(majority))
        } else {
            current
        }
    }

    pub(super) fn step(&self, lost: Vec<StoreId>, work: Option<(ActivityKind, u64)>) -> Step {
        let members = self.members.iter().map(|member| PlacementMember {
            store: member.store,
            node: member.node,
            state: member.state,
        });
        let new = self
            .members
            .iter()
            .filter(|member| self.is_new(member.store));
        let target = |member: &Member| {
            let limit = self.limits.get(&member.store).copied();
            self.target(
                member.store,
                limit.unwrap_or(self.cluster.fill_limit_percent),
            )
        };
        let stays = |old: &Member| self.members.iter().any(|one| one.store == old.store);
        let removes = !self.container.members.iter().all(stays);
        let relied_on = self.members.iter().filter(|it| removes && self.is_up(it));
        Step {
            relied_on: relied_on.map(|member| member.store).collect(),
            members: members.collect(),
            positions: self.members.iter().map(|it| it.position).collect(),
            copies: self.copies(),
            write_quorum: self.write_quorum(),
            lost,
            targets: new.map(target).collect(),
            kind: work.map_or(ActivityKind::Policy, |(kind, _)| kind),
            live_copies: self.container.live_copies(&self.cluster.stores),
        }
    }
}
