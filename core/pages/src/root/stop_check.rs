//! [`StopCheck`]: decides whether a node can stop without making any disk wait. Pure.
//!
//! Health, maintenance and the warnings of a disk all ask here, so they give the same answer.
//! Invariant: a disk's placement rule counts before the disk has a container, because its next
//! write may place one.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{NodeId, VirtualDiskId};
use hedgerow_protocol::{
    ClusterView, DiskEntry, DiskState, GroupRecord, NodeRecord, PlacementRule, Policy,
    ReplicationReport,
};

use super::absence::{self, Holdings, listed};
use crate::placement::{Fitness, Rules, Store, Stores};

/// The fewest copies that keep a write quorum without one of them.
const REDUNDANT_COPIES: u8 = 3;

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
}

/// Whether the writes of a disk with `policy` must reach two failure domains, and are meant to go
/// on without any one node. [`StopCheck::new`] ignores all other disks.
#[must_use]
pub fn is_spread(policy: &Policy) -> bool {
    policy.placement != PlacementRule::Agnostic && is_redundant(policy)
}

/// Whether a disk with `policy` has enough copies to do without any one node.
#[must_use]
pub fn is_redundant(policy: &Policy) -> bool {
    policy.replication_factor >= REDUNDANT_COPIES
}

impl<'a> StopCheck<'a> {
    /// `disks` includes shares, buckets and clones.
    #[must_use]
    pub fn new(view: &'a ClusterView, groups: &'a [&'a GroupRecord], disks: &[DiskEntry]) -> Self {
        let mut by_rules = BTreeMap::new();
        for entry in disks {
            let policy = &entry.record.policy;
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
        let loss = |holdings| absence::loss_without(self.view, self.groups, record, holdings);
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
        let (_, disks) = self.disks_that_need(record.node, is_present)?;
        let reason = format!(
            "writes to {} would not reach two failure domains{}. Wait until the other nodes are \
             back in service",
            listed(disks),
            absence::others_absent(self.view, record.node)
        );
        Some(obstacle(reason, false))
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

/// Whether writes under `rules` wait for `node`: the other nodes that are present share one failure
/// domain, and are too few to hold all copies. A member outside that domain then has no substitute.
fn needs_for_spread(
    stores: &Stores,
    rules: &Rules,
    node: NodeId,
    is_present: impl Fn(&Store) -> bool,
) -> bool {
    let usable = Vec::from_iter(stores.iter().filter(|store| {
        rules.allows(store) && !store.is_draining && store.fitness() != Fitness::Failed
    }));
    let domains = |stores: &[&Store]| {
        BTreeSet::from_iter(stores.iter().map(|store| rules.domain(&store.location))).len()
    };
    let mut others = usable.clone();
    others.retain(|store| store.node != node && is_present(store));
    let other_nodes = BTreeSet::from_iter(others.iter().map(|store| store.node)).len();
    usable.iter().any(|store| store.node == node)
        && domains(&usable) > 1
        && domains(&others) < 2
        && other_nodes < rules.policy.replication_factor.into()
}

fn lone_node_reason(rules: &Rules, disks: &[String]) -> String {
    let domain = match rules.policy.placement {
        PlacementRule::DataCentreAware => "data centre",
        PlacementRule::RackAware | PlacementRule::Agnostic => "rack",
    };
    format!(
        "writes to {} would wait, since they must reach two {domain}s and the other nodes are all \
         in one. Add a node{}, preferably in another {domain}, or change to `--placement agnostic`",
        listed(disks),
        rules.scope()
    )
}
