//! [`StopCheck`]: decides whether a node can stop without making any disk wait. Pure.
//!
//! Health, maintenance and the warnings of a disk all ask here, so they give the same answer.
//! Invariant: a disk's copies and placement rule count before the disk has a container, because its
//! next write may place one.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{NodeId, VirtualDiskId};
use hedgerow_protocol::{
    ClusterView, DiskEntry, DiskState, GroupRecord, NodeRecord, PlacementRule, ReplicationReport,
};

use super::absence::{self, Holdings, listed};
use crate::placement::{
    REDUNDANT_COPIES, Rules, Store, Stores, is_redundant, is_spread, needs_for_spread,
    usable_stores,
};

/// Why a node cannot stop now.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StopObstacle {
    /// What would be lost, and what to do about it.
    pub reason: String,
    /// Whether the cluster lacks redundancy that the policies ask for. It is false if the operator
    /// chose too few copies or metadata nodes, or has another node in maintenance.
    pub is_fault: bool,
}

/// The check, for one view of the cluster.
#[derive(Debug)]
pub struct StopCheck<'a> {
    view: &'a ClusterView,
    groups: &'a [&'a GroupRecord],
    stores: Stores,
    /// The disks whose writes must reach two failure domains, grouped by their rules.
    spread_disks: Vec<(Rules, Vec<String>)>,
    /// All disks, grouped by their write quorum and their data centres.
    quorums: BTreeMap<(u8, Vec<String>), (Rules, Vec<String>)>,
    /// The names of the disks whose policy has too few copies to do without a node.
    thin_disks: BTreeMap<VirtualDiskId, String>,
}

impl<'a> StopCheck<'a> {
    /// `disks` includes shares, buckets and clones.
    #[must_use]
    pub fn new(view: &'a ClusterView, groups: &'a [&'a GroupRecord], disks: &[DiskEntry]) -> Self {
        let (mut by_rules, mut quorums, mut thin_disks) =
            (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for entry in disks {
            let policy = &entry.record.policy;
            if entry.record.state == DiskState::Ready {
                let key = (policy.write_quorum(), entry.options.data_centres());
                let (_, names) =
                    (quorums.entry(key)).or_insert_with(|| (Rules::of_entry(entry), Vec::new()));
                names.push(entry.record.name.clone());
                if !is_redundant(policy) {
                    thin_disks.insert(entry.record.disk, entry.record.name.clone());
                }
            }
            if entry.record.state == DiskState::Trashed && !is_redundant(policy) {
                let label = format!("{}, or purge that", entry.record.label());
                thin_disks.insert(entry.record.disk, label);
            }
            let is_written =
                entry.record.state == DiskState::Ready && !entry.options.is_read_only();
            if is_written && is_spread(policy) && !active(Mutant::LoneNodeMayStop) {
                let data_centres = entry.options.data_centres();
                let key = (policy.placement, policy.replication_factor, data_centres);
                let (_, names) =
                    (by_rules.entry(key)).or_insert_with(|| (Rules::of_entry(entry), Vec::new()));
                names.push(entry.record.name.clone());
            }
        }
        Self {
            view,
            groups,
            stores: Stores::of(view),
            spread_disks: by_rules.into_values().collect(),
            quorums,
            thin_disks,
        }
    }

    /// Why the node of `record`, which is up, cannot stop. `reports` come from the shards, and
    /// `redundant` has the disks whose policy [`is_redundant`].
    #[must_use]
    pub fn obstacle(
        &self,
        record: &NodeRecord,
        reports: &[ReplicationReport],
        redundant: &BTreeSet<VirtualDiskId>,
    ) -> Option<StopObstacle> {
        let obstacle = |reason, is_fault| StopObstacle { reason, is_fault };
        if let Some((rules, disks)) = self.disks_that_need(record.node, |_| true) {
            return Some(obstacle(lone_node_reason(rules, disks), true));
        }
        let loss = |holdings| {
            let remedies = self.remedies(reports);
            absence::loss_without(self.view, self.groups, record, (holdings, remedies))
        };
        if let Some(reason) = loss(Holdings::default()) {
            return Some(obstacle(reason, false));
        }
        if let Some(reason) = loss(Holdings::of(self.view, record, reports)) {
            let disks = reports.iter().flat_map(|report| &report.disks);
            let mut placed = disks.filter(|disk| disk.containers > 0);
            let is_fault = placed.all(|disk| redundant.contains(&disk.disk))
                && !self.stores.iter().any(|store| store.in_maintenance);
            return Some(obstacle(reason, is_fault));
        }
        let is_present = |store: &Store| store.is_up() && !store.in_maintenance;
        let Some((_, disks)) = self.disks_that_need(record.node, is_present) else {
            let reason = self.lack_of_quorum(record.node, is_present)?;
            return Some(obstacle(reason, false));
        };
        let reason = format!(
            "writes to {} would not reach two failure domains{}. Wait until the other nodes are \
             back in service",
            listed(disks),
            absence::others_absent(self.view, record.node)
        );
        Some(obstacle(reason, false))
    }

    /// What would let the containers in `reports` do without a node.
    fn remedies(&self, reports: &[ReplicationReport]) -> Vec<String> {
        let disks = reports.iter().flat_map(|report| &report.disks);
        let placed = disks.filter(|disk| disk.containers > 0);
        let thin = BTreeSet::from_iter(placed.filter_map(|it| self.thin_disks.get(&it.disk)));
        let mut remedies = Vec::new();
        if reports.iter().any(|report| !report.activities.is_empty()) {
            remedies.push("Wait for the copying that `hedgerow status` shows to end".to_owned());
        }
        if !thin.is_empty() {
            remedies.push(format!(
                "A disk with fewer than {REDUNDANT_COPIES} copies needs every node that has one: \
                 keep more copies of {} (CLI: --replication-factor)",
                listed(&Vec::from_iter(thin.into_iter().cloned()))
            ));
        }
        remedies
    }

    /// Names the first disks whose next container would have no write quorum without `node`.
    fn lack_of_quorum(&self, node: NodeId, is_present: impl Fn(&Store) -> bool) -> Option<String> {
        self.quorums.values().find_map(|(rules, disks)| {
            let usable = usable_stores(&self.stores, rules);
            let others = usable.iter().filter(|it| it.node != node && is_present(it));
            let left = BTreeSet::from_iter(others.map(|store| store.node)).len();
            let quorum = rules.policy.write_quorum();
            if left >= quorum.into() || usable.iter().all(|store| store.node != node) {
                return None;
            }
            let absent = absence::others_absent(self.view, node);
            let remedy = match absent.is_empty() {
                true => "Add a node",
                false => "Wait until the other nodes are back in service, or add a node",
            };
            Some(format!(
                "writes to {} need {}{}, and {left} would be left{absent}. {remedy}",
                listed(disks),
                absence::counted(quorum.into(), "node"),
                rules.scope()
            ))
        })
    }

    /// The first disks that can take no write without `node`, if only the `present` stores answer.
    fn disks_that_need(
        &self,
        node: NodeId,
        is_present: impl Fn(&Store) -> bool,
    ) -> Option<&(Rules, Vec<String>)> {
        let mut disks = self.spread_disks.iter();
        disks.find(|(rules, _)| needs_for_spread(&self.stores, rules, node, &is_present))
    }
}

fn lone_node_reason(rules: &Rules, disks: &[String]) -> String {
    let domain = match rules.policy.placement {
        PlacementRule::DataCentreAware => "data centre",
        PlacementRule::RackAware | PlacementRule::Agnostic => "rack",
    };
    format!(
        "writes to {} would wait, since they must reach two {domain}s and the other nodes are all \
         in one. Add a node{}, preferably in another {domain}, or place the data without regard \
         to racks (CLI: --placement agnostic)",
        listed(disks),
        rules.scope()
    )
}
