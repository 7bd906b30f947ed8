//! The life of a node from feature level 3 on: replacement, maintenance, *drained* and removal.
//!
//! Invariants: neither a removed node nor any of its stores joins again; a removed node has no
//! record and no status row; an operator's command takes effect only on the view that was checked,
//! and changes that view, so two of them never add up to a loss.
//! Does not: see placements. The admin handler checks those against the shards' reports.

use std::sync::Arc;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{NodeId, StoreId};
use hedgerow_protocol::{
    ClusterView, DrainReport, Extensions, Maintenance, NodeRecord, NodeState, NodeStatus,
    RemovedNode, RootOutcome, RootRefusal, StoreStatus, ViewIndex, check_maintenance, encode,
};

use super::tables::{self, Stop, invalid};
use super::{absence, cluster, keys, query, status};
use crate::state::{StateError, Update, View};

/// The failure of a store that its node's record no longer lists.
const VANISHED: &str = "its node started without it";

/// Refuses whatever a removed node asks for.
pub(super) fn check_not_removed(view: &dyn View, node: NodeId) -> Result<(), Stop> {
    match tables::read::<RemovedNode>(view, &keys::removed(node))? {
        Some(row) if !active(Mutant::RemovedNodeReturns) => {
            Err(RootRefusal::NodeRemoved { name: row.name }.into())
        }
        _ => Ok(()),
    }
}

/// Refuses a removed node, and a node that brings a store of one.
pub(super) fn check_may_join(view: &dyn View, record: &NodeRecord) -> Result<(), Stop> {
    check_not_removed(view, record.node)?;
    for (_, value) in tables::rows(view, &keys::kind(keys::REMOVED))? {
        let row: RemovedNode = tables::read_value(&value)?;
        let mut stores = record.stores.iter().map(|store| store.store);
        let brought = stores.find(|store| row.stores.contains(store));
        if let Some(store) = brought.filter(|_| row.node != record.node) {
            let name = row.name;
            return Err(RootRefusal::StoreRemoved { store, name }.into());
        }
    }
    Ok(())
}

/// Updates the status rows for a node that joins with `record`; `known` is its former record.
pub(super) fn note_join(
    state: &mut dyn Update,
    index: u64,
    known: Option<&NodeRecord>,
    record: &NodeRecord,
) -> Result<(), StateError> {
    let returned = NodeStatus {
        unreachable: false,
        failed: false,
        replaced_by: None,
        ..status::node(state, record.node)?
    };
    status::write_node(state, index, &returned)?;
    for store in &record.stores {
        if status::store(state, store.store)?.is_some() {
            set_failure(state, index, store.store, record.node, None)?;
        }
    }
    let Some(known) = known else {
        return replace_predecessors(state, index, record);
    };
    for store in known.stores.iter().map(|store| store.store) {
        if record.stores.iter().all(|own| own.store != store) {
            set_failure(state, index, store, record.node, Some(VANISHED))?;
        }
    }
    Ok(())
}

fn set_failure(
    state: &mut dyn Update,
    index: u64,
    store: StoreId,
    node: NodeId,
    failure: Option<&str>,
) -> Result<(), StateError> {
    let row = StoreStatus {
        store,
        node,
        failure: failure.map(str::to_owned),
        ..status::store(state, store)?.unwrap_or_default()
    };
    status::write_store(state, index, &row)
}

/// Fails the nodes whose name and address the new node has. It listens there, so they do not.
fn replace_predecessors(
    state: &mut dyn Update,
    index: u64,
    new: &NodeRecord,
) -> Result<(), StateError> {
    for mut old in tables::nodes(state)? {
        if old.name != new.name || old.address != new.address {
            continue;
        }
        let replaced = NodeStatus {
            node: old.node,
            unreachable: true,
            failed: true,
            replaced_by: Some(new.node),
            ..NodeStatus::default()
        };
        status::write_node(state, index, &replaced)?;
        old.state = NodeState::Down;
        old.reason = format!("its successor is {:016x}", new.node.0);
        cluster::put_node(state, index, &old)?;
    }
    Ok(())
}

/// Records whether a node is drained. Below feature level 3 it never is, so nothing is written.
pub(super) fn set_drained(
    state: &mut dyn Update,
    index: u64,
    node: NodeId,
    drained: bool,
) -> Result<(), StateError> {
    let row = NodeStatus {
        drained,
        ..status::node(state, node)?
    };
    status::write_node(state, index, &row)
}

/// `ReportDrains`.
pub(super) fn report_drains(
    state: &mut dyn Update,
    index: u64,
    report: &DrainReport,
) -> Result<RootOutcome, Stop> {
    let topology = query::topology(state)?;
    if topology.index != report.topology_index {
        let index = topology.index;
        return Err(RootRefusal::NodesChanged { index }.into());
    }
    let table = tables::table(state)?;
    if table.epoch != report.epoch {
        let epoch = table.epoch;
        return Err(RootRefusal::TableChanged { epoch }.into());
    }
    for progress in &report.nodes {
        cluster::check_reason(&progress.reason)?;
    }
    let is_splitting = tables::split(state)?.is_some();
    for progress in &report.nodes {
        let record = topology.nodes.iter().find(|one| one.node == progress.node);
        let is_draining = record.is_some_and(|record| record.state == NodeState::Draining);
        // A split may have hidden containers from the reports, or made the node a member.
        if is_draining && !(progress.drained && is_splitting) {
            cluster::tell_draining(state, index, progress.node, &progress.reason)?;
            set_drained(state, index, progress.node, progress.drained)?;
        }
    }
    Ok(RootOutcome::Done)
}

fn view_of(state: &dyn View) -> Result<ClusterView, StateError> {
    Ok(ClusterView {
        topology: Arc::new(query::topology(state)?),
        state: Arc::new(status::read(state)?),
    })
}

/// The present view and the record of `node`, if the view is still the one that was checked.
fn checked_view(
    state: &dyn View,
    node: NodeId,
    seen: ViewIndex,
) -> Result<(ClusterView, NodeRecord), Stop> {
    let view = view_of(state)?;
    if ViewIndex::of(&view) != seen {
        let index = view.topology.index;
        return Err(RootRefusal::NodesChanged { index }.into());
    }
    let Some(record) = view.record(node).cloned() else {
        let node = node.to_string();
        return Err(RootRefusal::NoSuchNode { node }.into());
    };
    Ok((view, record))
}

/// `SetMaintenance`.
pub(super) fn set_maintenance(
    state: &mut dyn Update,
    index: u64,
    node: NodeId,
    seen: ViewIndex,
    duration_ms: Option<u64>,
) -> Result<RootOutcome, Stop> {
    let (_, record) = checked_view(state, node, seen)?;
    let mut row = status::node(state, node)?;
    if let Some(duration_ms) = duration_ms {
        check_maintenance(duration_ms).map_err(invalid)?;
        if row.replaced_by.is_some() {
            let reason = format!(
                "{} was replaced by an empty node and will not return: remove it with `hedgerow \
                 cluster remove {:016x}`",
                record.name, node.0
            );
            return Err(invalid(reason).into());
        }
        // What has not been rebuilt yet waits for it again.
        row.unreachable |= row.failed;
        row.failed = false;
    }
    row.maintenance = duration_ms.map(|duration_ms| Maintenance {
        began: index,
        duration_ms,
    });
    status::write_node(state, index, &row)?;
    // Also when nothing changed, so that a delayed earlier request fails.
    status::touch(state, index)?;
    Ok(RootOutcome::Done)
}

/// `RemoveNode`. The node's lease ends by itself, since its renewals are refused.
pub(super) fn remove(
    state: &mut dyn Update,
    index: u64,
    node: NodeId,
    seen: ViewIndex,
) -> Result<RootOutcome, Stop> {
    if state.get(&keys::removed(node))?.is_some() {
        return Ok(RootOutcome::Done);
    }
    let (view, record) = checked_view(state, node, seen)?;
    let (table, split) = (tables::table(state)?, tables::split(state)?);
    let groups = absence::groups(&table, split.as_ref());
    absence::check_removal(&view, &groups, &record).map_err(invalid)?;
    bury(state, index, record)?;
    Ok(RootOutcome::Done)
}

/// Replaces the record of a node by its tombstone.
pub(super) fn bury(state: &mut dyn Update, index: u64, record: NodeRecord) -> Result<(), Stop> {
    let (view, node) = (view_of(state)?, record.node);
    let tombstone = RemovedNode {
        node,
        stores: absence::stores_of(&view, &record).into_iter().collect(),
        name: record.name,
        extensions: Extensions::default(),
    };
    for store in &tombstone.stores {
        state.delete(&keys::store_status(*store))?;
    }
    state.delete(&keys::node_status(node))?;
    super::verdicts::forget(state, node)?;
    state.delete(&keys::node(node))?;
    super::paths::remove_node(state, node)?;
    state.put(&keys::removed(node), &encode(&tombstone))?;
    tables::write_number(state, &keys::topology_index(), index)?;
    Ok(status::touch(state, index)?)
}
