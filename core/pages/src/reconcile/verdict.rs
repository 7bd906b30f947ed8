//! What the report says of one container's draft: the work under way, and what it waits for.
//!
//! Does not: change the draft (`plan` and `optimise` do).

use std::collections::BTreeSet;

use hedgerow_env::{NodeId, StoreId};
use hedgerow_protocol::ActivityKind;

use super::Member;
use super::draft::Draft;
use super::optimise::LAG_BYTES;
use super::plan::{Fault, has_room};
use super::room::WHOLE_POOL_PERCENT;
use crate::placement::{Fitness, Store, dependable_nodes};

impl Draft<'_> {
    pub(super) fn work(&self) -> Option<(ActivityKind, u64)> {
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

    pub(super) fn blocked(&self) -> Option<String> {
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
        if self.replacements_without_room() > 0 {
            return Some(self.lack_of_room());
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

    /// The copies that are to be made, and that no suitable pool has room for.
    pub(super) fn copies_without_room(&self) -> u64 {
        let is_crowded = |member: &&Member| {
            let better = self.better_place(member);
            let better =
                better.filter(|it| it.is_dependable() && !it.is_suspect && !self.is_silent(it));
            let limit = self.cluster.fill_limit_percent;
            better.is_some_and(|it| it.fitness() != Fitness::Good || !self.may_fit(it, limit))
        };
        (self.replacements_without_room() + self.members.iter().filter(is_crowded).count()) as u64
    }

    fn is_silent(&self, store: &Store) -> bool {
        self.cluster.rooms.is_silent(store.id)
    }

    /// The members that are lacking or cannot stay, and that a store would relieve if it had room.
    fn replacements_without_room(&self) -> usize {
        let lacks_room = |leaving: Option<&Member>| {
            let (store, has_room) = (leaving.map(|it| it.store), self.has_room_for(leaving));
            let serves = |it: &Store| it.fitness() <= Fitness::Full && !self.is_silent(it);
            self.successor(store, serves).is_some() && self.successor(store, has_room).is_none()
        };
        if !self.has_source() || self.container.stored_bytes == 0 {
            return 0;
        }
        let (writable, awaited) = (self.writable(), self.awaited_positions());
        let leaving = writable.iter().filter(|member| {
            let is_away = self
                .store(member)
                .is_some_and(|it| !it.is_up() && !it.in_maintenance);
            self.fault(member).is_some() || is_away && awaited.contains(&member.position)
        });
        let lacking = std::iter::repeat_n(None, self.wanted().saturating_sub(writable.len()));
        let needed = leaving.map(Some).chain(lacking);
        needed.filter(|leaving| lacks_room(*leaving)).count()
    }

    fn lack_of_room(&self) -> String {
        let part = match self.container.is_coded() {
            true => "fragment",
            false => "copy",
        };
        match self.limit_percent(None) {
            WHOLE_POOL_PERCENT => format!("no pool has room for another {part}"),
            limit => format!("another {part} would fill a pool past rebuild-fill-limit ({limit}%)"),
        }
    }

    /// A store that would suit the policy better than `member` of a healthy container.
    fn better_place(&self, member: &Member) -> Option<&Store> {
        let may_move = self.may_move() && self.is_healthy() && self.fault(member).is_none();
        may_move.then(|| self.better_than(member, |store| !store.is_draining))?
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
    pub(super) fn crowded(&self) -> Option<(Member, String)> {
        self.members.iter().find_map(|member| {
            let better = self.better_place(member)?;
            let (culprit, node) = (better.culprit(), better.node_name.clone());
            let (to, state) = match better.fitness() {
                Fitness::Failed => (culprit, "has failed"),
                Fitness::Down => (node, "is down"),
                Fitness::Good if better.may_stop() => (node, "is in maintenance"),
                _ if better.is_suspect => (culprit, "is suspect"),
                Fitness::Good => (culprit, "has too little room"),
                _ => (culprit, "is nearly full"),
            };
            let from = &self.store(member)?.node_name;
            let why =
                format!("the copy on {from} would suit the policy better on {to}, which {state}");
            Some((*member, why))
        })
    }

    pub(super) fn irreplaceable(&self, is_blocked: bool) -> Vec<StoreId> {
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

    pub(super) fn misplaced_bytes(&self) -> u64 {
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
