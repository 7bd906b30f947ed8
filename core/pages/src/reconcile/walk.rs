//! [`Walk`]: one pass over a shard's containers by one view of the cluster. It gathers the steps to
//! propose and the sums of the report.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{FamilyId, StoreId, VirtualDiskId};
use hedgerow_protocol::{
    ActivityKind, DiskReplication, Liveness, MemberState, SharedCopies, Shortfall, StoreHolding,
};

use super::coding::CodingSums;
use super::optimise::LAG_BYTES;
use super::plan::{self, Plan};
use super::progress::Left;
use super::queue::Queue;
use super::tiering::{Reason, Tiering};
use super::{Bytes, Cluster, Container, Fill, Member, Step};
use crate::placement::{Fitness, MEMBERS_MAX, Policies, Rules, Store};

#[derive(Debug, Default)]
pub(crate) struct Walk {
    cluster: Arc<Cluster>,
    pub(crate) policies: Arc<Policies>,
    /// Whether the sums will be reported: only then are blobs read to make them exact.
    is_exact: bool,
    /// Set if it looks at these disks alone, for a report. Its steps are then not to be proposed.
    pub(crate) only: Option<BTreeSet<(FamilyId, VirtualDiskId)>>,
    pub(crate) queue: Queue,
    /// The fills under way, each with the blobs that it lacks.
    pub(crate) fills: BTreeMap<Fill, u64>,
    /// Those that earlier walks have found to be stuck.
    pub(crate) stuck_fills: BTreeSet<Fill>,
    /// What members that are up have yet to copy, beyond the usual lag.
    pub(crate) incoming: Bytes,
    /// Whether some copy cannot be made for lack of room.
    pub(crate) waits_for_room: bool,
    pub(crate) tiering: Tiering,
    pub(crate) disks: BTreeMap<VirtualDiskId, DiskReplication>,
    /// Goes into `disks` at the end.
    shared: BTreeMap<VirtualDiskId, SharedCopies>,
    /// Likewise.
    coding: CodingSums,
    pub(crate) stores: BTreeMap<StoreId, StoreHolding>,
    pub(crate) work: BTreeMap<ActivityKind, Left>,
    /// Bytes that active members lack in containers which are otherwise healthy.
    pub(crate) lagging: BTreeMap<StoreId, BTreeMap<VirtualDiskId, u64>>,
    /// Members that the view does not list.
    pub(crate) unknown_stores: BTreeSet<StoreId>,
    /// Disks without cached rules. Their containers are counted and left as they are.
    pub(crate) unknown_disks: BTreeSet<VirtualDiskId>,
    /// Whether a change of the shard's state alone can lead to a step.
    pub(crate) is_unsettled: bool,
    pub(crate) is_splitting: bool,
    pub(crate) is_receiving: bool,
}

impl Walk {
    pub(crate) fn new(cluster: Arc<Cluster>, policies: Arc<Policies>, is_exact: bool) -> Self {
        Self {
            tiering: Tiering::new(&cluster.stores),
            cluster,
            policies,
            is_exact,
            ..Self::default()
        }
    }

    /// Whether it plans the moves that the policies ask for. Otherwise its sums lack them.
    pub(crate) fn has_current_rules(&self) -> bool {
        self.cluster.has_current_rules
    }

    pub(crate) fn is_up(&self, store: StoreId) -> bool {
        self.cluster.stores.is_up(store)
    }

    /// Whether the blobs of `container` have to be read before it is visited.
    pub(crate) fn needs_census(&self, container: &Container) -> bool {
        let stores = &self.cluster.stores;
        let is_inexact = || {
            container.resting().any(|member| stores.is_up(member.store))
                || !container.is_redundant(|member| self.is_dependable(member))
        };
        container.census.is_none()
            && (plan::needs_census(stores, container) || self.is_exact && is_inexact())
    }

    /// Counts `container`, and returns its next step.
    pub(crate) fn visit(&mut self, container: &Container) -> Option<Step> {
        let plan = self.plan(container);
        self.count_disk(container, plan.as_ref());
        self.count_stores(container, plan.as_ref());
        self.count_incoming(container);
        let is_tiered = self.tiered_rules(container).is_some();
        self.tiering
            .count(&self.cluster.stores, is_tiered, container);
        let Some(plan) = plan else {
            self.unknown_disks.insert(container.id.disk.home());
            return None;
        };
        self.waits_for_room |= plan.waiting_bytes > 0;
        self.is_unsettled |=
            plan.step.is_some() || plan.work.is_some() || container.resting().next().is_some();
        if let Some((kind, bytes)) = plan.work {
            let left = self.work.entry(kind).or_default();
            left.containers += 1;
            left.bytes += bytes;
            self.count_fills(container, kind);
        }
        plan.step
    }

    /// The next step of a container that was visited before its barred stores were known.
    pub(crate) fn plan_again(&self, container: &Container) -> Option<Step> {
        self.plan(container)?.step
    }

    fn rules(&self, container: &Container) -> Option<Cow<'_, Rules>> {
        let rules = (self.policies).rules(container.id.disk, container.pinned_domain)?;
        Some(match container.id.scheme() {
            Some(scheme) => Cow::Owned(rules.of_companion(scheme, &self.cluster.stores)),
            None => rules,
        })
    }

    fn plan(&self, container: &Container) -> Option<Plan> {
        let rules = self.rules(container)?;
        let rules: &Rules = &rules;
        if !rules.is_tiered() {
            return Some(plan::plan(&self.cluster, rules, container));
        }
        let writable = container.writable().map(|member| member.store);
        let on_tier = rules.on_tier_of(&self.cluster.stores, writable);
        let mut plan = plan::plan(&self.cluster, &on_tier, container);
        if plan.step.is_none() && plan.blocked.is_some() && container.resting().next().is_none() {
            // A copy that has to stay on the other tier is not against the policy.
            let on_any = plan::plan(&self.cluster, rules, container);
            (plan.blocked, plan.misplaced_bytes) = (on_any.blocked, on_any.misplaced_bytes);
            plan.waiting_bytes = on_any.waiting_bytes;
        }
        Some(plan)
    }

    fn tiered_rules(&self, container: &Container) -> Option<Cow<'_, Rules>> {
        self.rules(container).filter(|rules| rules.is_tiered())
    }

    /// Why a container that has no other step should move to the other tier.
    pub(crate) fn tier_reason(&self, container: &Container) -> Option<Reason> {
        self.tiered_rules(container)?;
        self.tiering.reason(&self.cluster, container)
    }

    /// The step that begins that move, if one is possible.
    pub(crate) fn tier_step(&self, container: &Container, reason: Reason) -> Option<Step> {
        let rules = self.tiered_rules(container)?;
        self.tiering.step(&self.cluster, &rules, container, reason)
    }

    /// Queues the moves between tiers and sums the tiers up, after the last container.
    pub(crate) fn end(&mut self) {
        for (step, command) in self.tiering.admit(&self.cluster.stores) {
            self.queue.push(&step, command);
            self.is_unsettled = true;
        }
        for (disk, usage) in self.tiering.take_usage() {
            self.disks.entry(disk).or_default().add_tiers(usage);
        }
        std::mem::take(&mut self.coding).add_to(&mut self.disks);
        for (id, shared) in std::mem::take(&mut self.shared) {
            let disk = self.disks.entry(id).or_default();
            disk.disk = id;
            disk.add_shared(shared);
        }
    }

    /// Counts what `container` has of coded data, or of data that waits to be coded.
    pub(crate) fn count_coding(&mut self, container: &Container, dead_bytes: u64) {
        (self.coding).count((&self.cluster, &self.policies), container, dead_bytes);
    }

    /// Notes blocks of `disk` that are marked as lost.
    pub(crate) fn note_lost(&mut self, disk: VirtualDiskId, blocks: u64) {
        if blocks > 0 {
            let sums = self.disks.entry(disk).or_default();
            sums.disk = disk;
            sums.add_lost_bytes(blocks * hedgerow_env::BLOCK_UNIT_BYTES);
        }
    }

    /// Notes that `disk` refers to pinned blobs. It may have no placed container.
    pub(crate) fn note_references(&mut self, disk: VirtualDiskId) {
        self.shared.entry(disk).or_default().has_references = true;
    }

    /// Whether `member` is up at the node that it names, and not about to go down for maintenance.
    fn is_dependable(&self, member: &Member) -> bool {
        let store = self.cluster.stores.get(member.store);
        store.is_some_and(|store| {
            (store.is_up() || active(Mutant::DownNodeCounted))
                && store.node == member.node
                && !store.in_maintenance
        })
    }

    /// Whether the writable members that `answer` can take a write: W of them and, if `spans`, in
    /// two failure domains where the placement has two.
    fn has_quorum(
        &self,
        container: &Container,
        spans: bool,
        answer: impl Fn(&Member) -> bool,
    ) -> bool {
        // Writes fall back to copies.
        if container.is_coded() {
            return true;
        }
        let answering = container.writable().filter(|member| answer(member));
        if answering.clone().count() < usize::from(container.write_quorum) {
            return false;
        }
        let rules = self.rules(container);
        let Some(rules) = rules.filter(|_| spans && container.write_quorum >= 2) else {
            return true;
        };
        let domain = |member: &Member| {
            let location = self.cluster.stores.location(member.store, member.node)?;
            Some(rules.domain(location))
        };
        let all: BTreeSet<_> = container.writable().filter_map(domain).collect();
        all.len() < 2 || answering.filter_map(domain).collect::<BTreeSet<_>>().len() >= 2
    }

    /// Whether the next blob of a write log or a companion could be lost with the node of `member` and those
    /// in maintenance. Writes can bypass both, but a proxy with an older view does not know that it has to.
    fn risks_next_blob(&self, container: &Container, member: &Member) -> bool {
        let stores = &self.cluster.stores;
        let stops = |it: &&Member| {
            it.node == member.node || stores.get(it.store).is_some_and(Store::may_stop)
        };
        let writable = container.writable();
        let is_at_risk = match container.is_coded() {
            true => !container.is_readable(writable.filter(|it| !stops(it))),
            false => writable.filter(stops).count() >= usize::from(container.write_quorum),
        };
        (container.is_coded() || container.is_log())
            && member.is_writable()
            && stores.is_up(member.store)
            && is_at_risk
    }

    /// Whether a proxy can have `member` substituted, so that all writable members answer again.
    fn has_substitute(&self, container: &Container, member: &Member) -> bool {
        let mut others = container.writable().filter(|other| *other != member);
        let Some(rules) = self.rules(container) else {
            return false;
        };
        let mut spares = self.cluster.stores.iter().filter(|store| {
            store.fitness() <= Fitness::Avoided && !store.in_maintenance && rules.allows(store)
        });
        others.all(|other| self.is_dependable(other))
            && spares.any(|store| {
                let mut on_node = container.members.iter().filter(|it| it.node == store.node);
                match on_node.clone().next() {
                    None => container.members.len() < MEMBERS_MAX,
                    Some(_) => on_node.all(|it| it.store == store.id && !it.is_writable()),
                }
            })
    }

    fn count_incoming(&mut self, container: &Container) {
        let stores = &self.cluster.stores;
        for member in container.writable().filter(|it| stores.is_up(it.store)) {
            let least = if member.is_filling() { 1 } else { LAG_BYTES };
            if member.missing_bytes >= least && !active(Mutant::FillsNotClaimed) {
                *self.incoming.entry(member.store).or_default() += member.missing_bytes;
            }
        }
    }

    /// A fill that cannot advance is not counted: it would keep other containers waiting for ever.
    fn count_fills(&mut self, container: &Container, kind: ActivityKind) {
        let live = || {
            container
                .members
                .iter()
                .filter(|one| self.cluster.stores.is_up(one.store))
        };
        let least_missing = live().map(|member| member.missing).min().unwrap_or(0);
        for member in live().filter(|one| one.is_filling() && one.missing > least_missing) {
            let fill = (member.store, container.id);
            self.fills.insert(fill, member.missing);
            if !self.stuck_fills.contains(&fill) || active(Mutant::StuckFillCounts) {
                self.queue
                    .note_fill(kind, member.store, member.missing_bytes);
            }
        }
    }

    fn count_disk(&mut self, container: &Container, plan: Option<&Plan>) {
        let (id, stores) = (container.id.disk.home(), &self.cluster.stores);
        let wanted = match self.rules(container) {
            Some(rules) => usize::from(rules.policy.replication_factor),
            None => container.writable().count(),
        };
        let is_up = |member: &Member| stores.is_up(member.store);
        // Writes bypass a log that cannot be opened.
        let is_stalled = match container.is_log() {
            true => container.log_lacks_quorum(is_up),
            false => !self.has_quorum(container, true, is_up),
        };
        let blocked = plan.and_then(|plan| plan.blocked.as_ref());
        // A companion counts the bytes of one fragment, and the report those of the data.
        let parts = u64::from(container.id.read_quorum());
        let mut unavailable_bytes = container.unavailable_bytes(stores) * parts;
        if container.is_log() && unavailable_bytes > 0 {
            // Nothing of the disk is served before its log is replayed.
            unavailable_bytes = *self.policies.sizes.get(&id).unwrap_or(&unavailable_bytes);
        }
        let shortfall = Shortfall {
            under_replicated_bytes: container.under_replicated_bytes(stores, wanted),
            misplaced_bytes: plan.map_or(0, |plan| plan.misplaced_bytes),
            unavailable_bytes,
            blocked_containers: u64::from(blocked.is_some()),
        };
        let mut shared = SharedCopies {
            kept: self.policies.kept(id, container.pinned_domain),
            ..SharedCopies::default()
        };
        let disk = self.disks.entry(id).or_default();
        disk.disk = id;
        disk.containers += 1;
        if let Some(domain) = container.pinned_domain {
            disk.set_lent_to(domain.0);
            shared.lent = shortfall;
        }
        if shared != SharedCopies::default() {
            self.shared.entry(id).or_default().add_part(shared);
        }
        disk.stored_bytes += container.stored_bytes * parts;
        disk.under_replicated_bytes += shortfall.under_replicated_bytes;
        disk.unavailable_bytes += shortfall.unavailable_bytes;
        disk.stalled_containers += u64::from(is_stalled);
        disk.misplaced_bytes += shortfall.misplaced_bytes;
        disk.add_waiting_for_room(plan.map_or(0, |plan| plan.waiting_bytes));
        if let Some(reason) = blocked {
            disk.blocked_containers += 1;
            disk.blocked_reason.get_or_insert_with(|| reason.clone());
        }
        let members = container.members.iter();
        let is_serving = |one: &Member| one.state == MemberState::Active && stores.is_up(one.store);
        if members.len() == wanted && members.clone().all(is_serving) {
            for member in members.filter(|member| member.missing > 0) {
                let disks = self.lagging.entry(member.store).or_default();
                *disks.entry(id).or_default() += member.missing_bytes;
            }
        }
    }

    /// Counts what `store` lacks as in flight: all of it was written a moment ago.
    pub(crate) fn count_in_flight(&mut self, store: StoreId) {
        for (disk, bytes) in self.lagging.remove(&store).unwrap_or_default() {
            self.disks.entry(disk).or_default().in_flight_bytes += bytes;
        }
    }

    fn count_stores(&mut self, container: &Container, plan: Option<&Plan>) {
        for member in &container.members {
            if self.cluster.stores.liveness(member.store) == Liveness::Unknown {
                self.unknown_stores.insert(member.store);
            }
            let has_last_copy = container.has_last_copy(member, |other| self.is_dependable(other));
            // Removing a dead node ends the claim of its domain, so that must not be refused for it.
            let spans = self.cluster.stores.is_up(member.store);
            let stays = |other: &Member| other.node != member.node && self.is_dependable(other);
            let keeps_quorum = container.is_log()
                || self.has_quorum(container, spans, stays)
                || self.has_quorum(container, false, stays)
                    && self.has_substitute(container, member);
            let keeps_quorum = keeps_quorum && !self.risks_next_blob(container, member);
            let is_blocked = plan.is_some_and(|plan| plan.irreplaceable.contains(&member.store));
            let holding = self.stores.entry(member.store).or_default();
            holding.store = member.store;
            holding.containers += 1;
            holding.stored_bytes += container.held_bytes(member);
            holding.last_copy_containers += u64::from(has_last_copy);
            holding.quorum_containers += u64::from(!keeps_quorum);
            holding.blocked_containers += u64::from(is_blocked);
        }
    }
}
