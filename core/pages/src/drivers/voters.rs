//! The next membership step of a group: replacing voters, and moving them for spread and balance.
//! Pure.
//!
//! A replacement and a move are the same steps: add a learner, promote it once it is in sync, record
//! the voters, remove the voter that is one too many. A dead voter goes with the promotion. The steps
//! follow from the membership alone, so any leader continues what another began.
//!
//! Invariants: voters change only if those in sync are a majority before and after; a voter that is
//! in sync is removed only if the wanted number in sync remain; the root's table follows each change
//! before the next, so that clients find the group; a leader never removes itself.

use std::collections::BTreeSet;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{GroupId, NodeId};
use hedgerow_protocol::{GroupMember, MemberId, ShardTable};

use super::growth::{self, Step};
use crate::placement::hosts::tie_break;
use crate::placement::replica_plan::{ReplicaPlan, additions, removal_gain, staying_nodes};
use crate::replica::Leadership;

/// The root records no more members of a group.
const VOTERS_MAX: usize = 10;

/// What the leader of a group knows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Situation<'a> {
    pub(super) group: GroupId,
    pub(super) leadership: &'a Leadership,
    pub(super) retired: &'a BTreeSet<MemberId>,
    /// The members that answer and have the leader's log.
    pub(super) in_sync: &'a BTreeSet<MemberId>,
    /// Nodes that recently failed to start a replica or to catch up.
    pub(super) avoided: &'a BTreeSet<NodeId>,
    pub(super) table: &'a ShardTable,
    pub(super) plan: &'a ReplicaPlan,
}

impl Situation<'_> {
    /// The next membership step, or else the transfer of leadership off an unfit node.
    pub(super) fn decide(&self) -> Step {
        match self.next_step() {
            Step::Rest if self.leadership.changes_to.is_none() => {
                self.relief().map_or(Step::Rest, Step::Transfer)
            }
            step => step,
        }
    }

    fn next_step(&self) -> Step {
        if let Some(step) = growth::urgent_step(self.leadership, self.retired) {
            return step;
        }
        if !self.leadership.is_majority(self.in_sync) {
            return Step::Rest;
        }
        let record = || growth::record_step(self.group, self.leadership, self.table);
        let mut members = self.leadership.members.iter();
        let step = match members.find(|one| !self.leadership.voters.contains(&one.member)) {
            Some(learner) => self.settle(learner).or_else(record),
            None => record().or_else(|| self.remove()).or_else(|| self.add()),
        };
        step.unwrap_or(Step::Rest)
    }

    pub(super) fn voters(&self) -> Vec<GroupMember> {
        let mut members = self.leadership.members.clone();
        members.retain(|one| self.leadership.voters.contains(&one.member));
        members
    }

    fn is_in_sync(&self, member: &GroupMember) -> bool {
        self.in_sync.contains(&member.member)
    }

    /// Whether `node` is in maintenance.
    fn may_stop(&self, node: NodeId) -> bool {
        let status = self.plan.hosts.view().state.node(node);
        status.is_some_and(|status| status.maintenance.is_some())
    }

    /// Whether `node` may gain a vote. Maintenance was granted for a group in which the node does
    /// not vote, so its vote must not raise the quorum, as a second or a fourth would.
    fn may_join(&self, node: NodeId) -> bool {
        !self.may_stop(node) || self.leadership.voters.len().is_multiple_of(2)
    }

    /// A shard that a split is making is known only by its first members, so it keeps them.
    fn is_in_table(&self) -> bool {
        self.table.group(self.group).is_some()
    }

    /// Promotes or drops a learner; nothing while it catches up.
    fn settle(&self, learner: &GroupMember) -> Option<Step> {
        let hosts = &self.plan.hosts;
        let is_down = hosts.get(learner.node).is_some_and(|host| !host.is_up);
        if is_down || !hosts.stays(learner) || !self.may_join(learner.node) {
            return Some(Step::RemoveLearner(learner.member));
        }
        let replaced = self.dead_voter();
        let voters = self.leadership.voters.iter().copied();
        let kept = voters.filter(|voter| Some(*voter) != replaced);
        let promoted = kept.chain([learner.member]).collect();
        let has_log = self.is_in_sync(learner) || active(Mutant::LaggingLearnerPromoted);
        has_log.then_some(Step::Promote(promoted))
    }

    /// The voter that leaves in the same change in which a learner is promoted. As a fourth voter it
    /// would raise the quorum, and the loss of any of the other three would stop the group for good.
    fn dead_voter(&self) -> Option<MemberId> {
        let (hosts, voters) = (&self.plan.hosts, self.voters());
        let is_surplus = voters.len() >= hosts.wanted(voters.len() + 1) && self.is_in_table();
        let is_dead = |one: &&GroupMember| !hosts.stays(one) && !self.is_in_sync(one);
        let dead = voters.iter().find(is_dead).filter(|_| is_surplus)?;
        Some(dead.member)
    }

    /// Removes a voter if there are too many: one that leaves, lags or may stop, or else the one that
    /// crowds most.
    fn remove(&self) -> Option<Step> {
        let (hosts, voters) = (&self.plan.hosts, self.voters());
        let wanted = hosts.wanted(voters.len());
        if voters.len() <= wanted || !self.is_in_table() {
            return None;
        }
        let staying = staying_nodes(hosts, &voters);
        let in_sync = || voters.iter().filter(|one| self.is_in_sync(one));
        let can_spare_one = |stays: bool| {
            let staying_in_sync = in_sync().filter(|one| hosts.stays(one)).count();
            in_sync().count() == voters.len() || staying_in_sync >= wanted + usize::from(stays)
        };
        let may_go = |one: &&GroupMember| {
            let stays = hosts.stays(one);
            // One of two voters that stay is a spare copy.
            let is_surplus = !stays || (staying.len() > wanted && voters.len() > 2);
            is_surplus && (!self.is_in_sync(one) || can_spare_one(stays))
        };
        let gone = voters.iter().filter(may_go).max_by_key(|one| {
            let gain = removal_gain(hosts, (self.group, &staying), one.node, &self.plan.load);
            (
                !hosts.stays(one),
                !self.is_in_sync(one),
                self.may_stop(one.node),
                gain,
            )
        })?;
        if Some(gone) == self.leadership.leader.as_ref() {
            return self.successor().map(|next| Step::Transfer(next.member));
        }
        let left = voters.iter().filter(|one| *one != gone);
        Some(Step::Remove(left.map(|one| one.member).collect()))
    }

    /// The voter in sync that is best suited to lead instead of the present leader.
    pub(super) fn successor(&self) -> Option<GroupMember> {
        let hosts = &self.plan.hosts;
        let planned = self.plan.leaders.get(&self.group);
        let mut voters = self.voters();
        voters.retain(|one| self.is_in_sync(one) && Some(one) != self.leadership.leader.as_ref());
        voters.into_iter().max_by_key(|one| {
            let suits = (hosts.stays(one), hosts.is_fit(one.node));
            (
                suits,
                planned == Some(&one.node),
                tie_break(self.group, one.node),
            )
        })
    }

    fn add(&self) -> Option<Step> {
        let (hosts, voters) = (&self.plan.hosts, self.voters());
        let wanted = hosts.wanted(voters.len());
        if voters.len() >= VOTERS_MAX || (voters.len() >= wanted && !self.is_in_table()) {
            return None;
        }
        let node = if staying_nodes(hosts, &voters).len() < wanted {
            self.replacement(&voters)?
        } else {
            let is_healthy =
                voters.len() == wanted && voters.iter().all(|one| self.is_in_sync(one));
            let planned = self.plan.moves.get(&self.group);
            let is_willing = |node: NodeId| !self.avoided.contains(&node) && self.may_join(node);
            *planned.filter(|node| is_healthy && is_willing(**node))?
        };
        Some(Step::Add(node, hosts.get(node)?.store?))
    }

    /// The node for a missing voter. An avoided one is better than none.
    fn replacement(&self, voters: &[GroupMember]) -> Option<NodeId> {
        let hosts = &self.plan.hosts;
        let mut spare = hosts.spare(voters);
        spare.retain(|node| self.may_join(*node));
        let mut willing = spare.clone();
        willing.retain(|node| !self.avoided.contains(node));
        let first = |nodes| {
            let chosen = additions(hosts, (self.group, voters), nodes, &self.plan.load);
            chosen.first().copied()
        };
        let planned = self.plan.repairs.get(&self.group).copied();
        let planned = planned.filter(|node| willing.contains(node));
        planned.or_else(|| first(willing)).or_else(|| first(spare))
    }
}

#[cfg(test)]
mod tests;
