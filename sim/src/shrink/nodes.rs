//! Fewer nodes: those that stay get new numbers, and everything that names a node follows, or goes
//! with it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::plan::{Incidents, Script};
use crate::world::{FaultAction, FaultNumber, NodeIndex, Strike, TimedFault};

/// How the simulated cluster names a node's first disk; the names of the others follow after a slash.
const DISK_NAME: &str = "node-";

/// Keeps the nodes of `kept`, in their order; without one that exists nothing changes.
pub(super) fn keep(script: &mut Script, kept: &[NodeIndex]) {
    let mut kept: Vec<NodeIndex> = kept
        .iter()
        .copied()
        .filter(|node| node.0 < script.plan.nodes)
        .collect();
    kept.sort_unstable();
    kept.dedup();
    if kept.is_empty() {
        return;
    }
    let home = |node: NodeIndex| {
        let position = kept.binary_search(&node).ok()?;
        u16::try_from(position).ok().map(NodeIndex)
    };
    let count = u16::try_from(kept.len()).expect("no more than there were");
    put(script, count, home);
    if let Some(operations) = &mut script.operations {
        operations.retain_mut(|one| renumber(&mut one.node, home));
    }
}

/// Leaves `count` nodes. `home` says which of them takes the place of a node that there was, if any
/// does. Operations stay as they are. No disk has more copies than there are nodes: nobody can write to such a
/// one, which would look like many a failure.
pub(super) fn put(
    script: &mut Script,
    count: u16,
    home: impl Fn(NodeIndex) -> Option<NodeIndex> + Copy,
) {
    let plan = &mut script.plan;
    let before = (0..plan.nodes).map(NodeIndex);
    let mut drift_ppm = vec![0; usize::from(count)];
    for node in before.clone().rev() {
        if let Some(new) = home(node) {
            drift_ppm[new.position()] = plan.drift(node);
        }
    }
    // Whoever takes the place of a node that is there from the beginning is there, too.
    let added: BTreeSet<NodeIndex> = plan.additions.iter().map(|one| one.node).collect();
    let founders = before.filter(|node| !added.contains(node));
    let mut there: BTreeSet<NodeIndex> = founders.filter_map(home).collect();
    // So is the first, which founds the cluster.
    there.insert(NodeIndex(0));
    plan.additions
        .retain_mut(|one| renumber(&mut one.node, home) && there.insert(one.node));
    plan.drift_ppm = drift_ppm;
    plan.nodes = count;
    plan.renumber_layout(home);
    let most = u8::try_from(count).unwrap_or(u8::MAX);
    for policy in plan.policies_mut() {
        policy.replication_factor = policy.replication_factor.min(most);
    }
    plan.moves.retain_mut(|one| renumber(&mut one.to, home));
    plan.operators.retain_mut(|action| {
        let node = action.node_mut();
        node.is_none_or(|node| renumber(node, home))
    });
    for faults in [&mut plan.formation, &mut plan.faults] {
        renumber_faults(faults, home);
    }
    script
        .strikes
        .retain_mut(|strike| renumber_strike(strike, home));
    put_what_comes_last(script, home);
}

/// What befalls nodes when the faults have ended.
fn put_what_comes_last(script: &mut Script, home: impl Fn(NodeIndex) -> Option<NodeIndex> + Copy) {
    let plan = &mut script.plan;
    let count = usize::from(plan.nodes);
    plan.specialists
        .retain_mut(|one| renumber(&mut one.node, home));
    plan.restoration
        .take_if(|restoration| !renumber(&mut restoration.node, home));
    plan.abandonment
        .take_if(|abandonment| !renumber(&mut abandonment.node, home));
    plan.outage.take_if(|outage| {
        let mut away = BTreeSet::new();
        outage
            .nodes
            .retain_mut(|node| renumber(node, home) && away.insert(*node));
        away.is_empty() || away.len() == count
    });
    plan.incidents.take_if(|incidents| {
        let Incidents { node, stopped, .. } = incidents;
        !(renumber(node, home) && renumber(stopped, home) && node != stopped)
    });
    plan.mix_up.take_if(|mix_up| {
        let [one, other] = &mut mix_up.nodes;
        !(renumber(one, home) && renumber(other, home) && one != other)
    });
}

fn renumber(node: &mut NodeIndex, home: impl Fn(NodeIndex) -> Option<NodeIndex>) -> bool {
    let new = home(*node);
    *node = new.unwrap_or(*node);
    new.is_some()
}

/// What has lost its subject goes, with its end.
fn renumber_faults(
    faults: &mut Vec<TimedFault>,
    home: impl Fn(NodeIndex) -> Option<NodeIndex> + Copy,
) {
    let before = begun(faults);
    faults.retain_mut(|fault| renumber_action(&mut fault.action, home));
    let left = begun(faults);
    faults.retain(|fault| match &fault.action {
        FaultAction::End(number) => left.contains(number) || !before.contains(number),
        _ => true,
    });
}

fn begun(faults: &[TimedFault]) -> BTreeSet<FaultNumber> {
    let number = |fault: &TimedFault| match &fault.action {
        FaultAction::Begin(number, _) => Some(*number),
        _ => None,
    };
    faults.iter().filter_map(number).collect()
}

/// False when the action has lost its subject.
fn renumber_action(
    action: &mut FaultAction,
    home: impl Fn(NodeIndex) -> Option<NodeIndex> + Copy,
) -> bool {
    match action.innermost_mut() {
        FaultAction::Partition(groups) => {
            for group in groups.iter_mut() {
                let mut members = BTreeSet::new();
                group.retain_mut(|node| renumber(node, home) && members.insert(*node));
            }
            groups.retain(|group| !group.is_empty());
            groups.dedup();
            return groups.len() > 1;
        }
        FaultAction::AtPhase(node, _, faults) => {
            renumber_faults(faults, home);
            return renumber(node, home) && !faults.is_empty();
        }
        _ => {}
    }
    let mut nodes = action.nodes_mut();
    let all_stay = nodes.iter_mut().all(|node| renumber(node, home));
    // Nothing lies between a node and itself.
    all_stay && !matches!(&nodes[..], [one, other] if one == other)
}

fn renumber_strike(
    strike: &mut Strike,
    home: impl Fn(NodeIndex) -> Option<NodeIndex> + Copy,
) -> bool {
    match strike {
        Strike::Message(id, _) => {
            renumber(&mut id.from, home) && renumber(&mut id.to, home) && id.from != id.to
        }
        Strike::Disk(id, _) => {
            let (machine, mount) = match id.disk.split_once('/') {
                Some((machine, mount)) => (machine, Some(mount)),
                None => (id.disk.as_str(), None),
            };
            let number = machine.strip_prefix(DISK_NAME);
            let node = number.and_then(|number| number.parse().ok().map(NodeIndex));
            let Some(new) = node.and_then(home) else {
                return false;
            };
            let machine = format!("{DISK_NAME}{}", new.0);
            id.disk = mount.map_or(machine.clone(), |mount| format!("{machine}/{mount}"));
            true
        }
    }
}

/// All nodes, those first that the script names most often: where something strikes, where the disk
/// is, where clients run.
pub(super) fn busiest(script: &Script) -> Vec<NodeIndex> {
    let all = (0..script.plan.nodes).map(|number| (NodeIndex(number), 0));
    let mut mentions: BTreeMap<NodeIndex, usize> = all.collect();
    for node in named(script) {
        *mentions.entry(node).or_default() += 1;
    }
    let mut nodes: Vec<(NodeIndex, usize)> = mentions.into_iter().collect();
    nodes.sort_by_key(|(_, count)| Reverse(*count));
    nodes.into_iter().map(|(node, _)| node).collect()
}

/// The nodes that the script names, as often as it does; and the first, where the disk is at first.
fn named(script: &Script) -> Vec<NodeIndex> {
    let plan = &script.plan;
    let mut named = vec![NodeIndex(0)];
    for fault in plan.formation.iter().chain(&plan.faults) {
        let mut action = fault.action.clone();
        if !matches!(action.innermost(), FaultAction::Partition(_)) {
            named.extend(action.nodes_mut().into_iter().map(|node| *node));
        }
    }
    let mut operators = plan.operators.clone();
    let ops = operators.iter_mut();
    named.extend(ops.filter_map(|action| action.node_mut().copied()));
    named.extend(plan.moves.iter().map(|one| one.to));
    named.extend(plan.additions.iter().map(|one| one.node));
    named.extend(plan.abandonment.map(|abandonment| abandonment.node));
    named.extend(plan.restoration.map(|restoration| restoration.node));
    named.extend(plan.outage.iter().flat_map(|outage| &outage.nodes).copied());
    named.extend(plan.incidents.iter().flat_map(|it| [it.node, it.stopped]));
    named.extend(plan.mix_up.iter().flat_map(|mix_up| mix_up.nodes));
    let operations = script.operations.iter().flatten();
    named.extend(operations.map(|operation| operation.node));
    named
}
