//! The leader's verdicts on nodes, and the nodes' reports on their stores.
//!
//! Invariants: a verdict applies only to a node that is as the leader saw it; a report applies only
//! if it is the newest of the node's newest start; neither writes a row for a node or store that is
//! not in the topology.
//! Does not: know the time. The leader counts it, and saves its [`Timers`] here.

use std::collections::BTreeMap;

use hedgerow_env::{NodeId, StoreId};
use hedgerow_protocol::{
    NodeRecord, NodeState, NodeStatus, REASON_BYTES_MAX, RootOutcome, SettingsRow, StoreStatus,
    StoresReport, Verdict, VerdictChange,
};

use super::tables::{self, Stop, invalid};
use super::{cluster, keys, status};
use crate::fields::{Put, Take};
use crate::state::{StateError, Update, View};

/// The time that leaders have counted for a node, as last saved. A lower bound.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Timers {
    /// How long it has been silent; meaningful while it is unreachable.
    pub(crate) silent_ms: u64,
    /// The maintenance that `maintenance_ms` is about.
    pub(crate) maintenance_began: u64,
    pub(crate) maintenance_ms: u64,
}

/// What the leader needs to know of a node beside its record and status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct History {
    /// The start count with which it last joined; 0 if it has not.
    pub(crate) start: u64,
    pub(crate) timers: Timers,
}

/// The history of each of `nodes`.
pub(crate) fn histories(
    view: &dyn View,
    nodes: &[NodeRecord],
) -> Result<BTreeMap<NodeId, History>, StateError> {
    let history = |record: &NodeRecord| {
        let (start, timers) = (start_of(view, record)?, timers(view, record.node)?);
        Ok((record.node, History { start, timers }))
    };
    nodes.iter().map(history).collect()
}

fn start_of(view: &dyn View, record: &NodeRecord) -> Result<u64, StateError> {
    let Some(system) = record.stores.iter().find(|store| store.system) else {
        return Ok(0);
    };
    let start = tables::read_number(view, &keys::start(record.node, system.store))?;
    Ok(start.unwrap_or(0))
}

fn timers(view: &dyn View, node: NodeId) -> Result<Timers, StateError> {
    let Some(bytes) = view.get(&keys::timers(node))? else {
        return Ok(Timers::default());
    };
    let mut take = Take::new(&bytes, "timers");
    let timers = Timers {
        silent_ms: take.u64()?,
        maintenance_began: take.u64()?,
        maintenance_ms: take.u64()?,
    };
    take.end()?;
    Ok(timers)
}

fn write_timers(state: &mut dyn Update, node: NodeId, timers: Timers) -> Result<(), StateError> {
    let row = Put::value().u64(timers.silent_ms);
    let row = row.u64(timers.maintenance_began).u64(timers.maintenance_ms);
    state.put(&keys::timers(node), &row.done())
}

/// The start count and sequence number of the node's newest report.
fn newest_report(view: &dyn View, node: NodeId) -> Result<(u64, u64), StateError> {
    let Some(bytes) = view.get(&keys::newest_report(node))? else {
        return Ok((0, 0));
    };
    let mut take = Take::new(&bytes, "newest report");
    let newest = (take.u64()?, take.u64()?);
    take.end()?;
    Ok(newest)
}

fn write_newest_report(
    state: &mut dyn Update,
    node: NodeId,
    (start, sequence): (u64, u64),
) -> Result<(), StateError> {
    let row = Put::value().u64(start).u64(sequence);
    state.put(&keys::newest_report(node), &row.done())
}

fn check_reason(reason: Option<&String>) -> Result<(), Stop> {
    if reason.is_some_and(|reason| reason.len() > REASON_BYTES_MAX) {
        return Err(invalid(format!("a reason is longer than {REASON_BYTES_MAX} bytes")).into());
    }
    Ok(())
}

fn has_store(record: &NodeRecord, store: StoreId) -> bool {
    record.stores.iter().any(|own| own.store == store)
}

/// The row of `store`, now on `node`.
fn store_row(view: &dyn View, node: NodeId, store: StoreId) -> Result<StoreStatus, StateError> {
    let row = status::store(view, store)?.unwrap_or_default();
    Ok(StoreStatus { store, node, ..row })
}

/// `Judge`.
pub(super) fn judge(
    state: &mut dyn Update,
    index: u64,
    verdict: &Verdict,
) -> Result<RootOutcome, Stop> {
    let node = verdict.seen.node;
    let Some(record) = tables::read::<NodeRecord>(state, &keys::node(node))? else {
        return Ok(RootOutcome::Done);
    };
    let row = status::node(state, node)?;
    let present = (&row, record.state, start_of(state, &record)?);
    if present == (&verdict.seen, verdict.seen_state, verdict.seen_start) {
        let row = changed(state, index, &record, row, &verdict.change)?;
        status::write_node(state, index, &row)?;
    }
    Ok(RootOutcome::Done)
}

/// Applies `change` to the other tables, and returns the node's new status.
fn changed(
    state: &mut dyn Update,
    index: u64,
    record: &NodeRecord,
    mut row: NodeStatus,
    change: &VerdictChange,
) -> Result<NodeStatus, Stop> {
    let node = record.node;
    match change {
        VerdictChange::Up => {
            if record.state == NodeState::Down {
                cluster::set_node_state(state, index, node, NodeState::Up, "")?;
            }
            (row.unreachable, row.failed, row.replaced_by) = (false, false, None);
        }
        &VerdictChange::Down { silent_ms } => {
            if record.state == NodeState::Up {
                let reason = format!("no answer for {} s", silent_ms / 1000);
                cluster::set_node_state(state, index, node, NodeState::Down, &reason)?;
            }
            (row.unreachable, row.suspect) = (true, None);
            let saved = timers(state, node)?;
            write_timers(state, node, Timers { silent_ms, ..saved })?;
        }
        VerdictChange::Failed { settings_revision } => {
            let settings: SettingsRow = tables::read(state, &keys::settings())?.unwrap_or_default();
            row.failed |= row.unreachable
                && row.maintenance.is_none()
                && settings.revision == *settings_revision;
        }
        VerdictChange::MaintenanceOver => row.maintenance = None,
        &VerdictChange::Elapsed {
            silent_ms,
            maintenance_ms,
        } => {
            let timers = Timers {
                silent_ms,
                maintenance_began: row.maintenance.as_ref().map_or(0, |one| one.began),
                maintenance_ms,
            };
            write_timers(state, node, timers)?;
        }
        VerdictChange::Suspect { store, reason } => {
            check_reason(reason.as_ref())?;
            match *store {
                None => row.suspect.clone_from(reason),
                Some(store) if has_store(record, store) => {
                    let mut of_store = store_row(state, node, store)?;
                    of_store.suspect = reason.clone().filter(|_| of_store.failure.is_none());
                    status::write_store(state, index, &of_store)?;
                }
                Some(_) => {}
            }
        }
    }
    Ok(row)
}

/// `ReportStores`.
pub(super) fn report_stores(
    state: &mut dyn Update,
    index: u64,
    report: &StoresReport,
) -> Result<RootOutcome, Stop> {
    for condition in &report.stores {
        check_reason(condition.failure.as_ref())?;
    }
    let node = report.node;
    let Some(record) = tables::read::<NodeRecord>(state, &keys::node(node))? else {
        return Ok(RootOutcome::Done);
    };
    let number = (report.start, report.sequence);
    if report.start != start_of(state, &record)? || number <= newest_report(state, node)? {
        return Ok(RootOutcome::Done);
    }
    write_newest_report(state, node, number)?;
    let conditions = report.stores.iter();
    for condition in conditions.filter(|one| has_store(&record, one.store)) {
        let mut row = store_row(state, node, condition.store)?;
        row.used_percent = condition.used_percent.min(100);
        row.failure.clone_from(&condition.failure);
        row.suspect = row.suspect.filter(|_| condition.failure.is_none());
        status::write_store(state, index, &row)?;
    }
    Ok(RootOutcome::Done)
}

/// Deletes the rows of a node that is removed.
pub(super) fn forget(state: &mut dyn Update, node: NodeId) -> Result<(), StateError> {
    state.delete(&keys::timers(node))?;
    state.delete(&keys::newest_report(node))
}

/// Writes an operator's rows directly.
#[cfg(test)]
pub(crate) mod testing {
    use hedgerow_protocol::{Maintenance, encode};

    use super::*;

    pub(crate) fn set_rebuild_after(state: &mut dyn Update, rebuild_after_ms: u64) {
        let mut row = status::read(state).unwrap().settings;
        row.revision += 1;
        row.settings.rebuild_after_ms = rebuild_after_ms;
        state.put(&keys::settings(), &encode(&row)).unwrap();
    }

    pub(crate) fn set_maintenance(state: &mut dyn Update, node: NodeId, duration_ms: u64) {
        let mut row = status::node(state, node).unwrap();
        let began = 1;
        row.maintenance = Some(Maintenance { began, duration_ms });
        status::write_node(state, began, &row).unwrap();
    }
}
