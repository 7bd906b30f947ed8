//! [`Draft`]: a placement while it is being changed, and the search for stores to put into it.
//!
//! Invariants: a draft has at most [`MEMBERS_MAX`] members and one writable member a node; a member
//! that it replaces rests, unless the draft itself added it.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use hedgerow_env::StoreId;
use hedgerow_protocol::MemberState;

use super::room::Target;
use super::{Cluster, Container, Member};
use crate::placement::{
    Candidate, Deviation, Fitness, MEMBERS_MAX, Misfit, Rules, Store, candidates, is_spread,
    needs_for_spread, pick,
};

pub(super) struct Draft<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) rules: &'a Rules,
    pub(super) container: &'a Container,
    pub(super) members: Vec<Member>,
    /// Every store within the disk's data centres.
    pub(super) pool: Vec<Candidate<'a>>,
    ideal: OnceCell<Vec<&'a Store>>,
    /// The new members whose pools may be filled to another level than the fill limit.
    pub(super) limits: BTreeMap<StoreId, u8>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(cluster: &'a Cluster, rules: &'a Rules, container: &'a Container) -> Self {
        Self {
            cluster,
            rules,
            container,
            members: container.members.clone(),
            pool: candidates(container.id, &cluster.stores, rules),
            ideal: OnceCell::new(),
            limits: BTreeMap::new(),
        }
    }

    pub(super) fn store(&self, member: &Member) -> Option<&'a Store> {
        self.cluster.stores.get(member.store)
    }

    pub(super) fn is_up(&self, member: &Member) -> bool {
        self.cluster.stores.is_up(member.store)
    }

    /// Whether `member` names another node than the one that has its store now. Proxies cannot reach it.
    pub(super) fn has_moved(&self, member: &Member) -> bool {
        self.store(member)
            .is_some_and(|store| store.node != member.node)
    }

    /// Gives each member the node that has its store now, unless that node would get two writable ones.
    pub(super) fn follow_moved_stores(&mut self) {
        let home = |member: &Member| self.store(member).map_or(member.node, |store| store.node);
        let homes = Vec::from_iter(self.members.iter().map(home));
        // All at once, since two stores may have changed places.
        if (1..homes.len()).all(|at| !homes[..at].contains(&homes[at])) {
            (self.members.iter_mut().zip(homes)).for_each(|(member, home)| member.node = home);
        }
        for at in 0..self.members.len() {
            let member = self.members[at];
            let Some(store) = self.store(&member).filter(|_| self.has_moved(&member)) else {
                continue;
            };
            let may_share = |other: &Member| {
                self.container.may_share_node && !(member.is_writable() && other.is_writable())
            };
            let mut on_node = self.members.iter().filter(|other| other.node == store.node);
            if on_node.all(may_share) {
                self.members[at].node = store.node;
            }
        }
    }

    pub(super) fn writable(&self) -> Vec<Member> {
        self.members
            .iter()
            .copied()
            .filter(Member::is_writable)
            .collect()
    }

    pub(super) fn resting(&self) -> Vec<Member> {
        let members = self.members.iter().copied();
        members.filter(|member| !member.is_writable()).collect()
    }

    pub(super) fn is_changed(&self) -> bool {
        self.members != self.container.members
    }

    pub(super) fn is_new(&self, store: StoreId) -> bool {
        self.container
            .members
            .iter()
            .all(|member| member.store != store)
    }

    /// The stores of the writable members but `leaving`. A failed one protects no failure domain.
    fn others(&self, leaving: Option<StoreId>) -> Vec<&'a Store> {
        let members = self.members.iter();
        let staying =
            members.filter(|member| member.is_writable() && Some(member.store) != leaving);
        let stores = staying.filter_map(|member| self.store(member));
        stores
            .filter(|store| store.fitness() != Fitness::Failed)
            .collect()
    }

    /// How `store` would suit the policy in place of the writable member `leaving`.
    pub(super) fn misfit(&self, store: &Store, leaving: StoreId) -> Misfit {
        self.rules.misfit(store, &self.others(Some(leaving)))
    }

    /// How far `store` would be from the rack preference, in place of the writable member `leaving`.
    pub(super) fn deviation(&self, store: StoreId, leaving: StoreId) -> Option<Deviation> {
        let candidate = self.pool.iter().find(|it| it.store.id == store)?;
        Some(candidate.deviation(&self.others(Some(leaving))))
    }

    /// The position that the substitute of `leaving` gets.
    fn position_of(&self, leaving: Option<StoreId>) -> u8 {
        let member = self.members.iter().find(|it| Some(it.store) == leaving);
        member.map_or(0, |it| it.position)
    }

    /// Whether `store` keeps to the limit on fragments in its failure domain, in place of `leaving`.
    pub(super) fn is_within_limit(&self, store: &Store, leaving: Option<StoreId>) -> bool {
        self.rules.domain_limit.is_none()
            || !self
                .rules
                .misfit(store, &self.others(leaving))
                .exceeds_limit
    }

    /// Whether `store` may become writable in place of `leaving`, as far as its node goes. A node that still
    /// has the fragments of one position gets no other.
    pub(super) fn has_place_for(&self, store: &Store, leaving: Option<StoreId>) -> bool {
        let mut on_node = self
            .members
            .iter()
            .filter(|member| member.node == store.node);
        let position = self.position_of(leaving);
        on_node.all(|member| match member.store == store.id {
            true => !member.is_writable() && member.position == position,
            false if member.position != position && self.is_up(member) => false,
            false => {
                self.container.may_share_node
                    && (!member.is_writable() || Some(member.store) == leaving)
            }
        })
    }

    fn is_dependable(&self, member: &Member) -> bool {
        self.store(member).is_some_and(Store::is_dependable)
    }

    /// Whether `store` is in maintenance, and the container would come to need it as a member in place of
    /// `leaving`. A member that is down or in maintenance itself is no better than `store`.
    pub(super) fn would_need(&self, store: &Store, leaving: Option<StoreId>) -> bool {
        if !store.may_stop() {
            return false;
        }
        let writable = self.writable().into_iter();
        let (left, others): (Vec<_>, Vec<_>) = writable.partition(|it| Some(it.store) == leaving);
        if left.iter().any(|it| !self.is_dependable(it)) {
            return false;
        }
        let staying = others.iter().filter(|it| self.is_dependable(it));
        if self.container.is_coded() {
            return !self.container.is_readable(staying);
        }
        let (copies, stores) = (others.len() + 1, &self.cluster.stores);
        staying.count() <= copies / 2
            || is_spread(&self.rules.policy)
                && needs_for_spread(stores, self.rules, store.node, Store::is_dependable)
    }

    /// A writable member in maintenance, if the writable members could not be read without those.
    pub(super) fn needed_in_maintenance(&self) -> Option<&'a Store> {
        let (writable, stopping) = (self.writable(), |it: &Member| {
            self.store(it).filter(|store| store.may_stop())
        });
        let staying = writable.iter().filter(|it| stopping(it).is_none());
        let needed = writable.iter().find_map(stopping);
        needed.filter(|_| !self.container.is_readable(staying))
    }

    /// The resting member that lacks least, of those that are up, `suitable`, and could take the
    /// place of `leaving`.
    pub(super) fn returnee(
        &self,
        leaving: Option<StoreId>,
        suitable: impl Fn(&Store) -> bool,
    ) -> Option<&'a Store> {
        let resting = self.members.iter().filter(|member| !member.is_writable());
        let stores = resting.filter_map(|member| Some((member.missing, self.store(member)?)));
        let usable = stores.filter(|(_, store)| {
            store.is_up() && self.rules.allows(store) && self.has_place_for(store, leaving)
        });
        let best = usable.filter(|(_, store)| suitable(store));
        best.min_by_key(|(missing, store)| (store.may_stop(), *missing, store.id))
            .map(|(_, store)| store)
    }

    /// Whether `store` could be added in place of `leaving`, whatever its state.
    pub(super) fn can_add(&self, store: &Store, leaving: Option<StoreId>) -> bool {
        self.members.len() < MEMBERS_MAX
            && self.is_new(store.id)
            && !self.container.barred.contains(&store.id)
            && self.has_place_for(store, leaving)
    }

    /// `store` as a new member that may fill its pool to `limit_percent`.
    pub(super) fn target(&self, store: StoreId, limit_percent: u8) -> Target {
        Target {
            store,
            bytes: self.container.stored_bytes,
            limit_percent,
        }
    }

    /// Whether the container may fit into `store` within `limit_percent`. A member that returns has
    /// had its room before.
    pub(super) fn may_fit(&self, store: &Store, limit_percent: u8) -> bool {
        !self.is_new(store.id) || (self.cluster.rooms).may_fit(self.target(store.id, limit_percent))
    }

    /// The best `suitable` store that could be added in place of `leaving`.
    pub(super) fn newcomer(
        &self,
        leaving: Option<StoreId>,
        suitable: impl Fn(&Store) -> bool,
    ) -> Option<&'a Store> {
        let pool = self.pool.iter().copied();
        let pool = pool.filter(|one| self.can_add(one.store, leaving) && suitable(one.store));
        pick(
            pool.collect(),
            self.rules,
            self.others(leaving),
            1,
            Store::rank,
        )
        .pop()
    }

    /// The rendezvous choice. It ignores what passes: stores that are down, suspect or full.
    pub(super) fn ideal(&self) -> &[&'a Store] {
        self.ideal.get_or_init(|| {
            let pool = self.pool.iter().copied().filter(|it| it.store.stays());
            let copies = usize::from(self.rules.policy.replication_factor);
            pick(pool.collect(), self.rules, Vec::new(), copies, |_| {
                Fitness::Good
            })
        })
    }

    pub(super) fn is_ideal(&self, store: StoreId) -> bool {
        self.ideal().iter().any(|ideal| ideal.id == store)
    }

    /// Makes `store` writable: a resting member with what it has, or a new one with nothing.
    pub(super) fn add(&mut self, store: &Store) {
        self.add_at(store, 0);
    }

    fn add_at(&mut self, store: &Store, position: u8) {
        match self
            .members
            .iter_mut()
            .find(|member| member.store == store.id)
        {
            Some(member) => member.state = MemberState::Filling,
            None => self.members.push(Member {
                store: store.id,
                node: store.node,
                state: MemberState::Filling,
                position,
                missing: self.container.live_blobs,
                missing_bytes: self.container.stored_bytes,
            }),
        }
    }

    pub(super) fn rest(&mut self, store: StoreId) {
        if self.is_new(store) {
            self.members.retain(|member| member.store != store);
        }
        for member in self
            .members
            .iter_mut()
            .filter(|member| member.store == store)
        {
            member.state = MemberState::Resting;
        }
    }

    /// As [`Draft::replace`], for a move that has another limit than the fill limit.
    pub(super) fn replace_within(&mut self, leaving: StoreId, store: &Store, limit_percent: u8) {
        self.replace(leaving, store);
        self.limits.insert(store.id, limit_percent);
    }

    pub(super) fn replace(&mut self, leaving: StoreId, store: &Store) {
        let position = self.position_of(Some(leaving));
        self.rest(leaving);
        self.add_at(store, position);
    }
}
