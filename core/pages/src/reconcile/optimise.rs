//! The moves of a container that has all its copies: to better failure domains, to the rendezvous
//! choice, and off pools that are too full. Also the return of a resting member, which must not
//! undo such a move.
//!
//! Invariant: moves converge. None makes the placement suit the policy less. One for the policy
//! makes it suit better; one for balance adds a store of the rendezvous choice, or leaves a pool
//! that then accepts nothing for a long time.

use hedgerow_env::mutants::{Mutant, active};

use super::Member;
use super::draft::Draft;
use crate::placement::{Fitness, Store};

/// A member that lacks this many bytes has missed writes; less is the usual lag of a copy that was
/// not in the write quorum.
pub(super) const LAG_BYTES: u64 = 16 << 20;

impl<'a> Draft<'a> {
    /// Whether all members are up and active, and as many as the policy asks for.
    pub(super) fn is_healthy(&self) -> bool {
        let is_well =
            |member: &Member| member.is_writable() && !member.is_filling() && self.is_up(member);
        self.members.len() == usize::from(self.rules.policy.replication_factor)
            && self.members.iter().all(is_well)
    }

    /// The best `suitable` store that suits the policy better than `member` does.
    pub(super) fn better_than(
        &self,
        member: &Member,
        suitable: impl Fn(&Store) -> bool,
    ) -> Option<&'a Store> {
        let own = self.misfit(self.store(member)?, member.store);
        if own.is_none() {
            return None;
        }
        let is_better = |store: &Store| suitable(store) && self.misfit(store, member.store) < own;
        self.newcomer(Some(member.store), is_better)
    }

    /// The writable members that the draft did not add, in the order in which they should leave.
    fn leavers(&self) -> Vec<Member> {
        let mut members = self.writable();
        members.retain(|member| !self.is_new(member.store));
        members.sort_by_key(|member| {
            let sheds = self.cluster.balance.sheds(member.store);
            (self.is_ideal(member.store), !sheds)
        });
        members
    }

    /// Moves copies out of failure domains that hold more of them than they have to.
    pub(super) fn spread(&mut self) {
        if active(Mutant::MisplacedCopyStays) {
            return;
        }
        for member in self.leavers() {
            let suitable = |store: &Store| {
                store.fitness() == Fitness::Good
                    && !self.would_need(store, Some(member.store))
                    && self.may_fit(store, self.cluster.fill_limit_percent)
            };
            if let Some(store) = self.better_than(&member, suitable) {
                self.replace(member.store, store);
            }
        }
    }

    /// Moves copies to the rendezvous choice, and else one off a pool that is too full.
    pub(super) fn rebalance(&mut self) {
        if self
            .members
            .iter()
            .any(|member| member.missing_bytes >= LAG_BYTES)
        {
            return;
        }
        let balance = &self.cluster.balance;
        for member in self.leavers() {
            let mut ideal = self.ideal().iter().copied();
            // The rest of the choice may have no room, so no single move may crowd a rack.
            let own = self.deviation(member.store, member.store);
            let target = ideal.find(|store| {
                self.may_rebalance(&member, store) && self.deviation(store.id, member.store) <= own
            });
            if let Some(store) = target.filter(|_| !self.is_ideal(member.store)) {
                self.replace_within(member.store, store, balance.limit_percent(store));
            }
        }
        if self.is_changed() || self.container.stored_bytes == 0 {
            return;
        }
        let mut shed = self.leavers();
        shed.retain(|member| self.cluster.balance.sheds(member.store));
        for member in shed {
            let suitable = |store: &Store| self.may_rebalance(&member, store);
            if let Some(store) = self.newcomer(Some(member.store), suitable) {
                self.replace_within(member.store, store, balance.limit_percent(store));
                return;
            }
        }
    }

    fn may_rebalance(&self, member: &Member, to: &Store) -> bool {
        let misfit = |store| self.misfit(store, member.store);
        self.can_add(to, Some(member.store))
            && self
                .cluster
                .balance
                .accepts(to, self.container.stored_bytes)
            && self.may_fit(to, self.cluster.balance.limit_percent(to))
            && self
                .store(member)
                .is_some_and(|own| misfit(to) <= misfit(own))
    }

    /// Whether `resting` suits the policy less than the writable `member`.
    pub(super) fn suits_less(&self, resting: &Store, member: &Member) -> bool {
        let misfit = |store| self.misfit(store, member.store);
        self.store(member)
            .is_some_and(|own| misfit(resting) > misfit(own))
    }

    /// Whether rebalancing prefers the writable `member` to `resting`.
    pub(super) fn balances_less(&self, resting: &Store, member: &Member) -> bool {
        let misfit = |store| self.misfit(store, member.store);
        self.cluster.rebalances
            && self
                .store(member)
                .is_some_and(|own| misfit(own) <= misfit(resting))
            && (self.cluster.balance.is_cooling(resting.id)
                || self.is_ideal(member.store) && !self.is_ideal(resting.id))
    }

    /// Takes back resting members that lack less than a member that is filling.
    pub(super) fn take_back(&mut self) {
        let mut filling: Vec<Member> = self.writable();
        filling.retain(Member::is_filling);
        filling.sort_by_key(|member| std::cmp::Reverse(member.missing));
        for member in filling {
            let lacks_less = |store: &Store| {
                let mut members = self.members.iter();
                members.any(|other| other.store == store.id && other.missing < member.missing)
            };
            let is_move = |store: &Store| {
                self.is_up(&member)
                    && (self.suits_less(store, &member) || self.balances_less(store, &member))
            };
            let suitable = |store: &Store| {
                store.fitness() <= Fitness::Avoided
                    && lacks_less(store)
                    && !is_move(store)
                    && !self.would_need(store, Some(member.store))
            };
            if let Some(store) = self.returnee(Some(member.store), suitable) {
                self.replace(member.store, store);
            }
        }
    }
}
