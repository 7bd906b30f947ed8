//! The next change of one container's placement, and what it waits for.
//!
//! In order: the number of copies and the members that cannot stay; the return of resting members;
//! their retirement; and, for a healthy container, the moves of `optimise`.
//!
//! Invariants: a member that is replaced rests, so no step deletes a copy and adds one; a member
//! that is only down keeps its place, unless a drain or a policy change waits for it, or a resting member
//! can restore the write quorum; no step makes the container need a node that is in maintenance.

use std::collections::BTreeSet;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{NodeId, StoreId};
use hedgerow_protocol::{ActivityKind, Liveness, PlacementMember};

use super::draft::Draft;
use super::optimise::LAG_BYTES;
use super::{Balance, Container, Member};
use crate::placement::{Fitness, MEMBERS_MAX, Rules, Store, Stores, dependable_nodes};

/// What all containers of one walk are judged by.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Cluster {
    pub(crate) stores: Stores,
    pub(crate) balance: Balance,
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
    /// New members, each with the bytes that it has to copy.
    pub(crate) targets: Vec<(StoreId, u64)>,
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

/// Whether each successor of `resting` is up and has what is older than its joining.
fn is_filled(stores: &Stores, container: &Container, resting: &Member) -> bool {
    container
        .successors(resting)
        .all(|member| stores.is_up(member.store) && !member.is_filling())
}

/// Why a member cannot stay; the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Failed,
    /// Its pool has refused writes for a while, and it lacks blobs.
    Full,
    Draining,
    OutsideDataCentres,
}

fn has_room(store: &Store) -> bool {
    store.fitness() <= Fitness::Avoided
}

/// The changes.
impl<'a> Draft<'a> {
    fn may_move(&self) -> bool {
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

    fn wanted(&self) -> usize {
        match self.may_move() && !active(Mutant::PolicyChangeIgnored) {
            true => usize::from(self.rules.policy.replication_factor),
            false => self.container.writable().count(),
        }
    }

    fn fault(&self, member: &Member) -> Option<Fault> {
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
    fn has_source(&self) -> bool {
        let blobs = self.container.live_blobs;
        let sources = self
            .members
            .iter()
            .filter(|it| self.is_up(it) && it.missing < blobs);
        blobs == 0 || self.container.is_readable(sources)
    }

    /// A store for the place of `leaving`: a resting member first, as it has less to copy.
    fn successor(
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
            match self.successor(None, has_room) {
                Some(store) if keeps_quorum => self.add(store),
                _ => return,
            }
        }
    }

    /// Replaces the members that cannot stay, as far as there are stores for them.
    fn repair(&mut self) {
        let writable = self.writable().into_iter();
        let faulty = writable.filter_map(|member| Some((self.fault(&member)?, member.store)));
        for (fault, leaving) in faulty.collect::<BTreeSet<_>>() {
            // With no other store, a copy on a draining node is better than one that is lost. So is a
            // fragment in a failure domain that has its share.
            let last_resort = || {
                let leaving = Some((fault == Fault::Failed).then_some(leaving)?);
                self.returnee(leaving, |_| true)
                    .or_else(|| self.newcomer(leaving, has_room))
            };
            if let Some(store) = self.successor(Some(leaving), has_room).or_else(last_resort) {
                self.replace(leaving, store);
            }
        }
        for member in self.writable() {
            let is_wanted =
                |store: &Store| store.fitness() == Fitness::Good && self.rules.has_residence(store);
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
                true => self.successor(Some(member.store), has_room),
                false if up < self.write_quorum().into() => {
                    self.returnee(Some(member.store), has_room)
                }
                false => None,
            };
            if let Some(store) = substitute {
                self.replace(member.store, store);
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
    fn rests_by_policy(&self, member: &Member) -> bool {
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
    fn awaited_positions(&self) -> Vec<u8> {
        let leaving = self.resting().into_iter().filter(|member| {
            self.fault(member) == Some(Fault::Draining) || self.rests_by_policy(member)
        });
        leaving.map(|member| member.position).collect()
    }

    /// The store in maintenance that the data would need if the resting members left.
    fn awaited_maintenance(&self) -> Option<&'a Store> {
        let stands_in = |it: &Member| self.store(it).is_some_and(Store::is_dependable);
        self.needed_in_maintenance()
            .filter(|_| self.resting().iter().any(stands_in))
    }

    /// Removes the resting members whose blobs all their successors hold.
    fn retire(&mut self) {
        let (container, stores) = (self.container, &self.cluster.stores);
        let is_hasty = active(Mutant::RetireBeforeFilled);
        if container.resting().next().is_some()
            && (container.is_coded() || container.is_on_quorum())
            && self.awaited_maintenance().is_none()
        {
            let leaves = |it: &Member| {
                is_hasty || is_filled(stores, container, it) && container.is_covered(it)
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
            targets: new
                .map(|member| (member.store, member.missing_bytes))
                .collect(),
            kind: work.map_or(ActivityKind::Policy, |(kind, _)| kind),
            live_copies: self.container.live_copies(&self.cluster.stores),
        }
    }
}

/// The verdict on the draft, for the report.
impl Draft<'_> {
    fn work(&self) -> Option<(ActivityKind, u64)> {
        let (stores, mut copying) = (&self.cluster.stores, self.writable());
        copying.retain(|member| self.is_up(member));
        let unavailable = self.container.unavailable_bytes(stores);
        let left = |member: &Member| member.missing_bytes.saturating_sub(unavailable);
        let left_bytes = copying.iter().map(left).sum();
        let lags = copying.iter().any(|member| left(member) >= LAG_BYTES);
        copying.retain(|one| one.is_filling() && (left(one) > 0 || self.is_new(one.store)));
        if copying.is_empty() {
            return lags.then_some((ActivityKind::Rebuild, left_bytes));
        }
        let kinds = self
            .resting()
            .into_iter()
            .map(|member| self.cause(&member, &copying));
        // Without a resting member, the replication factor was raised.
        Some((kinds.min().unwrap_or(ActivityKind::Policy), left_bytes))
    }

    /// Why `resting` was replaced by one of `filling`.
    fn cause(&self, resting: &Member, filling: &[Member]) -> ActivityKind {
        let store = self.store(resting).filter(|store| store.is_up());
        match (self.fault(resting), store) {
            (Some(Fault::Draining), _) => ActivityKind::Drain,
            _ if self.rests_by_policy(resting) => ActivityKind::Policy,
            (None, Some(store)) if filling.iter().any(|one| self.suits_less(store, one)) => {
                ActivityKind::Policy
            }
            (None, Some(store)) if filling.iter().any(|one| self.balances_less(store, one)) => {
                ActivityKind::Rebalance
            }
            _ => ActivityKind::Rebuild,
        }
    }

    fn blocked(&self) -> Option<String> {
        let writable = self.writable();
        let name = |member: &Member| match self.store(member) {
            Some(store) => store.culprit(),
            None => member.store.to_string(),
        };
        if !self.has_source() || self.container.unavailable_bytes(&self.cluster.stores) > 0 {
            let holders = self.members.iter().filter(|member| {
                !self.is_up(member) && self.container.has_last_copy(member, |one| self.is_up(one))
            });
            let names: Vec<String> = holders.map(name).collect();
            let lack = match self.container.is_log() {
                true => "the whole disk waits for its write log",
                false if self.container.is_coded() => "some data has too few live fragments",
                false => "some data has no live copy",
            };
            return Some(format!("{lack}; it is on {}", names.join(", ")));
        }
        if writable.len() < self.wanted() || writable.iter().any(|one| self.fault(one).is_some()) {
            return Some(self.shortage());
        }
        if let Some(store) = self.awaited_maintenance() {
            let name = &store.node_name;
            return Some(format!(
                "a copy can leave only when the maintenance of {name} has ended"
            ));
        }
        let awaited = self.awaited_positions();
        if let Some(down) = writable
            .iter()
            .find(|it| !self.is_up(it) && awaited.contains(&it.position))
        {
            return Some(format!(
                "a copy can leave only when {} is up again or replaced",
                name(down)
            ));
        }
        let stores = writable.iter().filter_map(|member| self.store(member));
        self.rules.overfull_domain(&Vec::from_iter(stores))
    }

    fn shortage(&self) -> String {
        let nodes = |fitness: Fitness| {
            let stores = self.pool.iter().map(|candidate| candidate.store);
            let nodes = stores
                .filter(|store| store.fitness() <= fitness)
                .map(|store| store.node);
            nodes.collect::<BTreeSet<NodeId>>().len()
        };
        let (wanted, scope, up) = (self.wanted(), self.rules.scope(), nodes(Fitness::Full));
        let need = match wanted {
            _ if self.container.is_coded() => {
                format!("{wanted} fragments need {wanted} nodes{scope}")
            }
            1 => format!("1 copy needs 1 node{scope}"),
            _ => format!("{wanted} copies need {wanted} nodes{scope}"),
        };
        let are = |count: usize| format!("{count} {}", if count == 1 { "is" } else { "are" });
        if up < wanted && nodes(Fitness::Draining) > up {
            format!("{need}; {} up and not draining", are(up))
        } else if up < wanted {
            format!("{need}; {} up", are(up))
        } else if nodes(Fitness::Avoided) < wanted {
            format!("{need}; {} up and not full", are(nodes(Fitness::Avoided)))
        } else if dependable_nodes(&self.pool) < wanted {
            let count = are(dependable_nodes(&self.pool));
            format!("{need}; {count} up and not in maintenance")
        } else if let Some(limit) = self.rules.domain_limit {
            format!("{need}, at most {limit} in a failure domain; no such node is free yet")
        } else if self.container.may_share_node {
            format!("{need}; the placement has no room for another member yet")
        } else {
            format!(
                "{need}; a second pool of one node is used only after `hedgerow cluster upgrade`"
            )
        }
    }

    /// A member of a healthy container for which the cluster has a better store that is unfit now.
    fn crowded(&self) -> Option<(Member, String)> {
        if !self.may_move() || !self.is_healthy() {
            return None;
        }
        self.members
            .iter()
            .filter(|member| self.fault(member).is_none())
            .find_map(|member| {
                let better = self.better_than(member, |store| !store.is_draining)?;
                let (culprit, node) = (better.culprit(), better.node_name.clone());
                let (to, state) = match better.fitness() {
                    Fitness::Failed => (culprit, "has failed"),
                    Fitness::Down => (node, "is down"),
                    Fitness::Good if better.may_stop() => (node, "is in maintenance"),
                    _ if better.is_suspect => (culprit, "is suspect"),
                    _ => (culprit, "is nearly full"),
                };
                let from = &self.store(member)?.node_name;
                let why = format!(
                    "the copy on {from} would suit the policy better on {to}, which {state}"
                );
                Some((*member, why))
            })
    }

    fn irreplaceable(&self, is_blocked: bool) -> Vec<StoreId> {
        let has_spare = |member: &Member| {
            let leaving = Some(member.store);
            self.pool
                .iter()
                .map(|candidate| candidate.store)
                .any(|store| {
                    has_room(store)
                        && store.node != member.node
                        && self.has_place_for(store, leaving)
                        && self.is_within_limit(store, leaving)
                })
        };
        let members = self
            .members
            .iter()
            .filter(|member| match member.is_writable() {
                true => !has_spare(member) || self.fault(member).is_some(),
                false => is_blocked,
            });
        members.map(|member| member.store).collect()
    }

    fn misplaced_bytes(&self) -> u64 {
        let misplaced = self
            .members
            .iter()
            .filter(|member| match self.fault(member) {
                Some(Fault::Failed) => false,
                Some(Fault::Draining | Fault::OutsideDataCentres) => true,
                Some(Fault::Full) | None => !member.is_writable() && self.is_up(member),
            });
        misplaced
            .map(|member| self.container.held_bytes(member))
            .sum()
    }
}
