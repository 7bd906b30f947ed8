//! Decides whether the cluster can do without a node, for a maintenance or for ever. Pure.
//!
//! Invariant: a node that is down or in maintenance never counts towards a quorum.
//! Does not: see placements. What depends on a node's stores comes from the shards' reports.

use std::collections::BTreeSet;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{NodeId, StoreId};
use hedgerow_protocol::{
    ClusterView, GroupRecord, Liveness, NodeRecord, NodeState, ROOT_GROUP, ReplicationReport,
    ShardTable, SplitRecord,
};

/// Most names in one message; the rest are counted.
const NAMES_SHOWN: usize = 8;

/// The root, each shard, and the shard that a split is making.
#[must_use]
pub fn groups<'a>(table: &'a ShardTable, split: Option<&'a SplitRecord>) -> Vec<&'a GroupRecord> {
    let mut all = vec![&table.root];
    all.extend(table.distinct());
    all.extend(split.filter(|split| !split.opened).map(|split| &split.to));
    all
}

/// Whether `node` is a member of `group`.
pub(crate) fn is_member(group: &GroupRecord, node: NodeId) -> bool {
    group.members.iter().any(|member| member.node == node)
}

/// The stores of a node, with those that it last started without.
#[must_use]
pub fn stores_of(view: &ClusterView, record: &NodeRecord) -> BTreeSet<StoreId> {
    let rows = view.state.stores.iter();
    let vanished = rows
        .filter(|row| row.node == record.node && view.topology.node_of(row.store).is_none())
        .map(|row| row.store);
    let listed = record.stores.iter().map(|store| store.store);
    listed.chain(vanished).collect()
}

/// What depends on the stores of one node, summed over the shards.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Holdings {
    /// Containers that it is a member of.
    pub containers: u64,
    /// Those with a blob that has no live copy elsewhere, or too few live fragments.
    pub last_copy_containers: u64,
    /// Those that would lack a write quorum without it.
    pub quorum_containers: u64,
    /// Those in which no other store can take its place.
    pub blocked_containers: u64,
}

impl Holdings {
    /// The sums of `reports` for the node of `record`.
    #[must_use]
    pub fn of(view: &ClusterView, record: &NodeRecord, reports: &[ReplicationReport]) -> Self {
        let stores = stores_of(view, record);
        let all = reports.iter().flat_map(|report| &report.stores);
        let mut sum = Self::default();
        for holding in all.filter(|holding| stores.contains(&holding.store)) {
            sum.containers += holding.containers;
            sum.last_copy_containers += holding.last_copy_containers;
            sum.quorum_containers += holding.quorum_containers;
            sum.blocked_containers += holding.blocked_containers;
        }
        sum
    }
}

/// A count with its noun, such as "1 container" or "2 containers".
#[must_use]
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// The first few of `items`, and how many more there are.
#[must_use]
pub fn listed(items: &[String]) -> String {
    let shown = items[..items.len().min(NAMES_SHOWN)].join(", ");
    match items.len().saturating_sub(NAMES_SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Why `node` cannot be counted on, if it cannot.
fn absence(view: &ClusterView, node: NodeId) -> Option<&'static str> {
    let status = view.state.node(node);
    if view.node_liveness(node) != Liveness::Up && !active(Mutant::DownNodeCounted) {
        Some("down")
    } else if status.is_some_and(|status| status.maintenance.is_some()) {
        Some("in maintenance")
    } else {
        None
    }
}

/// Names the other nodes that are absent, as the end of a sentence; empty if there is none.
pub(super) fn others_absent(view: &ClusterView, node: NodeId) -> String {
    let others = view.topology.nodes.iter().filter(|one| one.node != node);
    let absent: Vec<String> = others
        .filter_map(|one| Some(format!("{} is {}", one.name, absence(view, one.node)?)))
        .collect();
    if absent.is_empty() {
        return String::new();
    }
    format!(" ({})", listed(&absent))
}

/// Describes the first group of `node` that has no majority without it.
fn lost_quorum(view: &ClusterView, groups: &[&GroupRecord], node: NodeId) -> Option<String> {
    let mut own = groups.iter().filter(|group| is_member(group, node));
    own.find_map(|group| {
        let others = group.members.iter().filter(|member| member.node != node);
        let left = others.filter(|one| absence(view, one.node).is_none());
        let (left, all) = (left.count(), group.members.len());
        let name = match group.group {
            ROOT_GROUP => "the root group".to_owned(),
            shard => format!("shard {}", shard.0),
        };
        (left * 2 <= all).then(|| {
            let absent = others_absent(view, node);
            format!("{name} would lose its quorum, with {left} of {all} replicas up{absent}")
        })
    })
}

/// Checks a removal as far as the root's own state tells.
///
/// # Errors
/// Why the node must stay, and what to do.
pub fn check_removal(
    view: &ClusterView,
    groups: &[&GroupRecord],
    record: &NodeRecord,
) -> Result<(), String> {
    let (node, name) = (record.node, &record.name);
    if view.liveness_of(record) == Liveness::Up {
        if record.state != NodeState::Draining {
            return Err(format!(
                "{name} is up and not drained: drain it first (CLI: `hedgerow drain {name} \
                 --wait`). If it has just stopped, wait until it is shown as down (CLI: \
                 `hedgerow status`)"
            ));
        }
        let is_drained = view.state.node(node).is_some_and(|status| status.drained);
        if !is_drained || groups.iter().any(|group| is_member(group, node)) {
            return Err(format!(
                "{name} is not drained yet ({}): wait until it is (CLI: `hedgerow drain {name} \
                 --wait`)",
                record.reason
            ));
        }
    }
    match lost_quorum(view, groups, node) {
        Some(loss) => Err(format!(
            "without {name}, {loss}: bring the other nodes back first"
        )),
        None => Ok(()),
    }
}

/// Checks a removal against the shards' reports. `unavailable` names the disks that have data
/// without a live copy.
///
/// # Errors
/// Why the node must stay, and what to do.
pub fn check_removal_of_data(
    view: &ClusterView,
    record: &NodeRecord,
    holdings: Holdings,
    unavailable: &[String],
) -> Result<(), String> {
    let name = &record.name;
    let absent = others_absent(view, record.node);
    if holdings.containers > 0 && view.liveness_of(record) == Liveness::Up {
        let left = counted(holdings.containers, "container");
        return Err(format!(
            "{name} is not drained yet ({left} left): wait until it is (CLI: `hedgerow drain \
             {name} --wait`)"
        ));
    }
    if holdings.last_copy_containers > 0 {
        let mut text = format!(
            "{name} holds data of {} that has no live copy elsewhere, nor enough \
             fragments{absent}: bring it or another holder back, and let the data be copied",
            counted(holdings.last_copy_containers, "container")
        );
        if !unavailable.is_empty() {
            let disks = listed(unavailable);
            text.push_str(&format!(
                ". If the data is lost for good, review the damage and accept the loss (CLI: \
                 `hedgerow disk damage`, then --accept-loss), or delete the disks that lack it \
                 first: {disks}"
            ));
        }
        return Err(text);
    }
    if holdings.quorum_containers > 0 && holdings.blocked_containers > 0 {
        return Err(format!(
            "without {name}, {} would lack a write quorum{absent}, and no other node can take its \
             place: bring a node back or add one first",
            counted(holdings.quorum_containers, "container")
        ));
    }
    Ok(())
}

/// Checks that the groups and the placed containers can do without a node which is up.
/// [`StopCheck`](super::stop_check::StopCheck) also covers containers that are not placed yet.
///
/// # Errors
/// What would be lost.
pub fn check_stop(
    view: &ClusterView,
    groups: &[&GroupRecord],
    record: &NodeRecord,
    holdings: Holdings,
) -> Result<(), String> {
    let loss = loss_without(view, groups, record, (holdings, Vec::new()));
    loss.map_or(Ok(()), |reason| Err(stop_refusal(record, &reason)))
}

/// The message that refuses to stop the node of `record`.
#[must_use]
pub fn stop_refusal(record: &NodeRecord, reason: &str) -> String {
    let name = &record.name;
    format!("{name} cannot stop now: {reason}; or accept the outage (CLI: --force) (REST: force)")
}

/// What a group or a container would lose without the node of `record`, and what to do about it.
/// `remedies` are those for the containers, apart from waiting for absent nodes.
pub(super) fn loss_without(
    view: &ClusterView,
    groups: &[&GroupRecord],
    record: &NodeRecord,
    (holdings, mut remedies): (Holdings, Vec<String>),
) -> Option<String> {
    let absent = others_absent(view, record.node);
    let loss = if let Some(loss) = lost_quorum(view, groups, record.node) {
        let more = "Add nodes with the role `pages`, and wait until they have replicas";
        remedies = Vec::from_iter(absent.is_empty().then(|| more.to_owned()));
        loss
    } else if holdings.last_copy_containers > 0 {
        let containers = counted(holdings.last_copy_containers, "container");
        format!("{containers} would lose the last live copy or a needed fragment{absent}")
    } else if holdings.quorum_containers > 0 {
        let containers = counted(holdings.quorum_containers, "container");
        format!("{containers} would lack a write quorum{absent}")
    } else {
        return None;
    };
    if !absent.is_empty() {
        remedies.insert(0, "Wait until the other nodes are back in service".into());
    } else if remedies.is_empty() {
        remedies.push("Add nodes or copies".into());
    }
    Some(format!("{loss}. {}", remedies.join(". ")))
}
